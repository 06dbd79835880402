//! Turns the changed rows of the stored catalog into a [`Delta`], so that a gateway need not read the others.

use std::collections::BTreeMap;

use isochrone_base::changes::Change;
use isochrone_base::{Bytes, Key};
use isochrone_types::Error;

use crate::codec::{self, Descriptor};
use crate::oids::FIRST_USER_OID;
use crate::snapshot::delta::{self, CLUSTER, Delta, Item};
use crate::store::database_of;

/// For each changed row, its first and its last value.
#[derive(Default)]
pub struct RowChanges(BTreeMap<Key, [Option<Bytes>; 2]>);

impl RowChanges {
    /// Takes the changes of descriptors in commit order.
    pub fn push(&mut self, Change { at, old, new }: Change) {
        self.0.entry(at.key).or_insert([old, None])[1] = new;
    }

    /// `None` if a built-in object was dropped or has lost its row, since the result then depends on defaults.
    /// Also if a row has passed to another object.
    pub fn into_delta(self) -> Result<Option<Delta>, Error> {
        let mut delta = Delta::default();
        for (key, [old, new]) in self.0.into_iter().filter(|(_, [old, new])| old != new) {
            let decode =
                |row: Option<Bytes>| Ok::<_, Error>(row.map(codec::decode).transpose()?.map(item_of));
            let (oid, before, after) = match (decode(old)?, decode(new)?) {
                (None, Some(Some((oid, after)))) => (oid, None, Some(after)),
                (Some(Some((oid, before))), None) if oid >= FIRST_USER_OID => (oid, Some(before), None),
                (Some(Some((oid, before))), Some(Some((same, after)))) if oid == same => {
                    (oid, Some(before), Some(after))
                }
                _ => return Ok(None),
            };
            let of_cluster = |item: &Item| matches!(item, Item::Database(_) | Item::Role(_));
            let database = match [&before, &after].map(|item| item.as_ref().map(of_cluster)) {
                [Some(was), Some(is)] if was != is => return Ok(None),
                [Some(true), _] | [_, Some(true)] => CLUSTER,
                _ => database_of(&key)?,
            };
            delta.0.push(delta::Change { database, oid, before, after });
        }
        Ok(Some(delta))
    }
}

/// `None` for the row which says that the schema `public` is gone.
fn item_of(descriptor: Descriptor) -> Option<(u32, Item)> {
    Some(match descriptor {
        Descriptor::Database(d) => (d.oid, Item::Database(d.name.into())),
        Descriptor::Role(r) => (r.oid, Item::Role(r.into())),
        Descriptor::Schema(s) => (s.oid, Item::Schema(s.name?)),
        Descriptor::Extension(e) => (e.oid, Item::Extension(e)),
        Descriptor::Table(t) => (t.oid, Item::Table(t.into())),
        Descriptor::Sequence(s) => (s.oid, Item::Sequence(s.into())),
        Descriptor::Type(t) => (t.ty.oid(), Item::Type(t.into())),
        Descriptor::Enum(e) => (e.oid, Item::Enum(e.into())),
        Descriptor::Routine(r) => (r.oid, Item::Routine(r.into())),
        Descriptor::Object(o) => (o.oid, Item::Object(o.into())),
        Descriptor::Publication(p) => (p.oid, Item::Publication(p.into())),
        Descriptor::Comment(c) => (c.oid, Item::Comment(c.into())),
        Descriptor::Grants(g) => (g.oid, Item::Grants(g.into())),
    })
}
