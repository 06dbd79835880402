//! Sequences of unversioned rows, as a shard keeps them ([`isochrone_kv::sequence`]).
//!
//! An entry is a list of puts and deletions, so applying it parses and scans nothing. Its rows have no history and
//! take no part in transactions. Snapshots, checksums and the removal of a replica cover them by the shard's range.
//!
//! Invariant SEQ1: an entry is applied only if the shard holds its whole sequence, and its number is the one after
//! the head. Its rows and the new head are written in one batch.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, RwLock, Weak};

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::sync::{read, write};
use isochrone_base::{Bytes, Key, KeyRange, LogIndex, Members, RangeSet, ShardId, bank, keyspace};
use isochrone_kv::sequence::{Append, Rows, Scan, Wakeups, head_of};
use isochrone_storage::mvcc::Space;
use isochrone_storage::{Snapshot, WriteBatch};
use tokio::sync::Notify;

use crate::api::Error;
use crate::replica::apply::Versions;
use crate::replica::command::{Change, Command, LoggedPiece, SEQUENCED, VERSION_PIGGYBACKED, take_value};
use crate::replica::outcome::Outcome;
use crate::replica::record::Replicated;
use crate::service::LocalShards;
use crate::shard::{Effect, Inner, Shard};
use crate::shards::Shards;
use crate::waiting::{APPLIED, Obstacle};

/// Signals that are added between two removals of those that nobody holds.
const PRUNE_EVERY: usize = 256;

/// Is this log entry one of a sequence?
pub fn is_append(payload: &[u8]) -> bool {
    payload.starts_with(&[VERSION_PIGGYBACKED, SEQUENCED])
}

pub(crate) fn put_append(out: &mut Vec<u8>, append: &Append) {
    put_bytes(out, &append.sequence);
    put_u64(out, append.number);
    put_u64(out, append.writes.len() as u64);
    for (key, value) in &append.writes {
        put_bytes(out, key);
        out.push(u8::from(value.is_some()));
        value.iter().for_each(|value| put_bytes(out, value));
    }
    put_u64(out, append.dropped.len() as u64);
    append.dropped.iter().flat_map(|range| [&range.start, &range.end]).for_each(|key| put_bytes(out, key));
    put_u64(out, append.consumed.len() as u64);
    append.consumed.iter().for_each(|key| put_bytes(out, key));
}

/// The empty key is the head.
fn take_key(r: &mut Reader) -> Result<Key, DecodeError> {
    Some(r.key()?).filter(|key| !key.is_empty()).ok_or(DecodeError::Invalid("key of an unversioned row"))
}

pub(crate) fn take_append(r: &mut Reader) -> Result<Append, DecodeError> {
    let (sequence, number) = (r.key()?, r.u64()?);
    let write = |r: &mut Reader| Ok::<_, DecodeError>((take_key(r)?, take_value(r)?));
    let range = |r: &mut Reader| Ok::<_, DecodeError>(KeyRange { start: take_key(r)?, end: take_key(r)? });
    Ok(Append {
        sequence,
        number,
        writes: (0..r.count(3)?).map(|_| write(r)).collect::<Result<_, _>>()?,
        dropped: (0..r.count(4)?).map(|_| range(r)).collect::<Result<_, _>>()?,
        consumed: (0..r.count(2)?).map(|_| take_key(r)).collect::<Result<_, _>>()?,
    })
}

fn physical(sequence: &[u8], key: &[u8]) -> Key {
    [&[Space::Unversioned.byte()], sequence, key].concat()
}

/// Who waits for the sequences of a node.
#[derive(Default)]
pub(crate) struct Signals {
    /// One for each sequence that is open.
    open: RwLock<BTreeMap<Key, Weak<Notify>>>,
    wakeups: Arc<Wakeups>,
}

impl Signals {
    pub(crate) fn raise(&self, sequence: &[u8]) {
        if let Some(signal) = read(&self.open).get(sequence).and_then(Weak::upgrade) {
            signal.notify_waiters();
        }
    }

    pub(crate) fn raise_all_in(&self, ranges: &RangeSet) {
        let signals = read(&self.open);
        for range in ranges {
            let from = signals.range::<[u8], _>((Bound::Included(&range.start[..]), Bound::Unbounded));
            let open =
                from.take_while(|(key, _)| range.contains(key)).filter_map(|(_, signal)| signal.upgrade());
            open.for_each(|signal| signal.notify_waiters());
        }
    }

