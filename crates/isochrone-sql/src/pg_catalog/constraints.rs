//! Constraints, comments and dependencies as rows of `pg_catalog` and `information_schema`, all from one list
//! ([`constraints`]).

use std::sync::Arc;

use isochrone_types::{Datum, Type};

use super::definitions::{action_names, node};
use super::deparse::shown;
use super::rows::{NULL, b, default_oid, i2, i4, o, schema_oid, t, visible_sequences, yes};
use super::{PG_CLASS, PG_EXTENSION, PG_NAMESPACE, Rows, Source};
use crate::bind::formula::{Formula, Yields};
use crate::catalog::snapshot::{PLPGSQL_OID, PUBLIC, PUBLIC_OID, index_oid};
use crate::ddl::stored;
use crate::descriptor::{CheckDescriptor, ForeignKeyDescriptor, IndexDescriptor, TableDescriptor};
use crate::relation::CatalogView;

const PG_ATTRDEF: u32 = 2604;
const PG_CONSTRAINT: u32 = 2606;

#[derive(Clone, Copy)]
pub(super) enum Kind<'a> {
    Key(&'a IndexDescriptor),
    /// With its position in the table.
    Check(u32, &'a CheckDescriptor),
    Foreign(&'a ForeignKeyDescriptor),
}

pub(super) struct Constraint<'a> {
    pub table: &'a Arc<TableDescriptor>,
    pub oid: u32,
    pub kind: Kind<'a>,
    name: &'a String,
    comment: &'a Option<String>,
}

/// Those of a table. The oids of keys and checks are derived, as those of indexes are.
pub(super) fn constraints(table: &Arc<TableDescriptor>) -> impl Iterator<Item = Constraint<'_>> {
    let keys = table
        .named_indexes()
        .filter(|i| i.constraint)
        .map(|i| (index_oid(table.oid, i.id) | (1 << 31), Kind::Key(i), &i.name, &i.constraint_comment));
    let checks = (0..).zip(&table.checks).map(|(n, c)| {
        ((7 << 29) | ((table.oid & 0x3_ffff) << 11) | n, Kind::Check(n, c), &c.name, &c.comment)
    });
    let foreign = table.foreign_keys.iter().map(|k| (k.oid, Kind::Foreign(k), &k.name, &k.comment));
    keys.chain(checks).chain(foreign).map(|(oid, kind, name, comment)| Constraint {
        table,
        oid,
        kind,
        name,
        comment,
    })
}

fn all<'a>(s: &'a Source) -> impl Iterator<Item = Constraint<'a>> {
    s.names.snapshot.tables().flat_map(constraints)
}

impl<'a> Constraint<'a> {
    /// Its letter in `pg_constraint`, and its words.
    pub fn type_names(&self) -> (&'static str, &'static str) {
        match self.kind {
            Kind::Key(index) if index.id == 0 => ("p", "PRIMARY KEY"),
            Kind::Key(_) => ("u", "UNIQUE"),
            Kind::Check(..) => ("c", "CHECK"),
            Kind::Foreign(_) => ("f", "FOREIGN KEY"),
        }
    }

    pub fn not_valid(&self) -> bool {
        match self.kind {
            Kind::Key(_) => false,
            Kind::Check(_, check) => check.not_valid,
            Kind::Foreign(key) => key.not_valid,
        }
    }

    /// Ids of its columns in its own table.
    pub fn columns(&self, view: &dyn CatalogView) -> Vec<u32> {
        match self.kind {
            Kind::Key(index) => index.columns.iter().map(|c| c.0).collect(),
            Kind::Foreign(key) => key.columns.iter().map(|c| c.0).collect(),
            Kind::Check(_, check) => {
                let mut ids = Vec::new();
                for (_, at) in Formula::fixed(view, self.table, &check.expr, Yields::Condition)
                    .map(|f| f.references)
                    .unwrap_or_default()
                {
                    let id = self.table.columns[at].id;
                    if !ids.contains(&id) {
                        ids.push(id);
                    }
                }
                ids
            }
        }
    }

    fn foreign(&self) -> Option<&'a ForeignKeyDescriptor> {
        if let Kind::Foreign(key) = self.kind { Some(key) } else { None }
    }

    /// The table and index that a foreign key refers to.
    fn parent<'s>(&self, s: &'s Source) -> Option<(&'s Arc<TableDescriptor>, &'s IndexDescriptor)> {
        let key = self.foreign()?;
        let parent = &s.names.snapshot.table_by_oid(key.parent)?.table;
        Some((parent, parent.named_indexes().find(|i| i.id == key.parent_index)?))
    }
}

