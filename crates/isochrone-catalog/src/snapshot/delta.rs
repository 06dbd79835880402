//! The difference between two catalogs, object by object, and how it is applied to a third.
//!
//! A transaction's own catalog is the committed one plus a [`Delta`]. When others commit DDL, that delta is
//! applied to the newer catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::Timestamp;

use super::{CatalogSnapshot, next_stamp};
use crate::descriptor::{
    CommentDescriptor, DatabaseDescriptor, ExtensionDescriptor, SchemaDescriptor, SequenceDescriptor,
    TableDescriptor,
};
use crate::grants::Grants;
use crate::objects::SchemaObject;
use crate::publication::Publication;
use crate::roles::RoleDescriptor;
use crate::routines::Routine;
use crate::shared_map::SharedMap;
use crate::types::{EnumDescriptor, TypeDescriptor};

/// In place of a database: roles and databases belong to the cluster.
pub const CLUSTER: u32 = 0;

/// What one row of the catalog holds.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "the variants are the kinds of descriptors")]
pub enum Item {
    Database(Arc<str>),
    Role(Arc<RoleDescriptor>),
    Schema(String),
    Extension(ExtensionDescriptor),
    Table(Arc<TableDescriptor>),
    Sequence(Arc<SequenceDescriptor>),
    Type(Arc<TypeDescriptor>),
    Enum(Arc<EnumDescriptor>),
    Routine(Arc<Routine>),
    Object(Arc<SchemaObject>),
    Publication(Arc<Publication>),
    Comment(Arc<CommentDescriptor>),
    Grants(Arc<Grants>),
}

/// A row that was added, replaced or removed.
#[derive(Clone, Debug)]
pub struct Change {
    /// Its database, or [`CLUSTER`].
    pub database: u32,
    /// The oid of its object.
    pub oid: u32,
    /// What it held.
    pub before: Option<Item>,
    /// What it holds.
    pub after: Option<Item>,
}

/// The changes that lead from one root catalog to another. A dropped database is one change.
#[derive(Clone, Default, Debug)]
pub struct Delta(pub Vec<Change>);

impl Delta {
    /// What was written to make `after` of `before`, even if it was written as it had been.
    pub fn written(before: &Arc<CatalogSnapshot>, after: &Arc<CatalogSnapshot>) -> Delta {
        let mut delta = Delta::default();
        let names = [before, after].map(|root| root.databases().map(|(name, oid)| (oid, name)));
        delta.compare(CLUSTER, names, PartialEq::eq, Item::Database);
        if !Arc::ptr_eq(&before.roles, &after.roles) {
            delta.compare_maps(CLUSTER, [&*before.roles.0, &*after.roles.0], Item::Role);
        }
        for new in after.everywhere() {
            match before.everywhere().find(|old| old.database == new.database) {
                Some(old) if std::ptr::eq(old, new) => {}
                Some(old) => delta.compare_databases([old, new]),
                None => delta.compare_databases([&CatalogSnapshot::empty(new.database), new]),
            }
        }
        delta
    }

    /// What differs, also between catalogs that were read separately.
    pub fn between(before: &Arc<CatalogSnapshot>, after: &Arc<CatalogSnapshot>) -> Delta {
        let mut delta = Delta::written(before, after);
        delta.0.retain(|change| change.before != change.after);
        delta
    }

    fn compare_databases(&mut self, both: [&CatalogSnapshot; 2]) {
        let (database, [old, new]) = (both[1].database, both);
        let schemas = both.map(|c| c.schemas.iter().map(|(name, oid)| (*oid, name)));
        self.compare(database, schemas, PartialEq::eq, Item::Schema);
        let extensions = both.map(|c| c.extensions.values().map(|e| (e.oid, e)));
        self.compare(database, extensions, PartialEq::eq, Item::Extension);
        let tables =
            [(old, new), (new, old)].map(|(a, b)| a.tables_unlike(b).map(|table| (table.oid, table)));
        self.compare(database, tables, Arc::ptr_eq, Item::Table);
        self.compare_shared(database, both.map(|c| &c.sequences.by_oid), Item::Sequence);
        self.compare_shared(database, both.map(|c| &c.types.by_oid), Item::Type);
        self.compare_shared(database, both.map(|c| &c.enums.by_oid), Item::Enum);
        self.compare_maps(database, both.map(|c| &c.publications), Item::Publication);
        if !Arc::ptr_eq(&old.objects, &new.objects) {
            let objects = both.map(|c| c.objects.all().map(|o| (o.oid, o)));
            self.compare(database, objects, Arc::ptr_eq, Item::Object);
        }
        self.compare_shared(database, both.map(|c| &c.routines.0.by_oid), Item::Routine);
        self.compare_shared(database, both.map(|c| &c.comments), Item::Comment);
        self.compare_shared(database, both.map(|c| &c.grants), Item::Grants);
    }

    fn compare_maps<T>(
        &mut self,
        database: u32,
        maps: [&BTreeMap<u32, Arc<T>>; 2],
        item: fn(Arc<T>) -> Item,
    ) {
        self.compare(
            database,
            maps.map(|map| map.iter().map(|(oid, value)| (*oid, value))),
            Arc::ptr_eq,
            item,
        );
    }

