//! `hstore`: the number of pairs, then each key and value behind its length. Keys are unique, and ordered by length, then
//! bytes. Of equal keys in the input the first one counts.

use std::collections::BTreeMap;

use super::{Packed, bytes};
use crate::binary::{bad, parse_binary, take_i32, take_part, write_part};
use crate::containers::array::{Items, subscript_error};
use crate::containers::json;
use crate::text::is_space;
use crate::work::{Room, Text, check_length, reserve};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

const HSTORE: Type = Type::Packed(Packed::Hstore);

pub(crate) type Pair<'a> = (&'a str, Option<&'a str>);

pub(crate) fn pair<'a>(key: Option<&'a str>, value: Option<&'a str>) -> Result<Pair<'a>> {
    Ok((
        key.ok_or_else(|| {
            Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key")
        })?,
        value,
    ))
}

/// Of NULL, none.
pub(crate) fn pairs(d: &Datum) -> impl Iterator<Item = Pair<'_>> {
    let mut rest = bytes(d).get(4..).unwrap_or_default();
    std::iter::from_fn(move || {
        rest.first()?;
        let mut text = || std::str::from_utf8(take_part(&HSTORE, &mut rest).ok()??).ok();
        Some((text()?, text()))
    })
}

pub(crate) fn of<'a>(
    pairs: impl IntoIterator<Item = Result<Pair<'a>>>,
    settings: &Settings,
) -> Result<Datum> {
    let (mut sorted, mut room) = (BTreeMap::new(), Room::new(settings));
    for pair in pairs {
        let (key, value) = pair?;
        room.grow(96 + 2 * (key.len() + value.map_or(0, str::len)))?;
        sorted.entry((key.len(), key)).or_insert(value);
    }
    let mut out = (sorted.len() as u32).to_be_bytes().to_vec();
    for text in sorted.into_iter().flat_map(|((_, key), value)| [Some(key), value]) {
        out.extend(text.map_or(-1, |t| t.len() as i32).to_be_bytes());
        out.extend_from_slice(text.unwrap_or_default().as_bytes());
        check_length(out.len())?;
    }
    Ok(Packed::Hstore.value(out))
}

/// Of keys and values in turn.
pub(crate) fn from_items(items: &[Datum], settings: &Settings) -> Result<Datum> {
    of(items.as_chunks().0.iter().map(|[key, value]| pair(key.as_str(), value.as_str())), settings)
}

pub(crate) fn from_array(array: &Datum, settings: &Settings) -> Result<Datum> {
    match array {
        Datum::Array(a)
            if a.items.len() % 2 == 0
                && matches!(
                    a.dimensions(),
                    [] | [_] | [_, crate::containers::array::Dimension { length: 2, .. }]
                ) =>
        {
            from_items(&a.items, settings)
        }
        _ => Err(subscript_error("the array does not hold pairs of keys and values")),
    }
}

pub(crate) fn to_json(d: &Datum, to: Type, settings: &Settings) -> Result<Datum> {
    let mut out = Text::new(settings);
    json::write::value(d, HSTORE, ",", &mut out)?;
    json::write::finish(out, to == Type::Jsonb)
}

pub(super) fn receive(mut bytes: &[u8], settings: &Settings) -> Result<Datum> {
    let count = 2 * u64::from(take_i32(&HSTORE, &mut bytes)? as u32);
    let texts = (0..count).map(|_| {
        take_part(&HSTORE, &mut bytes)?
            .map_or(Ok(Datum::Null), |text| parse_binary(&Type::Text, text, settings))
    });
    let texts = Items::of(texts, settings)?;
    if bytes.is_empty() { from_items(&texts.items, settings) } else { Err(bad(&HSTORE)) }
}

pub(super) fn send(d: &Datum, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    out.extend(bytes(d).iter().take(4));
    pairs(d)
        .flat_map(|(key, value)| [Some(key), value])
        .try_for_each(|text| write_part(&text.into(), &Type::Text, settings, out))
}

pub(super) fn parse(text: &str, settings: &Settings) -> Result<Datum> {
    let malformed =
        |rest: &str| Error::syntax(format!("syntax error in hstore at position {}", text.len() - rest.len()));
    let (mut rest, mut items) =
        (crate::text::checked_text(text)?.trim_start_matches(is_space), Items::new(settings));
    while !rest.is_empty() {
        for end in ["=>", ","] {
            let (quoted, mut word) = (rest.starts_with('"'), Text::new(settings));
            let mut chars = rest[usize::from(quoted)..].chars();
            while quoted || chars.as_str().starts_with(|c| !is_space(c) && !end.starts_with(c)) {
                match chars.next().ok_or_else(|| malformed(""))? {
                    '"' if quoted => break,
                    '\\' => word.push_char(chars.next().ok_or_else(|| malformed(""))?)?,
                    c => word.push_char(c)?,
                }
            }
            rest = chars.as_str().trim_start_matches(is_space);
            if !quoted && word.as_str().is_empty() || !rest.is_empty() && !rest.starts_with(end) {
                return Err(malformed(rest));
            }
            rest = rest.strip_prefix(end).unwrap_or(rest).trim_start_matches(is_space);
            let is_null = !quoted && end == "," && word.as_str().eq_ignore_ascii_case("null");
            items.push(if is_null { Datum::Null } else { word.finish()? })?;
        }
    }
    from_items(&items.items, settings)
}

pub(super) fn write(d: &Datum, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    for (n, (key, value)) in pairs(d).enumerate() {
        for (before, text) in [(if n == 0 { "" } else { ", " }, Some(key)), ("=>", value)] {
            out.extend(before.bytes().chain(text.map_or("NULL", |_| "\"").bytes()));
            for piece in crate::work::pieces(text.unwrap_or_default()) {
                reserve(out, 2 * piece.len() + 16, settings)?;
                out.extend(
                    piece
                        .bytes()
                        .flat_map(|b| matches!(b, b'"' | b'\\').then_some(b'\\').into_iter().chain([b])),
                );
            }
            out.extend(text.map(|_| b'"'));
        }
    }
    Ok(())
}
