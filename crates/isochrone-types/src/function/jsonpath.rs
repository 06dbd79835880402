//! The operators and functions that run a `jsonpath`. Behind document and path may come variables, and whether errors of the
//! data are silenced; the operators always silence them. Those with `_tz` (`ZONED`) may use the session's time zone.

use super::ScalarFn;
use super::registry::*;
use super::sets::{SetRows, SetSig, rows};
use crate::containers::json::path::eval::Variables;
use crate::containers::json::{Kind, path::Path, write};
use crate::recent::Recent;
use crate::text::try_to_text;
use crate::{Datum, Error, EvalContext, Packed, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;
const PATH: P = P::T(Type::Packed(Packed::Jsonpath));
const ARGUMENTS: [&[P]; 3] = [&[JSONB, PATH], &[JSONB, PATH, JSONB], &[JSONB, PATH, JSONB, BOOL]];

/// A longer path is parsed each time.
const KEPT_PATH_BYTES_MAX: usize = 1 << 10;

thread_local! {
    static PATHS: Recent<(Datum, Path), 16> = const { Recent::new() };
}

fn is_silent(a: &[Datum]) -> bool {
    a.last().is_some_and(Datum::is_true)
}

/// The operands of an operator, as the arguments of a silent call.
fn silenced(a: &[Datum]) -> [Datum; 3] {
    [a[0].clone(), a[1].clone(), true.into()]
}

/// Calls `run` with the tree of a `jsonpath`.
pub(super) fn with_path<T>(path: &Datum, c: &Ctx<'_>, run: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let parse = || Ok((path.clone(), Path::parse(&try_to_text(path, &Type::Text, c.settings)?, c.settings)?));
    let is_small = |kept: &(Datum, Path)| kept.0.memory_bytes() <= KEPT_PATH_BYTES_MAX;
    Recent::with(&PATHS, |kept| kept.0 == *path, parse, is_small, |kept| run(&kept.1))
}

/// The items, and whether they are all. `any`: one is enough.
fn find(a: &[Datum], zoned: bool, any: bool, c: &Ctx<'_>) -> Result<(Vec<Datum>, bool)> {
    let (document, variables) = match a {
        [Datum::Jsonb(document), _] | [Datum::Jsonb(document), _, Datum::Bool(_)] => (document, &"{}".into()),
        [Datum::Jsonb(document), _, Datum::Jsonb(variables), ..] if Kind::of(variables) == Kind::Object => {
            (document, variables)
        }
        _ => return Err(Error::invalid_parameter("\"vars\" argument is not an object")),
    };
    match with_path(&a[1], c, |path| path.find(document, Variables::Object(variables), zoned, any, c))? {
        (_, Err(e)) if !is_silent(a) => Err(e),
        (items, end) => Ok((items.into_iter().map(|item| Datum::Jsonb(item.json)).collect(), end.is_ok())),
    }
}

fn exists<const ZONED: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    find(a, ZONED, true, c).map(|(items, whole)| whole.then_some(!items.is_empty()).into())
}

fn matches<const ZONED: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    match &find(a, ZONED, false, c)?.0[..] {
        [Datum::Jsonb(only)] if matches!(Kind::of(only), Kind::Boolean | Kind::Null) => {
            Ok(only.parse::<bool>().ok().into())
        }
        _ if is_silent(a) => Ok(Datum::Null),
        _ => Err(Error::new(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected")),
    }
}

fn first<const ZONED: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(find(a, ZONED, false, c)?.0.into_iter().next().into())
}

fn array<const ZONED: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    write::array_of(&find(a, ZONED, false, c)?.0, false, true, c.settings)
}

fn query<const ZONED: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<SetRows> {
    let (items, mut held) = (find(a, ZONED, false, c)?.0, c.settings.memory.account());
    held.set(items.iter().map(Datum::memory_bytes).sum())?;
    Ok(rows(items.into_iter().scan(held, |_, item| Some([item]))))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("@?", ARGUMENTS[0], BOOL, |a, c| exists::<false>(&silenced(a), c)),
    sig("@@", ARGUMENTS[0], BOOL, |a, c| matches::<false>(&silenced(a), c)),
];

pub(super) fn functions() -> impl Iterator<Item = Sig> {
    let all: [(_, _, _, ScalarFn, ScalarFn); 4] = [
        ("jsonb_path_exists", "jsonb_path_exists_tz", BOOL, exists::<false>, exists::<true>),
        ("jsonb_path_match", "jsonb_path_match_tz", BOOL, matches::<false>, matches::<true>),
        ("jsonb_path_query_first", "jsonb_path_query_first_tz", JSONB, first::<false>, first::<true>),
        ("jsonb_path_query_array", "jsonb_path_query_array_tz", JSONB, array::<false>, array::<true>),
    ];
    all.into_iter()
        .flat_map(|(name, zoned_name, result, f, zoned)| {
            ARGUMENTS.map(|args| [sig(name, args, result, f), sig(zoned_name, args, result, zoned).stable()])
        })
        .flatten()
}

pub(super) const SETS: &[SetSig] = &[
    SetSig("jsonb_path_query", ARGUMENTS[0], &[("", JSONB)], query::<false>),
    SetSig("jsonb_path_query", ARGUMENTS[1], &[("", JSONB)], query::<false>),
    SetSig("jsonb_path_query", ARGUMENTS[2], &[("", JSONB)], query::<false>),
    SetSig("jsonb_path_query_tz", ARGUMENTS[0], &[("", JSONB)], query::<true>),
    SetSig("jsonb_path_query_tz", ARGUMENTS[1], &[("", JSONB)], query::<true>),
    SetSig("jsonb_path_query_tz", ARGUMENTS[2], &[("", JSONB)], query::<true>),
];
