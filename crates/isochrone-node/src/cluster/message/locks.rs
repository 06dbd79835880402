//! Locks and waits, as nodes tell them to each other for `pg_locks` and to find deadlocks.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{Key, NodeId, ShardId, Timestamp, TxnId};
use isochrone_kv::LockRow;
use isochrone_shard::locks::{MovedLock, Owner};
use isochrone_shard::wire::take_lock_mode;

use super::{Message, put_node, take_node};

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
        let span = if bool::take(r)? { Some((r.key()?, r.key()?)) } else { None };
        Ok(MovedLock { owner, key, mode, span })
    }
}
