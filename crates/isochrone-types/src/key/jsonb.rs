//! `jsonb` in keys, in the order of [`json::compare`].
//!
//!     document = 00 (an empty array) | value
//!     value    = 01 (null) | 02 text | 03 numeric | 04 boolean | 05 count value.. | 06 count (value value)..
//!
//! A count has 2 bytes. Failure: 54000 for a document that is too long, XX001 for bytes that are no encoding.

use isochrone_base::codec::DecodeError;
use isochrone_base::limits::KEY_BYTES_MAX;
use isochrone_base::ordered;

use super::{decode_numeric, encode_numeric, take, take_str};
use crate::containers::json::{self, Kind};
use crate::work::Text;
use crate::{Datum, Numeric, Result, Settings};

const EMPTY: u8 = 0;
const KINDS: [Kind; 6] = [Kind::Null, Kind::String, Kind::Number, Kind::Boolean, Kind::Array, Kind::Object];

pub(super) fn encode(document: &str, out: &mut Vec<u8>) -> Result<()> {
    if document.len() > KEY_BYTES_MAX {
        return Err(super::too_long(document.len()));
    }
    if document == "[]" {
        out.push(EMPTY);
        return Ok(());
    }
    put(document, &Settings::default(), out)
}

fn put(value: &str, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let kind = Kind::of(value);
    out.push(kind as u8 + 1);
    match kind {
        Kind::Null => {}
        Kind::String => ordered::put_bytes(out, json::read::string(value, settings)?.as_bytes()),
        Kind::Number => encode_numeric(&Numeric::parse(value)?, out),
        Kind::Boolean => out.push(u8::from(value == "true")),
        Kind::Array | Kind::Object => {
            let members = json::members(value, &settings.interrupt).collect::<Result<Vec<_>>>()?;
            out.extend((members.len() as u16).to_be_bytes());
            for part in members.iter().flat_map(|m| [m.key, m.value]).filter(|part| !part.is_empty()) {
                put(part, settings, out)?;
            }
        }
    }
    Ok(())
}

/// Bytes that compare as a document of any length does, if its strings compare as `key_of` them. A count has
/// 4 bytes here, and includes the keys of an object.
pub(crate) fn sort_key(document: &str, key_of: impl Fn(&str) -> Vec<u8>) -> Vec<u8> {
    if document == "[]" {
        return vec![EMPTY];
    }
    // For each open container, the place of its count and that count so far.
    let (mut out, mut open) = (Vec::new(), Vec::<(usize, u32)>::new());
    for token in json::Tokens(document).filter(|token| !matches!(*token, "," | ":")) {
        if let Some((at, count)) = open.pop_if(|_| json::nesting(token) < 0) {
            out[at..at + 4].copy_from_slice(&count.to_be_bytes());
            continue;
        }
        open.last_mut().into_iter().for_each(|(_, count)| *count += 1);
        let kind = Kind::of(token);
        out.push(kind as u8 + 1);
        match kind {
            Kind::Null => {}
            Kind::String => ordered::put_bytes(
                &mut out,
                &key_of(&String::from_iter(json::read::characters(token).flatten())),
            ),
            Kind::Number => Numeric::parse(token).iter().for_each(|number| encode_numeric(number, &mut out)),
            Kind::Boolean => out.push(u8::from(token == "true")),
            Kind::Array | Kind::Object => {
                open.push((out.len(), 0));
                out.extend([0; 4]);
            }
        }
    }
    out
}

pub(super) fn decode(input: &mut &[u8]) -> Result<Datum> {
    let settings = Settings::default();
    let mut out = Text::new(&settings);
    get(input, 0, &mut out)?;
    json::read::jsonb(out.as_str(), &settings)
}

fn get(input: &mut &[u8], depth: usize, out: &mut Text) -> Result<()> {
    let kind = match take(input)? {
        [EMPTY] => return out.push("[]"),
        [tag] => KINDS.get(usize::from(tag) - 1).filter(|_| depth <= json::DEPTH_MAX),
    };
    let (open, parts, close) = match kind.ok_or(DecodeError::Invalid("jsonb in a key"))? {
        Kind::Null => return out.push("null"),
        Kind::String => return json::write::string(&take_str(input)?, out),
        Kind::Number => return out.push(&decode_numeric(input)?.to_string()),
        Kind::Boolean => return out.push(if take(input)? == [0] { "false" } else { "true" }),
        Kind::Array => ("[", 1, "]"),
        Kind::Object => ("{", 2, "}"),
    };
    out.push(open)?;
    for n in 0..parts * usize::from(u16::from_be_bytes(take(input)?)) {
        if n > 0 {
            out.push([",", ":"][n % parts])?;
        }
        get(input, depth + 1, out)?;
    }
    out.push(close)
}