fn numbers(ids: impl IntoIterator<Item = u32>) -> Datum {
    let items: Vec<Datum> = ids.into_iter().map(|id| i2(id as i16)).collect();
    if items.is_empty() { NULL } else { Datum::array(Type::Int2, items) }
}

pub(super) fn pg_constraint(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let key = c.foreign();
        let (index, check) = match c.kind {
            Kind::Key(index) => (index_oid(c.table.oid, index.id), NULL),
            Kind::Check(n, _) => (0, node("CHECK", c.table.oid, n)),
            Kind::Foreign(key) => (index_oid(key.parent, key.parent_index), NULL),
        };
        let mut row = vec![o(c.oid), t(c.name), schema_oid(s, &c.table.schema), t(c.type_names().0)];
        row.extend(
            [key.is_some_and(|k| k.deferrable), key.is_some_and(|k| k.deferred), !c.not_valid()].map(b),
        );
        row.extend([c.table.oid, 0, index, 0, key.map_or(0, |k| k.parent)].map(o));
        row.extend(
            key.map_or([" "; 3], |k| {
                [
                    action_names(k.on_update).0,
                    action_names(k.on_delete).0,
                    if k.match_full { "f" } else { "s" },
                ]
            })
            .map(t),
        );
        row.extend([b(true), i4(0), b(check.is_null()), numbers(c.columns(s.context.catalog))]);
        row.extend([key.map_or(NULL, |k| numbers(k.columns.iter().map(|c| c.1))), NULL, NULL, NULL]);
        row.extend([key.map_or(NULL, |k| numbers(k.delete_sets.clone())), NULL, check]);
        row
    };
    Ok(all(s).map(row).collect())
}

/// The comments on the parts of a table: oid, system catalog, column, text.
pub(super) fn comments(table: &Arc<TableDescriptor>) -> impl Iterator<Item = (u32, u32, u32, &String)> {
    let columns = table.columns.iter().map(|c| (table.oid, PG_CLASS, c.id, &c.comment));
    let indexes = table.named_indexes().map(|i| (index_oid(table.oid, i.id), PG_CLASS, 0, &i.comment));
    columns
        .chain(indexes)
        .chain(constraints(table).map(|c| (c.oid, PG_CONSTRAINT, 0, c.comment)))
        .filter_map(|(oid, class, column, text)| Some((oid, class, column, text.as_ref()?)))
}

pub(super) fn pg_description(s: &Source) -> Rows {
    let catalog = &s.names.snapshot;
    let whole = catalog.comments().values().map(|c| (c.oid, c.class, 0, &c.text));
    // Where `public` lacks its usual comment, pg_dump writes a statement that removes it.
    let usual = "standard public schema".to_string();
    let untouched =
        catalog.schema_oid(PUBLIC) == Some(PUBLIC_OID) && !catalog.comments().contains_key(&PUBLIC_OID);
    let whole = whole.chain(untouched.then_some((PUBLIC_OID, PG_NAMESPACE, 0, &usual)));
    Ok(whole
        .chain(catalog.tables().flat_map(comments))
        .map(|(oid, class, column, text)| vec![o(oid), o(class), i4(column as i32), t(text)])
        .collect())
}

/// The rows of `pg_depend` for tables, their parts and sequences: what a dump is ordered by.
pub(super) fn dependencies(s: &Source) -> Vec<Vec<Datum>> {
    let (catalog, mut out) = (&s.names.snapshot, Vec::new());
    let mut add = |(class, oid), (on_class, on, column): (u32, u32, u32), kind| {
        out.push(vec![o(class), o(oid), i4(0), o(on_class), o(on), i4(column as i32), t(kind)])
    };
    let schema = |name: &str| (PG_NAMESPACE, catalog.schema_oid(name).unwrap_or(0), 0);
    // pg_dump leaves out what belongs to a built-in extension, and it must leave out our own schema.
    let own =
        s.names.db.virtual_tables().all().filter(|v| v.schema == "isochrone").map(|v| (PG_CLASS, v.oid));
    for member in own.chain([(PG_NAMESPACE, schema("isochrone").1)]) {
        add(member, (PG_EXTENSION, PLPGSQL_OID, 0), "e");
    }
    for sequence in visible_sequences(catalog) {
        add((PG_CLASS, sequence.oid), schema(&sequence.schema), "n");
        if let Some((table, column)) = sequence.owned_by {
            add(
                (PG_CLASS, sequence.oid),
                (PG_CLASS, table, column),
                if catalog.is_identity(sequence) { "i" } else { "a" },
            );
        }
    }
    for table in catalog.tables() {
        add((PG_CLASS, table.oid), schema(&table.schema), "n");
        for column in table.columns.iter().filter(|c| !c.hidden && !c.is_identity()) {
            let Some(text) = &column.default else { continue };
            let default = (PG_ATTRDEF, default_oid(table.oid, column.id));
            add(default, (PG_CLASS, table.oid, column.id), "a");
            for oid in stored::relations(text, &table.schema, s.names) {
                add(default, (PG_CLASS, oid, 0), "n");
            }
        }
        for index in table.indexes.iter().filter(|i| !i.constraint) {
            for id in index.column_ids() {
                add((PG_CLASS, index_oid(table.oid, index.id)), (PG_CLASS, table.oid, id), "a");
            }
        }
        for c in constraints(table) {
            let this = (PG_CONSTRAINT, c.oid);
            for id in c.columns(s.context.catalog) {
                add(this, (PG_CLASS, table.oid, id), "a");
            }
            match c.kind {
                Kind::Key(index) => {
                    add((PG_CLASS, index_oid(table.oid, index.id)), (PG_CONSTRAINT, c.oid, 0), "i")
                }
                Kind::Check(..) => {}
                Kind::Foreign(key) => {
                    add(this, (PG_CLASS, index_oid(key.parent, key.parent_index), 0), "n");
                    key.columns.iter().for_each(|c| add(this, (PG_CLASS, key.parent, c.1), "n"));
                }
            }
        }
    }
    out
}

