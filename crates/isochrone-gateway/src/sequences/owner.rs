//! The owner of an ordered sequence: the one gateway that hands its values out, from a block that is logged ahead.
//!
//!     key `o` counter id      node, end of its lease
//!
//!     indexes    0 ........... free.start ........... free.end = the stored counter
//!                handed out               logged, in the owner's memory
//!
//! One transaction takes or renews the lease and extends the block. Another one hands the sequence over, and sets
//! the counter back to `free.start`, so that a planned change of owner leaves no gap.
//!
//! Invariants
//!   SQ4  A gateway hands out from memory only while its clock is [`CLOCK_MARGIN`] before the end of its lease.
//!        Another one becomes the owner only above that end, or by a handover that the owner began after it stopped.
//!   SQ5  A block is used under a new lease only if the stored counter is still at its end. Otherwise another gateway
//!        has drawn higher values, and the block is dropped.
//!   SQ6  A lease ends with the schema lease at the latest, so a gateway that missed a `setval` has stopped (SQ2).
//!
//! A clock that is out of bounds can break the order, but repeats no value: blocks never overlap.

use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_ts, put_u64};
use isochrone_base::{Bytes, Key, NodeId, Timestamp, bank, keyspace};
use isochrone_catalog::store::sequence_key;
use isochrone_kv::{BatchRead, KvTxn, Lock, TxnOptions, counter_bytes, counter_value};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use super::{BLOCK, Drawn, NodeSequences, State, counter_key, read_state};

/// How long a lease runs: the longest that a sequence waits for an owner that has failed. About one election.
pub const LEASE: Duration = Duration::from_millis(2_500);
/// Twice what two clocks may differ by.
const CLOCK_MARGIN: Duration = Duration::from_millis(500);
/// A lease that is used with less than this left is renewed in the background.
const RENEW_BELOW: Duration = Duration::from_millis(1_500);
/// A block doubles up to this size while it runs low before its lease does. A crash skips one and a half at most.
const BLOCK_MAX: u64 = 4_096;

/// The key of a sequence's owner.
pub fn owner_key(counter: u32) -> Key {
    [&keyspace::SEQUENCE_OWNER[..], &counter.to_be_bytes()].concat()
}

/// The stored owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Owner {
    pub node: NodeId,
    /// [`Timestamp::MIN`]: the sequence was handed to this node, which has not drawn from it yet.
    pub until: Timestamp,
}

impl Owner {
    fn encode(self) -> Bytes {
        let mut out = Vec::new();
        put_u64(&mut out, self.node.0.into());
        put_ts(&mut out, self.until);
        out.into()
    }

    pub async fn read(txn: &mut dyn KvTxn, counter: u32) -> Result<Option<Owner>, Error> {
        let decode = |row: Bytes| -> Result<Owner, DecodeError> {
            let mut r = Reader::new(row);
            let owner = Owner { node: NodeId(r.u32()?), until: r.ts()? };
            r.finish().map(|()| owner)
        };
        let row = txn.get(&owner_key(counter), Lock::None).await.map_err(kv_error)?;
        row.map(decode).transpose().map_err(|_| Error::corrupted("the owner of a sequence does not decode"))
    }
}

/// What a gateway remembers of being the owner.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    until: Timestamp,
    /// How many values it logs ahead.
    block: u64,
}

/// How an attempt to become the owner ended.
pub(super) enum Acquired {
    /// This gateway is the owner, and these values are drawn.
    Here(Drawn),
    /// That one is the owner.
    Elsewhere(NodeId),
}

fn after(ts: Timestamp, by: Duration) -> Timestamp {
    ts.plus_micros(by.as_micros() as u64)
}

fn overtaken() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the sequence was set or forgotten meanwhile")
}

impl State {
    fn is_low(&self, lease: Lease, wanted: u64) -> bool {
        self.left() < wanted + lease.block / 2
    }

    /// Is it time to renew the lease or to extend the block?
    pub(super) fn needs_renewal(&self, now: Timestamp) -> bool {
        self.lease.is_some_and(|lease| lease.until < after(now, RENEW_BELOW) || self.is_low(lease, 0))
    }
}

impl NodeSequences {
    /// Draws from memory, if this gateway may (SQ4) and has enough. Also says whether a renewal is due.
    pub(super) fn draw_as_owner(&self, counter: u32, count: u64) -> Option<(Drawn, bool)> {
        if self.store.time_may_be_behind() {
            return None;
        }
        let now = self.store.now();
        self.with(counter, |states| {
            let state = states.get_mut(&counter)?;
            let runs =
                after(now, CLOCK_MARGIN) < state.lease?.until || bank::has("sequence-lease-does-not-end");
            let drawn = runs.then(|| state.take(count))??;
            Some((drawn, state.needs_renewal(now)))
        })
    }

