//! Locks and waits, as nodes send them to each other for `pg_locks`, deadlocks and changes of leader.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{Key, KeyRange, NodeId, RangeSet, ShardId, Timestamp, TxnId};
use isochrone_kv::{LockMode, LockRow};
use isochrone_shard::locks::{MovedLock, Owner};
use isochrone_shard::wire::take_lock_mode;

use super::{Message, put_node, put_range, take_node, take_range};

/// A lock in the memory of a leaseholder.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HeldLock {
    /// Whose it is.
    pub txn: TxnId,
    /// On what.
    pub key: Key,
}

impl Message for HeldLock {
    fn put(&self, out: &mut Vec<u8>) {
        put_txn(out, self.txn);
        put_bytes(out, &self.key);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(HeldLock { txn: r.txn()?, key: r.key()? })
    }
}

impl Message for Owner {
    fn put(&self, out: &mut Vec<u8>) {
        put_txn(out, self.txn);
        put_node(out, self.gateway);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Owner { txn: r.txn()?, gateway: take_node(r)? })
    }
}

impl Message for LockRow {
    fn put(&self, out: &mut Vec<u8>) {
        put_node(out, self.node);
        put_u64(out, self.shard.map_or(0, |s| s.0));
        put_bytes(out, &self.key);
        Owner { txn: self.txn, gateway: self.gateway }.put(out);
        out.push(self.mode.code());
        put_ts(out, self.waiting_since.unwrap_or(Timestamp::MIN));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (node, shard, key) = (take_node(r)?, Some(ShardId(r.u64()?)).filter(|s| s.0 != 0), r.key()?);
        let Owner { txn, gateway } = Owner::take(r)?;
        let mode = take_lock_mode(r)?;
        let waiting_since = Some(r.ts()?).filter(|t| *t != Timestamp::MIN);
        Ok(LockRow { node, shard, key, txn, gateway, mode, waiting_since })
    }
}

/// What a transaction waits for, as its gateway knows it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Wait {
    /// The request that is under way.
    pub lock: HeldLock,
    /// The node that was asked.
    pub node: NodeId,
}

impl Message for Wait {
    fn put(&self, out: &mut Vec<u8>) {
        self.lock.put(out);
        put_node(out, self.node);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Wait { lock: HeldLock::take(r)?, node: take_node(r)? })
    }
}

/// Who stands in the way of a waiter, as the leaseholder knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Blockers {
    /// The wait.
    pub lock: HeldLock,
    /// Names this wait among all of that node.
    pub ticket: u64,
    /// Holders of the lock.
    pub holders: Vec<Owner>,
    /// Those who wait before it.
    pub earlier: Vec<Owner>,
}

impl Message for Blockers {
    fn put(&self, out: &mut Vec<u8>) {
        self.lock.put(out);
        put_u64(out, self.ticket);
        self.holders.put(out);
        self.earlier.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (lock, ticket) = (HeldLock::take(r)?, r.u64()?);
        Ok(Blockers { lock, ticket, holders: Vec::take(r)?, earlier: Vec::take(r)? })
    }
}

impl Message for MovedLock {
    fn put(&self, out: &mut Vec<u8>) {
        self.owner.put(out);
        put_bytes(out, &self.key);
        out.push(self.mode.code());
        self.span.is_some().put(out);
        if let Some((first, last)) = &self.span {
            put_bytes(out, first);
            put_bytes(out, last);
        }
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (owner, key, mode) = (Owner::take(r)?, r.key()?, take_lock_mode(r)?);
        if mode == LockMode::Probe {
            return Err(DecodeError::Invalid("mode of a held lock"));
        }
        let span = if bool::take(r)? { Some((r.key()?, r.key()?)) } else { None };
        Ok(MovedLock { owner, key, mode, span })
    }
}

/// A new leader's request for the locks that a gateway's transactions hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reclaim {
    /// The keys, in ascending and disjoint ranges.
    pub ranges: Vec<KeyRange>,
    /// The leader's clock during the grace period (LR5).
    pub began: Timestamp,
    /// See [`Reclaimed::resume`].
    pub resume: Option<(u64, HeldLock)>,
}

impl Reclaim {
    /// The request for the first page. The ranges may be empty, overlap, and come in any order.
    pub fn new(ranges: Vec<KeyRange>, began: Timestamp) -> Reclaim {
        Reclaim { ranges: RangeSet::from(ranges).iter().cloned().collect(), began, resume: None }
    }
}

impl Message for Reclaim {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.ranges.len() as u64);
        self.ranges.iter().for_each(|range| put_range(out, range));
        put_ts(out, self.began);
        self.resume.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let ranges = (0..r.count(1)?).map(|_| take_range(r)).collect::<Result<_, _>>()?;
        let first = Reclaim::new(ranges, r.ts()?);
        Ok(Reclaim { resume: Message::take(r)?, ..first })
    }
}

/// One page of a gateway's answer to a [`Reclaim`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reclaimed {
    /// Locks that its transactions hold.
    pub locks: Vec<MovedLock>,
    /// Where the next page begins, as a stripe of the gateway's ledger and a lock in it.
    pub resume: Option<(u64, HeldLock)>,
}

impl Message for Reclaimed {
    fn put(&self, out: &mut Vec<u8>) {
        self.locks.put(out);
        self.resume.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Reclaimed { locks: Vec::take(r)?, resume: Message::take(r)? })
    }
}
