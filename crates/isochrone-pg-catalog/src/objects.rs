//! Functions that tell about an object given by its oid. An unknown oid gives NULL.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use isochrone_catalog::descriptor::AccessMethod;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::registry::Found;
use isochrone_catalog::snapshot::index_oid;
use isochrone_catalog::type_names::format_type;
use isochrone_catalog::{Names, builtin};
use isochrone_types::{Datum, Error, EvalContext, Settings, Type};

use crate::builtin_parameters;
use crate::builtin_rows;
use crate::constraints::{all_constraints, descriptions};
use crate::functions::{found, oid};
use crate::relations::{default_oid, filenode};
use crate::standard::simple;

/// The tables of constraints, triggers, policies and defaults, with their names or a default's column.
type Parts = BTreeMap<u32, (u32, String)>;

fn parts(names: &Names) -> Parts {
    let of_table = |t| {
        let named = all_constraints(t).map(|c| (c.oid, c.name));
        named
            .chain(t.triggers.list.iter().map(|trigger| (trigger.oid, Cow::from(&trigger.name))))
            .chain(t.row_security.policies.iter().map(|policy| (policy.oid, Cow::from(&policy.name))))
            .chain(
                t.columns
                    .iter()
                    .filter(|c| c.default.is_some())
                    .map(move |c| (default_oid(t.oid, c.id), Cow::from(&c.name))),
            )
            .map(move |(oid, name)| (oid, (t.oid, name.into_owned())))
    };
    names.snapshot.tables_and_parts().flat_map(of_table).collect()
}

fn relation(names: &Names, oid: u32) -> Option<String> {
    let kind = match names.snapshot.table_by_oid(oid) {
        Some(entry) => entry.table.kind(),
        None if names.snapshot.sequence_by_oid(oid).is_some() => "sequence",
        None if names.snapshot.index_by_oid(oid).is_some() => "index",
        None if names.registry().tables().any(|t| t.oid == oid && t.is_catalog()) => "table",
        None => "view",
    };
    Some(format!("{kind} {}", names.shown(oid)?))
}

fn default_privileges(names: &Names, oid: u32) -> Option<String> {
    let grants = names.snapshot.grants.get(&oid)?;
    let objects = match grants.kind {
        Kind::Table => "relations",
        Kind::Sequence => "sequences",
        Kind::Routine => "functions",
        Kind::Type => "types",
        Kind::Schema => "schemas",
        Kind::LargeObject => "large objects",
        Kind::Database | Kind::Object => return None,
    };
    let role = names.role_name(grants.owner)?;
    let schema =
        names.schema_name(grants.defaults_in?).map_or(String::new(), |name| format!(" in schema {name}"));
    Some(format!("default privileges on new {objects} belonging to role {role}{schema}"))
}

/// `pg_describe_object`.
fn describe(
    names: &Names,
    settings: &Settings,
    known: &OnceLock<Parts>,
    a: &[Datum],
) -> Option<Result<String, Error>> {
    let (catalog, object, column) = (&names.snapshot, oid(&a[1]), oid(&a[2]));
    let listed = || known.get_or_init(|| parts(names)).get(&object);
    let built_in = |catalog, ty| builtin::entry(catalog, object).map(|_| settings.catalog.name(ty, object));
    let part = || listed().and_then(|(table, name)| Some(name).zip(relation(names, *table)));
    Some(Ok(match &*names.name_of(oid(&a[0]))?.1 {
        _ if let Some(o) = catalog.objects.get(object).filter(|o| o.definition.class() == oid(&a[0])) => {
            names.describe_object(o)
        }
        "pg_largeobject" => format!("large object {object}"),
        "pg_class" if column == 0 => relation(names, object)?,
        "pg_class" => format!(
            "column {} of {}",
            catalog.table_by_oid(object)?.table.column(column)?.name,
            relation(names, object)?
        ),
        "pg_proc" if let Some(r) = catalog.routines.get(object) => format!("function {}", names.signature(r)),
        "pg_proc" => format!("function {}", built_in("pg_proc", Type::Regprocedure)?),
        "pg_operator" => format!("operator {}", built_in("pg_operator", Type::Regoperator)?),
        "pg_collation" => format!("collation {}", built_in("pg_collation", Type::Regcollation)?),
        "pg_authid" => format!("role {}", names.role_name(object)?),
        "pg_database" => format!("database {}", names.databases().iter().find(|d| d.1 == object)?.0),
        "pg_trigger" => part().map(|(name, table)| format!("trigger {name} on {table}"))?,
        "pg_policy" => part().map(|(name, table)| format!("policy {name} on {table}"))?,
        "pg_default_acl" => default_privileges(names, object)?,
        // That of a domain.
        "pg_constraint" if catalog.table_by_oid(listed()?.0).is_none() => {
            format!("constraint {}", listed()?.1)
        }
        "pg_constraint" => part().map(|(name, table)| format!("constraint {name} on {table}"))?,
        "pg_attrdef" => part().map(|(name, table)| format!("default value for column {name} of {table}"))?,
        "pg_rewrite" => format!("rule _RETURN on {}", relation(names, object)?),
        "pg_type" => {
            format!("type {}", format_type(names, settings, object, None))
        }
        "pg_namespace" => format!("schema {}", catalog.schemas().find(|s| s.1 == object)?.0),
        "pg_extension" => format!("extension {}", catalog.extensions().find(|e| e.oid == object)?.name),
        "pg_am" => {
            let mut methods = isochrone_catalog::descriptor::AccessMethod::ALL.into_iter();
            format!("access method {}", methods.find(|method| method.oid() == object)?.name())
        }
        table @ ("pg_opclass" | "pg_opfamily") => {
            let kind = table.trim_start_matches("pg_op");
            let class = isochrone_catalog::opclass::all().iter().find(|class| class.oid == object)?;
            format!("operator {kind} {} for access method {}", class.name, class.method.name())
        }
        table if table.starts_with("pg_ts_") => crate::text_search::describe(names, table, object)?,
        "pg_language" => format!("language {}", builtin_rows::LANGUAGES.iter().find(|l| l.0 == object)?.1),
        other => return Some(Err(Error::unsupported(format!("describing an object of {other}")))),
    }))
}

