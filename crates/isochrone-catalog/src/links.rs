//! The secondary indexes of a catalog: they find descriptors by their names, and by what they depend on.
//!
//! They are derived in memory whenever a descriptor is put or removed, and are never stored.
//!
//! Invariant
//!   LN1  A lookup finds every descriptor that has the name or the dependency. It may find others too, so the
//!        caller tests each one.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::hash::fnv64;
use isochrone_types::Type;

use crate::bound::{Binding, BoundText, OWN_TABLE};
use crate::descriptor::{SequenceDescriptor, TableDescriptor, ViewSource};
use crate::routines::{BodyNames, Routine};
use crate::shared_map::SharedMap;
use crate::types::{EnumDescriptor, TypeDescriptor};

/// A key of the indexes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Link {
    /// See [`Link::name`].
    Name(u32),
    /// See [`Link::uses`].
    Uses(u32),
    /// It has a definition that is not bound, and so may use anything.
    Unbound,
    /// It has a foreign key to the table with this oid.
    ForeignKey(u32),
    /// Its keys carry this table id.
    KeyId(u32),
}

impl Link {
    /// It has this name in any schema, or one of its indexes, constraints, triggers or policies has.
    pub fn name(name: &str) -> Link {
        let hash = fnv64(name.as_bytes());
        Link::Name((hash ^ hash >> 32) as u32)
    }

    /// It is the object with this oid, or depends on it. An array counts as its element, and a row type as
    /// its relation.
    pub fn uses(oid: u32) -> Link {
        Type::from_oid(oid).map_or(Link::Uses(oid), Link::uses_type)
    }

    /// [`Link::uses`] for a type.
    pub fn uses_type(ty: Type) -> Link {
        let ty = ty.element().unwrap_or(ty);
        Link::Uses(ty.relation().unwrap_or_else(|| ty.oid()))
    }
}

/// A descriptor that the indexes hold.
pub trait Linked {
    /// Its keys, in any order and with any repetitions.
    fn links(&self) -> Vec<Link>;
}

/// An index of the oids of one kind of descriptors.
#[derive(Clone, Default, Debug)]
pub(crate) struct Links(SharedMap<(Link, u32), ()>);

impl Links {
    /// Follows the replacement of a descriptor. The keys that both have are not touched.
    pub fn replace<T: Linked>(&mut self, oid: u32, old: Option<&T>, new: Option<&T>) {
        let [old, new] = [old, new].map(|one| BTreeSet::from_iter(one.map(T::links).unwrap_or_default()));
        old.difference(&new).for_each(|link| _ = self.0.remove(&(*link, oid)));
        self.0.extend(new.difference(&old).map(|link| ((*link, oid), ())));
    }

    /// The oids that have this key, in order.
    pub fn get(&self, link: Link) -> impl Iterator<Item = u32> {
        self.0.keys_from((link, 0)).take_while(move |(of, _)| *of == link).map(|(_, oid)| *oid)
    }

    /// The oids that have any of these keys.
    pub fn any(&self, links: &[Link]) -> BTreeSet<u32> {
        links.iter().flat_map(|link| self.get(*link)).collect()
    }
}

/// Descriptors by oid, with their index. Copies share what neither has changed.
#[derive(Clone, Debug)]
pub struct Indexed<T> {
    pub(crate) by_oid: SharedMap<u32, Arc<T>>,
    pub(crate) links: Links,
}

impl<T> Default for Indexed<T> {
    fn default() -> Self {
        Indexed { by_oid: SharedMap::default(), links: Links::default() }
    }
}

impl<T: Linked> Indexed<T> {
    /// The one with this oid.
    pub fn get(&self, oid: &u32) -> Option<&Arc<T>> {
        self.by_oid.get(oid)
    }

    /// Whether one has this oid.
    pub fn contains_key(&self, oid: &u32) -> bool {
        self.get(oid).is_some()
    }

    /// The oids, in order.
    pub fn keys(&self) -> impl Iterator<Item = &u32> {
        self.by_oid.keys_from(0)
    }

    /// All, by oid.
    pub fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.by_oid.values()
    }

    /// Those that have any of these keys, by oid (LN1).
    pub fn with(&self, links: &[Link]) -> impl Iterator<Item = &Arc<T>> + use<'_, T> {
        self.links.any(links).into_iter().filter_map(|oid| self.get(&oid))
    }

    /// Those that `other` lacks or has replaced.
    pub fn unlike<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<T>> {
        self.by_oid.unlike(&other.by_oid, Arc::ptr_eq).map(|(_, value)| value)
    }

    /// Those whose oids `other` lacks.
    pub(crate) fn apart_from(&self, other: &Self) -> Self {
        let mut part = Indexed::default();
        for (oid, value) in self.by_oid.unlike(&other.by_oid, |_, _| true) {
            part.insert(*oid, value.clone());
        }
        part
    }

    /// Adds or replaces one.
    pub fn insert(&mut self, oid: u32, value: Arc<T>) {
        self.links.replace(oid, self.by_oid.get(&oid).map(Arc::as_ref), Some(&*value));
        self.by_oid.insert(oid, value);
    }

    /// Takes out one.
    pub fn remove(&mut self, oid: &u32) -> Option<Arc<T>> {
        let old = self.by_oid.remove(oid)?;
        self.links.replace(*oid, Some(&*old), None);
        Some(old)
    }
}