    /// This node has begun to serve these keys.
    pub(crate) fn served(&self, ranges: &RangeSet) {
        self.raise_all_in(ranges);
        ranges.iter().for_each(|range| self.wakeups.served.add(range.clone()));
    }

    /// The writes of a piece have become versions, in a shard that this node leads.
    #[inline]
    pub(crate) fn committed(&self, piece: &LoggedPiece) {
        let mut last = None;
        for partition in piece.writes.iter().filter_map(inbox_of) {
            if last.replace(partition) != Some(partition) {
                self.wakeups.inboxes.add(partition.to_vec());
            }
        }
    }
}

/// The partition to whose inbox a write adds a row. The marks of foreign keys can have keys of the same form,
/// but they are deletions.
fn inbox_of(write: &Change) -> Option<&[u8]> {
    keyspace::inbox_of(&write.key).filter(|_| write.value.is_some())
}

impl Replicated {
    /// SEQ1. The caller removes the keys that it leaves in `versions`.
    pub(crate) fn apply_append(
        &self,
        Append { sequence, number, writes, dropped, consumed }: Append,
        head: u64,
        batch: &mut WriteBatch,
        versions: &mut Versions,
        effect: &mut Effect,
    ) -> Outcome {
        if !self.ranges.contains_range(&KeyRange::prefix(&sequence)) {
            return Outcome::Rejected("the sequence is not in the shard");
        }
        if number.checked_sub(1) != Some(head) && !bank::has("entry-number-not-checked") {
            return Outcome::Rejected("the entry is not the next one of its sequence");
        }
        for KeyRange { start, end } in dropped {
            batch.delete_range(KeyRange {
                start: physical(&sequence, &start),
                end: physical(&sequence, &end),
            });
        }
        *versions = Versions::Consumed(consumed.iter().map(|key| [&sequence[..], key].concat()).collect());
        for (key, value) in writes {
            match value {
                // A copy, so that no row keeps the buffer in memory that its entry came in.
                Some(value) => batch.put(physical(&sequence, &key), Bytes::copy_from_slice(&value)),
                None => batch.delete(physical(&sequence, &key)),
            }
        }
        batch.put(physical(&sequence, &[]), number.to_be_bytes().to_vec());
        effect.appended = Some(sequence);
        Outcome::Done
    }
}

impl Shard {
    /// The head of a sequence behind this batch.
    pub(crate) fn head(&self, sequence: &[u8], batch: &WriteBatch) -> Result<u64, String> {
        let key = physical(sequence, &[]);
        let value = batch.get(&key).map_or_else(|| self.engine.get(&key), Ok).map_err(|e| e.to_string())?;
        head_of(value.as_deref()).map_err(|e| e.to_string())
    }

    /// Is this replica leaving its group? Its log ends without notice, so no reader may wait for it.
    fn is_leaving(&self, g: &Inner) -> bool {
        let Members { voters, learners, .. } = &g.repl.members;
        let (is_alone, leads) = (voters.is_empty(), g.term != 0);
        let stays = is_alone || voters.contains(&self.node) || learners.contains(&self.node);
        !stays && !leads && !bank::has("leaving-replica-is-awaited")
    }

    /// Lets the readers of a leaving replica turn to the leader.
    pub(crate) fn signal_if_leaving(&self, g: &Inner) {
        if self.is_leaving(g) {
            self.config.activity.signals.raise_all_in(&g.repl.ranges);
        }
    }

    /// The sequences in a range, with about their bytes. It reads one row of each.
    pub(crate) fn sequence_sizes(
        &self,
        range: &KeyRange,
    ) -> Result<Vec<(Key, u64)>, isochrone_storage::Error> {
        let (mut rest, mut sizes) = (Space::Unversioned.range(range), Vec::new());
        while !rest.is_empty()
            && let Some((head, _)) = self.engine.scan(&rest, false).next().transpose()?
        {
            // The first row of a sequence is its head, unless a dropped partition is being cleared.
            let sequence = keyspace::partition_of(&head[1..]).unwrap_or(&head[1..]);
            let rows = KeyRange::prefix(&physical(sequence, &[]));
            sizes.push((sequence.to_vec(), self.engine.approximate_bytes(&rows)));
            rest.start = rows.end;
        }
        Ok(sizes)
    }
}

struct SequenceRows {
    sequence: Key,
    snapshot: Arc<dyn Snapshot>,
}

fn failed(error: isochrone_storage::Error) -> isochrone_kv::Error {
    isochrone_kv::Error::Stopped(error.to_string())
}