    /// Takes or renews the lease, and draws `count` values for requests that began before this call. They need no
    /// lease that still runs: at the commit, they were the lowest that nobody had.
    ///
    /// Another gateway is deposed only if it is `silent`, slow or abroad, and its lease is over. One that is
    /// merely idle is asked first, because it still has the rest of its block.
    pub(super) async fn acquire(
        &self,
        counter: u32,
        start: i128,
        count: u64,
        silent: Option<NodeId>,
    ) -> Result<Acquired, Error> {
        let (node, now) = (self.store.node(), self.store.now());
        let until = after(now, LEASE).min(self.store.schema_lease());
        if until <= now || self.store.out_of_service().is_some() {
            return Err(Error::new(
                SqlState::CANNOT_CONNECT_NOW,
                "this node has lost contact with the cluster",
            ));
        }
        let mut txn = self.store.begin(TxnOptions::default());
        if !bank::has("sequence-reads-one-by-one") {
            let epoch = self.with(counter, |states| states.get(&counter).map_or(0, |state| state.epoch));
            let keys = vec![counter_key(counter, epoch), owner_key(counter), sequence_key(counter)];
            txn.announce(BatchRead::keys(keys, Lock::None)).await;
        }
        if let Some(owner) = Owner::read(&mut *txn, counter).await?
            && owner.node != node
            && (txn.read_ts() <= owner.until
                || silent != Some(owner.node)
                    && self.is_worth_asking(counter, owner.node, owner.until == Timestamp::MIN))
        {
            return Ok(Acquired::Elsewhere(owner.node));
        }
        let (base, epoch) = read_state(&mut *txn, counter).await?.map_or((start, 0), |s| (s.base, s.epoch));
        let key = counter_key(counter, epoch);
        let logged =
            txn.get(&key, Lock::None).await.and_then(|row| counter_value(row.as_ref())).map_err(kv_error)?;
        self.know(counter, base, epoch);
        let (block, more) = self.with(counter, |states| {
            let state = states.get_mut(&counter).filter(|s| s.epoch == epoch).ok_or_else(overtaken)?;
            // SQ5.
            if state.free.end != logged {
                let keeps = bank::has("deposed-owner-keeps-its-block") && state.lease.is_some();
                (state.free, state.lease) = (if keeps { state.free.start } else { logged }..logged, None);
            }
            let lease = *state.lease.get_or_insert(Lease { until: Timestamp::MIN, block: BLOCK.into() });
            let low = state.is_low(lease, count);
            let block = match (low, lease.until > after(now, RENEW_BELOW)) {
                (true, true) => (lease.block * 2).min(BLOCK_MAX),
                (false, false) => (lease.block / 2).max(BLOCK.into()),
                _ => lease.block,
            };
            Ok::<_, Error>((block, if low { count + block } else { 0 }))
        })?;
        let end =
            logged.checked_add(more).ok_or_else(|| Error::internal("a sequence's counter is exhausted"))?;
        if more > 0 {
            txn.put(key, Some(counter_bytes(end))).map_err(kv_error)?;
        }
        txn.put(owner_key(counter), Some(Owner { node, until }.encode())).map_err(kv_error)?;
        txn.commit().await.map_err(kv_error)?;
        self.with(counter, |states| {
            let state = states.get_mut(&counter).filter(|s| s.epoch == epoch && s.free.end == logged);
            let state = state.ok_or_else(overtaken)?;
            (state.free.end, state.lease) = (end, Some(Lease { until, block }));
            state.take(count).map(Acquired::Here).ok_or_else(overtaken)
        })
    }

    /// Stops handing out, returns the rest of the block, and names the next owner, if there is one.
    pub(super) async fn hand_over(&self, counter: u32, to: Option<NodeId>) -> Result<(), Error> {
        let Some((epoch, rest)) = self.with(counter, |states| {
            let state = states.get_mut(&counter)?;
            state.lease.as_mut()?.until = Timestamp::MIN;
            let next = state.free.start;
            Some((state.epoch, std::mem::replace(&mut state.free, next..next)))
        }) else {
            return Ok(());
        };
        let mut txn = self.store.begin(TxnOptions::default());
        if Owner::read(&mut *txn, counter).await?.is_none_or(|owner| owner.node != self.store.node()) {
            return Ok(());
        }
        let key = counter_key(counter, epoch);
        let logged = txn.get(&key, Lock::None).await.and_then(|row| counter_value(row.as_ref()));
        if logged.map_err(kv_error)? == rest.end {
            txn.put(key, Some(counter_bytes(rest.start))).map_err(kv_error)?;
        }
        let next = to.map(|node| Owner { node, until: Timestamp::MIN }.encode());
        txn.put(owner_key(counter), next).map_err(kv_error)?;
        txn.commit().await.map(drop).map_err(kv_error)
    }
}
