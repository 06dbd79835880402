//! Compaction: of the records with one key, only the newest stays. Offsets do not change.
//!
//! A round notes the newest offset of each key in the part of the log that is new to it, and then rewrites all
//! batches up to there. Aborted records go at once. A tombstone goes `delete.retention.ms` after the round that
//! first kept it, and so does the marker of a transaction that has no records left. The last batch always stays,
//! perhaps empty, and so does the last one before an open transaction. So readers reach their end of the log.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Timestamp};
use isochrone_kv::sequence::Rows;
use isochrone_kv::topic_config::Config;

use crate::batch::Placed;
use crate::error::Result;
use crate::log::{Entry, Isolation, Log, Page, Read, Request, Rewrite, entries, millis, search};
use crate::partition::Partition;

/// The keys of one round. A longer log takes several.
const KEYS_BYTES_MAX: usize = 16 << 20;
/// What a key costs beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// If a round is due, the offset below which it may remove records.
pub(crate) fn due(rows: &dyn Rows, log: &Log, config: &Config, now_ms: i64) -> Result<Option<i64>> {
    if !config.compacts {
        return Ok(None);
    }
    let ((lag_min, lag_max), dirty_from) = (config.compaction_lag_ms, log.cleaned.max(log.start));
    let age_ms = |ts: Timestamp| now_ms - millis(ts);
    let is_recent = |entry: &Entry| {
        let is_near = log.position - entry.position <= config.segment_bytes;
        age_ms(entry.appended) < lag_min || is_near && age_ms(entry.appended) < config.segment_ms.min(lag_max)
    };
    let has_old_tombstones =
        log.tombstones_since_ms.is_some_and(|since| now_ms - since >= config.delete_retention_ms);
    let Some(first) = entries(rows, dirty_from).next().transpose()? else {
        return Ok(has_old_tombstones.then_some(dirty_from));
    };
    let recent = search(rows, log, dirty_from, is_recent)?;
    let (upto, position) =
        recent.map_or((log.end, log.position), |entry| (entry.batch.base_offset(), entry.position));
    let (upto, dirty) = (upto.min(log.stable()).max(dirty_from), position - first.position);
    let clean = log.bytes.saturating_sub(log.position - first.position);
    let is_worthwhile =
        dirty as f64 >= config.dirty_ratio_min * (dirty + clean) as f64 || age_ms(first.appended) >= lag_max;
    Ok((has_old_tombstones || upto > dirty_from && is_worthwhile).then_some(upto))
}

/// One round.
pub(crate) struct Round {
    /// The newest offset of each key.
    newest: BTreeMap<Bytes, i64>,
    /// Batches from here on are not looked at.
    pub upto: i64,
    /// The producers whose last transaction so far has kept records.
    with_records: BTreeSet<i64>,
    pub tombstones_since_ms: Option<i64>,
    now_ms: i64,
    delete_retention_ms: i64,
    keys_memory: Account,
    batch_memory: Account,
}

impl Round {
    pub fn new(upto: i64, config: &Config, now_ms: i64, memory: Account) -> Round {
        Round {
            newest: BTreeMap::new(),
            upto,
            with_records: BTreeSet::new(),
            tombstones_since_ms: None,
            now_ms,
            delete_retention_ms: config.delete_retention_ms,
            batch_memory: memory.budget().account(),
            keys_memory: memory,
        }
    }

    /// Notes the keys of a page. The round ends with the batch that fills its memory.
    pub fn note(&mut self, page: &Page) -> Result<()> {
        for entry in page.entries.iter().filter(|entry| page.shows(entry)) {
            if entry.batch.base_offset() >= self.upto {
                break;
            }
            for placed in entry.batch.records(&mut self.batch_memory)? {
                let Placed { offset, record, .. } = placed?;
                let Some(key) = record.key else { continue };
                match self.newest.get_mut(&key) {
                    Some(newest) => *newest = offset,
                    None => {
                        self.keys_memory.grow(key.len() + KEY_OVERHEAD_BYTES)?;
                        self.newest.insert(Bytes::copy_from_slice(&key), offset);
                    }
                }
            }
            if self.keys_memory.held() >= KEYS_BYTES_MAX {
                self.upto = entry.batch.end_offset();
            }
        }
        Ok(())
    }

