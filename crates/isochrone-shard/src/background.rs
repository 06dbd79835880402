//! The background tasks of a leaseholder, which [`LocalShards::tick`] runs one step at a time.
//!
//! Idle shards cost nothing: an entry is only written when there is something to renew, close or drop.

use std::time::Duration;

use isochrone_base::{Timestamp, bank};

use crate::api::Error;
use crate::config::us;
use crate::lifecycle::admin::Admin;
use crate::replica::command::Command;
use crate::replica::record::RecordKey;
use crate::service::LocalShards;
use crate::shard::{Inner, Proposal, Shard};

/// Suspected transactions handed to recovery in one tick and shard; the rest follows in the next.
const SUSPECTS_MAX: usize = 64;
/// Tombstones that one rise of the floor drops; more are left to the next tick.
const DROPPED_MAX: usize = 10_000;
/// Tombstones that are worth a rise at once.
const DROPPED_STEP: usize = 500;
/// For fewer, the floor rises at most so often in the time by which it lags.
const FLOOR_STEPS: u64 = 16;

impl LocalShards {
    /// Does what is due on every shard that this node leads; to be called every 50 to 100 ms:
    /// * recovers transactions with prepares older than `recover_after`, and anchors below the floor that wait for
    ///   acknowledgements (R18, R21);
    /// * renews the read limit of shards that are being read, here or under leases, when half of it is used (R1);
    /// * raises the lease limit of shards whose replicas ask for global leases (GR8);
    /// * closes timestamps of shards that were written to, or are read at replicas (see `follower`), and marks others as quiet;
    /// * raises floors in steps, where that drops something (R20);
    /// * forgets the locks of shards whose leadership was lost;
    /// * takes back hand-overs that came to nothing, and proposals that were refused when nobody waited any more.
    ///
    /// Returns when the entries it proposed were applied, with the first error (the other tasks are run
    /// nevertheless, and the next tick does what is left).
    pub async fn tick(&self) -> Result<(), Error> {
        let now = self.shards.clock.latest();
        let shards = self.shards.active();
        // A shard with tombstones is active.
        let counts = shards.iter().map(|shard| shard.lock().repl.tombstones.len());
        let tombstones =
            if bank::has("crowding-counted-by-shard") { counts.max().unwrap_or(0) } else { counts.sum() };
        let is_crowded = tombstones > self.shards.config().tombstones_crowded;
        let mut proposed = Vec::new();
        let mut stuck = Vec::new();
        for shard in &shards {
            shard.rest_if_idle();
            shard.drop_old_checkpoint();
            shard.look_after_left_alone();
            shard.expire_read_leases(&mut shard.lock());
            shard.lock().changes.take_if(|index| !index.trim(now));
            shard.forget_lost_locks(self.locks());
            if shard.hand_over_is_stuck() {
                stuck.push(shard);
            }
            let (suspects, proposals) = shard.background_work(now, is_crowded);
            let now_ns = self.shards.clock.monotonic_ns();
            // What its coordinator is at work on is not asked after (R26).
            for suspect in suspects.into_iter().filter(|s| !self.heartbeats.is_alive(s.txn, now_ns)) {
                self.recover(suspect);
            }
            proposed.extend(proposals.into_iter().map(|p| self.propose(shard, p)));
        }
        let mut first = Ok(());
        for p in proposed {
            if let Err(e) = p.await
                && first.is_ok()
            {
                first = Err(e);
            }
        }
        for shard in stuck {
            if let Err(e) = self.resume_now(shard).await
                && first.is_ok()
            {
                first = Err(e);
            }
        }
        first
    }

