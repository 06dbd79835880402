//! What statements say where a pin cannot hold, or does not hold yet.

use std::sync::Arc;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{KeyRange, RangeSet, keyspace};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_placement::{Policy, Residency, TableRef, Target};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::cleanup::first_key;
use crate::database::Database;
use crate::placement::spans;

/// Shards that CONFIGURE ZONE puts in place itself. Others follow in the background, or at their first write.
const PLACED_MAX: usize = 8;
/// What a statement says that gives rows another place.
pub const MOVING: &str = "rows that exist are moved in the background, and old copies remain on their former \
                      nodes until compaction: see isochrone.misplaced";

/// The objects that have keys in a range.
#[derive(Clone, Default, Debug)]
pub struct Whereabouts {
    /// The oid of their database.
    pub database: u32,
    /// The table.
    pub table: String,
    /// The index, if the range lies in one.
    pub index: Option<String>,
    /// Its partition, if the range lies in one.
    pub partition: Option<String>,
}

impl Whereabouts {
    /// One for each table of a root catalog that has keys in the range.
    pub fn of(root: &CatalogSnapshot, range: &KeyRange) -> Vec<Whereabouts> {
        let mut all = Vec::new();
        for catalog in root.everywhere() {
            for table in
                catalog.tables().filter(|table| keyspace::table_range(table.table_id).overlaps(range))
            {
                let prefix = |index: &IndexDescriptor| keyspace::index_prefix(table.table_id, index.id);
                let index = table
                    .named_indexes()
                    .find(|index| KeyRange::prefix(&prefix(index)).contains_range(range));
                let partition = index.and_then(|index| {
                    let holds = |oid| {
                        let spans = match index.by_region {
                            true => Vec::from_iter(index.partitions.region_span(&prefix(index), oid)),
                            false => index.partitions.spans(&prefix(index), oid),
                        };
                        spans.iter().any(|s| s.contains(&range.start))
                    };
                    index.partitions.list.iter().find(|partition| holds(partition.oid))
                });
                all.push(Whereabouts {
                    database: catalog.database,
                    table: table.name.clone(),
                    index: index.map(|index| index.name.clone()),
                    partition: partition.map(|partition| partition.name.clone()),
                });
            }
        }
        all
    }
}

/// May the entries of an index be stored where some of the table's pinned rows may not? Each entry holds its
/// columns and the primary key.
fn is_exposed(policy: &Policy, table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    let [rows, entries] =
        [0, index.id].map(|id| KeyRange::prefix(&keyspace::index_prefix(table.table_id, id)));
    let deciding = table.primary.partitions.columns;
    let is_aligned = deciding > 0 && index.columns.get(..deciding) == table.primary.columns.get(..deciding);
    // With the same first columns, the entries of a partition have the keys of its rows behind their own
    // prefix.
    let counterpart = |key: &[u8]| match key == rows.end {
        true => entries.end.clone(),
        false => [&entries.start[..], &key[INDEX_PREFIX_BYTES..]].concat(),
    };
    let mut pinned = policy.zones_in(&rows).filter(|(_, zone)| zone.is_strict());
    pinned.any(|(range, of_rows)| {
        let own = if is_aligned {
            KeyRange::new(counterpart(&range.start), counterpart(&range.end))
        } else {
            entries.clone()
        };
        let mut zones = policy.zones_in(&own);
        zones.any(|(_, zone)| !zone.is_strict() || !zone.is_within(of_rows))
    })
}

/// A warning for each wanted index of a table that holds columns of pinned rows, and is not pinned likewise.
pub fn exposed_indexes(
    db: &Database,
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    is_wanted: impl Fn(&IndexDescriptor) -> bool,
) -> Vec<String> {
    let wanted = Vec::from_iter(table.indexes.iter().filter(|index| is_wanted(index)));
    if wanted.is_empty() || db.strict_settings().is_none() {
        return Vec::new();
    }
    let policy = db.policy_under(catalog);
    let warning = |index: &IndexDescriptor| {
        format!(
            "index \"{}\" holds columns of pinned rows of \"{}\", and is not pinned likewise",
            index.name, table.name
        )
    };
    wanted.into_iter().filter(|index| is_exposed(&policy, table, index)).map(warning).collect()
}

