//! Built-in types, functions, operators, casts and operator classes, with the oids that they have in PostgreSQL.
//!
//! `data/builtin.txt` lists PostgreSQL's. The catalogs show those that resolve here, and the support functions that their
//! rows name: drivers choose codecs by `typinput` and `typreceive`. Support functions cannot be called.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, OnceLock};

use isochrone_types::function::{self, sets};
use isochrone_types::{Datum, Type, aggregate, text};

use super::{ROLE_OID, Rows, SYSTEM_OID, Source};

/// Oids of languages.
pub(crate) const INTERNAL: u32 = 12;
pub(crate) const SQL: u32 = 14;
pub(crate) const PLPGSQL: u32 = 13_504;
pub(super) const LANGUAGES: [(u32, &str); 4] =
    [(INTERNAL, "internal"), (13, "c"), (SQL, "sql"), (PLPGSQL, "plpgsql")];

struct List {
    columns: Vec<&'static str>,
    /// By their first column, an oid.
    rows: BTreeMap<u32, Vec<&'static str>>,
    offered: OnceLock<Vec<Entry>>,
}

static LISTS: LazyLock<BTreeMap<&str, List>> = LazyLock::new(|| {
    let list = |section: &'static str| {
        let mut lines = section.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let (name, columns) = (lines.next()?[0], lines.next()?);
        let rows = lines.map(|row| (row[0].parse().expect("a row begins with an oid"), row)).collect();
        Some((name, List { columns, rows, offered: OnceLock::new() }))
    };
    include_str!("data/builtin.txt").split("\n\n").filter_map(list).collect()
});

/// A row of the list.
#[derive(Clone, Copy)]
pub(crate) struct Entry(&'static [&'static str], &'static [&'static str]);

impl Entry {
    pub fn text(self, column: &str) -> &'static str {
        self.1[self.0.iter().position(|c| *c == column).expect("the list has the column")]
    }

    pub fn oid(self, column: &str) -> u32 {
        self.text(column).parse().unwrap_or(0)
    }

    pub fn oids(self, column: &str) -> impl Iterator<Item = u32> + use<> {
        self.text(column).split(' ').filter_map(|oid| oid.parse().ok())
    }

    /// As a row of its catalog.
    pub(super) fn row(self, s: &Source) -> Vec<Datum> {
        let mut row = s.blank();
        for (cell, at) in row.iter_mut().zip(s.context.columns) {
            let column = &s.table.columns[*at];
            *cell = match self.0.iter().position(|c| *c == column.name).map(|at| self.1[at]) {
                Some("\\N") => Datum::Null,
                Some(value) => {
                    text::parse_text(&column.ty, value, s.context.eval.settings).unwrap_or_default()
                }
                None if column.name.ends_with("namespace") => Datum::Oid(SYSTEM_OID),
                None if column.name.ends_with("owner") => Datum::Oid(ROLE_OID),
                None => continue,
            };
        }
        set!(s, row; typisdefined: true,
            typdelim: char::from(Type::from_oid(self.oid("oid")).map_or(b',', Type::delimiter)).to_string(), typtypmod: -1);
        set!(s, row; prolang: INTERNAL, procost: 1.0, proparallel: "s", prosrc: self.text("proname"),
            pronargs: self.oids("proargtypes").count() as i16);
        row
    }
}

pub(crate) fn entries(catalog: &str) -> impl Iterator<Item = Entry> + use<> {
    let list = &LISTS[catalog];
    list.rows.values().map(|row| Entry(&list.columns, row))
}

pub(crate) fn entry(catalog: &str, oid: u32) -> Option<Entry> {
    let list = LISTS.get(catalog)?;
    list.rows.get(&oid).map(|row| Entry(&list.columns, row))
}

/// A type that a parameter of this type, which may be polymorphic, takes.
fn example(oid: u32) -> Option<Type> {
    Type::from_oid(oid).or_else(|| {
        match entry("pg_type", oid)?.text("typname").strip_prefix("any")?.trim_start_matches("compatible") {
            "array" => Type::Int4.array_of(),
            "enum" => Type::from_oid(isochrone_types::types::ENUM_OIDS.start),
            kind @ ("range" | "multirange") => Type::from_sql_name(&format!("int4{kind}")),
            _ => Some(Type::Int4),
        }
    })
}

fn is_callable(s: &Source, f: Entry) -> bool {
    let name = f.text("proname");
    f.oids("proargtypes").map(example).collect::<Option<Vec<_>>>().is_some_and(|args| {
        f.text("prokind") == "w"
            || ["nextval", "currval", "setval", "lastval"].contains(&name)
            || ["pg_advisory", "pg_try_advisory", "pg_sleep"].iter().any(|waits| name.starts_with(waits))
            || function::resolve_function(name, &args).is_ok()
            || sets::resolve_set_function(name, &args).is_ok()
            || matches!(aggregate::aggregate(name, &args), Ok(Some(_)))
            || s.context.catalog.function(name, &args).is_some()
    })
}

