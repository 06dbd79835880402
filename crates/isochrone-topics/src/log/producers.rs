//! What a partition remembers of idempotent producers (TP1), and of their open transactions (TP4).

use isochrone_base::bank;
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

use super::{OPEN, scan};
use crate::batch::{Batch, Producer};
use crate::error::Code;
use crate::stored::stored_struct;

/// A producer that has not written for so long is forgotten.
pub(crate) const PRODUCER_KEPT_MS: i64 = 86_400_000;
/// Clients have at most so many batches of a partition in flight.
const BATCHES_KEPT: usize = 5;

#[derive(Default)]
pub(super) struct ProducerState {
    pub producer: Producer,
    pub used_ms: i64,
    /// The last batches of this epoch, oldest first: their [`Batch::sequences`] and base offsets.
    batches: Vec<((i32, i32), i64)>,
}

stored_struct!(ProducerState { producer, used_ms, batches });

impl ProducerState {
    /// May this batch be appended? `Some`: it has been, at this offset.
    pub fn admit(&self, epoch: i16, batch: &Batch, is_recent: bool) -> Result<Option<i64>, Code> {
        let expected = match self.batches.last() {
            _ if epoch < self.producer.epoch => return Err(Code::INVALID_PRODUCER_EPOCH),
            Some(_) if epoch > self.producer.epoch => 0,
            Some(((_, next), _)) => {
                let repeated = self.batches.iter().find(|(sequences, _)| *sequences == batch.sequences());
                match repeated {
                    Some(_) if bank::has("repeated-produce-appended-again") => return Ok(None),
                    Some((_, offset)) => return Ok(Some(*offset)),
                    None => *next,
                }
            }
            None if is_recent => 0,
            // Its earlier batches may have been forgotten.
            None => return Ok(None),
        };
        let first = batch.sequences().0;
        let follows = first == expected || first > expected && bank::has("sequence-gap-accepted");
        if follows { Ok(None) } else { Err(Code::OUT_OF_ORDER_SEQUENCE) }
    }

    /// Notes a batch or a marker.
    pub fn note(&mut self, producer: Producer, batch: Option<(&Batch, i64)>, now_ms: i64) {
        if producer.epoch > self.producer.epoch {
            self.batches.clear();
        }
        self.producer = Producer { id: producer.id, epoch: producer.epoch.max(self.producer.epoch) };
        self.used_ms = now_ms;
        self.batches.extend(batch.map(|(batch, offset)| (batch.sequences(), offset)));
        self.batches.drain(..self.batches.len().saturating_sub(BATCHES_KEPT));
    }
}

/// A Kafka transaction that has added the partition, and has no marker in it yet.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct OpenTransaction {
    pub producer: Producer,
    /// The database and the transactional id under which it is stored.
    pub name: (u32, String),
    pub deadline_ms: i64,
    /// That of its first batch, if it has one.
    pub first_offset: Option<i64>,
}

stored_struct!(OpenTransaction { producer, name, deadline_ms, first_offset });

pub(crate) fn open_transactions(rows: &dyn Rows) -> Result<Vec<OpenTransaction>, Error> {
    scan(rows, OPEN, 0).collect()
}

/// A producer that a partition remembers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerSummary {
    /// Its id and its epoch.
    pub producer: Producer,
    /// The sequence number of its last record in that epoch, if it has one.
    pub last_sequence: Option<i32>,
    /// When it last wrote, in milliseconds since 1970.
    pub used_ms: i64,
    /// The first offset of its open transaction.
    pub open_from: Option<i64>,
}

/// The first so many of them, by their ids.
pub(crate) fn producers(rows: &dyn Rows, count_max: usize) -> Result<Vec<ProducerSummary>, Error> {
    let summary = |state: Result<ProducerState, Error>| {
        let ProducerState { producer, used_ms, batches } = state?;
        let open = super::get::<OpenTransaction>(rows, &super::key(OPEN, producer.id))?;
        let last_sequence = batches.last().map(|((_, next), _)| next.wrapping_sub(1) & i32::MAX);
        Ok(ProducerSummary {
            producer,
            last_sequence,
            used_ms,
            open_from: open.and_then(|open| open.first_offset),
        })
    };
    scan(rows, super::PRODUCER, 0).take(count_max).map(summary).collect()
}
