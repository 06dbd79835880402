//! Reads the text form of a `numeric`.

use num_bigint::Sign;

use super::*;
use crate::scalars::digits::{integer, radix_prefix};

impl Numeric {
    /// Reads PostgreSQL's text form. 22P02, or 22003 for too many digits.
    pub fn parse(text: &str) -> Result<Numeric> {
        let invalid = || Error::invalid_input("numeric", text);
        let t = text.trim_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b');
        let (negative, rest) = match t.as_bytes().first() {
            Some(b'-') => (true, &t[1..]),
            Some(b'+') => (false, &t[1..]),
            _ => (false, t),
        };
        if rest.eq_ignore_ascii_case("nan") && rest.len() == t.len() {
            return Ok(Numeric::NAN);
        }
        if rest.eq_ignore_ascii_case("infinity") || rest.eq_ignore_ascii_case("inf") {
            return Ok(if negative { Numeric::NEG_INFINITY } else { Numeric::INFINITY });
        }
        if radix_prefix(rest).is_some() {
            let (radix, digits) = integer(rest).ok_or_else(invalid)?;
            return from_radix(negative, radix, digits);
        }
        let joined;
        let rest = if rest.contains('_') {
            joined = without_underscores(rest).ok_or_else(invalid)?;
            &joined
        } else {
            rest
        };
        let (number, exponent) = match rest.find(['e', 'E']) {
            None => (rest, 0i64),
            Some(i) => {
                let digits = rest[i + 1..].strip_prefix(['+', '-']).unwrap_or(&rest[i + 1..]);
                if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
                    return Err(invalid());
                }
                let e: i64 = rest[i + 1..].parse().map_err(|_| overflow())?;
                (&rest[..i], e)
            }
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty()
            || !whole.bytes().chain(fraction.bytes()).all(|b| b.is_ascii_digit())
        {
            return Err(invalid());
        }
        if exponent.unsigned_abs() > i32::MAX as u64 / 2 {
            return Err(overflow());
        }
        let scale = fraction.len() as i64 - exponent;
        let whole = whole.trim_start_matches('0');
        let digits = whole.len() + fraction.len();
        let (shown, pad) = if scale < 0 { (0, -scale) } else { (scale, 0) };
        if digits <= 18 && shown <= SCALE_MAX as i64 && pad == 0 {
            let m = whole.bytes().chain(fraction.bytes()).fold(0i64, |a, d| a * 10 + (d - b'0') as i64);
            return Ok(Numeric::from_parts(if negative { -m } else { m }, shown as u16));
        }
        if digits as i64 + pad - shown > WEIGHT_DIGITS_MAX {
            // Leading zeros of the fraction do not count.
            let zero = whole.is_empty() && fraction.bytes().all(|b| b == b'0');
            if zero {
                return Ok(Numeric::from_parts(0, 0));
            }
            return Err(overflow());
        }
        if shown > SCALE_MAX as i64 {
            return Err(overflow());
        }
        // Reading millions of zeros would take long.
        let fraction = if whole.is_empty() { fraction.trim_start_matches('0') } else { fraction };
        let m = parse_digits(format!("0{whole}{fraction}").as_bytes()) * pow10(pad as u32);
        Numeric::new_big(if negative { -m } else { m }, shown as u16)
    }
}

/// `None` unless each underscore is between two digits.
#[cold]
fn without_underscores(text: &str) -> Option<String> {
    let is_digit = |c: char| c.is_ascii_digit();
    text.match_indices('_')
        .all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
        .then(|| text.replace('_', ""))
}

/// An integer in a base that is a power of two.
#[cold]
fn from_radix(negative: bool, radix: u32, digits: impl Iterator<Item = u8>) -> Result<Numeric> {
    let sign = if negative { Sign::Minus } else { Sign::Plus };
    // A decimal digit has less than four bits. Counting the digits of a much longer number would take long.
    let m = BigInt::from_radix_be(sign, &Vec::from_iter(digits), radix)
        .filter(|m| m.bits() as i64 <= 4 * WEIGHT_DIGITS_MAX);
    Numeric::new_big(m.ok_or_else(overflow)?, 0)
}

/// Reads ASCII digits, many by halves: one by one takes quadratic time.
pub(super) fn parse_digits(digits: &[u8]) -> BigInt {
    if digits.len() <= 4_000 {
        return BigInt::parse_bytes(digits, 10).unwrap_or_default();
    }
    let (high, low) = digits.split_at(digits.len() / 2);
    parse_digits(high) * pow10(low.len() as u32) + parse_digits(low)
}
