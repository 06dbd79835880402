//! The leader's side of read leases (GR4 to GR7).
//!
//!     written ── a follower reads ──▶ unwritten ── a second, and 16 reads ──▶ leased
//!        ▲──────────── a write comes, and waits until the leases have ended ────┘
//!
//! So a revocation costs an index one round trip a second at most, and far fewer calls than the reads that
//! have earned the lease. An index that no follower reads costs its writers nothing.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{LogIndex, NodeId, ShardId, Term, Timestamp, TxnId, bank};
use tokio::sync::Notify;

use super::{GLOBAL_LEASE, Grant, GrantRequest, IndexId, LIMIT_AHEAD};
use crate::api::{Error, Write};
use crate::config::us;
use crate::lifecycle::handover::IDLE_WAIT_MAX;
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};
use crate::shards::Shards;
use crate::waiting::{Blocked, Obstacle, READ_LEASES};

/// The longest lease, and so the longest wait of a writer for a holder. The read limit reaches no further.
pub const READ_LEASE_MAX: Duration = Duration::from_millis(300);
/// Indexes of one shard whose reads are counted. Further ones get no lease.
pub(super) const INDEXES_MAX: usize = 1_024;
/// Revocations that wait to be sent. The lease of a further one runs out instead.
const QUEUED_MAX: usize = 4_096;

/// Stands for whoever holds the global leases of earlier leaders (GR9). No node has this id.
const UNKNOWN_HOLDERS: NodeId = NodeId(0);

impl IndexId {
    /// The longest lease on it.
    pub(super) fn lease_max(self) -> Duration {
        if self == IndexId::ALL { GLOBAL_LEASE } else { READ_LEASE_MAX }
    }
}

/// An index that followers read, and that nobody has written since the first of these reads.
struct Unwritten {
    /// The entries up to this one have all its writes.
    written: LogIndex,
    first_read_ns: u64,
    last_read_ns: u64,
    reads: u32,
}

struct Lease {
    incarnation: u64,
    /// Unique in its term. A renewal keeps it.
    number: u64,
    upto: Timestamp,
    until_ns: u64,
    is_revoked: bool,
}

/// The read leases of one shard in one term.
#[derive(Default)]
pub(crate) struct Leases {
    unwritten: BTreeMap<IndexId, Unwritten>,
    out: BTreeMap<(IndexId, NodeId), Lease>,
    last_number: u64,
    /// A replica has asked for a global lease, so the lease limit is raised until then.
    pub(super) global_wanted_until_ns: Option<u64>,
    /// The highest lease limit that was proposed.
    pub(super) limit_proposed: Timestamp,
}

impl Leases {
    /// May a follower still rely on one?
    pub(crate) fn are_out(&self) -> bool {
        !self.out.is_empty()
    }

    /// Is one out that the read limit bounds?
    pub(crate) fn need_the_read_limit(&self) -> bool {
        self.out.last_key_value().is_some_and(|((index, _), _)| *index != IndexId::ALL)
    }

    /// Is there nothing left to expire?
    pub(crate) fn is_empty(&self) -> bool {
        self.out.is_empty() && self.unwritten.is_empty() && self.global_wanted_until_ns.is_none()
    }
}

/// A lease that its leader wants back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Revocation {
    /// The node that holds it.
    pub holder: NodeId,
    /// The process that has asked for it.
    pub incarnation: u64,
    /// Its shard.
    pub shard: ShardId,
    /// Its keys.
    pub index: IndexId,
    /// It runs out at this moment of the monotonic clock.
    pub until_ns: u64,
    number: (Term, u64),
}

/// The revocations that a node has yet to send. Its mutex is taken after a shard's.
#[derive(Default)]
pub(crate) struct Revocations {
    queued: Mutex<Vec<Revocation>>,
    has_more: Notify,
}

impl Revocations {
    fn push(&self, revocation: Revocation) {
        let mut queued = lock(&self.queued);
        if queued.len() < QUEUED_MAX {
            queued.push(revocation);
        }
        self.has_more.notify_one();
    }
}

impl Inner {
    /// GR5: the lease ends, and has served nothing above `highest_read`.
    fn end_lease(&mut self, of: (IndexId, NodeId), highest_read: Timestamp) {
        let Some(lease) = self.read_leases.out.remove(&of) else { return };
        if !bank::has("leased-reads-not-remembered") {
            self.cache.record_span(&of.0.keys(), highest_read.min(lease.upto), TxnId(0));
        }
        self.wake(READ_LEASES);
    }
}

