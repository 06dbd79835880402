//! The keys of tables that stored records lead to. Every user of table ids is listed here.
//!
//! | Keys | What leads to them |
//! |---|---|
//! | a table or a materialized view, its statistics and marks | its descriptor, in any database |
//! | an index, complete or not | its entry in that descriptor |
//! | a topic, its inboxes and offsets | its descriptor |
//! | a temporary table of an earlier release | its marker (TM3) |
//! | a dropped table and its indexes | an intent (SW4), then a record of [`crate::dropped`] |
//! | the large objects and consumer groups of a created database | the database's descriptor |
//!
//! Nothing else is ever swept: not the catalog, sequences, journals or etcd's keys, not the large objects and
//! groups of built-in databases, and no table id that the counter has not given out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use isochrone_base::changes::Position;
use isochrone_base::keyspace::{COORDINATION, TABLE, index_prefix, user_indexes};
use isochrone_base::{Bytes, KeyRange, Timestamp};
use isochrone_catalog::codec::Descriptor;
use isochrone_catalog::large_objects::LargeObjects;
use isochrone_catalog::{codec, oids, store};
use isochrone_jobs::state::{self, Space};
use isochrone_kv::changes::WindowRequest;
use isochrone_kv::{KvStore, KvTxn};
use isochrone_log::retention;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::dropped::Retirement;
use crate::temporary;

/// Bytes of the catalog's history that are read at a time.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The oids of created databases.
const DATABASES: Range<u32> = oids::FIRST_USER_OID..1 << 30;

/// Consecutive indexes. Each number is a table id followed by an index id, as in keys.
pub(super) type Span = Range<u64>;

fn position(table_id: u32, index_id: u32) -> u64 {
    u64::from(table_id) << 32 | u64::from(index_id)
}

fn position_of(key: &[u8]) -> Result<u64, Error> {
    let ids = key.strip_prefix(&[TABLE]).and_then(|rest| rest.first_chunk());
    ids.map(|ids| u64::from_be_bytes(*ids)).ok_or_else(|| Error::corrupted("the key of a row"))
}

fn table_span(table_id: u32) -> Span {
    position(table_id, 0)..position(table_id, u32::MAX).saturating_add(1)
}

fn index_span(table_id: u32, index_id: u32) -> Span {
    position(table_id, index_id)..position(table_id, index_id).saturating_add(1)
}

pub(super) fn keys_of(span: &Span) -> KeyRange {
    let key = |at: u64| index_prefix((at >> 32) as u32, at as u32);
    KeyRange::new(key(span.start), key(span.end))
}

/// A table, or one index, that has keys although nothing seems to lead to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Orphan {
    pub table_id: u32,
    pub index_id: Option<u32>,
}

impl Orphan {
    pub fn span(&self) -> Span {
        self.index_id.map_or(table_span(self.table_id), |index_id| index_span(self.table_id, index_id))
    }
}

/// Ascending spans that neither overlap nor touch.
pub(super) struct Reachable(Vec<Span>);

impl Reachable {
    fn new(mut spans: Vec<Span>) -> Reachable {
        spans.sort_unstable_by_key(|span| span.start);
        spans.dedup_by(|next, kept| {
            let joins = next.start <= kept.end;
            if joins {
                kept.end = kept.end.max(next.end);
            }
            joins
        });
        Reachable(spans)
    }

    /// Reads all records at one timestamp, so an id that passes from one kind to another is not missed.
    pub async fn at(store: &dyn KvStore, ts: Timestamp) -> Result<Reachable, Error> {
        let (mut txn, mut spans, mut whole) = (state::at(store, ts), Vec::new(), Vec::new());
        for_each(&mut *txn, store::all_descriptors(), |_, row| add_descriptor(row, &mut spans)).await?;
        for_each(&mut *txn, temporary::markers(), |key, _| {
            if let (.., temporary::Stored::Rows(id)) = temporary::decode_marker(&key)? {
                whole.push(id);
            }
            Ok(())
        })
        .await?;
        for space in [Space::Retiring, Space::Kept, Space::Dropped] {
            let prefix = space.key([]);
            for_each(&mut *txn, KeyRange::prefix(&prefix), |key, row| {
                match space {
                    Space::Retiring => whole.extend(Retirement::decode(key.to_vec(), row)?.table_ids()),
                    _ => whole.push(retention::retired(&key.slice(prefix.len()..))?.1),
                }
                Ok(())
            })
            .await?;
        }
        spans.extend(whole.into_iter().map(table_span));
        Ok(Reachable::new(spans))
    }

    fn within(&self, span: &Span) -> &[Span] {
        let rest = &self.0[self.0.partition_point(|own| own.end <= span.start)..];
        &rest[..rest.partition_point(|own| own.start < span.end)]
    }

    pub fn overlaps(&self, span: &Span) -> bool {
        !self.within(span).is_empty()
    }

    /// Where orphans may lie, if these table ids were given out.
    pub fn gaps(&self, given: Range<u32>) -> Vec<Span> {
        let large_objects = |database| position(LargeObjects(database).table_id(), 0);
        let mut gaps = Vec::new();
        for mut rest in [
            position(given.start, 0)..position(given.end, 0),
            large_objects(DATABASES.start)..large_objects(DATABASES.end),
            position(COORDINATION, DATABASES.start)..position(COORDINATION, DATABASES.end),
        ] {
            for span in self.within(&rest) {
                gaps.push(rest.start..span.start);
                rest.start = span.end;
            }
            gaps.push(rest);
        }
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }

