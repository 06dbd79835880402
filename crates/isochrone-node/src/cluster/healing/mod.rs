//! Detects damaged data and restores it from other replicas (ADR 16).
//!
//!     witness   peers remember how far a node's log was: an old copy of it does not vote
//!     scrub     replicas are read and compared
//!     stalls    why a shard waits for a missing voter
//!     recover   the last resort, when a majority is lost
//!
//! All replicas of a node share one log and one tree, so damage is the whole node's. It gives its leaderships away, asks the others
//! whether they can do without it, and starts again with both set aside (`crate::quarantine`). Its replicas
//! are then in vote recovery (C9 of the crate consensus) until their leaders have refilled them.
//!
//! How it fails: a damaged node that holds the only replica of a shard, or whose peers are not all whole, goes on as it is. Reads that
//! meet the damage fail.

mod recover;
mod scrub;
pub(super) mod stalls;
pub(super) mod witness;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use isochrone_base::{NodeId, bank};
use isochrone_env::Env;
use isochrone_kv::Error;
use isochrone_placement::{Health, leave_no_gap};
use isochrone_storage::Engine;
use isochrone_wal::{LogReader, Position};
use tokio::sync::SetOnce;

use self::witness::Witnesses;
use super::background::{on_disk, tried};
use super::calls::Call;
use super::members::freshest;
use super::{Cluster, SILENT_AFTER};
use crate::datadir::{self, Flag};

/// A disk is nearly full when less than a fiftieth of it is free, within these bounds. Smaller disks than four times the lower one
/// have no room for a reserve.
const RESERVE_BYTES: (u64, u64) = (256 << 20, 2 << 30);

/// What a node knows of its own storage.
pub(crate) struct Healing {
    pub(super) dir: PathBuf,
    engine: Arc<dyn Engine>,
    log: LogReader,
    witnesses: Mutex<Witnesses>,
    /// It started with its replicas in vote recovery.
    in_vote_recovery: bool,
    /// It has once lost more than the end of its log.
    amnesic: bool,
    /// It may have lost writes, and is not yet known to hold all its replicas again.
    refilling: AtomicBool,
    damage: OnceLock<String>,
    is_full: AtomicBool,
    most_are_full: AtomicBool,
    restart: SetOnce<String>,
}

impl Healing {
    /// `log_end`: where the log ended when it was opened.
    pub(crate) fn new(
        env: &Env,
        dir: PathBuf,
        engine: Arc<dyn Engine>,
        (log, log_end): (LogReader, Position),
        in_vote_recovery: bool,
        amnesic: bool,
    ) -> Healing {
        let gates = engine.version().has(isochrone_base::version::PLACEMENT);
        Healing {
            witnesses: Mutex::new(Witnesses::read(env, &dir, log_end, gates)),
            dir,
            engine,
            log,
            in_vote_recovery,
            amnesic,
            refilling: AtomicBool::new(in_vote_recovery && (amnesic || !bank::has("lost-shard-not-missed"))),
            damage: OnceLock::new(),
            is_full: AtomicBool::new(false),
            most_are_full: AtomicBool::new(false),
            restart: SetOnce::new(),
        }
    }

    pub(super) fn most_are_full(&self) -> bool {
        self.most_are_full.load(Ordering::Relaxed)
    }
}

impl Cluster {
    /// How this node is.
    pub(crate) fn health(&self) -> Health {
        let Healing { is_full, damage, .. } = &self.healing;
        let is_unfit = self.liveness.draining()
            || self.clocks.is_out()
            || self.drains_for_slowness()
            || damage.get().is_some();
        match is_full.load(Ordering::Relaxed) {
            true => Health::Full,
            false if is_unfit || self.local.shards().has_stopped() => Health::Draining,
            false => Health::Live,
        }
    }

    /// What is damaged here, if something is.
    pub fn damage(&self) -> Option<&String> {
        self.healing.damage.get()
    }

    /// Is set, with the reason, when the node has to start again to heal.
    pub fn restart(&self) -> &SetOnce<String> {
        &self.healing.restart
    }

