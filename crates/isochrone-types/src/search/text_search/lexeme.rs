//! A lexeme in the text and binary forms of `tsvector` and `tsquery`.

use super::characters::is_space;
use crate::binary::{bad, take};
use crate::{Error, Result, Settings, SqlState, Type};

/// The longest lexeme. Longer words of a document are ignored.
pub(super) const BYTES_MAX: usize = 2047;

pub(super) fn check_length(lexeme: &[u8]) -> Result<()> {
    if lexeme.len() > BYTES_MAX {
        let message = format!("word is too long ({} bytes, max {BYTES_MAX} bytes)", lexeme.len());
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Takes a character off the front of a text, if it is there.
pub(super) fn eat(rest: &mut &str, c: char) -> bool {
    rest.strip_prefix(c).map(|after| *rest = after).is_some()
}

/// Takes a number off the front of a text. One that is too large becomes the largest.
pub(super) fn read_number(rest: &mut &str) -> Option<u32> {
    let digits;
    (digits, *rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
}

/// Takes a lexeme off the front of a text. Without quotes, it ends at a space, a colon or a delimiter.
pub(super) fn read(rest: &mut &str, delimiters: &[char]) -> Option<String> {
    let (is_quoted, mut word) = (eat(rest, '\''), String::new());
    loop {
        if is_quoted && eat(rest, '\'') && !rest.starts_with('\'') {
            break;
        }
        let ends = |c| is_space(c) || delimiters.contains(&c) || c == ':' && !word.is_empty();
        if !is_quoted && rest.chars().next().is_none_or(ends) {
            break;
        }
        eat(rest, '\\');
        let mut chars = rest.chars();
        word.push(chars.next()?);
        *rest = chars.as_str();
    }
    (!word.is_empty()).then_some(word)
}

pub(super) fn write(lexeme: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    crate::work::reserve(out, 2 * lexeme.len() + 2, settings)?;
    out.push(b'\'');
    for byte in lexeme {
        if matches!(byte, b'\'' | b'\\') {
            out.push(*byte);
        }
        out.push(*byte);
    }
    out.push(b'\'');
    Ok(())
}

/// An empty lexeme is refused, since it has no text form.
pub(super) fn receive(ty: Type, rest: &mut &[u8], settings: &Settings) -> Result<Vec<u8>> {
    let length = rest.iter().position(|b| *b == 0).filter(|n| *n > 0).ok_or_else(|| bad(&ty))?;
    let text = settings.client_encoding.decode(&take(&ty, rest, length + 1)?[..length])?;
    Ok(text.into_owned().into_bytes())
}

pub(super) fn receive_u16(ty: Type, rest: &mut &[u8]) -> Result<u16> {
    take(&ty, rest, 2).map(|two| u16::from_be_bytes([two[0], two[1]]))
}

pub(super) fn send(lexeme: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let from = out.len();
    out.extend_from_slice(lexeme);
    settings.client_encoding.encode_tail(out, from)?;
    out.push(0);
    Ok(())
}
