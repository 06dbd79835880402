//! Set-returning functions that tools call to learn about the server.

use super::args::array;
use super::registry::{BOOL, I4, INTERVAL, P, TEXT, TEXTS};
use super::sets::{SetRows, SetSig, rows};
use crate::{Datum, Error, EvalContext, Interval, Result, Type};

const RELATION: P = P::T(Type::Regclass);

pub(super) const SETS: &[SetSig] = &[
    SetSig("pg_partition_ancestors", &[RELATION], &[("relid", RELATION)], |a, c| {
        let path = c.settings.catalog.partition_path(a[0].as_i64().unwrap_or(0) as u32);
        Ok(rows(path.into_iter().map(|oid| [Datum::Oid(oid)])))
    }),
    SetSig(
        "aclexplode",
        &[TEXTS],
        &[
            ("grantor", P::T(Type::Oid)),
            ("grantee", P::T(Type::Oid)),
            ("privilege_type", TEXT),
            ("is_grantable", BOOL),
        ],
        privileges,
    ),
    SetSig(
        "pg_partition_tree",
        &[RELATION],
        &[("relid", RELATION), ("parentrelid", RELATION), ("isleaf", BOOL), ("level", I4)],
        partition_tree,
    ),
    SetSig(
        "pg_get_keywords",
        &[],
        &[
            ("word", TEXT),
            ("catcode", P::T(Type::InternalChar)),
            ("barelabel", BOOL),
            ("catdesc", TEXT),
            ("baredesc", TEXT),
        ],
        keywords,
    ),
    SetSig(
        "pg_timezone_names",
        &[],
        &[("name", TEXT), ("abbrev", TEXT), ("utc_offset", INTERVAL), ("is_dst", BOOL)],
        zones,
    ),
    SetSig(
        "pg_timezone_abbrevs",
        &[],
        &[("abbrev", TEXT), ("utc_offset", INTERVAL), ("is_dst", BOOL)],
        abbreviations,
    ),
];

fn partition_tree(a: &[Datum], c: &EvalContext<'_>) -> Result<SetRows> {
    let mut todo = std::collections::VecDeque::from([(a[0].as_i64().unwrap_or(0) as u32, 0)]);
    let mut all = Vec::new();
    while let Some((oid, level)) = todo.pop_front() {
        let Some(node) = c.settings.catalog.partition_node(oid) else { continue };
        let parent = node.parent.map_or(Datum::Null, Datum::Oid);
        all.push([Datum::Oid(oid), parent, node.is_leaf.into(), Datum::Int4(level)]);
        todo.extend(node.children.into_iter().map(|child| (child, level + 1)));
    }
    Ok(rows(all.into_iter()))
}

fn keywords(_: &[Datum], _: &EvalContext<'_>) -> Result<SetRows> {
    let of_line = |line: &'static str| {
        let (category, bare) = (&line[..1], &line[2..3] == "t");
        let described = match category {
            "U" => "unreserved",
            "C" => "unreserved (cannot be function or type name)",
            "T" => "reserved (can be function or type name)",
            _ => "reserved",
        };
        let label = if bare { "can be bare label" } else { "requires AS" };
        line[4..]
            .split(' ')
            .map(move |word| [word.into(), category.into(), bare.into(), described.into(), label.into()])
    };
    let mut all: Vec<[Datum; 5]> = include_str!("keywords.txt").lines().skip(1).flat_map(of_line).collect();
    all.sort_by(|a, b| a[0].as_str().cmp(&b[0].as_str()));
    Ok(rows(all.into_iter()))
}

fn zones(_: &[Datum], c: &EvalContext<'_>) -> Result<SetRows> {
    let now =
        jiff::Timestamp::from_second(c.statement_time / 1_000_000 + crate::scalars::datetime::EPOCH_SECONDS)
            .unwrap_or_default();
    Ok(rows(jiff::tz::db().available().filter_map(move |name| {
        let zone = jiff::tz::db().get(name.as_str()).ok()?;
        let info = zone.to_offset_info(now);
        let offset = Interval { months: 0, days: 0, micros: i64::from(info.offset().seconds()) * 1_000_000 };
        Some([
            name.as_str().into(),
            info.abbreviation().into(),
            Datum::Interval(offset),
            info.dst().is_dst().into(),
        ])
    })))
}

fn abbreviations(_: &[Datum], c: &EvalContext<'_>) -> Result<SetRows> {
    let now = c.statement_time;
    Ok(rows(crate::scalars::datetime::abbreviations::TABLE.iter().map(move |(name, abbreviation)| {
        let (east, is_dst) = abbreviation.meaning(now, false);
        let offset = Interval { months: 0, days: 0, micros: i64::from(east) * 1_000_000 };
        [name.to_ascii_uppercase().into(), Datum::Interval(offset), is_dst.into()]
    })))
}

/// The privileges in the items of an access list: `grantee=arw*/grantor`.
fn privileges(a: &[Datum], _: &EvalContext<'_>) -> Result<SetRows> {
    const LETTERS: &str = "arwdDxtXUCTcsAm";
    const WORDS: &str = "INSERT,SELECT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER,EXECUTE,USAGE,CREATE,TEMPORARY,CONNECT,SET,ALTER SYSTEM,MAINTAIN";
    let (list, mut items, mut waiting) = (a[0].clone(), 0.., Vec::new());
    Ok(Box::new(move |out, c| {
        while waiting.is_empty() {
            c.settings.interrupt.check()?;
            let all = &array(&list)?.items;
            let Some(item) = items.next().and_then(|n: usize| all.get(n)) else { return Ok(false) };
            let (item, mut quoted) = (item.as_str().unwrap_or_default(), false);
            let parts = item.splitn(3, |c| {
                quoted ^= c == '"';
                !quoted && matches!(c, '=' | '/')
            });
            let [grantee, rights, grantor] = parts.collect::<Vec<_>>()[..] else {
                return Err(Error::invalid_parameter(format!("\"{item}\" is not an item of an access list")));
            };
            let role = |name: &str| match name.chars().next() {
                None => Ok(Datum::Oid(0)),
                Some('"') => crate::text::parse_text(&Type::Regrole, name, c.settings),
                Some(_) => crate::text::parse_text(&Type::Regrole, &format!("\"{name}\""), c.settings),
            };
            let (grantor, grantee) = (role(grantor)?, role(grantee)?);
            for (letter, word) in LETTERS.chars().rev().zip(WORDS.rsplit(',')) {
                waiting.extend(rights.split_once(letter).map(|(_, rest)| {
                    [grantor.clone(), grantee.clone(), word.into(), rest.starts_with('*').into()]
                }));
            }
        }
        out.extend(waiting.pop().into_iter().flatten());
        Ok(true)
    }))
}
