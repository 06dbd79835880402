//! Sequences of unversioned rows, as a shard keeps them ([`isochrone_kv::sequence`]).
//!
//! An entry is a list of puts and deletions, so applying it parses and scans nothing. Its rows have no history and
//! take no part in transactions. Snapshots, checksums and the removal of a replica cover them by the shard's range.
//!
//! Invariant SEQ1: an entry is applied only if the shard holds its whole sequence, and its number is the one after
//! the head. Its rows and the new head are written in one batch.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, RwLock};

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::sync::{read, write};
use isochrone_base::{Bytes, Key, KeyRange, LogIndex, ShardId, bank};
use isochrone_kv::sequence::{Append, Rows, Scan, head_of};
use isochrone_storage::mvcc::Space;
use isochrone_storage::{Snapshot, WriteBatch};
use tokio::sync::Notify;

use crate::api::Error;
use crate::command::{Command, SEQUENCED, VERSION_PIGGYBACKED, take_value};
use crate::outcome::Outcome;
use crate::record::Replicated;
use crate::service::LocalShards;
use crate::shard::{Effect, Shard};
use crate::shards::Shards;
use crate::waiting::{APPLIED, Obstacle};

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
}

pub(crate) fn take_append(r: &mut Reader) -> Result<Append, DecodeError> {
    let (sequence, number) = (r.key()?, r.u64()?);
    let writes = (0..r.count(3)?).map(|_| match r.key()? {
        key if key.is_empty() => Err(DecodeError::Invalid("key of an unversioned row")),
        key => Ok((key, take_value(r)?)),
    });
    Ok(Append { sequence, number, writes: writes.collect::<Result<_, _>>()? })
}

fn physical(sequence: &[u8], key: &[u8]) -> Key {
    [&[Space::Unversioned.byte()], sequence, key].concat()
}

/// Who waits for the sequences of a node: one for each that somebody has asked about.
#[derive(Default)]
pub(crate) struct Signals(RwLock<BTreeMap<Key, Arc<Notify>>>);

impl Signals {
    pub(crate) fn raise(&self, sequence: &[u8]) {
        if let Some(signal) = read(&self.0).get(sequence) {
            signal.notify_waiters();
        }
    }

    pub(crate) fn raise_all_in(&self, range: &KeyRange) {
        let signals = read(&self.0);
        let from = signals.range::<[u8], _>((Bound::Included(&range.start[..]), Bound::Unbounded));
        from.take_while(|(key, _)| range.contains(key)).for_each(|(_, signal)| signal.notify_waiters());
    }
}

impl Replicated {
    /// SEQ1.
    pub(crate) fn apply_append(
        &self,
        Append { sequence, number, writes }: Append,
        head: u64,
        batch: &mut WriteBatch,
        effect: &mut Effect,
    ) -> Outcome {
        if !self.range.contains_range(&KeyRange::prefix(&sequence)) {
            return Outcome::Rejected("the sequence is not in the shard");
        }
        if number.checked_sub(1) != Some(head) && !bank::has("entry-number-not-checked") {
            return Outcome::Rejected("the entry is not the next one of its sequence");
        }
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
    /// The rows of a sequence, as the replica here has applied them.
    pub fn rows(&self, sequence: &[u8]) -> Option<Arc<dyn Rows>> {
        let shard = self.of_key(sequence)?;
        let snapshot = self.engine.snapshot();
        // Looked at afterwards: a replica is retired before its rows are cleared.
        let g = shard.lock();
        let is_whole = !g.retired && g.stopped.is_none() && g.repl.range.contains(sequence);
        is_whole.then(|| Arc::new(SequenceRows { sequence: sequence.to_vec(), snapshot }) as Arc<dyn Rows>)
    }

    /// See [`isochrone_kv::sequence::Sequences::signal`].
    pub fn signal(&self, sequence: &[u8]) -> Arc<Notify> {
        write(&self.config.activity.signals.0).entry(sequence.to_vec()).or_default().clone()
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
                if !g.repl.range.contains(sequence) {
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
