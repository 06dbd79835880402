//! IEEE 754 numbers of half precision, as their bits.

const SIGN: u16 = 0x8000;
const INFINITY: u16 = 0x7c00;
/// Single precision has so many more bits of fraction, and its exponent so much more bias.
const EXTRA_BITS: u32 = 13;
const EXTRA_BIAS: u32 = 112;
/// The smallest normal number is 2^-14, and the unit of those below it is 2^-24.
const NORMAL_MIN: f32 = 1.0 / 16_384.0;
const UNITS_IN_ONE: f32 = 16_777_216.0;

/// The value of a finite number. It has no branch, so loops over it use vector instructions.
#[inline(always)]
pub(super) fn widen(bits: u16) -> f32 {
    let shifted = u32::from(bits & SIGN) << 16 | u32::from(bits & !SIGN) << EXTRA_BITS;
    f32::from_bits(shifted) * f32::from_bits((127 + EXTRA_BIAS) << 23)
}

/// The value of any number.
pub(super) fn widen_any(bits: u16) -> f32 {
    match bits & !SIGN {
        0..INFINITY => widen(bits),
        INFINITY => widen(bits) * f32::INFINITY,
        _ => f32::NAN,
    }
}

/// Rounds to the nearest number, and a tie to the even one. NaN becomes an infinity.
pub(super) fn narrow(value: f32) -> u16 {
    let magnitude = if value.abs() < NORMAL_MIN {
        (value.abs() * UNITS_IN_ONE).round_ties_even() as u32
    } else {
        let bits = value.abs().to_bits() - (EXTRA_BIAS << 23);
        (bits + (1 << (EXTRA_BITS - 1)) - 1 + (bits >> EXTRA_BITS & 1)) >> EXTRA_BITS
    };
    magnitude.min(INFINITY.into()) as u16 | if value.is_sign_negative() { SIGN } else { 0 }
}
