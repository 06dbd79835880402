//! Digits as SQL writes them: in four bases, and with single underscores between them.

/// The base that a number's prefix names (`0x`, `0o` or `0b`), and what follows the prefix.
pub(crate) fn radix_prefix(text: &str) -> Option<(u32, &str)> {
    let radix = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => 16,
        [b'0', b'o' | b'O', ..] => 8,
        [b'0', b'b' | b'B', ..] => 2,
        _ => return None,
    };
    Some((radix, &text[2..]))
}

/// What follows the digits that a text begins with.
pub(crate) fn after_digits(text: &str, radix: u32) -> &str {
    let is_digit = |c: char| c.is_digit(radix);
    let mut rest = text;
    while rest.starts_with(is_digit) {
        rest = rest.trim_start_matches(is_digit);
        rest = rest.strip_prefix('_').filter(|more| more.starts_with(is_digit)).unwrap_or(rest);
    }
    rest
}

/// The base and the digits of a text that is an integer without a sign. An underscore may follow the prefix.
pub(crate) fn integer(text: &str) -> Option<(u32, impl Iterator<Item = u8> + '_)> {
    let (radix, digits) = match radix_prefix(text) {
        Some((radix, rest)) => (radix, rest.strip_prefix('_').unwrap_or(rest)),
        None => (10, text),
    };
    let values = digits.chars().filter_map(move |c| Some(c.to_digit(radix)? as u8));
    (!digits.is_empty() && after_digits(digits, radix).is_empty()).then_some((radix, values))
}