    /// Before one of perhaps many splits. Each copies the shard's tombstones, so those go that a crowded node would drop (R20), and
    /// the copying of the others is paced: for a second at most.
    ///
    /// # Errors
    /// As for every request.
    pub async fn pace_split(&self, at: &[u8]) -> Result<(), Error> {
        const FEW: usize = 2_000;
        const COPIES_A_SECOND: usize = 50_000;
        let shard = self.shard_of(at)?;
        let tombstones = || shard.lock().repl.tombstones.len();
        if tombstones() > FEW {
            let now = self.shards.clock.latest();
            let next_floor = || {
                let g = shard.lock();
                shard.floor_to(&g, now, g.repl.tombstones.len() > FEW)
            };
            for to in std::iter::from_fn(next_floor).take(tombstones().div_ceil(DROPPED_MAX)) {
                self.logged(at, |s| s.evaluate_plain(Command::RaiseFloor { to }), |_| Ok(())).await?;
            }
            self.timer
                .sleep(Duration::from_secs_f64((tombstones() as f64 / COPIES_A_SECOND as f64).min(1.0)))
                .await;
        }
        Ok(())
    }
}

impl Shard {
    fn background_work(&self, now: Timestamp, is_crowded: bool) -> (Vec<crate::api::Suspect>, Vec<Proposal>) {
        {
            let g = self.lock();
            if !g.serving {
                return (Vec::new(), Vec::new());
            }
        }
        let suspects = self.suspects(now.minus_micros(us(self.config.recover_after)), SUSPECTS_MAX);
        let mut g = self.lock();
        let g = &mut *g;
        if !g.serving || g.repl.is_frozen() {
            return (suspects, Vec::new());
        }
        let mut proposals = Vec::new();
        let floor = self.floor_to(g, now, is_crowded);
        if let Some(to) = floor.filter(|to| self.is_worth_an_entry(g, *to)) {
            proposals.push(self.propose_plain(g, Command::RaiseFloor { to }, Timestamp::MIN));
        }
        proposals.extend(self.raise_lease_limit(g));
        let ahead = us(self.config.lease_ahead);
        let have = g.repl.read_limit.max(g.limit_proposed);
        if (g.read_lately || g.read_leases.need_the_read_limit()) && have < now.plus_micros(ahead / 2) {
            let lease = Command::Lease { holder: self.node };
            proposals.push(self.propose_plain(g, lease, now.plus_micros(ahead)));
        }
        g.read_lately = false;
        if g.repl.newest > g.following.newest_seen {
            g.following.newest_seen = g.repl.newest;
            self.want_closed(g);
        }
        // F2: what can be told to replicas ends at the read limit.
        if now.minus_micros(us(self.config.closed_lag)) > g.repl.read_limit.max(g.limit_proposed) {
            if self.has_followers(g) && self.clock.monotonic_ns() < g.following.wanted_until_ns {
                proposals.push(self.propose_plain(g, Command::Close, now.plus_micros(ahead)));
            } else if let Some(epoch) = self.missing_mark(g).filter(|_| g.inflight.is_empty()) {
                proposals.push(self.propose_plain(g, Command::Admin(Admin::Quiet(epoch)), Timestamp::MIN));
            }
        }
        // Only while something was written that is not closed yet.
        let open = g.repl.newest > g.repl.closed.max(g.closed_logged);
        if open && self.closed_to_carry(g, us(self.config.close_step)) > Timestamp::MIN {
            proposals.push(self.propose_plain(g, Command::Close, Timestamp::MIN));
        }
        self.join_list(g);
        (suspects, proposals)
    }

    /// Under steady writes the floor could rise at every tick. It waits for a step of time, or of tombstones.
    fn is_worth_an_entry(&self, g: &Inner, floor: Timestamp) -> bool {
        floor >= g.repl.floor.plus_micros(us(self.config.floor_lag) / FLOOR_STEPS)
            || g.repl.tombstones.range(..=RecordKey::upto(floor)).nth(DROPPED_STEP).is_some()
    }

    /// R20: the next floor, if raising it drops something.
    fn floor_to(&self, g: &Inner, now: Timestamp, is_crowded: bool) -> Option<Timestamp> {
        let lag = if is_crowded { self.config.floor_lag_crowded } else { self.config.floor_lag };
        let to = now.minus_micros(us(lag));
        let mut droppable = g
            .repl
            .tombstones
            .range(..=RecordKey::upto(to))
            .filter(|(_, t)| t.keep.is_none())
            .map(|(k, _)| k.deadline);
        let first = droppable.next()?;
        let last = droppable.nth(DROPPED_MAX - 2).map_or(to, |d| d.max(first));
        (last > g.repl.floor).then_some(last)
    }
}