impl Shard {
    /// Counts a follower's read. Gives the state of its index, if that has earned a lease.
    fn count_read<'a>(&self, g: &'a mut Inner, index: IndexId, now_ns: u64) -> Option<&'a Unwritten> {
        let all = &mut g.read_leases.unwritten;
        if !all.contains_key(&index) {
            let is_pending = g.pending_writes.within(&index.keys(), |_| true).is_some();
            if all.len() >= INDEXES_MAX || is_pending && !bank::has("lease-ignores-pending-writes") {
                return None;
            }
            let written = g.recent_writes.last();
            all.insert(index, Unwritten { written, first_read_ns: now_ns, last_read_ns: 0, reads: 0 });
        }
        let known = all.get_mut(&index)?;
        (known.last_read_ns, known.reads) = (now_ns, known.reads.saturating_add(1));
        let is_old = Duration::from_nanos(now_ns - known.first_read_ns) >= self.config.read_lease_after;
        (is_old && (index == IndexId::ALL || known.reads >= self.config.read_lease_reads)).then_some(known)
    }

    /// What a lease on one index that is given now covers, and how long it lasts.
    fn index_terms(&self, g: &Inner, now_ns: u64) -> Option<(Timestamp, Duration)> {
        // GR7. The endless lease of a sole voter can end at any moment (L5).
        let mut group_until_ns = self.lease_until.load(Ordering::Acquire);
        if group_until_ns == u64::MAX {
            return None;
        }
        if bank::has("lease-outlasts-its-leader") {
            group_until_ns = u64::MAX;
        }
        let duration = READ_LEASE_MAX.min(Duration::from_nanos(group_until_ns.saturating_sub(now_ns)));
        let mut upto = self.clock.physical().plus_micros(us(duration));
        if !bank::has("lease-above-the-read-limit") {
            upto = upto.min(g.repl.read_limit);
        }
        (!duration.is_zero()).then_some((upto, duration))
    }

    /// GR9, when a leader begins to serve.
    pub(crate) fn inherit_leases(&self, g: &mut Inner) {
        let upto = g.repl.lease_limit;
        if upto > g.repl.read_limit && !bank::has("successor-ignores-global-leases") {
            // A clock that is far behind makes the wait no longer. The writes then lie ahead of it.
            let left_us = upto.micros().saturating_sub(self.clock.physical().micros()).min(us(LIMIT_AHEAD));
            let until_ns = self.clock.monotonic_ns() + left_us * 1_000;
            let lease = Lease { incarnation: 0, number: 0, upto, until_ns, is_revoked: true };
            g.read_leases.out.insert((IndexId::ALL, UNKNOWN_HOLDERS), lease);
        }
    }

    pub(super) fn grant_lease(&self, g: &mut Inner, to: NodeId, request: &GrantRequest) -> Option<Grant> {
        let GrantRequest { applied, index, ts, incarnation, .. } = *request;
        let now_ns = self.clock.monotonic_ns();
        if index == IndexId::ALL {
            g.read_leases.global_wanted_until_ns = Some(now_ns + GLOBAL_LEASE.as_nanos() as u64);
        }
        if applied < self.count_read(g, index, now_ns)?.written && !bank::has("lease-ignores-the-lag") {
            return None;
        }
        if g.inflight.values().any(|proposal| proposal.moves_keys) && !bank::has("lease-during-a-split") {
            return None; // GR7
        }
        let terms = if index == IndexId::ALL { self.global_terms(g) } else { self.index_terms(g, now_ns) };
        let (upto, duration) = terms.filter(|(upto, _)| *upto >= ts)?;
        let Leases { out, last_number, .. } = &mut g.read_leases;
        let lease = out.entry((index, to)).or_insert_with(|| {
            *last_number += 1;
            Lease { incarnation, number: *last_number, upto, until_ns: 0, is_revoked: false }
        });
        if bank::has("restarted-holder-renews") {
            lease.incarnation = incarnation;
        }
        if lease.is_revoked || lease.incarnation != incarnation {
            return None;
        }
        lease.upto = lease.upto.max(upto);
        lease.until_ns = lease.until_ns.max(now_ns + duration.as_nanos() as u64);
        Some(Grant::Lease { upto, duration })
    }

    /// Ends the leases that have run out, and forgets the indexes that followers have ceased to read.
    pub(crate) fn expire_read_leases(&self, g: &mut Inner) {
        if g.read_leases.is_empty() {
            return;
        }
        let now_ns = self.clock.monotonic_ns();
        let over = g.read_leases.out.iter().filter(|(_, lease)| lease.until_ns <= now_ns);
        for of in Vec::from_iter(over.map(|(of, _)| *of)) {
            g.end_lease(of, Timestamp::MAX);
        }
        let unread_for = |known: &Unwritten| Duration::from_nanos(now_ns - known.last_read_ns);
        g.read_leases.unwritten.retain(|index, known| unread_for(known) <= index.lease_max() * 2);
    }

    /// Revokes the leases on chosen indexes. `None`: there are none any more.
    fn revoke(&self, g: &mut Inner, is_chosen: impl Fn(IndexId) -> bool) -> Option<Blocked> {
        self.expire_read_leases(g);
        let mut is_leased = false;
        for (&(index, holder), lease) in g.read_leases.out.iter_mut().filter(|(of, _)| is_chosen(of.0)) {
            is_leased = true;
            if !std::mem::replace(&mut lease.is_revoked, true) {
                let Lease { incarnation, until_ns, number, .. } = *lease;
                let (shard, number) = (self.id, (g.term, number));
                let revocation = Revocation { holder, incarnation, shard, index, until_ns, number };
                self.config.activity.revocations.push(revocation);
            }
        }
        is_leased.then(|| g.blocked(READ_LEASES, Obstacle::ReadLease))
    }

    /// GR5. `None`: the writes may be latched, under the same hold of the mutex.
    pub(crate) fn revoke_for(&self, g: &mut Inner, writes: &[Write]) -> Option<Blocked> {
        if g.read_leases.is_empty() {
            return None;
        }
        let same_index = |a: &Write, b: &Write| IndexId::of(&a.key) == IndexId::of(&b.key);
        let written = || writes.chunk_by(same_index).filter_map(|run| IndexId::of(&run[0].key));
        let Leases { unwritten, out, .. } = &mut g.read_leases;
        let mut leased = Vec::new();
        for index in [IndexId::ALL].into_iter().chain(written()) {
            unwritten.remove(&index);
            leased.extend(out.range((index, NodeId(0))..=(index, NodeId(u32::MAX))).next().map(|_| index));
        }
        if leased.is_empty() || bank::has("writer-ignores-read-leases") {
            return None;
        }
        self.revoke(g, |index| leased.binary_search(&index).is_ok())
    }

    /// GR9, for a piece that an earlier leader has staged. `None`: it may get its timestamp.
    pub(crate) fn revoke_global(&self, g: &mut Inner) -> Option<Blocked> {
        self.revoke(g, |index| index == IndexId::ALL && !bank::has("fix-ignores-global-leases"))
    }

    /// GR7. `None`: no lease is out.
    pub(crate) fn revoke_all(&self, g: &mut Inner) -> Option<Blocked> {
        g.read_leases.unwritten.clear();
        self.revoke(g, |_| true)
    }
}

