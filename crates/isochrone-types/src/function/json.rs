//! Operators and functions that make `json` and `jsonb` or look into them. A part has the type of its document.

use super::args::*;
use super::registry::*;
use super::sets::{SetRows, SetSig};
use crate::containers::array::subscript_error;
use crate::containers::json::binary::Directory;
use crate::containers::json::{
    Kind, Member, Tokens, compare_tokens, element, field, length, members, nesting, read, write,
};
use crate::{Datum, Error, EvalContext, Result, SqlState, Type};

mod change;

type Ctx<'a> = EvalContext<'a>;

const JSON: P = P::T(Type::Json);

fn document(d: &Datum) -> Result<&str> {
    d.as_json().map(str::trim_ascii).ok_or_else(|| Error::internal("a function of JSON got another value"))
}

/// A part of `whole` as a value of its type, or as text.
fn part(whole: &Datum, value: &str, as_text: bool, c: &Ctx<'_>) -> Result<Datum> {
    Ok(match (whole, Kind::of(value)) {
        (_, Kind::Null) if as_text => Datum::Null,
        (_, Kind::String) if as_text => Datum::text(read::string(value, c.settings)?),
        _ if as_text => value.into(),
        (Datum::Json(_), _) => Datum::Json(value.into()),
        _ => Datum::Jsonb(Directory::of(whole).part(value)),
    })
}

/// The first member that passes a test.
fn find<'a>(
    value: &'a str,
    c: &Ctx<'_>,
    mut test: impl FnMut(Member<'a>) -> Result<bool>,
) -> Result<Option<&'a str>> {
    for member in members(value, &c.settings.interrupt) {
        let member = member?;
        if test(member)? {
            return Ok(Some(member.value));
        }
    }
    Ok(None)
}

/// `->` and `->>`
fn step<const AS_TEXT: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (value, binary) = (document(&a[0])?, matches!(a[0], Datum::Jsonb(_)));
    let found = match (Kind::of(value), &a[1]) {
        (Kind::Object, Datum::Text(key)) => field((value, Directory::of(&a[0])), key, binary, c.settings)?,
        (Kind::Array, Datum::Int4(at)) => element((value, Directory::of(&a[0])), *at, &c.settings.interrupt)?,
        // PostgreSQL keeps a scalar as an array of one.
        (kind, Datum::Int4(0 | -1)) if binary && kind.is_scalar() => Some(value),
        _ => None,
    };
    found.map_or(Ok(Datum::Null), |v| part(&a[0], v, AS_TEXT, c))
}

/// The path is an array, or the other arguments.
fn path<const AS_TEXT: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (mut value, directory) = (document(&a[0])?, Directory::of(&a[0]));
    for step in if let Datum::Array(steps) = &a[1] { &steps.items } else { &a[1..] } {
        let found = match (Kind::of(value), step.as_str()) {
            (Kind::Object, Some(key)) => {
                field((value, directory), key, matches!(a[0], Datum::Jsonb(_)), c.settings)?
            }
            (Kind::Array, Some(at)) => at
                .trim_ascii_start()
                .parse()
                .map_or(Ok(None), |at| element((value, directory), at, &c.settings.interrupt))?,
            _ => None,
        };
        let Some(found) = found else { return Ok(Datum::Null) };
        value = found;
    }
    part(&a[0], value, AS_TEXT, c)
}

fn contains<'a>((x, directory): (&'a str, Directory<'a>), y: &str, c: &Ctx<'_>) -> Result<bool> {
    if Kind::of(x) != Kind::of(y) || Kind::of(x).is_scalar() {
        return Ok(compare_tokens(x, y).is_eq());
    }
    // The keys of both are in one order, so objects take one pass at most.
    let (mut own, listed) = (members(x, &c.settings.interrupt), directory.members(x));
    let lacking = find(y, c, |wanted| {
        if wanted.key.is_empty() {
            return Ok(find(x, c, |m| contains((m.value, directory), wanted.value, c))?.is_none());
        }
        let found = match &listed {
            Some(listed) => listed.field(&read::string(wanted.key, c.settings)?, c.settings)?,
            None => {
                own.find(|m| !m.as_ref().is_ok_and(|m| m.key != wanted.key)).transpose()?.map(|m| m.value)
            }
        };
        found.map_or(Ok(true), |value| Ok(!contains((value, directory), wanted.value, c)?))
    })?;
    Ok(lacking.is_none())
}

/// `@>`: at the top, an array contains its scalars.
fn document_contains(x: &Datum, y: &Datum, c: &Ctx<'_>) -> Result<Datum> {
    let (directory, x, y) = (Directory::of(x), document(x)?, document(y)?);
    if Kind::of(x) == Kind::Array && Kind::of(y).is_scalar() {
        return Ok(find(x, c, |m| contains((m.value, directory), y, c))?.is_some().into());
    }
    contains((x, directory), y, c).map(Datum::Bool)
}

