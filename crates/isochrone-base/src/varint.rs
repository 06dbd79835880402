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

/// The bytes behind the number at the front. It takes no branch by the length, which a processor cannot foresee.
#[inline(always)]
pub fn skip(input: &[u8]) -> Option<&[u8]> {
    match input.first_chunk().map(|word| !u64::from_le_bytes(*word) & 0x8080_8080_8080_8080) {
        Some(last_bytes @ 1..) => input.get((last_bytes.trailing_zeros() as usize >> 3).wrapping_add(1)..),
        _ => split_long(input).map(|(_, rest)| rest),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipping_ends_where_reading_does() {
        for (bits, behind) in (0..64).flat_map(|bits| (0..10).map(move |behind| (bits, behind))) {
            let mut bytes = Vec::new();
            write(1 << bits, |byte| bytes.push(byte));
            assert_eq!(skip(&bytes[..bytes.len() - 1]), None);
            bytes.resize(bytes.len() + behind, 0x80);
            assert_eq!(skip(&bytes).map(<[u8]>::len), Some(behind));
        }
    }
}
