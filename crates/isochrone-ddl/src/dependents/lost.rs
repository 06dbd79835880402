//! The names that a statement has taken away, by dropping or by renaming.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::links::{Indexed, Linked};
use isochrone_catalog::snapshot::index_oid;

/// A name that an object has in one catalog and not in another.
pub(super) struct LostName {
    pub oid: u32,
    /// The kind of the object, for messages.
    pub kind: &'static str,
    pub name: String,
    /// The object is in both, and was renamed or moved.
    pub is_renamed: bool,
}

pub(super) const LABEL: &str = "enum label";
pub(super) const EXTENSION: &str = "extension";
pub(super) const COLUMN: &str = "column";

pub(super) fn lost_names(before: &CatalogSnapshot, after: &CatalogSnapshot) -> Vec<LostName> {
    let mut lost = Vec::new();
    let mut compare = |oid, kind, was: (&str, &str), is: Option<(&str, &str)>| {
        if Some(was) != is {
            lost.push(LostName { oid, kind, name: was.1.to_owned(), is_renamed: is.is_some() });
        }
    };
    for (oid, was) in before.relations_unlike(after).filter_map(|oid| Some((oid, before.name_of(oid)?))) {
        compare(oid, "relation", was, after.name_of(oid));
    }
    let relations =
        before.relations_unlike(after).chain(before.types.unlike(&after.types).map(|t| t.parts.oid));
    for (was, is) in relations.filter_map(|oid| before.table_or_parts(oid).zip(after.table_or_parts(oid))) {
        for c in was.columns.iter().filter(|_| !Arc::ptr_eq(was, is)) {
            compare(was.oid, COLUMN, ("", &c.name), is.column(c.id).map(|c| ("", &*c.name)));
        }
        for index in was.named_indexes().filter(|_| before.table_by_oid(was.oid).is_some()) {
            let oid = index_oid(was.oid, index.id);
            compare(oid, "relation", (&was.schema, &index.name), after.name_of(oid));
        }
    }
    let schemas = [before, after].map(|c| BTreeMap::from_iter(c.schemas().map(|(name, oid)| (oid, name))));
    let [old, new] = schemas.each_ref().map(|all| move |oid: u32| all.get(&oid).copied().unwrap_or_default());
    for (oid, name) in &schemas[0] {
        compare(*oid, "schema", ("", name), schemas[1].get(oid).map(|name| ("", *name)));
    }
    // What has not been replaced loses its name only with that of its schema.
    let has_lost_schema = schemas[0].iter().any(|(oid, name)| schemas[1].get(oid) != Some(name));
    for t in concerned(&before.types, &after.types, has_lost_schema) {
        let oid = t.ty.oid();
        compare(
            oid,
            "type",
            (old(t.schema), &t.name),
            after.types.get(&oid).map(|t| (new(t.schema), &*t.name)),
        );
    }
    for r in concerned(&before.routines.0, &after.routines.0, has_lost_schema) {
        // With other defaults or names of parameters, it takes other calls.
        let now = after
            .routines
            .get(r.oid)
            .map(|is| (new(is.schema), if is.parameters == r.parameters { &*is.name } else { "" }));
        compare(r.oid, r.kind(), (old(r.schema), &r.name), now);
    }
    if let Some(was) = before.unaccent() {
        compare(was.oid, EXTENSION, ("", &was.name), after.unaccent().map(|is| ("", &*is.name)));
    }
    for o in
        before.objects.all().take_while(|_| has_lost_schema || !Arc::ptr_eq(&before.objects, &after.objects))
    {
        let now = after.objects.get(o.oid).map(|is| (new(is.schema), &*is.name));
        compare(o.oid, o.definition.kind().word(), (old(o.schema), &o.name), now);
    }
    for e in concerned(&before.enums, &after.enums, has_lost_schema) {
        let (oid, now) = (e.oid, after.enums.get(&e.oid));
        compare(oid, "type", (old(e.schema), &e.name), now.map(|e| (new(e.schema), &*e.name)));
        if let Some(now) = now.filter(|now| !Arc::ptr_eq(e, now) && e.labels.len() == now.labels.len()) {
            for (was, is) in e.labels.iter().zip(&*now.labels) {
                compare(oid, LABEL, ("", &was.name), Some(("", &is.name)));
            }
        }
    }
    lost
}

fn concerned<'a, T: Linked>(before: &'a Indexed<T>, after: &'a Indexed<T>, all: bool) -> Vec<&'a Arc<T>> {
    if all { before.values().collect() } else { before.unlike(after).collect() }
}