    fn compare_shared<T>(
        &mut self,
        database: u32,
        [old, new]: [&SharedMap<u32, Arc<T>>; 2],
        item: fn(Arc<T>) -> Item,
    ) {
        let values =
            [(old, new), (new, old)].map(|(a, b)| a.unlike(b, Arc::ptr_eq).map(|(oid, value)| (*oid, value)));
        self.compare(database, values, Arc::ptr_eq, item);
    }

    fn compare<'a, T: Clone + 'a>(
        &mut self,
        database: u32,
        [old, new]: [impl Iterator<Item = (u32, &'a T)>; 2],
        is_same: fn(&T, &T) -> bool,
        item: fn(T) -> Item,
    ) {
        let mut old: BTreeMap<u32, &T> = old.collect();
        let mut add = |oid, before: Option<&T>, after: Option<&T>| {
            self.0.push(Change {
                database,
                oid,
                before: before.cloned().map(item),
                after: after.cloned().map(item),
            })
        };
        for (oid, after) in new {
            let before = old.remove(&oid);
            if before.is_none_or(|before| !is_same(before, after)) {
                add(oid, before, Some(after));
            }
        }
        old.into_iter().for_each(|(oid, before)| add(oid, Some(before), None));
    }

    /// Makes these changes in a copy of a root catalog, in which the same rows must be as they were before.
    /// New and redefined tables are valid from this timestamp.
    pub fn apply(&self, base: &Arc<CatalogSnapshot>, valid_from: Timestamp) -> CatalogSnapshot {
        let mut root = base.edit();
        let (of_cluster, of_databases): (Vec<_>, Vec<_>) = self.0.iter().partition(|c| c.database == CLUSTER);
        for &&Change { oid, ref before, ref after, .. } in &of_cluster {
            match (before, after) {
                (_, Some(Item::Database(name))) => {
                    root.put_database(DatabaseDescriptor { oid, name: name.to_string() })
                }
                (Some(Item::Database(_)), _) => root.remove_database(oid),
                (_, Some(Item::Role(role))) => _ = Arc::make_mut(&mut root.roles).0.insert(oid, role.clone()),
                _ => _ = Arc::make_mut(&mut root.roles).0.remove(&oid),
            }
        }
        if !of_cluster.is_empty() {
            root.share_roles();
        }
        // All removals come first, because objects may have swapped their names.
        for change in &of_databases {
            if let (Some(catalog), Some(item)) = (root.part(change.database), &change.before) {
                catalog.remove(change.oid, item);
            }
        }
        for change in of_databases {
            let Some(catalog) = root.part(change.database) else { continue };
            catalog.stamp = next_stamp();
            if let Some(item) = &change.after {
                catalog.insert(change.oid, item.clone(), &base.of(change.database), valid_from);
            }
        }
        root
    }
}

impl CatalogSnapshot {
    fn remove(&mut self, oid: u32, item: &Item) {
        match item {
            Item::Schema(_) => self.put_schema(SchemaDescriptor { oid, name: None }),
            Item::Extension(_) => self.remove_extension(oid),
            Item::Table(_) => self.remove_table(oid),
            Item::Sequence(_) => self.remove_sequence(oid),
            Item::Type(_) => _ = self.types.remove(&oid),
            Item::Enum(_) => _ = self.enums.remove(&oid),
            Item::Routine(_) => self.routines.put(oid, None),
            Item::Object(_) => self.objects.put(oid, None),
            Item::Publication(_) => _ = self.publications.remove(&oid),
            Item::Comment(_) => _ = self.comments.remove(&oid),
            Item::Grants(_) => _ = self.grants.remove(&oid),
            Item::Database(_) | Item::Role(_) => {}
        }
    }

    fn insert(&mut self, oid: u32, item: Item, base: &CatalogSnapshot, valid_from: Timestamp) {
        match item {
            Item::Schema(name) => self.put_schema(SchemaDescriptor { oid, name: Some(name) }),
            Item::Extension(extension) => self.put_extension(extension),
            Item::Table(table) => {
                let valid_from = base.valid_from_of(&table).unwrap_or(valid_from);
                self.put_table(Arc::unwrap_or_clone(table), valid_from);
            }
            Item::Sequence(sequence) => self.put_sequence(Arc::unwrap_or_clone(sequence)),
            Item::Type(ty) => self.types.insert(oid, ty),
            Item::Enum(ty) => self.enums.insert(oid, ty),
            Item::Routine(routine) => self.routines.put(oid, Some(Arc::unwrap_or_clone(routine))),
            Item::Object(object) => self.objects.put(oid, Some(object)),
            Item::Publication(publication) => _ = self.publications.insert(oid, publication),
            Item::Comment(comment) => self.comments.insert(oid, comment),
            Item::Grants(grants) => self.grants.insert(oid, grants),
            Item::Database(_) | Item::Role(_) => {}
        }
    }
}
