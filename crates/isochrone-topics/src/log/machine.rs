//! Evaluates the requests of a partition at its leader. It knows no settings: gateways decide what is due.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, KeyRange, NodeId, Timestamp, bank};
use isochrone_kv::Error;
use isochrone_sequencer::{Draft, Machine};

use super::producers::ProducerState;
use super::{
    ABORTED, Aborted, Answer, BATCH, Entry, Item, Leader, Log, OPEN, OpenTransaction, PRODUCER,
    PRODUCER_KEPT_MS, Request, Rewrite, STATE, entries, get, key, millis, open_transactions, scan,
};
use crate::batch::{Batch, Producer, set_place};
use crate::error::Code;
use crate::stored::Stored;

/// Batches below the start are dropped together when they have an eighth of the log's size, within these bounds.
/// Each such range costs the engine a tombstone.
const DEAD_BYTES: (u64, u64) = (1 << 20, 32 << 20);
/// Bytes that one request reads to count what it trims of a compacted log.
const COUNTED_BYTES_MAX: u64 = 8 << 20;
/// Rows of aborts or producers that one request deletes.
const DELETED_MAX: usize = 10_000;
/// Between two looks at all producers.
const EXPIRY_PAUSE_MS: i64 = 600_000;
/// The machine has no work of its own.
const IDLE: Duration = Duration::from_secs(3_600);

pub(crate) struct LogMachine {
    node: NodeId,
    clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Does the cluster's version have leader epochs?
    has_epochs: Arc<dyn Fn() -> bool + Send + Sync>,
    log: Log,
    /// What the rows say.
    logged: Log,
}

impl LogMachine {
    pub(crate) fn new(
        node: NodeId,
        clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
        has_epochs: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> LogMachine {
        LogMachine { node, clock, has_epochs, log: Log::default(), logged: Log::default() }
    }
}

impl Machine for LogMachine {
    fn start(&mut self, draft: &mut Draft, _: Duration) -> Result<(), Error> {
        self.log = Log::of(draft)?;
        self.logged = self.log.clone();
        Ok(())
    }

    fn evaluate(&mut self, draft: &mut Draft, request: Bytes, _: Duration) -> Result<Option<Bytes>, Error> {
        let outcome = match Request::decode(request) {
            Ok(request) => {
                let (node, now) = (self.node, (self.clock)());
                // By its epoch, a consumer tells a record from those of an earlier topic of the same name.
                let appends = matches!(
                    request,
                    Request::Produce { .. } | Request::Drain { .. } | Request::Changes { .. }
                );
                if appends && self.log.leader.epoch == 0 && (self.has_epochs)() {
                    self.log.leader = self.log.leader.next(0, millis(now));
                }
                Writer { draft, log: &mut self.log, node, now }.evaluate(request)?
            }
            Err(_) => Err(Code::INVALID_REQUEST),
        };
        let answer: Answer = outcome.map(|offset| (offset, self.log.clone()));
        Ok(Some(answer.encode()))
    }

    fn is_unfinished(&self) -> bool {
        false
    }

    fn resume(&mut self, _: &mut Draft) -> Result<Option<Bytes>, Error> {
        Err(Error::Internal("no request of a partition takes several entries".into()))
    }

    fn finish(&mut self, draft: &mut Draft, now: Duration) -> Result<Duration, Error> {
        if self.log != self.logged {
            draft.put(STATE.to_vec(), self.log.encode());
            self.logged = self.log.clone();
        }
        Ok(now + IDLE)
    }
}

struct Writer<'a> {
    draft: &'a mut Draft,
    log: &'a mut Log,
    node: NodeId,
    now: Timestamp,
}

