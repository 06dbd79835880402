//! Operators and functions of `hstore`.

use rustc_hash::FxHashMap;

use super::args::{Items, Text, array};
use super::registry::*;
use super::sets::{SetRows, SetSig};
use crate::containers::array::{Dimension, subscript_error};
use crate::containers::json::write;
use crate::scalars::packed::hstore::{Pair, from_array, from_items, of, pair, pairs, to_json};
use crate::text::{parse_text, try_to_text};
use crate::{Datum, EvalContext, Packed, Result, Type};

type Ctx<'a> = EvalContext<'a>;
pub(super) const H: P = P::T(Type::Packed(Packed::Hstore));

fn get<'a>(store: &'a Datum, key: &Datum) -> Option<Option<&'a str>> {
    pairs(store).find(|p| Some(p.0) == key.as_str()).map(|p| p.1)
}

/// A text, or the texts of an array.
fn keys(d: &Datum) -> impl Iterator<Item = &str> {
    if let Datum::Array(a) = d { &a.items } else { std::slice::from_ref(d) }.iter().filter_map(Datum::as_str)
}

/// The pairs of an `hstore`, or [`keys`] without values.
fn index<'a>(d: &'a Datum, c: &Ctx<'_>) -> Result<FxHashMap<&'a str, Option<&'a str>>> {
    let mut room = crate::work::Room::new(c.settings);
    pairs(d).chain(keys(d).map(|key| (key, None))).map(|pair| room.grow(96).map(|()| pair)).collect()
}

/// The pairs that the second argument has, or has the keys of (`KEEP`); or the others.
fn select<const KEEP: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (named, by_key) = (index(&a[1], c)?, !matches!(a[1], Datum::Packed(..)));
    of(
        pairs(&a[0])
            .filter(|(key, value)| KEEP == named.get(key).is_some_and(|v| by_key || v == value))
            .map(Ok),
        c.settings,
    )
}

fn contains(x: &Datum, y: &Datum, c: &Ctx<'_>) -> Result<Datum> {
    index(x, c).map(|x| pairs(y).all(|(key, value)| x.get(key) == Some(&value)).into())
}

fn concat(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    of(pairs(&a[1]).chain(pairs(&a[0])).map(Ok), c.settings)
}

fn exists<const ALL: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    index(&a[0], c).map(|all| (keys(&a[1]).any(|key| all.contains_key(key) != ALL) != ALL).into())
}

fn values(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (all, keys) = (index(&a[0], c)?, array(&a[1])?);
    let values = keys.items.iter().map(|key| Ok(key.as_str().and_then(|key| *all.get(key)?).into()));
    Items::of(values, c.settings)?.shaped(Type::Text, keys.dimensions().to_vec())
}

/// Keys (0) and values (1) from `FROM` to before `TO`, in turn.
fn listed<const FROM: usize, const TO: usize>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let texts =
        pairs(&a[0]).flat_map(|(key, value): Pair| [Some(key), value].into_iter().take(TO).skip(FROM));
    Items::of(texts.map(|text| Ok(text.into())), c.settings)?.finish(Type::Text)
}

fn rows<const FROM: usize, const TO: usize>(a: &[Datum], c: &Ctx<'_>) -> Result<SetRows> {
    let (all, mut at) = (listed::<FROM, TO>(a, c)?, 0);
    Ok(Box::new(move |out, _| {
        at += TO - FROM;
        Ok(array(&all)?.items.get(at + FROM - TO..at).map(|row| out.extend_from_slice(row)).is_some())
    }))
}

fn matrix(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    array(&listed::<0, 2>(a, c)?)?.clone().shaped([pairs(&a[0]).count(), 2].map(Dimension::from_one).into())
}

fn from_arrays(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (Ok(keys), values) = (array(&a[0]), array(&a[1]).ok()) else { return Ok(Datum::Null) };
    if keys.dimensions().len() > 1 || values.is_some_and(|v| v.dimensions() != keys.dimensions()) {
        return Err(subscript_error("arrays must have one dimension, and the same bounds"));
    }
    of(
        keys.items
            .iter()
            .enumerate()
            .map(|(at, key)| pair(key.as_str(), values.and_then(|v| v.items[at].as_str()))),
        c.settings,
    )
}

fn from_row(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (Datum::Record(row), mut items) = (&a[0], Items::new(c.settings)) else { return Ok(Datum::Null) };
    for (at, (name, ty)) in row.fields(c.settings)?.iter().enumerate() {
        let text = (!row.get(at).is_null()).then(|| try_to_text(row.get(at), ty, c.settings)).transpose()?;
        items.extend(&[Datum::Text(name.clone()), text.into()])?;
    }
    from_items(&items.items, c.settings)
}

