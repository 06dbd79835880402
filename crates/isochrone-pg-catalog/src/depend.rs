//! `pg_depend`: what a dump is ordered by. As in PostgreSQL, nothing is listed as depending on what is built in.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::bound::{self, BoundText};
use isochrone_catalog::builtin;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::oids::{
    PG_ATTRDEF, PG_CLASS, PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE, PG_PROC, PG_REWRITE,
    PG_TYPE,
};
use isochrone_catalog::snapshot::{PLPGSQL_OID, index_oid};
use isochrone_catalog::type_names::extension_of;
use isochrone_plan::definition::{self, Site};
use isochrone_types::Type;

use crate::collations;
use crate::constraints::{Kind, constraints};
use crate::relations::default_oid;
use crate::types::row_type_oid;
use crate::{Row, Rows, Source, builtin_rows};

/// The oid of a catalog, of an object in it, and a column's number or 0.
pub(crate) type Address = (u32, u32, u32);

/// A row of `pg_depend`.
pub(crate) fn dependency(s: &Source, this: Address, on: Address, kind: &str) -> Row {
    row!(s; classid: this.0, objid: this.1, objsubid: this.2 as i32,
        refclassid: on.0, refobjid: on.1, refobjsubid: on.2 as i32, deptype: kind)
}

fn schema(s: &Source, name: &str) -> Address {
    (PG_NAMESPACE, s.schema_oid(name), 0)
}

pub(crate) fn made_type(ty: Type) -> Option<Address> {
    builtin::entry("pg_type", ty.oid()).is_none().then_some((PG_TYPE, ty.oid(), 0))
}

/// The oid of the system catalog that lists what a user has made.
fn class_of(s: &Source, used: bound::Address) -> u32 {
    let catalog = &s.names.snapshot;
    match used.oid {
        oid if used.column != 0 || catalog.name_of(oid).is_some() => PG_CLASS,
        oid if catalog.routines.get(oid).is_some() => PG_PROC,
        oid if let Some(object) = catalog.objects.get(oid) => object.definition.class(),
        isochrone_types::search::text_search::built_in::UNACCENT => isochrone_catalog::oids::PG_TS_DICT,
        oid if Type::from_oid(oid).is_some() => PG_TYPE,
        _ => PG_NAMESPACE,
    }
}

/// What a stored definition depends on. A table counts only if none of its columns does.
pub(crate) fn of_definition(s: &Source, site: Site, stored: &str) -> BTreeSet<Address> {
    let recorded =
        |_| BoundText { sources: site.sources().unwrap_or_default().to_vec(), ..BoundText::default() };
    let (text, catalog) =
        (definition::bound(s.names, site, stored).unwrap_or_else(recorded), &s.names.snapshot);
    let mut out = BTreeSet::new();
    for used in text.uses(site.holder()).into_iter().filter(|used| s.names.name_at(*used).is_some()) {
        let class = class_of(s, used);
        out.remove(&(class, used.oid, 0));
        out.insert((class, used.oid, used.column));
    }
    // With it, pg_dump makes a view that groups by a key after that key.
    for entry in text
        .sources
        .iter()
        .filter(|source| source.needs_key)
        .filter_map(|source| catalog.table_by_oid(source.oid))
    {
        let keys = constraints(&entry.table).filter(|c| matches!(c.kind, Kind::Key(i) if i.is_primary()));
        out.extend(keys.map(|c| (PG_CONSTRAINT, c.oid, 0)));
    }
    out
}

