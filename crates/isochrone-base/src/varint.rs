//! Unsigned LEB128: seven bits a byte, the lowest first, and the high bit set in all bytes but the last.

/// The longest encoding.
pub const BYTES_MAX: usize = 10;

/// Passes the bytes of a number to `put`.
#[inline(always)]
pub fn write(mut number: u64, mut put: impl FnMut(u8)) {
    while number >= 0x80 {
        put(number as u8 | 0x80);
        number >>= 7;
    }
    put(number as u8);
}

/// The number at the front, and the bytes behind it. Bits beyond the 64th are dropped.
#[inline(always)]
pub fn split(input: &[u8]) -> Option<(u64, &[u8])> {
    match *input {
        [a @ ..0x80, ref rest @ ..] => Some((u64::from(a), rest)),
        [a, b @ ..0x80, ref rest @ ..] => Some((u64::from(a & 0x7f) | u64::from(b) << 7, rest)),
        _ => split_long(input),
    }
}

/// As [`split`], but a number of more than 64 bits is refused.
#[inline(always)]
pub fn split_exact(input: &[u8]) -> Option<(u64, &[u8])> {
    split(input).filter(|(_, rest)| input.len() - rest.len() < BYTES_MAX || input[BYTES_MAX - 1] <= 1)
}

#[inline]
fn split_long(input: &[u8]) -> Option<(u64, &[u8])> {
    let mut number = 0;
    for (at, &byte) in input.iter().enumerate().take(BYTES_MAX) {
        number |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Some((number, &input[at + 1..]));
        }
    }
    None
}