/// `pg_index_column_has_property`.
fn column_property(names: &Names, a: &[Datum]) -> Option<bool> {
    let ((_, index), n) = (names.snapshot.index_by_oid(oid(&a[0]))?, (oid(&a[1]) as usize).checked_sub(1)?);
    let property = a[2].as_str()?.to_ascii_lowercase();
    let index = &*index.declared();
    index.column_ids().nth(n)?;
    let Some(&(_, descending)) = index.columns.get(n) else {
        return match &*property {
            "orderable" | "distance_orderable" => Some(false),
            "returnable" => Some(true),
            _ => None,
        };
    };
    let nulls_first = descending != index.keys.get(&n).is_some_and(|k| k.nulls_flipped);
    let of_btree = match &*property {
        "asc" => !descending,
        "desc" => descending,
        "nulls_first" => nulls_first,
        "nulls_last" => !nulls_first,
        "orderable" | "returnable" | "search_array" | "search_nulls" => true,
        "distance_orderable" => false,
        _ => return None,
    };
    Some(of_btree && index.method == AccessMethod::Btree)
}

/// `pg_indexam_has_property`. Tools decide by it what to ask of an index, so the answers are PostgreSQL's.
fn method_property(a: &[Datum]) -> Option<bool> {
    use AccessMethod::{Brin, Btree, Gin, Gist, Hash, Spgist};
    let method = AccessMethod::ALL.into_iter().find(|method| method.oid() == oid(&a[0]))?;
    let having: &[_] = match &*a[1].as_str()?.to_ascii_lowercase() {
        "can_order" | "can_unique" => &[Btree],
        "can_multi_col" => &[Btree, Gist, Gin, Brin],
        "can_exclude" => &[Btree, Hash, Gist, Spgist],
        "can_include" => &[Btree, Gist, Spgist],
        _ => return None,
    };
    Some(having.contains(&method))
}

/// The same for `pg_index_has_property`.
fn index_property(names: &Names, a: &[Datum]) -> Option<bool> {
    use AccessMethod::{Brin, Btree, Gin, Gist, Hash, Hnsw, Ivfflat};
    let method = names.snapshot.index_by_oid(oid(&a[0]))?.1.method;
    Some(match &*a[1].as_str()?.to_ascii_lowercase() {
        "clusterable" => matches!(method, Btree | Gist),
        "index_scan" => !matches!(method, Gin | Brin),
        "bitmap_scan" => !matches!(method, Hnsw | Ivfflat),
        "backward_scan" => matches!(method, Btree | Hash),
        _ => return None,
    })
}

/// Catalogs whose rows are built in or are small named objects, by the word in `pg_.._is_visible`.
const BUILT_IN: [&str; 6] = ["operator", "collation", "opclass", "opfamily", "conversion", "statistics_obj"];

