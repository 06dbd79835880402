//! Producer ids, and Kafka's transactions (TP4).
//!
//! A transactional id is one row, so any node serves it. Adding a partition writes into that partition's inbox, and
//! ending a transaction writes its decision, its groups' offsets and a marker for each inbox, all in one commit.
//! A call is answered when the partitions have taken these in. Those partitions also watch the timeout.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::{Key, Timestamp, keyspace, version};
use isochrone_kv::{KvTxn, Lock};

use crate::access::{Caller, Resource};
use crate::batch::Producer;
use crate::error::{Code, Result};
use crate::groups::{Identity, check_name};
use crate::inbox::Letter;
use crate::log::{OpenTransaction, millis};
use crate::offsets::{self, Offset, PartitionId, Pending};
use crate::rows::{self, TRANSACTION, transact};
use crate::service::Topics;
use crate::stored::{Stored, stored_struct};

/// The longest timeout of a transaction that every node of cluster version 3 accepts.
const TIMEOUT_MAX_BEFORE_4: Duration = Duration::from_secs(900);
/// Partitions, groups, and offsets of one group, that a transaction may have.
const PARTS_MAX: usize = 10_000;
/// A transactional id that was not used for so long is forgotten.
const KEPT_MS: i64 = 7 * 86_400_000;
/// The low bits of a producer id are random, and the others say when it was made.
const RANDOM_BITS: u32 = 21;

pub(crate) fn creation_ms(producer_id: i64) -> i64 {
    producer_id >> RANDOM_BITS
}

/// The row of a transactional id.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Transaction {
    /// Its owner, unless the catalog has another.
    pub owner: u32,
    /// Its producer.
    pub producer: Producer,
    /// The producer before its epoch was last raised, while that one may repeat the call that raised it.
    previous: Option<Producer>,
    /// How long a transaction may last.
    pub timeout_ms: i32,
    /// When the open transaction began, if there is one.
    pub began_ms: Option<i64>,
    /// The partitions of the open transaction, or else of the last one.
    pub partitions: Vec<PartitionId>,
    groups: Vec<String>,
    /// Whether the last transaction has committed, while there is no open one.
    pub has_committed: Option<bool>,
    used_ms: i64,
}

stored_struct!(Transaction {
    owner,
    producer,
    previous,
    timeout_ms,
    began_ms,
    partitions,
    groups,
    has_committed,
    used_ms
});

/// A transactional producer, as its calls name it.
#[derive(Clone, Copy)]
pub struct Session<'a> {
    /// Who calls.
    pub caller: &'a Caller,
    /// The transactional id.
    pub id: &'a str,
    /// The producer id and the epoch that it was given.
    pub producer: Producer,
}

fn pending_key(database: u32, group: &str, id: &str) -> Key {
    [&offsets::pending_prefix(database, group), id.as_bytes()].concat()
}

fn partition_key((topic, partition): PartitionId) -> Key {
    keyspace::partition_key(topic, partition as u32)
}

fn too_large() -> crate::Error {
    Code::INVALID_REQUEST
        .because(format!("a transaction can have at most {PARTS_MAX} partitions, groups or offsets"))
}

/// The row of a transactional id, locked by a transaction that changes it.
struct Locked<'a> {
    topics: &'a Topics,
    txn: &'a mut dyn KvTxn,
    name: (u32, String),
    row: Transaction,
    now_ms: i64,
}