impl LocalShards {
    /// Returns when a shard has no read lease out. It gives none again until an index has earned one anew.
    ///
    /// # Errors
    /// `NotServed`: they have not ended in time.
    pub async fn end_read_leases(&self, shard: &Shard) -> Result<(), Error> {
        let mut patience = self.patience(IDLE_WAIT_MAX);
        let revoke = || shard.revoke_all(&mut shard.lock());
        while let Some(blocked) = revoke() {
            if !self.wait(blocked, &mut patience).await {
                return Err(Error::NotServed(format!("waited too long for {}", Obstacle::ReadLease.words())));
            }
        }
        Ok(())
    }
}

impl Shards {
    /// The next revocations to send. For one caller.
    pub async fn revocations(&self) -> Vec<Revocation> {
        let Revocations { queued, has_more } = &self.config.activity.revocations;
        has_more.notified().await;
        std::mem::take(&mut lock(queued))
    }

    /// The holder has answered with its highest read, or it has not and the lease may have run out.
    pub fn revoked(&self, revocation: &Revocation, highest_read: Option<Timestamp>) {
        let Some(shard) = self.get(revocation.shard) else { return };
        let (g, of) = (&mut *shard.lock(), (revocation.index, revocation.holder));
        let is_meant = g.read_leases.out.get(&of).is_some_and(|lease| {
            (g.term, lease.number) == revocation.number || bank::has("late-answer-ends-a-lease")
        });
        match highest_read {
            Some(highest_read) if is_meant => g.end_lease(of, highest_read),
            None if bank::has("silent-holder-counts-as-revoked") => g.end_lease(of, Timestamp::MIN),
            _ => shard.expire_read_leases(g),
        }
    }

    /// Gives the group's lease up before a transfer (L1). False: not while read leases are out (GR7).
    pub fn give_up_lease(&self, shard: ShardId, term: Term) -> bool {
        let Some(shard) = self.get(shard) else { return true };
        let g = &mut *shard.lock();
        let may = shard.revoke_all(g).is_none() || bank::has("transfer-ignores-read-leases");
        if may {
            shard.set_lease(g, term, 0);
        }
        may
    }
}
