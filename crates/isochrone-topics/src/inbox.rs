//! The inbox of a partition: transactions write rows there, and those become records in commit order (TP2).
//!
//! The inbox is read as a window of the global log, which waits for lower prepares. One entry then appends what
//! the window held, moves the partition's cursor and removes the rows. Any node may do this, and several at once.

use isochrone_base::changes::{Change, Position};
use isochrone_base::{Bytes, KeyRange, Timestamp, bank, keyspace};
use isochrone_kv::KvTxn;
use isochrone_kv::changes::WindowRequest;

use crate::batch::{Batch, HEADER_BYTES, Producer, Record};
use crate::error::{Code, Result};
use crate::log::{Item, OpenTransaction, Request, millis};
use crate::metrics;
use crate::partition::Partition;
use crate::service::Topics;
use crate::stored::{Stored, stored_enum};
use crate::topic::Topic;

/// Bytes of an inbox that one request takes.
const WINDOW_BYTES: usize = 1 << 20;
/// The records of a transaction share batches of about this size.
const BATCH_BYTES: usize = 256 << 10;

/// A row of an inbox.
pub(crate) enum Letter {
    Record { record: Record },
    Begin { transaction: OpenTransaction },
    End { producer: Producer, commits: bool },
}

stored_enum!(Letter { 1 => Record { record }, 2 => Begin { transaction }, 3 => End { producer, commits } });

impl Topics {
    /// A blind write, under a key that nobody else has. A gateway's keys rise, so a transaction's are in order,
    /// and new rows lie side by side in the memtable.
    pub(crate) fn post(&self, txn: &mut dyn KvTxn, partition: &[u8], letter: &Letter) -> Result<()> {
        let key =
            [partition, &[keyspace::INBOX], &self.next_number().to_be_bytes(), &txn.id().to_bytes()].concat();
        Ok(txn.put(key, Some(letter.encode()))?)
    }

    /// Adds a record to a transaction. Without a partition, its key picks one, or else the transaction does.
    pub fn publish(
        &self,
        txn: &mut dyn KvTxn,
        topic: &Topic,
        partition: Option<i32>,
        record: Record,
    ) -> Result<()> {
        topic.check_writable()?;
        let bytes_max = topic.config.batch_bytes_max;
        if HEADER_BYTES + record.bytes() > bytes_max {
            return Err(Code::MESSAGE_TOO_LARGE
                .because(format!("the record is larger than max.message.bytes, {bytes_max}")));
        } else if topic.config.compacts && record.key.is_none() {
            return Err(Code::INVALID_RECORD.because("a record of a compacted topic needs a key"));
        }
        let by_key = || topic.partition_of(record.key.as_deref().unwrap_or(&txn.id().to_bytes()));
        let partition = topic.key(partition.unwrap_or_else(by_key))?;
        self.post(txn, &partition, &Letter::Record { record })
    }
}

/// Each transaction gets batches of its own, so that a reader or a restore can stop at any commit.
fn items_of(changes: &[&Change]) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for transaction in changes.chunk_by(|a, b| (a.at.ts, a.at.writer) == (b.at.ts, b.at.writer)) {
        let (committed, mut records, mut bytes) = (transaction[0].at.ts, Vec::new(), 0);
        let flush = |records: &mut Vec<Record>, items: &mut Vec<Item>| {
            if !records.is_empty() {
                let batch = Batch::of(&std::mem::take(records), millis(committed));
                metrics::count_written("sql", &batch);
                items.push(Item::Records { committed, batch });
            }
        };
        for row in transaction.iter().filter_map(|change| change.new.clone()) {
            match Letter::decode(row)? {
                Letter::Record { record } => {
                    bytes += record.bytes();
                    if bytes > BATCH_BYTES {
                        flush(&mut records, &mut items);
                        bytes = record.bytes();
                    }
                    records.push(record);
                }
                Letter::Begin { transaction } => items.push(Item::Begin { transaction }),
                Letter::End { producer, commits } => items.push(Item::End { committed, producer, commits }),
            }
        }
        flush(&mut records, &mut items);
    }
    Ok(items)
}

impl Partition {
    /// Returns when all that was committed to the inbox up to this timestamp is appended.
    pub(crate) async fn drain(&self, upto: Timestamp) -> Result<()> {
        let _alone = self.draining.lock().await;
        self.import().await?;
        let inbox = KeyRange::prefix(&[&self.key[..], &[keyspace::INBOX]].concat());
        // The last window is kept until the next is read, because it may hold a backlog for that.
        let (mut from, mut _last) = (self.log().await?.inbox, None);
        while from.ts <= upto {
            let interval = from.clone().max(Position::at(Timestamp::MIN.next()))..Position::at(upto.next());
            let request = WindowRequest { spans: vec![inbox.clone()], interval, bytes_max: WINDOW_BYTES };
            let window = self.store.changes(request).await?;
            let mut changes = Vec::from_iter(window.changes.iter().map(|(_, change)| change));
            if changes.is_empty() && window.end.ts > upto {
                break;
            } else if bank::has("inbox-in-key-order") {
                changes.sort_by_key(|change| &change.at.key);
            }
            let keys = changes
                .iter()
                .map(|change| Bytes::copy_from_slice(&change.at.key[self.key.len()..]))
                .collect();
            let request = Request::Drain { from, to: window.end.clone(), keys, items: items_of(&changes)? };
            (from, _last) = (self.write(request).await?.inbox, Some(window));
        }
        Ok(())
    }
}