impl<'a> Locked<'a> {
    /// A new row has the timeout 0.
    async fn new(topics: &'a Topics, txn: &'a mut dyn KvTxn, database: u32, id: &str) -> Result<Locked<'a>> {
        Resource::TransactionalId.check_name(id)?;
        let row = rows::get(txn, &rows::key(database, TRANSACTION, id.as_bytes()), Lock::Exclusive).await?;
        Ok(Locked {
            topics,
            txn,
            name: (database, id.to_owned()),
            row: row.unwrap_or_default(),
            now_ms: millis(topics.store.now()),
        })
    }

    /// For the producer that has the id, or for the previous one if it `may_repeat`.
    async fn of(
        topics: &'a Topics,
        txn: &'a mut dyn KvTxn,
        session: Session<'_>,
        may_repeat: bool,
    ) -> Result<Locked<'a>> {
        let mut locked = Locked::new(topics, txn, session.caller.database, session.id).await?;
        locked.admit(session.caller)?;
        let Transaction { producer, previous, timeout_ms, .. } = locked.row;
        match session.producer {
            _ if timeout_ms == 0 => Err(Code::INVALID_PRODUCER_ID_MAPPING.into()),
            given if given == producer || may_repeat && Some(given) == previous => Ok(locked),
            given if given.id == producer.id => Err(Code::PRODUCER_FENCED.into()),
            _ => Err(Code::INVALID_PRODUCER_ID_MAPPING.into()),
        }
    }

    fn admit(&mut self, caller: &Caller) -> Result<()> {
        let stored = (self.row.timeout_ms != 0).then_some(self.row.owner);
        self.row.owner = caller.admit(Resource::TransactionalId, &self.name.1, stored)?;
        Ok(())
    }

    fn store(mut self) -> Result<Transaction> {
        self.row.used_ms = self.now_ms;
        self.txn.put(rows::key(self.name.0, TRANSACTION, self.name.1.as_bytes()), Some(self.row.encode()))?;
        Ok(self.row)
    }

    /// Opens a transaction unless one is open, and returns its deadline.
    fn begin(&mut self) -> i64 {
        let row = &mut self.row;
        if row.began_ms.is_none() {
            (row.previous, row.has_committed, row.partitions) = (None, None, Vec::new());
        }
        *row.began_ms.get_or_insert(self.now_ms) + i64::from(row.timeout_ms)
    }

    fn add_group(&mut self, group: &str) -> Result<()> {
        self.begin();
        if !self.row.groups.iter().any(|added| added == group) {
            self.row.groups.push(check_name(group)?.to_owned());
        }
        if self.row.groups.len() > PARTS_MAX { Err(too_large()) } else { Ok(()) }
    }

    /// Ends the open transaction, if there is one. With `fences`, the producer gets a new epoch, which its markers have.
    async fn end(&mut self, commits: bool, fences: bool) -> Result<()> {
        let old = self.row.producer;
        let producer = Producer { epoch: old.epoch + i16::from(fences), ..old };
        if self.row.began_ms.take().is_some() {
            for partition in &self.row.partitions {
                self.topics.post(self.txn, &partition_key(*partition), &Letter::End { producer, commits })?;
            }
            for group in std::mem::take(&mut self.row.groups) {
                let key = pending_key(self.name.0, &group, &self.name.1);
                let pending: Pending = rows::get(self.txn, &key, Lock::None).await?.unwrap_or_default();
                for (partition, offset) in pending.0.iter().filter(|_| commits) {
                    offsets::put(self.txn, &group, *partition, Some(offset))?;
                }
                self.txn.put(key, None)?;
            }
        }
        self.row.has_committed = Some(commits);
        if fences {
            // The highest epoch is only for markers.
            self.row.producer =
                if producer.epoch == i16::MAX { self.topics.new_producer() } else { producer };
            self.row.previous = Some(old);
        }
        Ok(())
    }
}

fn count(outcome: &'static str) {
    metrics::counter!(crate::metrics::TRANSACTIONS, "outcome" => outcome).increment(1);
}

impl Topics {
    /// A new idempotent producer.
    pub fn new_producer(&self) -> Producer {
        let random = (self.env.random.next_u64() >> (64 - RANDOM_BITS)) as i64;
        Producer { id: millis(self.store.now()) << RANDOM_BITS | random, epoch: 0 }
    }

    /// Waits until these partitions have taken in what was committed so far.
    async fn await_inboxes(&self, partitions: &[PartitionId], committed: Timestamp) -> Result<()> {
        let upto = committed.max(self.store.now());
        let drain = |partition: PartitionId| async move {
            self.partition_at(&partition_key(partition)).drain(upto).await
        };
        for some in partitions.chunks(64) {
            let mut running = FuturesUnordered::from_iter(some.iter().copied().map(drain));
            while running.next().await.transpose()?.is_some() {}
        }
        Ok(())
    }

