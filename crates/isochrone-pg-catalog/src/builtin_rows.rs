//! The rows of built-in objects in the system catalogs.
//!
//! The catalogs show those of PostgreSQL's that resolve here, and the support functions that their
//! rows name: drivers choose codecs by `typinput` and `typreceive`. Support functions cannot be called.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, OnceLock};

use isochrone_catalog::builtin::{Entry, added_entries, catalogs, entries, entry};
use isochrone_plan::bind::{log_functions, waiting};
use isochrone_types::function::{self, sets};
use isochrone_types::types::ENUM_OIDS;
use isochrone_types::{Datum, Type, aggregate, cast, text};

use crate::text_search::{PARSER_FUNCTIONS, TEMPLATE_FUNCTIONS};
use crate::{ROLE_OID, Rows, SYSTEM_OID, Source};

/// Oids of languages.
pub(crate) const INTERNAL: u32 = 12;
const C: u32 = 13;
pub(crate) const SQL: u32 = 14;
pub(crate) const PLPGSQL: u32 = 13_504;
pub(crate) const LANGUAGES: [(u32, &str); 4] =
    [(INTERNAL, "internal"), (C, "c"), (SQL, "sql"), (PLPGSQL, "plpgsql")];

/// A type that a parameter of this type, which may be polymorphic, takes.
fn example(oid: u32) -> Option<Type> {
    Type::from_oid(oid).or_else(|| {
        match entry("pg_type", oid)?.text("typname").strip_prefix("any")?.trim_start_matches("compatible") {
            "array" => Type::Int4.array_of(),
            "enum" => Type::from_oid(ENUM_OIDS.start),
            kind @ ("range" | "multirange") => Type::from_sql_name(&format!("int4{kind}")),
            _ => Some(Type::Int4),
        }
    })
}

fn is_callable(s: &Source, f: Entry) -> bool {
    let name = f.text("proname");
    f.oids("proargtypes").map(example).collect::<Option<Vec<_>>>().is_some_and(|args| {
        // The binder resolves window functions, ordered-set aggregates and `count(*)` itself.
        f.text("prokind") == "w"
            || entry("pg_aggregate", f.oid("oid"))
                .is_some_and(|a| a.text("aggkind") != "n" || args.is_empty())
            || ["pg_typeof", "pg_collation_for", "enum_first", "enum_last", "enum_range"].contains(&name)
            || name.starts_with("json") && name.contains("_record") && args.len() < 3
            || waiting::exists(name, args.len())
            || log_functions::find(name).is_some()
            || matches!((&args[..], Type::from_sql_name(name)), ([from], Some(to)) if cast::is_recent(from, &to))
            || isochrone_catalog::extensions::BuiltInTrigger::from_oid(f.oid("oid")).is_some()
            || ["nextval", "currval", "setval", "lastval"].contains(&name)
            || isochrone_catalog::large_objects::functions::find(name, args.len()).is_some()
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
        ("pg_amproc", "amproc"),
        ("pg_conversion", "conproc"),
    ];
    let named = naming.into_iter().flat_map(|(catalog, columns)| {
        offered(s, catalog).iter().flat_map(move |e| columns.split(' ').map(|c| e.oid(c)))
    });
    let of_made_types = entries("pg_proc").filter(|f| {
        ["enum", "domain"].iter().any(|kind| {
            matches!(f.text("proname").strip_prefix(kind), Some("_in" | "_out" | "_recv" | "_send"))
        })
    });
    named
        .chain(of_made_types.map(|f| f.oid("oid")))
        .chain(PARSER_FUNCTIONS)
        .chain(TEMPLATE_FUNCTIONS)
        .collect()
}

/// For each catalog, the entries that resolve here.
static OFFERED: LazyLock<BTreeMap<&str, OnceLock<Vec<Entry>>>> =
    LazyLock::new(|| catalogs().map(|name| (name, OnceLock::new())).collect());

fn is_offered(s: &Source, catalog: &str, oid: u32) -> bool {
    offered(s, catalog).binary_search_by_key(&oid, |e| e.oid("oid")).is_ok()
}

fn offered(s: &Source, catalog: &str) -> &'static [Entry] {
    OFFERED[catalog].get_or_init(|| {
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
                            let (symbol, left) = (e.text("oprname"), ty("oprleft"));
                            function::resolve_operator(symbol, left.as_ref(), &right).is_ok()
                                || left.is_some_and(|left| {
                                    function::figure_comparison(symbol, left, right).is_some()
                                })
                        })
                }
                "pg_aggregate" => is_offered(s, "pg_proc", e.oid("aggfnoid")),
                "pg_amop" => {
                    is_offered(s, "pg_operator", e.oid("amopopr"))
                        && is_offered(s, "pg_opfamily", e.oid("amopfamily"))
                }
                "pg_amproc" => {
                    ty("amproclefttype").and(ty("amprocrighttype")).is_some()
                        && is_offered(s, "pg_opfamily", e.oid("amprocfamily"))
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

/// The same with the functions that only PostgreSQL 18 shows.
fn offered_by_18(s: &Source, catalog: &str) -> &'static [Entry] {
    static BY_18: [OnceLock<Vec<Entry>>; 2] = [const { OnceLock::new() }; 2];
    let (cell, key) = match catalog {
        "pg_proc" => (&BY_18[0], "oid"),
        "pg_aggregate" => (&BY_18[1], "aggfnoid"),
        _ => return offered(s, catalog),
    };
    cell.get_or_init(|| {
        let is_there = |e: &Entry| entry("pg_proc", e.oid(key)).is_some_and(|f| is_callable(s, f));
        let mut all = offered(s, catalog).to_vec();
        all.extend(added_entries(catalog).filter(is_there));
        all.sort_by_key(|e| e.oid(key));
        all
    })
}