/// Is this the member's key, or in an array its string?
fn is_named(m: Member, name: &str, c: &Ctx<'_>) -> Result<bool> {
    c.settings.interrupt.check()?;
    let token = if m.key.is_empty() { m.value } else { m.key };
    Ok(Kind::of(token) == Kind::String && read::string(token, c.settings)? == name)
}

/// A text, or the texts of an array.
fn names(d: &Datum) -> impl Iterator<Item = &str> {
    if let Datum::Array(a) = d { &a.items } else { std::slice::from_ref(d) }.iter().filter_map(Datum::as_str)
}

fn exists<const ALL: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let value = document(&a[0])?;
    for name in names(&a[1]) {
        c.settings.interrupt.check()?;
        let found = match Kind::of(value) {
            Kind::Object => field((value, Directory::of(&a[0])), name, true, c.settings)?.is_some(),
            Kind::Array => find(value, c, |m| is_named(m, name, c))?.is_some(),
            _ => is_named(Member { key: "", value }, name, c)?,
        };
        if found != ALL {
            return Ok(found.into());
        }
    }
    Ok(ALL.into())
}

fn expect(d: &Datum, wanted: Kind) -> Result<&str> {
    match (document(d)?, Kind::of(document(d)?)) {
        (value, kind) if kind == wanted => Ok(value),
        (_, kind) => Err(Error::invalid_parameter(format!("a JSON {} is no {}", kind.name(), wanted.name()))),
    }
}

fn convert<const BINARY: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let mut out = Text::new(c.settings);
    write::value(
        &a[0],
        a[0].natural_type(),
        if a.get(1).is_some_and(Datum::is_true) { ",\n " } else { "," },
        &mut out,
    )?;
    write::finish(out, BINARY)
}

/// Of keys and values in turn, or of an array of each.
fn object<const BINARY: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (x, mut items) = (array(&a[0])?, Items::new(c.settings));
    match (x.dimensions(), a.get(1).map(array).transpose()?) {
        ([] | [_], None) if x.items.len() % 2 == 0 => items.extend(&x.items)?,
        ([_, pair], None) if pair.length == 2 => items.extend(&x.items)?,
        ([] | [_], Some(y)) if y.dimensions().len() < 2 && x.items.len() == y.items.len() => {
            x.items.iter().zip(&y.items).flat_map(<[_; 2]>::from).try_for_each(|d| items.push(d.clone()))?
        }
        _ => return Err(subscript_error("the arrays do not hold pairs of keys and values")),
    }
    if items.items.iter().step_by(2).any(Datum::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"));
    }
    write::object_of(&items.items, false, BINARY, c.settings)
}

fn pretty(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (mut out, mut depth, mut last) = (Text::new(c.settings), 0, "");
    for token in Tokens(document(&a[0])?) {
        depth += nesting(last).max(0) + nesting(token).min(0);
        if last == "," || nesting(last) > 0 || nesting(token) < 0 {
            out.push("\n")?;
            out.push_repeated("    ", depth as usize)?;
        }
        out.push(if token == ":" { ": " } else { token })?;
        last = token;
    }
    out.finish()
}

/// The members of a container as rows: the keys of an object, then the values, as text or not, if they are wanted.
fn rows(d: &Datum, kind: Kind, as_text: Option<bool>) -> Result<SetRows> {
    let (whole, mut left) = (d.clone(), expect(d, kind)?.len());
    Ok(Box::new(move |out, c| {
        let all = document(&whole)?;
        let mut tokens = Tokens(&all[all.len() - left..]);
        let Some(m) = tokens.member(kind == Kind::Object, &c.settings.interrupt)? else { return Ok(false) };
        left = tokens.0.len();
        if kind == Kind::Object {
            out.push(part(&whole, m.key, true, c)?);
        }
        out.extend(as_text.map(|as_text| part(&whole, m.value, as_text, c)).transpose()?);
        Ok(true)
    }))
}

macro_rules! operators {
    ($ty:ident) => {
        &[
            sig("->", &[$ty, TEXT], $ty, step::<false>),
            sig("->", &[$ty, I4], $ty, step::<false>),
            sig("->>", &[$ty, TEXT], TEXT, step::<true>),
            sig("->>", &[$ty, I4], TEXT, step::<true>),
            sig("#>", &[$ty, TEXTS], $ty, path::<false>),
            sig("#>>", &[$ty, TEXTS], TEXT, path::<true>),
        ]
    };
}