    fn check_timeout(&self, timeout_ms: i32) -> Result<()> {
        let placement = self.store.placement().filter(|_| self.store.has_version(version::TOPIC_SETTINGS));
        let longest = match placement.map(|placement| placement.known_policy()) {
            Some(Some(policy)) => policy.kafka_transaction_timeout_max,
            // A refusal is fatal for a client, so it must not come from a node that has only just started.
            Some(None) if timeout_ms > TIMEOUT_MAX_BEFORE_4.as_millis() as i32 => {
                return Err(Code::COORDINATOR_NOT_AVAILABLE.into());
            }
            _ => TIMEOUT_MAX_BEFORE_4,
        };
        let fits = (1..=longest.as_millis() as i32).contains(&timeout_ms);
        if fits { Ok(()) } else { Err(Code::INVALID_TRANSACTION_TIMEOUT.into()) }
    }

    /// Gives a transactional id to a producer. That fences the last one, and aborts its open transaction.
    /// `known`: the producer is that last one, and asks for a new epoch.
    pub async fn init_producer(
        &self,
        caller: &Caller,
        id: &str,
        timeout_ms: i32,
        known: Option<Producer>,
    ) -> Result<Producer> {
        self.check_timeout(timeout_ms)?;
        let (row, committed) = transact!(self, |txn| async {
            let mut locked = Locked::new(self, txn, caller.database, id).await?;
            locked.admit(caller)?;
            if locked.row.timeout_ms == 0 {
                locked.row.producer = self.new_producer();
            } else if known.is_none_or(|known| known == locked.row.producer) {
                locked.end(false, true).await?;
                (locked.row.previous, locked.row.has_committed) = (known, None);
            } else if known != locked.row.previous {
                return Err(Code::PRODUCER_FENCED.into());
            }
            locked.row.timeout_ms = timeout_ms;
            locked.store()
        })?;
        self.await_inboxes(&row.partitions, committed).await.map(|()| row.producer)
    }

    /// Checks that the caller may use the transactional id, and that the producer has it.
    pub async fn check_session(&self, session: Session<'_>) -> Result<()> {
        transact!(self, |txn| async { Locked::of(self, txn, session, false).await.map(drop) }).map(drop)
    }

    /// Lets the producer's open transaction, or a new one, write to these partitions.
    pub async fn add_partitions(&self, session: Session<'_>, partitions: &[PartitionId]) -> Result<()> {
        let (_, committed) = transact!(self, |txn| async {
            let mut locked = Locked::of(self, txn, session, false).await?;
            let (deadline_ms, name) = (locked.begin(), locked.name.clone());
            let transaction =
                OpenTransaction { producer: session.producer, name, deadline_ms, first_offset: None };
            let (letter, mut added) =
                (Letter::Begin { transaction }, BTreeSet::from_iter(locked.row.partitions.drain(..)));
            for partition in partitions.iter().filter(|partition| added.insert(**partition)) {
                self.post(locked.txn, &partition_key(*partition), &letter)?;
            }
            locked.row.partitions.extend(added);
            if locked.row.partitions.len() > PARTS_MAX { Err(too_large()) } else { locked.store() }
        })?;
        self.await_inboxes(partitions, committed).await
    }

    /// Lets it commit the offsets of a group.
    pub async fn add_group(&self, session: Session<'_>, group: &str) -> Result<()> {
        transact!(self, |txn| async {
            let mut locked = Locked::of(self, txn, session, false).await?;
            locked.add_group(group)?;
            locked.store()
        })
        .map(drop)
    }