impl Rows for SequenceRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, isochrone_kv::Error> {
        self.snapshot.get(&physical(&self.sequence, key)).map_err(failed)
    }

    fn scan(&self, range: &KeyRange) -> Scan<'_> {
        let end = match range.end.is_empty() {
            true => KeyRange::prefix(&physical(&self.sequence, &[])).end,
            false => physical(&self.sequence, &range.end),
        };
        let range = KeyRange { start: physical(&self.sequence, &range.start), end };
        if range.is_empty() {
            return Box::new(std::iter::empty());
        }
        let prefix = 1 + self.sequence.len();
        let rows = self.snapshot.scan(&range, false);
        Box::new(rows.map(move |row| row.map(|(key, value)| (key.slice(prefix..), value)).map_err(failed)))
    }
}

impl Shards {
    /// See [`isochrone_kv::sequence::Sequences::rows`].
    pub fn rows(&self, sequence: &[u8]) -> Option<Arc<dyn Rows>> {
        let shard = self.of_key(sequence)?;
        let snapshot = self.engine.snapshot();
        // Looked at afterwards: a replica is retired before its rows are cleared.
        let g = shard.lock();
        let is_whole = !g.retired && g.stopped.is_none() && g.repl.ranges.contains(sequence);
        (is_whole && !shard.is_leaving(&g))
            .then(|| Arc::new(SequenceRows { sequence: sequence.to_vec(), snapshot }) as Arc<dyn Rows>)
    }

    /// See [`isochrone_kv::sequence::Sequences::signal`].
    pub fn signal(&self, sequence: &[u8]) -> Arc<Notify> {
        let mut open = write(&self.config.activity.signals.open);
        open.get(sequence).and_then(Weak::upgrade).unwrap_or_else(|| {
            if open.len().is_multiple_of(PRUNE_EVERY) {
                open.retain(|_, signal| signal.strong_count() > 0);
            }
            let signal = Arc::default();
            open.insert(sequence.to_vec(), Arc::downgrade(&signal));
            signal
        })
    }

    /// See [`Wakeups`].
    pub fn wakeups(&self) -> Arc<Wakeups> {
        self.config.activity.signals.wakeups.clone()
    }
}

impl LocalShards {
    /// Logs an entry of a sequence whose shard is led here, and returns when it is applied.
    ///
    /// # Errors
    /// `Conflict`: it is not the next one. Others as for every request.
    pub async fn append(&self, append: Append) -> Result<(), Error> {
        let shard = self.shard_of(&append.sequence)?;
        let proposal = {
            let mut g = shard.lock();
            if self.heard(shard.served(&g))?.is_none() {
                return Err(Error::NotServed(format!("shard {} is not served yet", shard.id)));
            }
            if keyspace::partition_of(&append.sequence).is_some() {
                g.meter.count(&append.sequence, Some(&append.sequence));
            }
            shard.propose_plain(&mut g, Command::Sequenced(append), isochrone_base::Timestamp::MIN)
        };
        match self.propose(&shard, proposal).await? {
            Outcome::Done => Ok(()),
            Outcome::Rejected(why) => Err(Error::Conflict(why.into())),
            _ => Err(Error::NotServed("leadership changed".into())),
        }
    }

    /// Waits until a shard has applied its log up to `index`, and checks that it still holds the sequence then.
    /// Otherwise another shard may have later entries.
    ///
    /// # Errors
    /// `NotServed`: it does not, or applying takes too long.
    pub async fn await_index(&self, shard: ShardId, index: LogIndex, sequence: &[u8]) -> Result<(), Error> {
        let shard = Some(self.shard_of(sequence)?).filter(|found| found.id == shard);
        let shard = shard.ok_or_else(|| Error::NotServed("the sequence is in another shard now".into()))?;
        let mut patience = self.patience(self.shards.config.serve_wait_max);
        loop {
            let blocked = {
                let mut g = shard.lock();
                self.heard(shard.served(&g))?;
                if !g.repl.ranges.contains(sequence) {
                    return Err(shard.not_here(sequence));
                }
                if g.written >= index {
                    return Ok(());
                }
                g.blocked(APPLIED, Obstacle::Proposals)
            };
            if !self.wait(blocked, &mut patience).await {
                return Err(Error::NotServed("waited too long for entries to be applied".into()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_wakes_no_inbox() {
        let partition = keyspace::partition_key(100, 7);
        let write = |value| Change { key: [&partition[..], &[keyspace::INBOX, 1]].concat(), value };
        assert_eq!(inbox_of(&write(Some(vec![1].into()))), Some(&partition[..]));
        assert_eq!(inbox_of(&write(None)), None);
    }
}
