//! Constraints and comments: `pg_constraint` and `pg_description`.

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_catalog::builtin;
use isochrone_catalog::descriptor::{
    AccessMethod, CheckDescriptor, ColumnDescriptor, ForeignKeyDescriptor, IndexDescriptor, TableDescriptor,
};
use isochrone_catalog::oids::{PG_CLASS, PG_CONSTRAINT, PG_DATABASE, PG_NAMESPACE, PUBLIC_OID};
use isochrone_catalog::opclass::{self, default_of};
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::snapshot::{PUBLIC, index_oid};
use isochrone_catalog::stored::node;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_types::{Datum, Type};

use crate::definitions::action_names;
use crate::routines::PG_TRIGGER;
use crate::source::array;
use crate::{Rows, Source};

#[derive(Clone, Copy)]
pub(crate) enum Kind<'a> {
    Key(&'a IndexDescriptor),
    /// With its position in the table.
    Check(u32, &'a CheckDescriptor),
    Foreign(&'a ForeignKeyDescriptor),
    NotNull(&'a ColumnDescriptor),
}

pub(crate) struct Constraint<'a> {
    pub table: &'a Arc<TableDescriptor>,
    pub oid: u32,
    pub kind: Kind<'a>,
    pub name: Cow<'a, str>,
    comment: &'a Option<String>,
}

/// Those of a table that PostgreSQL 15 lists. The oids of keys and checks are derived, as those of indexes are.
pub(crate) fn constraints(table: &Arc<TableDescriptor>) -> impl Iterator<Item = Constraint<'_>> {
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
        name: name.into(),
        comment,
    })
}

/// The same with the NOT NULL constraints, as PostgreSQL 18 has them.
pub(crate) fn all_constraints(table: &Arc<TableDescriptor>) -> impl Iterator<Item = Constraint<'_>> {
    let not_null = table.not_null_names().into_iter().map(move |(at, name)| Constraint {
        table,
        oid: (5 << 29) | ((table.oid & 0x3_ffff) << 11) | at as u32,
        kind: Kind::NotNull(&table.columns[at]),
        name: name.into(),
        comment: &table.columns[at].not_null_constraint.comment,
    });
    constraints(table).chain(not_null)
}

/// Those that the reader of a system table is shown.
pub(crate) fn shown_constraints<'a>(s: &Source, table: &'a Arc<TableDescriptor>) -> Vec<Constraint<'a>> {
    if s.is_postgres_18() { all_constraints(table).collect() } else { constraints(table).collect() }
}