/// Catalog, schema and name of a table or of a part of it.
fn named(s: &Source, table: &TableDescriptor, name: &str) -> Vec<Datum> {
    vec![t(&*s.names.database), t(&table.schema), t(name)]
}

pub(super) fn table_constraints(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let (deferrable, deferred) = c.foreign().map_or((false, false), |k| (k.deferrable, k.deferred));
        let nulls_distinct = match c.kind {
            Kind::Key(index) if index.id != 0 => yes(!index.nulls_equal),
            _ => NULL,
        };
        [
            named(s, c.table, c.name),
            named(s, c.table, &c.table.name),
            vec![t(c.type_names().1), yes(deferrable), yes(deferred), yes(true), nulls_distinct],
        ]
        .concat()
    };
    Ok(all(s).map(row).collect())
}

pub(super) fn check_constraints(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let Kind::Check(_, check) = c.kind else { return None };
        Some(
            [
                named(s, c.table, c.name),
                vec![t(format!("({})", shown(s.context.catalog, c.table, &check.expr, Type::Bool, false)))],
            ]
            .concat(),
        )
    };
    Ok(all(s).filter_map(row).collect())
}

pub(super) fn referential_constraints(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let (key, (parent, index)) = (c.foreign()?, c.parent(s)?);
        let unique = if index.constraint { named(s, parent, &index.name) } else { vec![NULL; 3] };
        let rules = [
            if key.match_full { "FULL" } else { "NONE" },
            action_names(key.on_update).1,
            action_names(key.on_delete).1,
        ];
        Some([named(s, c.table, c.name), unique, rules.map(t).to_vec()].concat())
    };
    Ok(all(s).filter_map(row).collect())
}

pub(super) fn key_column_usage(s: &Source) -> Rows {
    let mut out = Vec::new();
    let ordinal = |n: usize| i4(n as i32 + 1);
    for c in all(s).filter(|c| !matches!(c.kind, Kind::Check(..))) {
        for (n, column) in
            c.columns(s.context.catalog).iter().filter_map(|id| c.table.column(*id)).enumerate()
        {
            let in_parent = c
                .foreign()
                .zip(c.parent(s))
                .and_then(|(key, (_, index))| index.column_ids().position(|id| id == key.columns[n].1));
            out.push(
                [
                    named(s, c.table, c.name),
                    named(s, c.table, &c.table.name),
                    vec![t(&column.name), ordinal(n), in_parent.map_or(NULL, ordinal)],
                ]
                .concat(),
            );
        }
    }
    Ok(out)
}

pub(super) fn constraint_column_usage(s: &Source) -> Rows {
    let mut out = Vec::new();
    for c in all(s) {
        let (table, ids) = match c.parent(s) {
            Some((parent, index)) => (parent, index.columns.iter().map(|c| c.0).collect()),
            None => (c.table, c.columns(s.context.catalog)),
        };
        out.extend(ids.iter().filter_map(|id| table.column(*id)).map(|column| {
            [named(s, table, &table.name), vec![t(&column.name)], named(s, c.table, c.name)].concat()
        }));
    }
    Ok(out)
}

pub(super) fn constraint_table_usage(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let table = c.parent(s).map_or(c.table, |(parent, _)| parent);
        [named(s, table, &table.name), named(s, c.table, c.name)].concat()
    };
    Ok(all(s).filter(|c| !matches!(c.kind, Kind::Check(..))).map(row).collect())
}