/// The built-in rows of the catalog that is read, if it has any.
pub(crate) fn rows(s: &Source) -> Vec<Vec<Datum>> {
    let listed = if !s.table.is_catalog() || !OFFERED.contains_key(s.table.name) {
        &[]
    } else if s.is_postgres_18() {
        offered_by_18(s, s.table.name)
    } else {
        offered(s, s.table.name)
    };
    let Some(oids) = s.only.clone().or_else(|| s.among("oid")).filter(|_| !listed.is_empty()) else {
        return listed.iter().map(|e| row(*e, s)).collect();
    };
    let found = oids.iter().filter_map(|oid| listed.binary_search_by_key(oid, |e| e.oid("oid")).ok());
    found.map(|at| row(listed[at], s)).collect()
}

/// The rows of `pg_proc` for the extensions that the database has.
pub(crate) fn extension_functions(s: &Source) -> Rows {
    let functions = s.names.extension_functions().filter(|(function, _)| s.concerns(function.oid("oid")));
    let rows = functions.map(|(function, extension)| {
        let mut row = row(function, s);
        set!(s, row; pronamespace: s.schema_oid(&extension.schema), prolang: C);
        row
    });
    Ok(rows.collect())
}

pub(crate) fn pg_language(s: &Source) -> Rows {
    let row = |(oid, name)| row!(s; oid: oid, lanname: name, lanowner: ROLE_OID, lanispl: oid == PLPGSQL, lanpltrusted: oid >= SQL);
    Ok(LANGUAGES.map(row).into())
}

/// An entry as a row of its catalog.
pub(crate) fn row(entry: Entry, s: &Source) -> Vec<Datum> {
    let mut row = s.blank();
    for (cell, at) in row.iter_mut().zip(s.context.columns) {
        let column = &s.table.columns[*at];
        *cell = match entry.get(crate::postgres_18::written_name(&column.name)) {
            Some("\\N") => Datum::Null,
            Some(value) => text::parse_text(&column.ty, value, s.context.eval.settings).unwrap_or_default(),
            None if column.name.ends_with("namespace") => Datum::Oid(SYSTEM_OID),
            None if column.name.ends_with("owner") => Datum::Oid(ROLE_OID),
            None => continue,
        };
    }
    set!(s, row; typisdefined: true,
            typdelim: char::from(Type::from_oid(entry.oid("oid")).map_or(b',', Type::delimiter)).to_string(), typtypmod: -1);
    set!(s, row; prolang: INTERNAL, prosrc: entry.text("proname"),
            pronargs: entry.oids("proargtypes").count() as i16, proacl: s.acl(entry.oid("oid"), 0));
    row
}
