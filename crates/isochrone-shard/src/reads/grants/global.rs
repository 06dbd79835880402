//! Global leases: read leases on a whole shard, which the replicas of a global table renew all the time
//! (ADR 119). They are given, revoked and remembered as other read leases are (GR3 to GR6).
//!
//!     ──────── now ───────────── lease, up to 2 s ──────────── lease limit, up to 3.5 s ──▶ timestamps
//!
//! Between continents, too little is left of the group's lease and of the read limit when a grant arrives. So
//! a global lease is bound to the *lease limit* instead, a timestamp that the leader raises in the log.
//!
//! Invariants
//!   GR8   A global lease covers no timestamp above the applied lease limit. Its holder serves a reader only if
//!         the lease covers the reader's whole uncertainty window. So a write that has waited the lease out
//!         lies above the window of every reader that the holder has served.
//!   GR9   A new leader takes the lease limit for a lease that it cannot revoke. It gives no write a timestamp
//!         until its clock has reached the limit, and then only a higher one.
//!   GR10  No lease is out when a hand-over, a split or a freeze is proposed (GR7), and their entries raise the
//!         read limit to all that was read under leases. So whoever gets the keys needs no lease limit.
//!   GR11  A validation at a holder is a read at the commit's timestamp. The next writer lies above it.
//!
//! How it fails: without a lease the leader answers. A holder that does not answer a revocation delays the
//! write by [`GLOBAL_LEASE`] at most, and a leader that fails delays it by [`LIMIT_AHEAD`] from its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::{Timestamp, TxnId, bank};

use super::{IndexId, PendingGrant};
use crate::api::{Conflict, Error, ReadAs, ReadSpan};
use crate::config::us;
use crate::lifecycle::admin::Admin;
use crate::replica::command::Command;
use crate::service::LocalShards;
use crate::shard::{Inner, Proposal, Shard};

/// The longest global lease. It has to outlast a renewal between continents, the uncertainty window and the
/// offset between two clocks.
pub const GLOBAL_LEASE: Duration = Duration::from_secs(2);
/// How far ahead of the clock the lease limit is set.
pub const LIMIT_AHEAD: Duration = Duration::from_millis(3_500);
/// It is raised when less than this is left, which is once a second.
const LIMIT_LEFT_MIN: Duration = Duration::from_millis(2_500);

impl Shard {
    /// What this replica sends to its leader for a global lease.
    pub fn request_global_lease(self: Arc<Shard>) -> PendingGrant {
        self.request(IndexId::ALL, Timestamp::MIN, false)
    }

    /// May this replica have a global lease? It is cheap to ask, and a hint.
    pub(crate) fn reads_globally(&self) -> bool {
        let until_ns = self.global_until_ns.load(Ordering::Relaxed);
        until_ns != 0 && self.clock.monotonic_ns() < until_ns
    }

    /// What a global lease that is given now covers (GR8), and how long that takes to pass.
    pub(super) fn global_terms(&self, g: &Inner) -> Option<(Timestamp, Duration)> {
        let now = self.clock.physical();
        let mut upto = now.plus_micros(us(GLOBAL_LEASE));
        if !bank::has("global-lease-above-the-limit") {
            upto = upto.min(g.repl.lease_limit);
        }
        (upto > now).then(|| (upto, Duration::from_micros(upto.micros() - now.micros())))
    }

    /// The entry that raises the lease limit, if replicas ask for global leases and it is due.
    pub(crate) fn raise_lease_limit(&self, g: &mut Inner) -> Option<Proposal> {
        let (now_ns, leases) = (self.clock.monotonic_ns(), &mut g.read_leases);
        leases.global_wanted_until_ns.take_if(|until_ns| *until_ns <= now_ns);
        leases.global_wanted_until_ns?;
        let now = self.clock.physical();
        if g.repl.lease_limit.max(leases.limit_proposed) >= now.plus_micros(us(LIMIT_LEFT_MIN)) {
            return None;
        }
        let limit = now.plus_micros(us(LIMIT_AHEAD));
        leases.limit_proposed = limit;
        // With the read limit it also lets timestamps be closed, so the shard does not go quiet in between.
        self.want_closed(g);
        let read_limit = self.clock.latest().plus_micros(us(self.config.lease_ahead));
        Some(self.propose_plain(g, Command::Admin(Admin::LeaseLimit(limit)), read_limit))
    }

    /// GR10: the read limit that an entry needs which gives keys to another shard.
    pub(crate) fn leased_reads(&self, g: &Inner) -> Timestamp {
        let has_leased = g.repl.lease_limit > Timestamp::MIN && !bank::has("split-forgets-global-reads");
        if has_leased { g.cache.max() } else { Timestamp::MIN }
    }

    /// R10 and GR11. `None`: it is left to the leader.
    fn validate_under_lease(&self, who: ReadAs, spans: &[ReadSpan]) -> Option<Result<(), Error>> {
        {
            let g = &*self.lock();
            let is_clear = |span: &ReadSpan| {
                g.repl.ranges.contains_range(&span.range) && !g.is_blocked(who, &span.range)
            };
            if !self.has_global_lease_for(g, who) || !spans.iter().all(is_clear) {
                return None;
            }
            if !bank::has("leased-validation-not-remembered") {
                self.config.activity.highest_leased_read.fetch_max(who.ts.0, Ordering::SeqCst);
            }
        }
        let mut changed = None;
        for span in spans {
            if self.has_changed(span, who.ts).ok()? {
                changed = Some(Conflict::ReadChanged(span.range.start.clone()));
                break;
            }
        }
        // The replica may have been replaced meanwhile, or its versions collected.
        self.followed(ReadAs::exactly(who.txn, spans.iter().map(|span| span.seen).min()?)).ok()?;
        Some(changed.map_or(Ok(()), |conflict| Err(Error::Conflict(conflict))))
    }
}

impl LocalShards {
    /// Validates spans of one shard under this node's global lease. `None`: it is left to the leader.
    pub fn validate_here(&self, txn: TxnId, spans: &[ReadSpan], ts: Timestamp) -> Option<Result<(), Error>> {
        let shard = self.shards.of_key(&spans.first()?.range.start).filter(|shard| shard.reads_globally())?;
        shard.validate_under_lease(ReadAs::exactly(txn, ts), spans)
    }
}