macro_rules! functions {
    ($name:literal, $ty:ident, $binary:literal) => {
        &[
            sig(concat!("to_", $name), &[P::Any], $ty, convert::<$binary>).stable(),
            sig(concat!($name, "_build_array"), &[], $ty, build_array::<$binary>)
                .with_nulls()
                .variadic()
                .stable(),
            sig(concat!($name, "_build_object"), &[], $ty, build_object::<$binary>)
                .with_nulls()
                .variadic()
                .stable(),
            sig(concat!($name, "_object"), &[TEXTS], $ty, object::<$binary>),
            sig(concat!($name, "_object"), &[TEXTS, TEXTS], $ty, object::<$binary>),
            sig(concat!($name, "_typeof"), &[$ty], TEXT, |a, _| Ok(Kind::of(document(&a[0])?).name().into())),
            sig(concat!($name, "_array_length"), &[$ty], I4, |a, c| {
                Ok(Datum::Int4(length(
                    (expect(&a[0], Kind::Array)?, Directory::of(&a[0])),
                    &c.settings.interrupt,
                )? as i32))
            }),
            sig(concat!($name, "_extract_path"), &[$ty, TEXT], $ty, path::<false>).variadic(),
            sig(concat!($name, "_extract_path_text"), &[$ty, TEXT], TEXT, path::<true>).variadic(),
            sig(concat!($name, "_strip_nulls"), &[$ty], $ty, change::strip_nulls),
        ]
    };
}

macro_rules! sets {
    ($name:literal, $ty:ident) => {
        &[
            SetSig(concat!($name, "_array_elements"), &[$ty], &[("value", $ty)], |a, _| {
                rows(&a[0], Kind::Array, Some(false))
            }),
            SetSig(concat!($name, "_array_elements_text"), &[$ty], &[("value", TEXT)], |a, _| {
                rows(&a[0], Kind::Array, Some(true))
            }),
            SetSig(concat!($name, "_each"), &[$ty], &[("key", TEXT), ("value", $ty)], |a, _| {
                rows(&a[0], Kind::Object, Some(false))
            }),
            SetSig(concat!($name, "_each_text"), &[$ty], &[("key", TEXT), ("value", TEXT)], |a, _| {
                rows(&a[0], Kind::Object, Some(true))
            }),
            SetSig(concat!($name, "_object_keys"), &[$ty], &[("", TEXT)], |a, _| {
                rows(&a[0], Kind::Object, None)
            }),
        ]
    };
}

fn build_array<const BINARY: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    write::array_of(a, false, BINARY, c.settings)
}

fn build_object<const BINARY: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    write::object_of(a, false, BINARY, c.settings)
}

pub(super) const JSON_SETS: &[SetSig] = sets!("json", JSON);
pub(super) const JSONB_SETS: &[SetSig] = sets!("jsonb", JSONB);

pub(super) const OPERATORS: &[&[Sig]] = &[
    operators!(JSON),
    operators!(JSONB),
    change::OPERATORS,
    &[
        sig("@>", &[JSONB, JSONB], BOOL, |a, c| document_contains(&a[0], &a[1], c)),
        sig("<@", &[JSONB, JSONB], BOOL, |a, c| document_contains(&a[1], &a[0], c)),
        sig("?", &[JSONB, TEXT], BOOL, exists::<false>),
        sig("?|", &[JSONB, TEXTS], BOOL, exists::<false>),
        sig("?&", &[JSONB, TEXTS], BOOL, exists::<true>),
    ],
];

pub(super) const FUNCTIONS: &[&[Sig]] = &[
    functions!("json", JSON, false),
    functions!("jsonb", JSONB, true),
    change::FUNCTIONS,
    &[
        sig("array_to_json", &[P::Array], JSON, convert::<false>).stable(),
        sig("array_to_json", &[P::Array, BOOL], JSON, convert::<false>).stable(),
        sig("row_to_json", &[RECORD], JSON, convert::<false>).stable(),
        sig("row_to_json", &[RECORD, BOOL], JSON, convert::<false>).stable(),
        sig("jsonb_pretty", &[JSONB], TEXT, pretty),
        sig("jsonb_exists", &[JSONB, TEXT], BOOL, exists::<false>),
        sig("jsonb_exists_any", &[JSONB, TEXTS], BOOL, exists::<false>),
        sig("jsonb_exists_all", &[JSONB, TEXTS], BOOL, exists::<true>),
    ],
];

pub(super) const RECENT: &[Sig] = &[
    sig("json_strip_nulls", &[JSON, BOOL], JSON, change::strip_nulls),
    sig("jsonb_strip_nulls", &[JSONB, BOOL], JSONB, change::strip_nulls),
];
