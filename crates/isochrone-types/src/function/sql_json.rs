//! The code of SQL/JSON's constructors and of IS JSON. Their clauses arrive as constant arguments, so two calls are
//! equal just if they compute the same.

pub mod query;
pub mod table;

use std::collections::BTreeSet;

use crate::containers::json::{Kind, members, read, write};
use crate::text::parse_text;
use crate::work::Room;
use crate::{Datum, Error, EvalContext, Result, Settings, SqlState, Type};

/// The text of a document that is a string, a `bytea`, a `json` or a `jsonb`.
fn text_of(document: &Datum) -> Result<&str> {
    match document {
        Datum::Bytes(bytes) => {
            std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or_else(|| {
                Error::new(
                    SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                    "invalid byte sequence for encoding \"UTF8\"",
                )
            })
        }
        other => other.as_json().or(other.as_str()).ok_or_else(|| Error::internal("a document is no text")),
    }
}

/// Whether no object in a valid document has a key twice.
fn has_unique_keys(value: &str, settings: &Settings) -> Result<bool> {
    let (mut keys, mut room) = (BTreeSet::new(), Room::new(settings));
    for member in members(value, &settings.interrupt) {
        let member = member?;
        room.grow(member.key.len() + size_of::<String>())?;
        let is_new = member.key.is_empty() || keys.insert(read::string(member.key, settings)?);
        if !is_new || !Kind::of(member.value).is_scalar() && !has_unique_keys(member.value, settings)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn duplicate_key(key: Option<&str>) -> Error {
    let key = key.map(|key| format!(": {key}")).unwrap_or_default();
    Error::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, format!("duplicate JSON object key value{key}"))
}

/// `JSON(document)`. The second argument asks for unique keys.
pub fn parse(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let text = text_of(&a[0])?;
    let json = parse_text(&Type::Json, text, c.settings)?;
    if a[1].is_true() && !has_unique_keys(text, c.settings)? { Err(duplicate_key(None)) } else { Ok(json) }
}

/// IS JSON. The further arguments are `value`, `scalar`, `array` or `object`, and whether keys must be unique.
pub fn is_json(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let text = text_of(&a[0])?;
    match a[0].as_json().map_or_else(|| read::json(text, c.settings).map(drop), |_| Ok(())) {
        Err(error) if error.sqlstate == SqlState::INVALID_TEXT_REPRESENTATION => return Ok(false.into()),
        checked => checked?,
    }
    let fits = match a[1].as_str() {
        Some("value") => true,
        Some("scalar") => Kind::of(text).is_scalar(),
        name => name == Some(Kind::of(text).name()),
    };
    Ok((fits && (!a[2].is_true() || has_unique_keys(text, c.settings)?)).into())
}

/// `JSON_ARRAY`. The first arguments say whether it makes a `jsonb`, and whether it leaves out NULLs.
pub fn array(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let items = Vec::from_iter(a[2..].iter().filter(|item| !(a[1].is_true() && item.is_null())).cloned());
    write::array_of(&items, false, a[0].is_true(), c.settings)
}

/// `JSON_ARRAY` of a query, whose rows come as an array of records. Without rows it is NULL.
pub fn array_of_rows(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let rows = &super::args::array(&a[1])?.items;
    let values =
        rows.iter().filter_map(|row| if let Datum::Record(row) = row { Some(row.get(0)) } else { None });
    let items = Vec::from_iter(values.filter(|value| !value.is_null()).cloned());
    if rows.is_empty() { Ok(Datum::Null) } else { write::array_of(&items, true, a[0].is_true(), c.settings) }
}

/// `JSON_OBJECT`. The first arguments are those of [`array`], and whether keys must be unique.
pub fn object(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let (is_binary, pairs) = (a[0].is_true(), a[3..].as_chunks::<2>().0);
    if pairs.iter().any(|[key, _]| key.is_null()) {
        return Err(match is_binary {
            true => Error::invalid_parameter("key must not be null"),
            false => Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"),
        });
    }
    if a[2].is_true() {
        let keys = Vec::from_iter(pairs.iter().flat_map(|[key, _]| [key.clone(), Datum::Null]));
        let (keys, mut seen) = (write::object_of(&keys, false, false, c.settings)?, BTreeSet::new());
        for member in members(text_of(&keys)?, &c.settings.interrupt) {
            let key = member?.key;
            if !seen.insert(key) {
                return Err(duplicate_key((!is_binary).then_some(key)));
            }
        }
    }
    let kept = pairs.iter().filter(|[_, value]| !(a[1].is_true() && value.is_null()));
    write::object_of(&Vec::from_iter(kept.flatten().cloned()), false, is_binary, c.settings)
}

/// A document as a `bytea`.
pub fn bytes(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    Ok(Datum::bytes(text_of(&a[0])?.as_bytes()))
}