impl TableDescriptor {
    /// The stored texts of all its definitions.
    pub fn stored_texts(&self) -> impl Iterator<Item = &str> {
        let defaults = self.columns.iter().flat_map(|c| &c.default);
        let keys = self.indexes.iter().flat_map(|i| i.keys.values()).flat_map(|key| &key.expression);
        let parts = self.inheritance.key.iter().flat_map(|key| &key.parts);
        let conditions = self.row_security.policies.iter().flat_map(|p| &p.conditions).flatten();
        defaults
            .chain(self.checks.iter().map(|check| &check.expr))
            .chain(self.indexes.iter().flat_map(|i| &i.predicate))
            .chain(keys.map(|(text, _)| text))
            .chain(parts.flat_map(|part| &part.expression))
            .chain(self.replication.listings.values().flat_map(|listing| &listing.filter))
            .chain(self.triggers.list.iter().flat_map(|trigger| &trigger.when))
            .chain(conditions.chain(&self.view).map(|query| &query.query))
            .map(String::as_str)
    }
}

fn of_text(stored: &str) -> Vec<Link> {
    match BoundText::decode(stored) {
        Ok(Some(text)) => {
            let used = text.uses(OWN_TABLE).into_iter().filter(|used| used.oid != OWN_TABLE);
            let rows = text.bindings.values().filter_map(|binding| match binding {
                Binding::Row(oid, _) => Some(*oid),
                _ => None,
            });
            used.map(|used| used.oid).chain(rows).map(Link::uses).collect()
        }
        // Whoever looks at a damaged text reports it.
        Ok(None) | Err(_) => vec![Link::Unbound],
    }
}

fn of_source(source: &ViewSource) -> Link {
    Link::uses(source.oid)
}

impl Linked for TableDescriptor {
    fn links(&self) -> Vec<Link> {
        let (triggers, policies) = (&self.triggers.list, &self.row_security.policies);
        let mut all = vec![Link::name(&self.name), Link::uses(self.oid), Link::KeyId(self.table_id)];
        let names = self.named_indexes().map(|i| &i.name).chain(self.constraint_names());
        let names = names.chain(triggers.iter().map(|t| &t.name)).chain(policies.iter().map(|p| &p.name));
        all.extend(names.map(|name| Link::name(name)));
        all.extend(self.foreign_keys.iter().map(|key| Link::ForeignKey(key.parent)));
        all.extend(self.columns.iter().flat_map(|c| [c.ty, c.declared()]).map(Link::uses_type));
        let keys = self.indexes.iter().flat_map(|i| i.keys.values()).flat_map(|key| &key.expression);
        let parts = self.inheritance.key.iter().flat_map(|key| &key.parts).map(|part| part.ty);
        all.extend(keys.map(|(_, ty)| *ty).chain(parts).map(Link::uses_type));
        all.extend(triggers.iter().map(|t| t.function).chain(self.topic_source()).map(Link::uses));
        all.extend(self.stored_texts().flat_map(of_text));
        let queries = policies.iter().flat_map(|p| &p.conditions).flatten().chain(&self.view);
        all.extend(queries.flat_map(|query| &query.sources).map(of_source));
        all
    }
}

impl Linked for SequenceDescriptor {
    fn links(&self) -> Vec<Link> {
        self.owned_by.iter().map(|(table, _)| Link::uses(*table)).chain([Link::name(&self.name)]).collect()
    }
}

impl Linked for EnumDescriptor {
    fn links(&self) -> Vec<Link> {
        vec![Link::name(&self.name)]
    }
}

impl Linked for TypeDescriptor {
    fn links(&self) -> Vec<Link> {
        let mut all = self.parts.links();
        all.extend([Link::name(&self.name), Link::uses_type(self.ty)]);
        all
    }
}

impl Linked for Routine {
    fn links(&self) -> Vec<Link> {
        let mut all = vec![Link::name(&self.name), Link::uses(self.oid)];
        let types = self.types().map(|ty| ty.element().unwrap_or(ty).oid());
        all.extend(types.chain(self.aggregate.iter().flat_map(|a| a.uses())).map(Link::uses));
        let body = (self.names != BodyNames::Quoted).then_some(&self.body);
        let texts = self.parameters.iter().flat_map(|p| &p.default).chain(body);
        all.extend(texts.flat_map(|text| of_text(text)));
        all.extend((self.names == BodyNames::Restricted).then_some(Link::Unbound));
        all.extend(self.sources().iter().map(of_source));
        all
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::Timestamp;

    use super::*;
    use crate::CatalogSnapshot;
    use crate::descriptor::CheckDescriptor;

    fn table(oid: u32, check: &str) -> TableDescriptor {
        let check = CheckDescriptor { name: format!("c{oid}"), expr: check.into(), ..Default::default() };
        TableDescriptor { oid, name: format!("t{oid}"), checks: vec![check], ..Default::default() }
    }

    #[test]
    fn a_lookup_among_many_tables_finds_only_those_concerned() {
        let mut before = CatalogSnapshot::default();
        for oid in 20_000..22_000 {
            before.put_table(table(oid, &format!("{{bound 0=o{}}} f()", oid + 10_000)), Timestamp::MIN);
        }
        let mut after = before.edit();
        let array = Type::row_of(20_001).array_oid();
        after.put_table(table(20_007, &format!("{{bound 0=o{array}}} f()")), Timestamp::MIN);
        after.put_table(table(20_008, "f()"), Timestamp::MIN);
        after.remove_table(20_009);
        for (link, then, now) in [
            (Link::uses(30_007), &[20_007][..], &[][..]),
            (Link::uses(20_001), &[20_001], &[20_001, 20_007]),
            (Link::Unbound, &[], &[20_008]),
            (Link::name("c20007"), &[20_007], &[20_007]),
            (Link::name("t20009"), &[20_009], &[]),
        ] {
            let found =
                [&before, &after].map(|catalog| Vec::from_iter(catalog.tables_with(&[link]).map(|t| t.oid)));
            assert_eq!(found, [then, now], "{link:?}");
        }
        assert!(before.relations_unlike(&after).eq([20_007, 20_008, 20_009]));
    }
}