    /// What becomes of the batches of a page that change.
    pub fn rewrite(&mut self, page: &Page) -> Result<Vec<Rewrite>> {
        let (upto, mut rewrites) = (self.upto, Vec::new());
        for entry in page.entries.iter().take_while(|entry| entry.batch.base_offset() < upto) {
            rewrites.extend(self.rewrite_batch(page, entry)?);
        }
        Ok(rewrites)
    }

    fn rewrite_batch(&mut self, page: &Page, entry: &Entry) -> Result<Option<Rewrite>> {
        let (batch, is_last) =
            (&entry.batch, [page.log.end, page.log.stable()].contains(&entry.batch.end_offset()));
        let is_old = entry.cleaned_ms.is_some_and(|since| self.now_ms - since >= self.delete_retention_ms);
        let producer = batch.producer().filter(|_| batch.is_transactional()).map(|producer| producer.id);
        let (kept, has_tombstone, loses_tombstone);
        if batch.marks_commit().is_some() {
            let is_spent = !self.with_records.remove(&producer.unwrap_or_default()) && !is_last;
            (kept, has_tombstone, loses_tombstone) =
                ((!is_spent || !is_old).then(|| batch.clone()), is_spent && !is_old, is_spent && is_old);
        } else {
            let (mut records, mut has_lost) = (Vec::new(), false);
            for placed in page
                .shows(entry)
                .then(|| batch.records(&mut self.batch_memory))
                .transpose()?
                .into_iter()
                .flatten()
            {
                let placed = placed?;
                // A record without a key has nothing that could replace it.
                let newest = placed.record.key.as_ref().map(|key| self.newest.get(key).copied().unwrap_or(0));
                if newest.is_some_and(|newest| newest > placed.offset) {
                    continue;
                } else if newest.is_some() && placed.record.value.is_none() && is_old {
                    has_lost = true;
                } else {
                    self.batch_memory.grow(size_of::<Placed>())?;
                    records.push(placed);
                }
            }
            kept = match records.len() {
                0 if !is_last => None,
                count if count == batch.count() as usize => Some(batch.clone()),
                _ => Some(batch.keeping(&records)),
            };
            has_tombstone =
                records.iter().any(|placed| placed.record.key.is_some() && placed.record.value.is_none());
            loses_tombstone = has_lost;
            self.with_records.extend(producer.filter(|_| kept.is_some()));
            self.batch_memory.shrink(usize::MAX);
        }
        let cleaned_ms = has_tombstone.then(|| entry.cleaned_ms.unwrap_or(self.now_ms));
        self.tombstones_since_ms = cleaned_ms.into_iter().chain(self.tombstones_since_ms).min();
        let stays =
            kept.as_ref().is_some_and(|kept| kept.count() == batch.count()) && cleaned_ms == entry.cleaned_ms;
        Ok((!stays).then(|| Rewrite {
            last_offset: batch.end_offset() - 1,
            batch: kept,
            cleaned_ms,
            loses_tombstone,
        }))
    }
}

impl Partition {
    /// Runs a round, if one is due.
    pub(crate) async fn compact(&self, config: &Config) -> Result<()> {
        let Some(rows) = self.sequence.rows_here() else { return Ok(()) };
        let (log, now_ms) = (Log::of(&*rows)?, millis(self.store.now()));
        let Some(upto) = due(&*rows, &log, config, now_ms)? else { return Ok(()) };
        drop(rows);
        let mut round = Round::new(upto, config, now_ms, self.env.memory.account());
        for (mut offset, rewrites) in [(log.cleaned.max(log.start), false), (log.start, true)] {
            while offset < round.upto {
                let page = self.read_reaching(Read::page(offset, Isolation::Committed), round.upto).await?;
                offset = page.next_offset().unwrap_or(if offset < page.log.start {
                    page.log.start
                } else {
                    round.upto
                });
                let work = move || {
                    let batches =
                        if rewrites { round.rewrite(&page) } else { round.note(&page).map(|()| Vec::new()) };
                    batches.map(|batches| (round, batches))
                };
                let batches;
                (round, batches) =
                    isochrone_env::blocking(work).await.map_err(isochrone_kv::Error::Internal)??;
                if !batches.is_empty() {
                    self.write(Request::Rewrite { batches }).await?;
                }
            }
        }
        self.write(Request::Cleaned { upto: round.upto, tombstones_since_ms: round.tombstones_since_ms })
            .await
            .map(drop)
    }
}
