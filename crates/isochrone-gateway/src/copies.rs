//! Which keys may hold values of a table's rows (ADR 116).
//!
//! Invariant
//!   CY1  Values of pinned rows are stored under another key only if every node that its zone admits may store
//!        the rows. Statistics and the texts of errors are left out otherwise.

use std::collections::BTreeSet;

use isochrone_base::{bank, keyspace};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::index_range;
use isochrone_placement::Policy;
use isochrone_types::Error;

use crate::database::Database;

/// The classes of SQLSTATE whose errors never quote a row.
const WITHOUT_VALUES: [&str; 10] = ["08", "0A", "28", "3D", "42", "53", "55", "57", "58", "72"];

/// May `key` hold values of the rows of this table, and of the tables below it?
pub fn may_hold(policy: &Policy, catalog: &CatalogSnapshot, table: u32, key: &[u8]) -> bool {
    let place = policy.zone(key);
    !policy.has_pinned()
        || catalog.subtree(table).iter().filter(|table| !table.is_partitioned()).all(|table| {
            let rows = index_range(table.table_id, 0);
            policy.boundaries(&rows).chain([&rows.start]).all(|key| place.is_within(policy.zone(key)))
        })
}

impl Database {
    /// What the record of a job, which lies among the system keys, may keep of an error with these tables.
    pub fn storable_error(
        &self,
        database: u32,
        tables: impl IntoIterator<Item = u32>,
        error: &Error,
    ) -> Error {
        let (policy, catalog) = (self.policy(), self.catalog().current().of(database));
        let code = error.sqlstate.code();
        if WITHOUT_VALUES.iter().any(|class| code.starts_with(class))
            || tables.into_iter().all(|table| may_hold(&policy, &catalog, table, &[]))
            || bank::has("job-keeps-a-pinned-value")
        {
            return error.clone();
        }
        Error::new(
            error.sqlstate,
            format!("error {code}, whose text is not kept because it may quote a pinned row"),
        )
    }

    /// May the mark that a row leaves at its old key name the new one?
    pub fn may_name(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDescriptor,
        [old, new]: [&[u8]; 2],
    ) -> bool {
        table.primary.partitions.list.is_empty() || bank::has("departure-names-a-pinned-key") || {
            let policy = self.policy_under(catalog);
            // A key that differs only in its region tells nothing new.
            table.bare_key(old).is_some_and(|bare| table.bare_key(new) == Some(bare))
                || !policy.zone(new).is_strict()
                || policy.zone(old).is_within(policy.zone(new))
        }
    }

    /// Does a strict zone hold rows of one of these tables, which are given by their oids?
    pub fn pins_any(&self, catalog: &isochrone_catalog::CatalogSnapshot, tables: &[u32]) -> bool {
        let policy = self.policy();
        let is_pinned = |id| policy.zones_in(&keyspace::table_range(id)).any(|(_, zone)| zone.is_strict());
        let mut tables = tables.iter().filter_map(|oid| catalog.table_by_oid(*oid));
        policy.has_strict() && tables.any(|entry| is_pinned(entry.table.table_id))
    }

    /// See [`isochrone_kv::Gateway::confined_keys`].
    pub(crate) fn confined_keys(&self, keys: &[&[u8]]) -> Vec<bool> {
        let root = self.catalog().current();
        let policy = self.policy_under(&root);
        let declared = self.declared_among(keys);
        if !policy.has_pinned() && declared.is_empty() {
            return Vec::new();
        }
        // The policy knows neither the tables and indexes that a transaction has made, nor the keys that it
        // pins. It may be that of another catalog if one has arrived meanwhile.
        let is_current = self.catalog().current().stamp == root.stamp;
        let is_known = |key: &[u8]| match keyspace::table_of(key) {
            Some(keyspace::FIRST_USER_TABLE..) if !is_current || declared.contains(key) => false,
            Some(id @ keyspace::FIRST_USER_TABLE..keyspace::LARGE_OBJECTS) => {
                let index = keyspace::user_index_of(key).map_or(0, |(_, index)| index);
                let entry = root.everywhere().find_map(|catalog| catalog.table_by_key_id(id));
                entry.is_some_and(|entry| index == 0 || entry.table.indexes.iter().any(|i| i.id == index))
            }
            Some(keyspace::FIRST_USER_TABLE..) => true,
            // Notifications and sequences may still be on their way to their zone (PL12).
            _ => !key.is_empty() && bank::has("moving-queue-counts-as-placed"),
        };
        let all = Vec::from_iter(keys.iter().map(|key| is_known(key).then(|| policy.zone(key).residency())));
        let places = BTreeSet::from_iter(all.iter().map(|place| place.clone().unwrap_or_default()));
        let is_confined =
            |own: &Option<_>| own.as_ref().is_none_or(|own| !places.iter().all(|p| p.is_within(own)));
        all.iter().map(is_confined).collect()
    }
}