impl Writer<'_> {
    fn evaluate(&mut self, request: Request) -> Result<Result<i64, Code>, Error> {
        match request {
            Request::Produce { is_recent, batch } => return self.produce(batch, is_recent),
            Request::Drain { from, to, keys, items } => {
                if from == self.log.inbox || bank::has("inbox-cursor-not-checked") {
                    self.log.inbox = to;
                    self.take(keys, items)?;
                }
            }
            Request::Import { keys, items } => self.take(keys, items)?,
            Request::Changes { from, to, items } => {
                if from != self.log.changes && !bank::has("change-position-not-checked") {
                    return Ok(Err(Code::PRODUCER_FENCED));
                }
                self.log.changes = to;
                self.take(Vec::new(), items)?;
            }
            Request::Trim { to } if to > self.log.end => return Ok(Err(Code::OFFSET_OUT_OF_RANGE)),
            Request::Trim { to } => self.trim(to)?,
            Request::Rewrite { batches } => batches.into_iter().try_for_each(|batch| self.rewrite(batch))?,
            Request::Cleaned { upto, tombstones_since_ms } => {
                self.log.cleaned = self.log.cleaned.max(upto);
                self.log.tombstones_since_ms = tombstones_since_ms;
            }
            Request::Expire {} => self.expire_producers()?,
            Request::Barrier { ts } => self.log.appended = self.log.appended.max(ts),
            Request::Lead { brokers } => {
                if let Some(broker) = self.log.leader.best_broker(self.node.0, &brokers) {
                    self.log.leader = self.log.leader.succeeded_by(broker, millis(self.now));
                }
            }
        }
        Ok(Ok(self.log.end))
    }

    /// Returns the batch's offset.
    fn append(&mut self, batch: Batch, committed: Timestamp) -> i64 {
        let (log, offsets, bytes) = (&mut *self.log, batch.offsets(), batch.bytes().len());
        log.appended = log.appended.next().max(self.now).max(committed);
        let timestamp = Some(batch.max_timestamp()).filter(|ms| *ms >= 0).unwrap_or(millis(log.appended));
        log.highest_timestamp = log.highest_timestamp.max(timestamp);
        let Log { appended, position, highest_timestamp, first_open, end: offset, .. } = *log;
        let mut row = Vec::with_capacity(bytes + 128);
        Entry { committed, appended, position, highest_timestamp, first_open, cleaned_ms: None, batch }
            .put(&mut row);
        let at = row.len() - bytes;
        set_place(&mut row[at..], offset, log.leader.epoch);
        log.end += offsets;
        log.position += bytes as u64;
        log.bytes += bytes as u64;
        self.draft.put(key(BATCH, log.end - 1), row);
        offset
    }

    /// TP1.
    fn produce(&mut self, batch: Batch, is_recent: bool) -> Result<Result<i64, Code>, Error> {
        let Some(producer) = batch.producer() else { return Ok(Ok(self.append(batch, self.now))) };
        let state: ProducerState = get(self.draft, &key(PRODUCER, producer.id))?.unwrap_or_default();
        if let Some(outcome) = state.admit(producer.epoch, &batch, is_recent).transpose() {
            return Ok(outcome);
        }
        let open: Option<OpenTransaction> = get(self.draft, &key(OPEN, producer.id))?;
        if open.as_ref().map(|open| open.producer) != batch.is_transactional().then_some(producer) {
            return Ok(Err(Code::INVALID_TXN_STATE));
        }
        open.into_iter().for_each(|open| self.note_first_offset(open));
        self.put_producer(state, producer, Some((&batch, self.log.end)));
        Ok(Ok(self.append(batch, self.now)))
    }

    /// The next batch belongs to this transaction.
    fn note_first_offset(&mut self, open: OpenTransaction) {
        if open.first_offset.is_none() {
            let open = OpenTransaction { first_offset: Some(self.log.end), ..open };
            self.log.first_open = self.log.first_open.or(open.first_offset);
            self.draft.put(key(OPEN, open.producer.id), open.encode());
        }
    }

    fn put_producer(&mut self, mut state: ProducerState, producer: Producer, batch: Option<(&Batch, i64)>) {
        state.note(producer, batch, millis(self.now));
        self.log.producers_due_ms.get_or_insert(state.used_ms + PRODUCER_KEPT_MS);
        self.draft.put(key(PRODUCER, producer.id), state.encode());
    }

    fn take(&mut self, keys: Vec<Bytes>, items: Vec<Item>) -> Result<(), Error> {
        keys.into_iter().for_each(|key| self.draft.consume(key.into()));
        for item in items {
            match item {
                Item::Records { committed, batch } => drop(self.append(batch, committed)),
                Item::Begin { transaction } => {
                    let deadline = self.log.deadline_ms.get_or_insert(transaction.deadline_ms);
                    *deadline = transaction.deadline_ms.min(*deadline);
                    self.draft.put(key(OPEN, transaction.producer.id), transaction.encode());
                }
                Item::End { committed, producer, commits } => {
                    let state = get(self.draft, &key(PRODUCER, producer.id))?.unwrap_or_default();
                    self.put_producer(state, producer, None);
                    self.end_transaction(Batch::marker(producer, commits, millis(committed)), committed)?;
                }
                Item::Restored { committed, batch } => {
                    // It keeps its epoch, which restored offsets name. No broker has that epoch here.
                    let restored = Leader { epoch: batch.leader_epoch(), broker: 0 };
                    let present = std::mem::replace(&mut self.log.leader, restored);
                    self.restore(batch, committed)?;
                    if present.epoch >= restored.epoch {
                        self.log.leader = present;
                    }
                }
                Item::RestoredStart { offset } => {
                    // An open transaction of the restored log has no name. This item may come again, and late.
                    for open in
                        open_transactions(self.draft)?.into_iter().filter(|open| open.name.1.is_empty())
                    {
                        // It has ended in every snapshot that sees the restored topic.
                        let marker = Batch::marker(open.producer, false, millis(self.now));
                        self.end_transaction(marker, Timestamp::MIN)?;
                    }
                    self.log.end = self.log.end.max(offset);
                    self.trim(offset)?;
                }
                Item::RestoredGap { offset } if offset > self.log.end => {
                    // The markers of these may be among what is missing.
                    for open in open_transactions(self.draft)? {
                        self.draft.delete(key(OPEN, open.producer.id));
                    }
                    (self.log.end, self.log.first_open) = (offset, None);
                    self.trim(offset)?;
                }
                Item::RestoredGap { .. } => {}
            }
        }
        Ok(())
    }

    /// TP4.
    fn end_transaction(&mut self, marker: Batch, committed: Timestamp) -> Result<(), Error> {
        let (producer, aborts) =
            (marker.producer().unwrap_or_default().id, marker.marks_commit() == Some(false));
        let open: Option<OpenTransaction> = get(self.draft, &key(OPEN, producer))?;
        let last_offset = self.append(marker, committed);
        self.draft.delete(key(OPEN, producer));
        let others = open_transactions(self.draft)?;
        self.log.first_open = others.iter().filter_map(|other| other.first_offset).min();
        self.log.deadline_ms = others.iter().map(|other| other.deadline_ms).min();
        if let Some(first_offset) = open.and_then(|open| open.first_offset)
            && aborts
            && !bank::has("aborted-range-forgotten")
        {
            let aborted = Aborted { producer, first_offset, last_offset, stable: self.log.stable() };
            self.draft.put(key(ABORTED, last_offset), aborted.encode());
        }
        Ok(())
    }

    fn restore(&mut self, batch: Batch, committed: Timestamp) -> Result<(), Error> {
        if batch.base_offset() < self.log.end {
            return Ok(());
        } else if self.log.position == 0 {
            self.log.start = batch.base_offset();
        }
        self.log.end = batch.base_offset();
        if batch.marks_commit().is_some() {
            return self.end_transaction(batch, committed);
        } else if let Some(producer) = batch.producer().filter(|_| batch.is_transactional()) {
            let open = get(self.draft, &key(OPEN, producer.id))?;
            self.note_first_offset(
                open.unwrap_or(OpenTransaction { producer, ..OpenTransaction::default() }),
            );
        }
        self.append(batch, committed);
        Ok(())
    }

    /// The bytes of the whole batches between the start and an offset, and how far they were counted.
    fn bytes_before(&self, to: i64) -> Result<(u64, i64), Error> {
        let log = &*self.log;
        if log.cleaned <= log.start {
            let position = |offset| {
                Ok::<_, Error>(
                    entries(self.draft, offset)
                        .next()
                        .transpose()?
                        .map_or(log.position, |entry| entry.position),
                )
            };
            return Ok((position(to)? - position(log.start)?, to));
        }
        let mut bytes = 0;
        for entry in entries(self.draft, log.start) {
            let entry = entry?;
            if entry.batch.end_offset() > to {
                break;
            } else if bytes >= COUNTED_BYTES_MAX {
                return Ok((bytes, entry.batch.base_offset()));
            }
            bytes += entry.bytes();
        }
        Ok((bytes, to))
    }

    fn trim(&mut self, to: i64) -> Result<(), Error> {
        if to <= self.log.start {
            return Ok(());
        }
        let ((bytes, to), log) = (self.bytes_before(to)?, &mut *self.log);
        let aborted =
            scan::<Aborted>(self.draft, ABORTED, 0).take(DELETED_MAX).collect::<Result<Vec<_>, _>>()?;
        for gone in aborted.iter().take_while(|aborted| aborted.last_offset < to) {
            self.draft.delete(key(ABORTED, gone.last_offset));
        }
        (log.start, log.bytes, log.dead_bytes) =
            (to, log.bytes.saturating_sub(bytes), log.dead_bytes + bytes);
        // It begins at the first offset ever, so that it covers the files that earlier ranges have cut through.
        let dead = KeyRange::new(key(BATCH, 0), key(BATCH, to));
        if log.dead_bytes >= (log.bytes / 8).clamp(DEAD_BYTES.0, DEAD_BYTES.1) {
            self.draft.drop_range(dead);
            log.dead_bytes = 0;
        } else if to == log.end {
            let keys =
                isochrone_kv::sequence::Rows::scan(self.draft, &dead).map(|row| row.map(|(key, _)| key));
            keys.collect::<Result<Vec<_>, _>>()?.into_iter().for_each(|key| self.draft.delete(key.into()));
            log.dead_bytes = 0;
        }
        if to == log.end {
            (log.bytes, log.highest_timestamp) = (0, 0);
        }
        Ok(())
    }

    fn rewrite(
        &mut self,
        Rewrite { last_offset, batch, cleaned_ms, loses_tombstone }: Rewrite,
    ) -> Result<(), Error> {
        let (row, log) = (key(BATCH, last_offset), &mut *self.log);
        let old: Option<Entry> = if last_offset < log.start { None } else { get(self.draft, &row)? };
        // A late request of an earlier leader must not bring back what a newer one has removed.
        let Some(old) = old.filter(|old| batch.as_ref().is_none_or(|new| new.count() <= old.batch.count()))
        else {
            return Ok(());
        };
        log.cleaned = log.cleaned.max(log.start + 1);
        log.bytes = log.bytes.saturating_sub(old.bytes());
        if loses_tombstone {
            log.purged = log.purged.max(old.appended);
        }
        if let Some(batch) = batch {
            log.bytes += batch.bytes().len() as u64;
            self.draft.put(row, Entry { cleaned_ms, batch, ..old }.encode());
            return Ok(());
        }
        self.draft.delete(row);
        if old.batch.marks_commit() == Some(false) {
            self.draft.delete(key(ABORTED, last_offset));
        }
        Ok(())
    }

    fn expire_producers(&mut self) -> Result<(), Error> {
        let (now_ms, mut expired, mut due) = (millis(self.now), Vec::new(), None);
        for state in scan::<ProducerState>(self.draft, PRODUCER, 0) {
            let ProducerState { producer, used_ms, .. } = state?;
            match used_ms + PRODUCER_KEPT_MS {
                _ if expired.len() == DELETED_MAX => {
                    due = Some(now_ms);
                    break;
                }
                ends if ends <= now_ms => expired.push(producer.id),
                ends => due = Some(ends.max(now_ms + EXPIRY_PAUSE_MS).min(due.unwrap_or(i64::MAX))),
            }
        }
        expired.into_iter().for_each(|id| self.draft.delete(key(PRODUCER, id)));
        self.log.producers_due_ms = due;
        Ok(())
    }
}