fn of_table(s: &Source, table: &Arc<TableDescriptor>) -> BTreeSet<(Address, Address, &'static str)> {
    let column = |id| (PG_CLASS, table.oid, id);
    let index = |id| (PG_CLASS, index_oid(table.oid, id), 0);
    let named = |text: &str, ty| of_definition(s, Site::Row(table, ty), text).into_iter();
    let row_type = (PG_TYPE, row_type_oid(table.oid), 0);
    let mut out = BTreeSet::from([
        (column(0), schema(s, &table.schema), "n"),
        (row_type, column(0), "i"),
        ((PG_TYPE, row_type.1 + 1, 0), row_type, "i"),
    ]);
    for c in table.columns.iter().filter(|c| !c.hidden) {
        out.extend(made_type(c.declared()).map(|ty| (column(c.id), ty, "n")));
        out.extend(collations::made(&c.collation).map(|on| (column(c.id), on, "n")));
        let Some(text) = c.default.as_ref().filter(|_| !c.is_identity()) else { continue };
        let this = (PG_ATTRDEF, default_oid(table.oid, c.id), 0);
        out.insert((this, column(c.id), if c.is_generated() { "i" } else { "a" }));
        out.extend(named(text, c.ty).map(|on| (this, on, "n")));
    }
    for i in table.indexes.iter().filter(|i| !i.constraint) {
        let i = &*i.declared();
        out.extend(
            i.keys
                .values()
                .filter_map(|key| collations::made(&key.collation))
                .map(|on| (index(i.id), on, "n")),
        );
        let plain = i.column_ids().filter(|id| *id != 0 || i.column_ids().all(|id| id == 0)).map(column);
        out.extend(
            plain
                .chain(i.texts().flat_map(|text| named(text, Type::Text)))
                .map(|on| (index(i.id), on, if on.1 == table.oid { "a" } else { "n" })),
        );
    }
    for c in crate::constraints::shown_constraints(s, table) {
        let (this, columns) = ((PG_CONSTRAINT, c.oid, 0), c.columns(s.context.catalog));
        out.extend(columns.iter().map(|id| (this, column(*id), "a")));
        match c.kind {
            Kind::Key(i) => {
                out.insert((index(i.id), this, "i"));
                let used = i.texts().flat_map(|text| named(text, Type::Text));
                out.extend(used.map(|on| (index(i.id), on, if on.1 == table.oid { "a" } else { "n" })));
                out.extend(i.include.iter().map(|id| (this, column(*id), "a")));
            }
            Kind::Check(_, check) => out.extend(named(&check.expr, Type::Bool).map(|on| (this, on, "n"))),
            Kind::NotNull(_) => {}
            Kind::Foreign(key) => {
                out.insert((this, (PG_CLASS, index_oid(key.parent, key.parent_index), 0), "n"));
                out.extend(key.columns.iter().map(|c| (this, (PG_CLASS, key.parent, c.1), "n")));
            }
        }
    }
    let rule = (PG_REWRITE, table.oid, 0);
    out.extend(table.view.iter().flat_map(|_| ["i", "n"].map(|kind| (rule, column(0), kind))));
    let read = table.view.iter().flat_map(|view| of_definition(s, Site::View(Some(table)), &view.query));
    out.extend(read.map(|on| (rule, on, "n")));
    out
}

pub(crate) fn pg_depend(s: &Source) -> Rows {
    let (catalog, mut out) = (&s.names.snapshot, Vec::new());
    let mut add = |this, on, kind| out.push(dependency(s, this, on, kind));
    // pg_dump leaves out what belongs to a built-in extension, and it must leave out our own schema.
    let own = s.system().filter(|v| v.schema == "isochrone").map(|v| (PG_CLASS, v.oid, 0));
    for member in own.chain([schema(s, "isochrone"), (PG_LANGUAGE, builtin_rows::PLPGSQL, 0)]) {
        add(member, (PG_EXTENSION, PLPGSQL_OID, 0), "e");
    }
    for e in catalog.extensions().filter(|e| e.oid != PLPGSQL_OID) {
        add((PG_EXTENSION, e.oid, 0), schema(s, &e.schema), "n");
        if let Some(domain) = s.names.extension_domain(e) {
            add((PG_TYPE, domain.oid(), 0), (PG_EXTENSION, e.oid, 0), "e");
        }
    }
    for (ty, e) in Type::all_scalar().filter_map(|ty| Some((ty, extension_of(s.names, ty)?))) {
        add((PG_TYPE, ty.oid(), 0), (PG_EXTENSION, e.oid, 0), "e");
        add((PG_TYPE, ty.array_oid(), 0), (PG_TYPE, ty.oid(), 0), "i");
    }
    for (function, e) in s.names.extension_functions() {
        add((PG_PROC, function.oid("oid"), 0), (PG_EXTENSION, e.oid, 0), "e");
    }
    for e in s.enums() {
        add((PG_TYPE, e.oid, 0), (PG_NAMESPACE, e.schema, 0), "n");
        add((PG_TYPE, e.oid + 1, 0), (PG_TYPE, e.oid, 0), "i");
    }
    for object in catalog.objects.all().filter(|object| object.definition.class() != 0) {
        let (this, uses) = ((object.definition.class(), object.oid, 0), object.definition.uses());
        if object.schema != 0 {
            add(this, (PG_NAMESPACE, object.schema, 0), "n");
        }
        for used in BTreeSet::from_iter(uses).into_iter().filter(|used| s.names.name_at(*used).is_some()) {
            let class = class_of(s, used);
            add(this, (class, used.oid, used.column), if class == PG_CLASS { "a" } else { "n" });
        }
    }
    for routine in s.routines() {
        let uses =
            BTreeSet::from_iter(routine.aggregate.iter().flat_map(|a| a.uses()).map(bound::Address::of));
        for used in uses.into_iter().filter(|used| s.names.name_at(*used).is_some()) {
            add((PG_PROC, routine.oid, 0), (class_of(s, used), used.oid, 0), "n");
        }
    }
    for q in s.sequences() {
        add((PG_CLASS, q.oid, 0), schema(s, &q.schema), "n");
        if let Some((table, column)) = q.owned_by {
            add(
                (PG_CLASS, q.oid, 0),
                (PG_CLASS, table, column),
                if catalog.is_identity(q) { "i" } else { "a" },
            );
        }
    }
    s.tables().flat_map(|table| of_table(s, table)).for_each(|(this, on, kind)| add(this, on, kind));
    Ok(out)
}