    /// Records that this node's data is damaged, which starts its healing.
    pub fn found_damage(&self, what: String) {
        if self.healing.damage.set(what).is_ok() {
            tracing::error!(what = self.damage(), "this node's data is damaged");
            metrics::counter!("isochrone_damage_total").increment(1);
        }
    }

    /// One at a time: of several damaged nodes the lowest first. A node between two parts of a copy lacks a
    /// replica too.
    pub(super) fn lets_refill(&self, other: NodeId) -> bool {
        !self.healing.refilling.load(Ordering::Acquire)
            && self.local.shards().interrupted().is_empty()
            && (self.damage().is_none() || other < self.identity.node)
    }

    /// Looks at disk and engine.
    pub(super) async fn heal(&self) -> Result<(), Error> {
        let healing = &self.healing;
        if let Some((free, total)) =
            self.env.disk.space(&healing.dir).filter(|(_, total)| *total >= 4 * RESERVE_BYTES.0)
        {
            let was_full = healing.is_full.load(Ordering::Relaxed);
            // Twice the reserve ends it: replicas do not go to and fro.
            let is_full = free < (total / 50).clamp(RESERVE_BYTES.0, RESERVE_BYTES.1) << u8::from(was_full);
            if healing.is_full.swap(is_full, Ordering::Relaxed) != is_full {
                tracing::warn!(
                    free,
                    "this node's disk {}",
                    if is_full { "is nearly full" } else { "has room again" }
                );
            }
        }
        let live = if self.local.is_alone() { BTreeSet::from([self.identity.node]) } else { self.live() };
        let full = self.witnesses().full.intersection(&live).count()
            + usize::from(healing.is_full.load(Ordering::Relaxed));
        healing.most_are_full.store(2 * full > live.len(), Ordering::Relaxed);

        tried("reporting stalled shards", self.report_stalls().await);
        healing.engine.stats().damage.into_iter().for_each(|what| self.found_damage(what));
        let Some(what) = self.damage().filter(|_| self.places()) else { return Ok(()) };
        let groups: Vec<_> = self.local.shards().list().into_iter().map(|s| s.members).collect();
        if groups.iter().any(|members| members.voters.len() < 3) {
            return Ok(());
        }
        let others: BTreeSet<NodeId> =
            groups.iter().flat_map(|m| m.voting()).filter(|n| *n != self.identity.node).collect();
        let answers = self.order_all(Vec::from_iter(others), &Call::MayRefill, SILENT_AFTER).await;
        if answers.iter().all(|(_, answer)| *answer == Ok(true)) {
            self.give_away_if_unfit().await;
            self.set_flags(&[Flag::Damaged]).await?;
            let _the_first_reason = healing.restart.set(what.clone());
        }
        Ok(())
    }

    pub(super) async fn set_flags(&self, flags: &'static [Flag]) -> Result<(), Error> {
        let (env, dir) = (self.env.clone(), self.healing.dir.clone());
        on_disk(move || flags.iter().try_for_each(|flag| datadir::set_flag(&env, &dir, *flag, true))).await
    }

    /// Is every shard here that counts this node as a member? Any lost write may have held all that the node
    /// knew of a shard, so the leaders of the whole key space are asked.
    pub(crate) async fn is_refilled(&self) -> bool {
        if !self.healing.refilling.load(Ordering::Acquire) {
            return true;
        }
        let Ok(services) = self.services() else { return false };
        let all = freshest(services.leading_replicas().await.unwrap_or_default());
        let Ok(groups) = self.groups.status().await else { return false };
        let is_here =
            |shard| groups.get(shard).is_some_and(|g| g.votes && !g.recovering && !g.members.is_empty());
        let is_refilled = leave_no_gap(all.values().flat_map(|r| &r.ranges))
            && all.iter().all(|(shard, r)| is_here(shard) || !r.members.contains(self.identity.node));
        self.healing.refilling.store(!is_refilled, Ordering::Release);
        is_refilled
    }
}