/// The function of that name with so many arguments, if it is one of these.
pub(crate) fn find(name: &str, n: usize, names: &Names) -> Option<Found> {
    use Type::{Bool, Int4, Name, Oid, Regclass, Text};
    let names = names.clone();
    match (name, n) {
        ("pg_describe_object", 3) => {
            let parts = OnceLock::new();
            let call = move |a: &[Datum], cx: &EvalContext| {
                describe(&names, cx.settings, &parts, a).transpose().map(Datum::from)
            };
            found(vec![Oid, Oid, Int4], Text, true, false, Arc::new(call))
        }
        ("obj_description", 1 | 2) => {
            let all = OnceLock::<BTreeMap<u32, (u32, Datum)>>::new();
            simple(&[Oid, Name][..n], Text, move |a, _| {
                let of_whole = || {
                    descriptions(&names.snapshot)
                        .filter(|d| d.2 == 0)
                        .map(|d| (d.0, (d.1, d.3.into())))
                        .collect()
                };
                let (class, text) = all.get_or_init(of_whole).get(&oid(&a[0]))?;
                let listed_in = names.name_of(*class)?.1;
                a.get(1).is_none_or(|given| given.as_str() == Some(&listed_in)).then(|| text.clone())
            })
        }
        ("pg_index_column_has_property", 3) => {
            simple(&[Regclass, Int4, Text], Bool, move |a, _| column_property(&names, a))
        }
        ("pg_index_has_property", 2) => {
            simple(&[Regclass, Text], Bool, move |a, _| index_property(&names, a))
        }
        ("pg_indexam_has_property", 2) => simple(&[Oid, Text], Bool, |a, _| method_property(a)),
        ("oidvectortypes", 1) => simple(&[Type::OidVector], Text, move |a, cx| {
            let Datum::Array(types) = &a[0] else { return None };
            let shown = types.items.iter().map(|ty| format_type(&names, cx.settings, oid(ty), None));
            Some(Vec::from_iter(shown).join(", "))
        }),
        // Of built-in functions.
        ("pg_get_function_result", 1) => simple(&[Oid], Text, move |a, cx| {
            let f = builtin::entry("pg_proc", oid(&a[0]))?;
            let set = if f.text("proretset") == "t" { "SETOF " } else { "" };
            Some(format!("{set}{}", format_type(&names, cx.settings, f.oid("prorettype"), None)))
        }),
        ("pg_get_function_arguments" | "pg_get_function_identity_arguments", 1) => {
            let with_defaults = name == "pg_get_function_arguments";
            simple(&[Oid], Text, move |a, cx| {
                let type_name = |ty| format_type(&names, cx.settings, ty, None);
                Some(builtin_parameters::shown(
                    builtin::entry("pg_proc", oid(&a[0]))?,
                    with_defaults,
                    type_name,
                ))
            })
        }
        ("pg_get_function_arg_default", 2) => simple(&[Oid, Int4], Text, |a, _| {
            let at = (oid(&a[1]) as usize).checked_sub(1)?;
            builtin_parameters::default(builtin::entry("pg_proc", oid(&a[0]))?, at).map(str::to_owned)
        }),
        ("pg_relation_is_publishable", 1) => simple(&[Regclass], Bool, move |a, _| {
            names.snapshot.table_by_oid(oid(&a[0])).is_some_and(|e| e.table.is_publishable())
        }),
        ("pg_get_replica_identity_index", 1) => simple(&[Regclass], Regclass, move |a, _| {
            let table = &names.snapshot.table_by_oid(oid(&a[0]))?.table;
            Some(index_oid(table.oid, table.identity_index()?.id))
        }),
        ("pg_relation_filenode", 1) => {
            simple(&[Regclass], Oid, move |a, _| match names.snapshot.table_by_oid(oid(&a[0])) {
                Some(entry) => filenode(&entry.table),
                None => names.name_of(oid(&a[0])).map(|_| oid(&a[0])),
            })
        }
        (_, 1) if name.starts_with("pg_ts_") => crate::text_search::visibility(name, names),
        (_, 1) => {
            let catalog = name
                .strip_suffix("_is_visible")
                .filter(|c| c.strip_prefix("pg_").is_some_and(|kind| BUILT_IN.contains(&kind)))?
                .to_owned();
            simple(&[Oid], Bool, move |a, _| match names.snapshot.objects.get(oid(&a[0])) {
                Some(object) => Some(names.is_object_visible(object)),
                None if let Some(is_visible) = crate::opclass::is_visible(oid(&a[0]), &names) => {
                    Some(is_visible)
                }
                None => builtin::entry(&catalog, oid(&a[0])).map(|_| true),
            })
        }
        _ => None,
    }
}