    /// What a key in a gap belongs to.
    pub fn orphan_of(&self, key: &[u8]) -> Result<Orphan, Error> {
        let at = position_of(key)?;
        let table_id = (at >> 32) as u32;
        let is_in_use = table_id == COORDINATION || self.overlaps(&table_span(table_id));
        Ok(Orphan { table_id, index_id: is_in_use.then_some(at as u32) })
    }
}

fn add_descriptor(row: Bytes, spans: &mut Vec<Span>) -> Result<(), Error> {
    match codec::decode(row)? {
        Descriptor::Table(table) if table.topic.is_some() || table.plain_view().is_some() => {
            spans.push(table_span(table.table_id))
        }
        Descriptor::Table(table) => {
            let (id, indexes) = (table.table_id, table.indexes.iter().map(|index| index.id));
            spans.extend(indexes.chain([0]).map(|index_id| index_span(id, index_id)));
            spans.push(position_of(&user_indexes(id).end)?..table_span(id).end);
        }
        Descriptor::Database(database) if DATABASES.contains(&database.oid) => {
            spans.push(table_span(LargeObjects(database.oid).table_id()));
            spans.push(index_span(COORDINATION, database.oid));
        }
        // No wildcard, so that a new kind of object has to say what it stores.
        Descriptor::Database(_)
        | Descriptor::Sequence(_)
        | Descriptor::Schema(_)
        | Descriptor::Extension(_)
        | Descriptor::Type(_)
        | Descriptor::Enum(_)
        | Descriptor::Publication(_)
        | Descriptor::Routine(_)
        | Descriptor::Object(_)
        | Descriptor::Comment(_)
        | Descriptor::Role(_)
        | Descriptor::Grants(_) => {}
    }
    Ok(())
}

async fn for_each(
    txn: &mut dyn KvTxn,
    range: KeyRange,
    mut visit: impl FnMut(Bytes, Bytes) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut rest = Some(range);
    while let Some(range) = rest {
        let page = txn.peek_scan(&range, state::PAGE).await.map_err(kv_error)?;
        page.rows.into_iter().try_for_each(|(key, row)| visit(key, row))?;
        rest = page.rest;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Of table ids that the catalog lacks at the end of an interval: the last moment in it at which it had each.
pub(super) async fn last_uses(
    store: &dyn KvStore,
    ids: &BTreeSet<u32>,
    interval: Range<Timestamp>,
) -> Result<BTreeMap<u32, Timestamp>, Error> {
    let (mut from, end) = (Position::at(interval.start.next()), Position::at(interval.end.next()));
    let (mut uses, mut spans) = (BTreeMap::new(), Vec::new());
    while from < end {
        let request = WindowRequest {
            spans: vec![store::all_descriptors()],
            interval: from..end.clone(),
            bytes_max: WINDOW_BYTES_MAX,
        };
        let window = store.changes(request).await.map_err(kv_error)?;
        for (_, change) in &window.changes {
            change.old.iter().try_for_each(|old| add_descriptor(old.clone(), &mut spans))?;
            let used = spans.drain(..).map(|span| (span.start >> 32) as u32).filter(|id| ids.contains(id));
            uses.extend(used.map(|id| (id, change.at.ts.prev())));
        }
        from = window.end.clone();
        tokio::task::yield_now().await;
    }
    Ok(uses)
}

#[cfg(test)]
mod tests {
    use isochrone_base::keyspace::{FIRST_USER_TABLE, JOURNALS, LARGE_OBJECTS};
    use proptest::prelude::*;

    use super::*;
    use isochrone_catalog::snapshot::FIRST_DATABASE;

    proptest! {
        #[test]
        fn a_position_is_reachable_or_in_one_gap(
            spans in prop::collection::vec((0..40_u64, 1..9_u64), 0..8),
            at in 0..50_u64,
        ) {
            let spans = Vec::from_iter(spans.into_iter().map(|(start, length)| start..start + length));
            let is_reachable = spans.iter().any(|span| span.contains(&at));
            let reachable = Reachable::new(spans);
            prop_assert_eq!(reachable.overlaps(&(at..at + 1)), is_reachable);
            let gaps = reachable.gaps(0..1).iter().filter(|gap| gap.contains(&at)).count();
            prop_assert_eq!(gaps, usize::from(!is_reachable));
        }
    }

    #[test]
    fn keys_without_a_descriptor_of_their_own_are_in_no_gap() {
        let gaps = Reachable::new(Vec::new()).gaps(FIRST_USER_TABLE..200);
        for key in [
            store::sequence_key(20_000),
            index_prefix(200, 0),
            index_prefix(LARGE_OBJECTS + FIRST_DATABASE, 0),
            index_prefix(COORDINATION, FIRST_DATABASE),
            index_prefix(JOURNALS, 20_000),
        ] {
            assert!(gaps.iter().all(|gap| !keys_of(gap).contains(&key)), "{key:?}");
        }
    }
}