    /// Stores offsets that take effect if the transaction commits. With `adds_group`, it need not have added the group.
    pub async fn add_offsets(
        &self,
        session: Session<'_>,
        member: &Identity,
        offsets: &[(PartitionId, Offset)],
        adds_group: bool,
    ) -> Result<()> {
        transact!(self, |txn| async {
            let mut locked = Locked::of(self, txn, session, false).await?;
            if !adds_group && !locked.row.groups.contains(&member.group) {
                return Err(Code::INVALID_TXN_STATE.into());
            }
            locked.add_group(&member.group)?;
            let checked = offsets::check_member(locked.txn, session.caller, member, true).await;
            // Producers know only the classic protocol's error.
            checked.map_err(|error| match error.code() {
                Some(Code::STALE_MEMBER_EPOCH) => Code::ILLEGAL_GENERATION.into(),
                _ => error,
            })?;
            let key = pending_key(session.caller.database, &member.group, session.id);
            let mut all: Pending = rows::get(locked.txn, &key, Lock::None).await?.unwrap_or_default();
            all.0.extend(offsets.iter().cloned());
            if all.0.len() > PARTS_MAX {
                return Err(too_large());
            }
            locked.txn.put(key, Some(all.encode()))?;
            locked.store()
        })
        .map(drop)
    }

    /// Commits or aborts, and returns the producer of the next transaction. With `raises_epoch` (KIP-890) that has
    /// a new epoch, so that no delayed call can end it.
    pub async fn end_transaction(
        &self,
        session: Session<'_>,
        commits: bool,
        raises_epoch: bool,
    ) -> Result<Producer> {
        let (row, committed) = transact!(self, |txn| async {
            let mut locked = Locked::of(self, txn, session, raises_epoch).await?;
            let (is_present, is_open) =
                (locked.row.producer == session.producer, locked.row.began_ms.is_some());
            if is_present && (is_open || raises_epoch && !commits) {
                locked.end(commits, raises_epoch).await?;
            } else if locked.row.has_committed != Some(commits) || is_present && raises_epoch {
                return Err(if is_present { Code::INVALID_TXN_STATE } else { Code::PRODUCER_FENCED }.into());
            }
            locked.store()
        })?;
        count(if commits { "commit" } else { "abort" });
        self.await_inboxes(&row.partitions, committed).await.map(|()| row.producer)
    }

    /// Aborts the open transaction of an id whose row the caller is about to delete.
    pub(crate) async fn abort_in(&self, txn: &mut dyn KvTxn, database: u32, id: &str) -> Result<()> {
        Locked::new(self, txn, database, id).await?.end(false, true).await
    }

    pub(crate) async fn abort_if_expired(&self, database: u32, id: &str) -> Result<()> {
        transact!(self, |txn| async {
            let mut locked = Locked::new(self, txn, database, id).await?;
            if locked.row.began_ms.is_none() || locked.begin() > locked.now_ms {
                return Ok(());
            }
            count("timeout");
            locked.end(false, true).await?;
            locked.store().map(drop)
        })
        .map(drop)
    }

    /// The partitions in which an open transaction may yet move a group's offset. Offsets are read after this.
    pub async fn unstable_offsets(&self, database: u32, group: &str) -> Result<BTreeSet<PartitionId>> {
        let (prefix, mut unstable) = (pending_key(database, group, ""), BTreeSet::new());
        for (id, pending) in rows::scan::<Pending>(&mut *self.reader(), &prefix).await? {
            // No partition watches a transaction that has only offsets.
            self.abort_if_expired(database, &String::from_utf8_lossy(&id)).await?;
            unstable.extend(pending.0.into_keys());
        }
        Ok(unstable)
    }

    /// The transactional ids of a database.
    pub async fn transactions(&self, database: u32) -> Result<Vec<(String, Transaction)>> {
        let rows = rows::scan(&mut *self.reader(), &rows::key(database, TRANSACTION, &[])).await?;
        Ok(rows.into_iter().map(|(id, row)| (String::from_utf8_lossy(&id).into_owned(), row)).collect())
    }

    /// Removes those that have long been unused.
    pub async fn forget_transactions(&self, database: u32) -> Result<()> {
        let is_unused = |row: &Transaction| row.used_ms + KEPT_MS < millis(self.store.now());
        for (id, _) in self.transactions(database).await?.into_iter().filter(|(_, row)| is_unused(row)) {
            transact!(self, |txn| async {
                let mut locked = Locked::new(self, txn, database, &id).await?;
                if is_unused(&locked.row) {
                    locked.end(false, true).await?;
                    locked.txn.put(rows::key(database, TRANSACTION, id.as_bytes()), None)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