impl Database {
    /// Has a partition of the table's primary key strict constraints of its own?
    pub fn has_pinned_partitions(&self, database: u32, table: &TableDescriptor) -> bool {
        let target = |partition| Target::Partition(TableRef { database, oid: table.oid }, partition);
        let settings = self.strict_settings();
        settings.is_some_and(|settings| {
            table.primary.partitions.list.iter().any(|p| settings.is_strict(target(p.oid)))
        })
    }

    /// Follows a change of a zone's constraints or replicas: puts its empty keys in place, and gives the
    /// warnings of the statement. `targets` begins with the zone, and goes on with those that it inherits
    /// from.
    pub async fn review_zone(
        self: &Arc<Database>,
        catalog: &CatalogSnapshot,
        targets: &[Target],
    ) -> Result<Vec<String>, Error> {
        let (Some(placement), Some(_), Some(&target)) =
            (self.store().placement(), self.strict_settings(), targets.first())
        else {
            return Ok(Vec::new());
        };
        let mut warnings = Vec::new();
        if let Target::Table(of) | Target::Index(of, _) | Target::Partition(of, _) = target {
            let is_wanted = |index: &IndexDescriptor| match target {
                Target::Index(_, id) => id == 0 || id == index.id,
                _ => true,
            };
            for table in catalog.leaves(of.oid) {
                warnings.extend(exposed_indexes(self, catalog, table, is_wanted));
            }
        }
        let policy = self.policy_under(catalog);
        let zone = policy.zone_with(&policy.settings.values_of(targets.iter().rev().copied()));
        if !zone.is_strict() {
            return Ok(warnings);
        }
        let nodes = placement.survey().await.map_err(kv_error)?.nodes_of(&zone).len();
        if nodes < zone.replicas {
            warnings.push(format!(
                "the constraints admit only {nodes} of the nodes, so the zone has fewer than its {} replicas",
                zone.replicas
            ));
        }
        warnings.extend(self.place_zone(target).await);
        Ok(warnings)
    }

    /// Places the empty keys of a zone's committed tables. Gives a warning if any keys are not in place then.
    async fn place_zone(&self, target: Target) -> Option<String> {
        let (placement, policy) = (self.store().placement()?, self.policy());
        let tables = KeyRange::new(
            keyspace::first_user_key(),
            keyspace::table_prefix(keyspace::TEMPORARY_TABLES.start),
        );
        let own = match target {
            Target::Cluster => vec![tables.clone()],
            _ => spans(&self.catalog().current(), &[], vec![target]).remove(&target)?,
        };
        let own = RangeSet::from_iter(own).within(&tables);
        let pinned = own.iter().flat_map(|range| policy.zones_in(range)).filter(|(_, zone)| zone.is_strict());
        let mut left: Vec<(KeyRange, Residency)> =
            pinned.map(|(range, zone)| (range, zone.residency())).collect();
        for (range, _) in &left {
            if !first_key(&**self.store(), range.clone()).await.is_ok_and(|key| key.is_none()) {
                return self.is_misplaced(&own).await.then(|| MOVING.to_owned());
            }
        }
        for _ in 0..PLACED_MAX {
            let (range, residency) = left.pop()?;
            match placement.place(&range.start, range.clone(), residency.clone()).await {
                Ok(placed) if placed.is_moving => return Some(MOVING.to_owned()),
                Ok(placed) if placed.range.contains_range(&range) => {}
                Ok(placed) => left.push((KeyRange { start: placed.range.end, ..range }, residency)),
                Err(error) => return Some(error.to_string()),
            }
        }
        None
    }

    /// True also if that cannot be found out.
    async fn is_misplaced(&self, keys: &RangeSet) -> bool {
        let Some(placement) = self.store().placement() else { return false };
        let Ok(survey) = placement.survey().await else { return true };
        !survey.is_complete() || survey.misplaced().iter().any(|found| keys.overlaps(&found.range))
    }
}
