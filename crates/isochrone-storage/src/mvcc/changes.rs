//! Versions as changes: each with the value that it replaced, and the transaction that wrote it.
//!
//! The caller reads a snapshot, and refuses an interval that begins at or below the GC threshold.

use std::ops::Range;

pub use isochrone_base::changes::{Change, ChangeKind, Position};
use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace};

use super::read::{history_at, history_ts, newest_row, value_of};
use super::{PART_BYTES, Space, StoredValue, decode, history_between, user_key};
use crate::{Reader, Result};

/// A page ends after so much work: a byte returned counts 1, a key or version looked at [`STEP_COST`].
const PAGE_COST: usize = 1 << 20;
const STEP_COST: usize = 128;

/// Collects one page of the changes in an interval, by key and then by timestamp.
pub struct ChangeScan<'a> {
    reader: &'a dyn Reader,
    interval: &'a Range<Position>,
    /// Where the page before ended.
    begin: (&'a [u8], Timestamp),
    cost: usize,
    /// It collects only deletions, those of absent keys too, and none of their values.
    pub only_deletions: bool,
    /// What was found.
    pub changes: Vec<Change>,
    /// Set when the page is full: the first version that was not looked at.
    pub resume: Option<(Key, Timestamp)>,
}

impl<'a> ChangeScan<'a> {
    /// Versions of the key in `begin` that are below its timestamp are left out.
    pub fn new(reader: &'a dyn Reader, interval: &'a Range<Position>, begin: (&'a [u8], Timestamp)) -> Self {
        ChangeScan {
            reader,
            interval,
            begin,
            cost: 0,
            only_deletions: false,
            changes: Vec::new(),
            resume: None,
        }
    }

    /// Looks at the keys of a range that may have changed, until the page is full.
    pub fn range(&mut self, range: &KeyRange) -> Result<()> {
        let since = self.interval.start.ts;
        let mut rows = self.reader.scan_since(&Space::Data.range(range), since);
        while self.resume.is_none()
            && let Some((physical, bytes)) = rows.next().transpose()?
        {
            match decode(bytes)? {
                // What has replaced it may lie in a block that was left out.
                (ts, _) if ts >= since => self.key(user_key(&physical))?,
                older => self.versions(user_key(&physical), older)?,
            }
        }
        Ok(())
    }

    /// Looks at one key, unless the page is full.
    pub fn key(&mut self, key: &[u8]) -> Result<()> {
        if self.resume.is_none()
            && let Some(newest) = newest_row(self.reader, key)?
        {
            self.versions(key, newest)?;
        }
        Ok(())
    }

    fn is_full_at(&mut self, key: &[u8], ts: Timestamp) -> bool {
        self.cost += STEP_COST;
        self.resume = (self.cost > PAGE_COST).then(|| (key.to_vec(), ts));
        self.resume.is_some()
    }

    fn versions(&mut self, key: &[u8], newest: (Timestamp, StoredValue)) -> Result<()> {
        let (reader, last) = (self.reader, self.interval.end.ts);
        let first =
            self.interval.start.ts.max(if key == self.begin.0 { self.begin.1 } else { Timestamp::MIN });
        if self.is_full_at(key, first) || newest.0 < first || last < first {
            return Ok(());
        }
        // Most keys change once in an interval, and cost one seek. A deletion's marker lies above `below`.
        let below = last.min(newest.0.prev());
        let (mut old, mut between) = (history_at(reader, key, below)?, None);
        if old.as_ref().is_some_and(|(ts, _)| *ts >= first) {
            old = history_at(reader, key, first.prev())?;
            between = Some(reader.scan(&history_between(key, first.prev(), below), true));
        }
        let between = between.into_iter().flatten().map(|row| -> Result<_> {
            let (physical, bytes) = row?;
            Ok((history_ts(&physical)?, decode(bytes)?.1))
        });
        // A copy, so that the block that it lies in is not kept.
        let value = |held| -> Result<_> {
            Ok(value_of(reader, key, held, ColumnSet::ALL)?
                .map(|v| if v.len() > PART_BYTES { v } else { Bytes::copy_from_slice(&v) }))
        };
        let mut old = old.map_or(StoredValue::Deletion(0), |(_, held)| held);
        for version in between.chain((newest.0 <= last).then_some(Ok(newest))) {
            let (ts, new) = version?;
            if self.is_full_at(key, ts) {
                break;
            }
            let old = std::mem::replace(&mut old, new.clone());
            let kind = match (&old, &new) {
                (StoredValue::Deletion(_), StoredValue::Deletion(_)) if !self.only_deletions => continue,
                // Readers have had the journal when it was written.
                (_, StoredValue::Deletion(_)) if keyspace::table_of(key) == Some(keyspace::JOURNALS) => {
                    continue;
                }
                (_, StoredValue::Deletion(_)) => ChangeKind::Delete,
                _ if self.only_deletions => continue,
                (StoredValue::Deletion(_), _) => ChangeKind::Insert,
                _ => ChangeKind::Update,
            };
            let (StoredValue::Deletion(writer)
            | StoredValue::Value(_, writer)
            | StoredValue::Overflow(_, writer)
            | StoredValue::Divided(_, writer)) = new;
            let at = Position { ts, writer, kind, key: key.to_vec() };
            if self.interval.contains(&at) {
                let old = if self.only_deletions { None } else { value(old)? };
                let change = Change { at, old, new: value(new)? };
                self.cost += change.bytes();
                self.changes.push(change);
            }
        }
        Ok(())
    }
}