impl Constraint<'_> {
    /// Its letter in `pg_constraint`, and its words.
    pub fn type_names(&self) -> (&'static str, &'static str) {
        match self.kind {
            Kind::Key(index) if index.is_primary() => ("p", "PRIMARY KEY"),
            Kind::Key(index) if !index.is_key() => ("x", "EXCLUDE"),
            Kind::Key(_) => ("u", "UNIQUE"),
            Kind::Check(..) => ("c", "CHECK"),
            Kind::Foreign(_) => ("f", "FOREIGN KEY"),
            Kind::NotNull(_) => ("n", "NOT NULL"),
        }
    }

    /// The oid of the key or foreign key of a partitioned table that it stands for.
    fn parent(&self, s: &Source) -> Option<u32> {
        let Kind::Key(index) = self.kind else {
            return self.table.inheritance.clones.get(&self.oid).copied();
        };
        let id = self.table.inheritance.indexes.get(&index.id)?;
        let mut above = constraints(s.names.snapshot.partition_parent(self.table)?);
        above.find(|c| matches!(c.kind, Kind::Key(i) if i.id == *id)).map(|c| c.oid)
    }

    pub fn not_valid(&self) -> bool {
        match self.kind {
            Kind::Key(_) => false,
            Kind::Check(_, check) => check.not_valid,
            Kind::Foreign(key) => key.not_valid,
            Kind::NotNull(column) => column.not_null_constraint.not_valid,
        }
    }

    pub fn not_enforced(&self) -> bool {
        match self.kind {
            Kind::Key(_) | Kind::NotNull(_) => false,
            Kind::Check(_, check) => check.not_enforced,
            Kind::Foreign(key) => key.not_enforced,
        }
    }

    /// Ids of its columns in its own table.
    pub fn columns(&self, view: &dyn CatalogView) -> Vec<u32> {
        match self.kind {
            Kind::Key(index) => index.declared_columns().iter().map(|c| c.0).collect(),
            Kind::Foreign(key) => key.columns.iter().map(|c| c.0).collect(),
            Kind::NotNull(column) => vec![column.id],
            Kind::Check(_, check) => {
                let mut ids = Vec::new();
                for at in Formula::fixed(view, self.table, &check.expr, Yields::Condition)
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
}

fn numbers(ids: &[u32]) -> Option<Datum> {
    (!ids.is_empty()).then(|| array(Type::Int2, ids.iter().map(|id| *id as i16)))
}

/// The equality operators between the columns of a foreign key. Side 0 is the parent, 1 the child.
fn operators(s: &Source, child: &TableDescriptor, key: &ForeignKeyDescriptor, sides: [usize; 2]) -> Datum {
    let operator = |(own, referred): &(u32, u32)| {
        let types =
            [s.names.snapshot.table_by_oid(key.parent)?.table.column(*referred)?.ty, child.column(*own)?.ty];
        builtin::equality(sides.map(|side| default_of(types[side]).ty.oid()))
    };
    array(Type::Oid, key.columns.iter().map(|pair| operator(pair).unwrap_or(0)))
}

/// The operators of an exclusion constraint. Those of extensions' types have no oid.
fn exclusion_operators(table: &TableDescriptor, index: &IndexDescriptor) -> Option<Datum> {
    let operator = |(symbol, ty): (&String, Type)| {
        let input = opclass::find(AccessMethod::Btree, None, ty).map_or(ty.oid(), |class| class.input);
        let mut named = builtin::entries("pg_operator").filter(|o| o.text("oprname") == symbol.as_str());
        named.find(|o| [o.oid("oprleft"), o.oid("oprright")] == [input; 2]).map_or(0, |o| o.oid("oid"))
    };
    index
        .is_exclusion()
        .then(|| array(Type::Oid, index.exclusion.iter().zip(table.key_types(index)).map(operator)))
}

pub(crate) fn pg_constraint(s: &Source) -> Rows {
    let row = |c: Constraint| {
        let mut row = row!(s; oid: c.oid, conname: &*c.name, connamespace: s.schema_oid(&c.table.schema),
            contype: c.type_names().0, convalidated: !c.not_valid(), conrelid: c.table.oid,
            conparentid: c.parent(s).unwrap_or(0), conislocal: c.parent(s).is_none(),
            coninhcount: i32::from(c.parent(s).is_some()),
            connoinherit: c.parent(s).is_none() && !(c.table.is_partitioned() && c.type_names().0 == "f"), conkey: numbers(&c.columns(s.context.catalog)),
            confupdtype: " ", confdeltype: " ", confmatchtype: " ");
        match c.kind {
            Kind::Key(index) => set!(s, row; conindid: index_oid(c.table.oid, index.id),
                conexclop: exclusion_operators(c.table, index),
                condeferrable: index.deferrable, condeferred: index.deferred),
            Kind::Check(n, check) => {
                let inherited = s.names.snapshot.parents(c.table).flat_map(|parent| &parent.checks);
                set!(s, row; conbin: node("CHECK", c.table.oid, n), connoinherit: check.no_inherit,
                    conislocal: !c.table.inheritance.checks.contains(&*c.name),
                    coninhcount: inherited.filter(|other| other.name == *c.name && !other.no_inherit).count() as i32)
            }
            Kind::NotNull(column) => {
                let theirs = s.names.snapshot.parents(c.table).flat_map(|parent| &parent.columns);
                let givers =
                    theirs.filter(|other| other.name == column.name && other.hands_down_not_null()).count();
                set!(s, row; connoinherit: column.not_null_constraint.no_inherit, coninhcount: givers as i32,
                    conislocal: givers == 0 || c.table.is_not_null_local(column))
            }
            Kind::Foreign(key) => set!(s, row; condeferrable: key.deferrable, condeferred: key.deferred,
                conindid: index_oid(key.parent, key.parent_index), confrelid: key.parent,
                confupdtype: action_names(key.on_update).0, confdeltype: action_names(key.on_delete).0,
                confmatchtype: if key.match_full { "f" } else { "s" }, confdelsetcols: numbers(&key.delete_sets),
                conpfeqop: operators(s, c.table, key, [0, 1]), conppeqop: operators(s, c.table, key, [0, 0]),
                conffeqop: operators(s, c.table, key, [1, 1]),
                confkey: array(Type::Int2, key.columns.iter().map(|c| c.1 as i16))),
        }
        if s.is_postgres_18() {
            let has_period = match c.kind {
                Kind::Key(index) => index.without_overlaps,
                Kind::Foreign(key) => key.has_period,
                Kind::Check(..) | Kind::NotNull(_) => false,
            };
            set!(s, row; conenforced: !c.not_enforced(), conperiod: has_period);
        }
        row
    };
    Ok(s.tables().flat_map(|table| shown_constraints(s, table)).map(row).collect())
}

/// The comments on the parts of a table: oid, system catalog, column, text.
pub(crate) fn comments(table: &Arc<TableDescriptor>) -> impl Iterator<Item = (u32, u32, u32, &str)> {
    let columns = table.columns.iter().map(|c| (table.oid, PG_CLASS, c.id, &c.comment));
    let indexes = table.named_indexes().map(|i| (index_oid(table.oid, i.id), PG_CLASS, 0, &i.comment));
    let has_more = table.columns.iter().any(|column| column.not_null_constraint.comment.is_some());
    let constraints =
        if has_more { Vec::from_iter(all_constraints(table)) } else { constraints(table).collect() };
    columns
        .chain(indexes)
        .chain(table.triggers.list.iter().map(|t| (t.oid, PG_TRIGGER, 0, &t.comment)))
        .chain(constraints.into_iter().map(|c| (c.oid, PG_CONSTRAINT, 0, c.comment)))
        .filter_map(|(oid, class, column, text)| Some((oid, class, column, text.as_deref()?)))
}

/// All comments, in the same form.
pub(crate) fn descriptions(
    catalog: &isochrone_catalog::CatalogSnapshot,
) -> impl Iterator<Item = (u32, u32, u32, &str)> {
    let whole =
        catalog.comments().values().filter(|c| c.class != PG_DATABASE).map(|c| (c.oid, c.class, 0, &*c.text));
    // Where `public` lacks its usual comment, pg_dump writes a statement that removes it.
    let usual = "standard public schema";
    let untouched =
        catalog.schema_oid(PUBLIC) == Some(PUBLIC_OID) && catalog.comments().get(&PUBLIC_OID).is_none();
    let whole = whole.chain(untouched.then_some((PUBLIC_OID, PG_NAMESPACE, 0, usual)));
    whole.chain(catalog.tables_and_parts().flat_map(comments))
}

pub(crate) fn pg_description(s: &Source) -> Rows {
    Ok(descriptions(&s.names.snapshot)
        .map(|(oid, class, column, text)| row!(s; objoid: oid, classoid: class, objsubid: column as i32, description: text))
        .collect())
}