/// `t`, `f` and numbers lose their quotes.
fn loose_json<const BINARY: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let is_number = |text: &str| {
        text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            && text.ends_with(|c: char| c.is_ascii_digit())
            && parse_text(&Type::Json, text, c.settings).is_ok()
    };
    let mut out = Text::new(c.settings);
    out.push("{")?;
    for (n, (key, value)) in pairs(&a[0]).enumerate() {
        out.push(if n > 0 { ", " } else { "" })?;
        write::string(key, &mut out)?;
        out.push(": ")?;
        match value {
            None => out.push("null")?,
            Some("t") => out.push("true")?,
            Some("f") => out.push("false")?,
            Some(text) if is_number(text) => out.push(text)?,
            Some(text) => write::string(text, &mut out)?,
        }
    }
    out.push("}")?;
    write::finish(out, BINARY)
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("->", &[H, TEXT], TEXT, |a, _| Ok(get(&a[0], &a[1]).into())),
    sig("->", &[H, TEXTS], TEXTS, values),
    sig("||", &[H, H], H, concat),
    sig("%%", &[H], TEXTS, listed::<0, 2>),
    sig("%#", &[H], TEXTS, matrix),
    sig("?", &[H, TEXT], BOOL, |a, _| Ok(get(&a[0], &a[1]).is_some().into())),
    sig("?|", &[H, TEXTS], BOOL, exists::<false>),
    sig("?&", &[H, TEXTS], BOOL, exists::<true>),
    sig("@>", &[H, H], BOOL, |a, c| contains(&a[0], &a[1], c)),
    sig("<@", &[H, H], BOOL, |a, c| contains(&a[1], &a[0], c)),
    sig("-", &[H, TEXT], H, select::<false>),
    sig("-", &[H, TEXTS], H, select::<false>),
    sig("-", &[H, H], H, select::<false>),
    sig("=", &[H, H], BOOL, |a, _| Ok((a[0] == a[1]).into())),
    sig("<>", &[H, H], BOOL, |a, _| Ok((a[0] != a[1]).into())),
];

pub(super) const FUNCTIONS: &[Sig] =
    &[
        sig("hstore", &[TEXT, TEXT], H, |a, c| {
            if a[0].is_null() { Ok(Datum::Null) } else { from_items(a, c.settings) }
        })
        .with_nulls(),
        sig("hstore", &[TEXTS], H, |a, c| from_array(&a[0], c.settings)),
        sig("hstore", &[TEXTS, TEXTS], H, from_arrays).with_nulls(),
        sig("hstore", &[RECORD], H, from_row).stable(),
        sig("akeys", &[H], TEXTS, listed::<0, 1>),
        sig("avals", &[H], TEXTS, listed::<1, 2>),
        sig("hstore_to_array", &[H], TEXTS, listed::<0, 2>),
        sig("hstore_to_matrix", &[H], TEXTS, matrix),
        sig("hstore_to_json", &[H], P::T(Type::Json), |a, c| to_json(&a[0], Type::Json, c.settings)),
        sig("hstore_to_jsonb", &[H], JSONB, |a, c| to_json(&a[0], Type::Jsonb, c.settings)),
        sig("hstore_to_json_loose", &[H], P::T(Type::Json), loose_json::<false>),
        sig("hstore_to_jsonb_loose", &[H], JSONB, loose_json::<true>),
        sig("hs_concat", &[H, H], H, concat),
        sig("hs_contains", &[H, H], BOOL, |a, c| contains(&a[0], &a[1], c)),
        sig("hs_contained", &[H, H], BOOL, |a, c| contains(&a[1], &a[0], c)),
        sig("fetchval", &[H, TEXT], TEXT, |a, _| Ok(get(&a[0], &a[1]).into())),
        sig("exists_any", &[H, TEXTS], BOOL, exists::<false>),
        sig("exists_all", &[H, TEXTS], BOOL, exists::<true>),
        sig("slice_array", &[H, TEXTS], TEXTS, values),
        sig("slice", &[H, TEXTS], H, select::<true>),
        sig("exist", &[H, TEXT], BOOL, exists::<false>),
        sig("defined", &[H, TEXT], BOOL, |a, _| Ok(get(&a[0], &a[1]).flatten().is_some().into())),
        sig("delete", &[H, TEXT], H, select::<false>),
        sig("delete", &[H, TEXTS], H, select::<false>),
        sig("delete", &[H, H], H, select::<false>),
    ];

pub(super) const SETS: &[SetSig] = &[
    SetSig("skeys", &[H], &[("", TEXT)], rows::<0, 1>),
    SetSig("svals", &[H], &[("", TEXT)], rows::<1, 2>),
    SetSig("each", &[H], &[("key", TEXT), ("value", TEXT)], rows::<0, 2>),
];