fn support_functions(s: &Source) -> BTreeSet<u32> {
    let naming = [
        ("pg_type", "typinput typoutput typreceive typsend typmodin typmodout typanalyze typsubscript"),
        ("pg_operator", "oprcode"),
        ("pg_cast", "castfunc"),
        ("pg_range", "rngcanonical rngsubdiff"),
        ("pg_am", "amhandler"),
    ];
    let named = naming.into_iter().flat_map(|(catalog, columns)| {
        offered(s, catalog).iter().flat_map(move |e| columns.split(' ').map(|c| e.oid(c)))
    });
    let of_made_types = entries("pg_proc").filter(|f| {
        ["enum", "domain"].iter().any(|kind| {
            matches!(f.text("proname").strip_prefix(kind), Some("_in" | "_out" | "_recv" | "_send"))
        })
    });
    named.chain(of_made_types.map(|f| f.oid("oid"))).collect()
}

fn offered(s: &Source, catalog: &str) -> &'static [Entry] {
    LISTS[catalog].offered.get_or_init(|| {
        let support = if catalog == "pg_proc" { support_functions(s) } else { BTreeSet::new() };
        let is_there = |e: &Entry| {
            let ty = |column| example(e.oid(column));
            match catalog {
                "pg_type" => {
                    ty("oid").is_some() || e.text("typtype") == "p" || e.text("typname") == "_cstring"
                }
                "pg_proc" => support.contains(&e.oid("oid")) || is_callable(s, *e),
                "pg_operator" => {
                    (e.oid("oprleft") == 0 || ty("oprleft").is_some())
                        && ty("oprright").is_some_and(|right| {
                            function::resolve_operator(e.text("oprname"), ty("oprleft").as_ref(), &right)
                                .is_ok()
                        })
                }
                "pg_cast" => ty("castsource").and(ty("casttarget")).is_some(),
                "pg_range" => ty("rngtypid").is_some(),
                "pg_opclass" => ty("opcintype").is_some(),
                "pg_opfamily" => offered(s, "pg_opclass").iter().any(|c| c.oid("opcfamily") == e.oid("oid")),
                _ => true,
            }
        };
        entries(catalog).filter(is_there).collect()
    })
}

/// The built-in rows of the catalog that is read, if it has any.
pub(super) fn rows(s: &Source) -> Vec<Vec<Datum>> {
    let listed =
        if s.table.is_catalog() && LISTS.contains_key(s.table.name) { offered(s, s.table.name) } else { &[] };
    let asked = s.among("oid");
    listed
        .iter()
        .filter(|e| asked.as_ref().is_none_or(|oids| oids.contains(&e.oid("oid"))))
        .map(|e| e.row(s))
        .collect()
}

/// The oids of the built-in functions of a name.
pub(crate) fn functions_named(name: &str) -> &'static [u32] {
    static BY_NAME: LazyLock<BTreeMap<&str, Vec<u32>>> = LazyLock::new(|| {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        entries("pg_proc").for_each(|f| by_name.entry(f.text("proname")).or_default().push(f.oid("oid")));
        by_name
    });
    BY_NAME.get(name).map_or(&[], Vec::as_slice)
}

/// Calls that PostgreSQL's grammar knows, whatever their arguments.
const SPECIAL_FORMS: [&str; 11] = [
    "array",
    "coalesce",
    "current_time",
    "current_timestamp",
    "greatest",
    "grouping",
    "least",
    "localtime",
    "localtimestamp",
    "nullif",
    "row",
];

/// Is this the name of a built-in function or of a special form?
pub(crate) fn is_function_name(name: &str) -> bool {
    SPECIAL_FORMS.contains(&name) || function::function_exists(name) || !functions_named(name).is_empty()
}

/// Is there a built-in function of this name with these input types (oids), or a special form?
pub(crate) fn has_function(name: &str, inputs: impl Iterator<Item = u32>) -> bool {
    let inputs = Vec::from_iter(inputs);
    let mut named = functions_named(name).iter().filter_map(|oid| entry("pg_proc", *oid));
    SPECIAL_FORMS.contains(&name) || named.any(|f| f.oids("proargtypes").eq(inputs.iter().copied()))
}

/// The oid of `=` between two types.
pub(super) fn equality(types: [u32; 2]) -> Option<u32> {
    static BY_TYPES: LazyLock<BTreeMap<[u32; 2], u32>> = LazyLock::new(|| {
        entries("pg_operator")
            .filter(|o| o.text("oprname") == "=")
            .map(|o| ([o.oid("oprleft"), o.oid("oprright")], o.oid("oid")))
            .collect()
    });
    BY_TYPES.get(&types).copied()
}

pub(super) fn pg_aggregate(s: &Source) -> Rows {
    let aggregates = offered(s, "pg_proc").iter().filter(|f| f.text("prokind") == "a");
    Ok(aggregates
        .map(|f| row!(s; aggfnoid: f.oid("oid"), aggkind: "n", aggfinalmodify: "r", aggmfinalmodify: "r"))
        .collect())
}

pub(super) fn pg_language(s: &Source) -> Rows {
    let row = |(oid, name)| row!(s; oid: oid, lanname: name, lanowner: ROLE_OID, lanispl: oid == PLPGSQL, lanpltrusted: oid >= SQL);
    Ok(LANGUAGES.map(row).into())
}
