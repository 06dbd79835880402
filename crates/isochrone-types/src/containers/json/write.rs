//! SQL values as JSON text, with PostgreSQL's spacing.

use super::read;
use crate::containers::array::Dimension;
use crate::text::try_to_text;
use crate::work::{Text, pieces};
use crate::{Datum, Error, Result, Settings, SqlState, Type};

pub(crate) fn string(s: &str, out: &mut Text) -> Result<()> {
    out.push("\"")?;
    for mut rest in pieces(s) {
        while let Some(at) = rest.bytes().position(|b| matches!(b, 0..0x20 | b'"' | b'\\')) {
            out.push(&rest[..at])?;
            match rest.as_bytes()[at] {
                b'"' => out.push("\\\""),
                b'\\' => out.push("\\\\"),
                8 => out.push("\\b"),
                12 => out.push("\\f"),
                b'\n' => out.push("\\n"),
                b'\r' => out.push("\\r"),
                b'\t' => out.push("\\t"),
                b => out.push(&format!("\\u{b:04x}")),
            }?;
            rest = &rest[at + 1..];
        }
        out.push(rest)?;
    }
    out.push("\"")
}

/// The text of a scalar: moments are written as ISO 8601 has them.
fn scalar(d: &Datum, ty: Type, settings: &Settings) -> Result<String> {
    let is_moment = matches!(d, Datum::Date(_) | Datum::Timestamp(_) | Datum::Timestamptz(_));
    if is_moment && settings.date_style != crate::DateStyle::Iso {
        return scalar(d, ty, &Settings { date_style: crate::DateStyle::Iso, ..settings.clone() });
    }
    let mut text = try_to_text(d, &ty, settings)?;
    if let Datum::Bool(b) = d {
        text = b.to_string();
    } else if matches!(d, Datum::Timestamp(_) | Datum::Timestamptz(_)) {
        text = text.replacen(' ', "T", 1);
        let end = text.trim_end_matches(" BC").len();
        if text[end - 3..].starts_with(['+', '-']) {
            text.insert_str(end, ":00");
        }
    }
    Ok(text)
}

/// Appends a value; `comma` parts the members of its outermost array or row.
pub(crate) fn value(d: &Datum, ty: Type, comma: &str, out: &mut Text) -> Result<()> {
    match d {
        Datum::Null => out.push("null"),
        Datum::Json(s) => out.push(s),
        Datum::Jsonb(s) => out.push(s),
        Datum::Packed(crate::Packed::Hstore, _) => {
            list(["{", ", ", "}"], crate::scalars::packed::hstore::pairs(d), out, |(key, value), out| {
                string(key, out)?;
                out.push(": ")?;
                match value {
                    Some(value) => string(value, out),
                    None => out.push("null"),
                }
            })
        }
        Datum::Text(s) if ty != Type::InternalChar => string(s, out),
        Datum::Array(a) => array(&a.items, a.dimensions(), a.element, comma, out),
        Datum::Record(r) => {
            let settings = out.room.settings;
            list(["{", comma, "}"], r.fields(settings)?.iter().enumerate(), out, |(at, (name, ty)), out| {
                string(name, out)?;
                out.push(":")?;
                value(r.get(at), settings.catalog.plain(*ty)?, ",", out)
            })
        }
        d => {
            let text = scalar(d, ty, out.room.settings)?;
            let finite =
                d.as_f64().is_some_and(f64::is_finite) || matches!(d, Datum::Numeric(n) if n.is_finite());
            if finite || ty.is_integer() || ty == Type::Bool { out.push(&text) } else { string(&text, out) }
        }
    }
}

fn array(
    items: &[Datum],
    dimensions: &[Dimension],
    element: Type,
    comma: &str,
    out: &mut Text,
) -> Result<()> {
    let parts = items.chunks(dimensions.first().map_or(1, |d| items.len() / d.length as usize));
    list(["[", comma, "]"], parts, out, |part, out| match &dimensions[1..] {
        [] => value(&part[0], element, ",", out),
        inner => array(part, inner, element, ",", out),
    })
}

fn list<T>(
    [open, comma, close]: [&str; 3],
    items: impl Iterator<Item = T>,
    out: &mut Text,
    each: impl Fn(T, &mut Text) -> Result<()>,
) -> Result<()> {
    out.push(open)?;
    for (i, item) in items.enumerate() {
        out.push(if i > 0 { comma } else { "" })?;
        each(item, out)?;
    }
    out.push(close)
}

/// What was written, as `jsonb` (`binary`) or `json`.
pub(crate) fn finish(out: Text, binary: bool) -> Result<Datum> {
    if binary { read::jsonb(out.as_str(), out.room.settings) } else { Ok(Datum::Json(out.shared()?)) }
}

/// An array of these values. An aggregate begins a line for each row or array.
pub(crate) fn array_of(items: &[Datum], aggregate: bool, binary: bool, settings: &Settings) -> Result<Datum> {
    let mut out = Text::new(settings);
    list(["[", ", ", "]"], items.iter().enumerate(), &mut out, |(i, d), out| {
        if aggregate && i > 0 && matches!(d, Datum::Array(_) | Datum::Record(_)) {
            out.push("\n ")?;
        }
        value(d, d.natural_type(), ",", out)
    })?;
    finish(out, binary)
}

/// The text of a value as the key of an object.
pub(crate) fn key_text(key: &Datum, settings: &Settings) -> Result<String> {
    match key {
        Datum::Null => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "object keys must not be null")),
        Datum::Array(_) | Datum::Record(_) | Datum::Json(_) | Datum::Jsonb(_) => {
            Err(Error::invalid_parameter("key value must be scalar, not array, composite, or json"))
        }
        key => scalar(key, key.natural_type(), settings),
    }
}

/// An object of keys and values in turn. An aggregate leaves blanks inside the braces.
pub(crate) fn object_of(
    items: &[Datum],
    aggregate: bool,
    binary: bool,
    settings: &Settings,
) -> Result<Datum> {
    let (pairs, []) = items.as_chunks() else {
        return Err(Error::invalid_parameter("argument list must have even number of elements"));
    };
    let mut out = Text::new(settings);
    list(
        if aggregate { ["{ ", ", ", " }"] } else { ["{", ", ", "}"] },
        pairs.iter(),
        &mut out,
        |[key, d], out| {
            string(&key_text(key, settings)?, out)?;
            out.push(" : ")?;
            value(d, d.natural_type(), ",", out)
        },
    )?;
    finish(out, binary)
}
