//! Finds the objects that a query of a system table asks about, so that only their rows are made.
//!
//! A condition or a join gives the values of a key column: oids or names. They become the oids of relations,
//! types, routines and roles, which the listings of [`crate::Source`] keep to. The parts of a table, such as
//! its indexes, constraints and row type, count as that table.
//!
//! Invariant
//!   NW1  The result has each object with a row that passes the condition. It may have others, because the
//!        condition is still applied to the rows.

use std::collections::BTreeSet;

use isochrone_catalog::links::Link;
use isochrone_catalog::registry::SystemTable;
use isochrone_catalog::relation::VirtualTable;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::{CatalogSnapshot, Names, builtin};
use isochrone_syntax::IDENTIFIER_BYTES_MAX;
use isochrone_types::{Datum, Type};

use crate::functions::oid;

/// The columns of a system table that say which object a row belongs to.
pub(crate) fn keys(table: &str) -> &'static [&'static str] {
    match table {
        "pg_attrdef" => &["adrelid"],
        "pg_attribute" => &["attrelid"],
        "pg_auth_members" => &["member"],
        "pg_authid" => &["oid", "rolname"],
        "pg_class" => &["oid", "relname"],
        "pg_constraint" => &["conrelid", "conname"],
        "pg_enum" => &["enumtypid"],
        "pg_index" => &["indrelid", "indexrelid"],
        "pg_inherits" => &["inhrelid"],
        "pg_partitioned_table" => &["partrelid"],
        "pg_policy" => &["polrelid", "polname"],
        "pg_proc" => &["oid", "proname"],
        "pg_publication_rel" => &["prrelid"],
        "pg_publication_tables" | "pg_stats" => &["tablename"],
        "pg_rewrite" => &["ev_class"],
        "pg_sequence" => &["seqrelid"],
        "pg_sequences" => &["sequencename"],
        "pg_statistic" => &["starelid"],
        "pg_trigger" => &["tgrelid", "tgname"],
        "pg_type" => &["oid", "typname"],
        _ if table.starts_with("pg_stat") => match table.rsplit('_').next() {
            Some("tables" | "sequences") => &["relid", "relname"],
            Some("indexes") => &["relid", "relname", "indexrelid", "indexrelname"],
            _ => &[],
        },
        _ => &[],
    }
}

/// The oids of the objects that can have rows with these values in these columns (NW1); `None` for all.
pub(crate) fn concerned(
    table: &SystemTable,
    among: &[(usize, Vec<Datum>)],
    names: &Names,
) -> Option<BTreeSet<u32>> {
    let mut conditions = Vec::from_iter(among);
    conditions.sort_by_key(|(_, values)| values.len());
    conditions.into_iter().find_map(|(at, values)| {
        let (catalog, mut all) = (&*names.snapshot, BTreeSet::new());
        let column = (table.name, &*table.columns[*at].name);
        if !table.is_key(*at) && !matches!(column, ("pg_depend", "objid" | "refobjid")) {
            return None;
        }
        for value in values.iter().filter(|value| !value.is_null()) {
            all.extend(match (column, value.as_str()) {
                (_, Some(name)) => named(table.name, name, names)?,
                // The other objects of `pg_depend` have no index.
                (("pg_depend", _), _) if catalog.name_of(oid(value)).is_none() => return None,
                ((_, "refobjid"), _) => dependents(oid(value), catalog),
                // The constraints of domains have no relation.
                ((_, "conrelid"), _) if oid(value) == 0 => {
                    catalog.types.values().map(|t| t.ty.oid()).collect()
                }
                _ => holders(table.name, oid(value), catalog),
            });
        }
        Some(all)
    })
}

/// An object, and whatever it is a part of.
fn holders(table: &str, oid: u32, catalog: &CatalogSnapshot) -> Vec<u32> {
    let mut all = vec![oid];
    if table == "pg_type" {
        // An array that is not built in has the oid after that of its element.
        all.push(oid.saturating_sub(1));
        all.extend(Type::from_oid(oid & !1).and_then(Type::relation));
    } else {
        all.extend(catalog.index_by_oid(oid).map(|(table, _)| table.oid));
        all.extend(catalog.types.get(&Type::row_of(oid).oid()).map(|composite| composite.ty.oid()));
    }
    all
}

/// The objects that have a name, or have a part of that name.
fn named(table: &str, name: &str, names: &Names) -> Option<Vec<u32>> {
    let (catalog, mut all, mut wanted) = (&names.snapshot, Vec::new(), vec![name]);
    match table {
        "pg_authid" => {
            // The first superuser may be shown under an alias.
            return Some(catalog.roles.named(name).into_iter().chain([SUPERUSER]).collect());
        }
        "pg_proc" => {
            all.extend(builtin::functions_named(name));
            all.extend(builtin::added_functions_named(name));
            all.extend(catalog.routines.named(name).map(|routine| routine.oid));
            let of_extensions = names.extension_functions().filter(|(f, _)| f.text("proname") == name);
            all.extend(of_extensions.map(|(f, _)| f.oid("oid")));
            return Some(all);
        }
        "pg_type" => {
            // An array has the name of its element after more underscores, and may have lost its end.
            let underscores = name.len() - name.trim_start_matches('_').len();
            if underscores > 0 && name.len() + char::MAX.len_utf8() > IDENTIFIER_BYTES_MAX {
                return None;
            }
            wanted.extend((1..=underscores).map(|cut| &name[cut..]));
            let listed = builtin::entries("pg_type").filter(|entry| entry.text("typname") == name);
            all.extend(listed.map(|entry| entry.oid("oid")));
            all.extend(Type::all_scalar().filter(|ty| wanted.contains(&ty.name())).map(Type::oid));
            all.extend(names.registry().tables().filter(|t| wanted.contains(&t.name)).map(|t| t.oid));
        }
        _ => all.extend(names.registry().tables().filter(|t| t.name == name).map(|t| t.oid)),
    }
    let links = Vec::from_iter(wanted.into_iter().map(Link::name));
    all.extend(catalog.enums.with(&links).map(|e| e.oid));
    all.extend(linked(&links, catalog));
    Some(all)
}

/// The objects that may depend on a relation, and the one that it is a part of.
fn dependents(relation: u32, catalog: &CatalogSnapshot) -> Vec<u32> {
    let table = catalog.index_by_oid(relation).map_or(relation, |(table, _)| table.oid);
    let links = [Link::uses(relation), Link::uses(table), Link::ForeignKey(table), Link::Unbound];
    let routines = catalog.routines.0.with(&links).map(|routine| routine.oid);
    linked(&links, catalog).chain(routines).chain(catalog.children(table).map(|child| child.oid)).collect()
}

fn linked(links: &[Link], catalog: &CatalogSnapshot) -> impl Iterator<Item = u32> {
    let (tables, sequences) = (catalog.tables_with(links), catalog.sequences_with(links));
    let relations = tables.map(|table| table.oid).chain(sequences.map(|sequence| sequence.oid));
    relations.chain(catalog.types.with(links).map(|t| t.ty.oid()))
}
