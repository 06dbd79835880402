//! Reads of the past at a gateway that has lost its schema lease, for as long as a cluster setting allows (ADR 122).
//!
//!     with a lease    every second: is the catalog's version still ours? Then it is *verified* up to that read.
//!     the lease ends  logins and reads of the past go on, by the last catalog; all else fails at once
//!     the grace period ends, a new lease begins, or the process does: they stop
//!
//! Invariants
//!   CUT1  Without a lease nothing is served later than the grace period after the lease's end, by the monotonic clock
//!         and by the node's time, nor by a process that has not read the catalog under that lease, or a change
//!         of it that it was told of.
//!   CUT2  Such a read is at or below the timestamp up to which the catalog is verified, so it has the schema of its time.
//!   CUT3  It counts only if afterwards no replica that it may have read has been cleared since that timestamp. An index
//!         that is dropped elsewhere loses its old versions too, and replicas may hear of that before the gateway does.
//!         A replica whose node was heard meanwhile, and which does not say, counts as cleared.
//!
//! Failure: 57P03. Rights are those that were known last, which is why the setting is off by default.

use std::sync::Mutex;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{KeyRange, Timestamp, bank};
use isochrone_catalog::store::{decode_version, version_key};
use isochrone_kv::{Lock, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::database::{Database, lost_contact};
use crate::defaults::cluster;

/// A verification that takes longer is given up. The next one follows.
const VERIFY_WAIT_MAX: Duration = Duration::from_secs(2);

/// What a gateway notes while it has a lease.
#[derive(Default)]
pub(crate) struct Notes(Mutex<Noted>);

#[derive(Default, Clone, Copy)]
struct Noted {
    /// When the lease ends, by the monotonic clock.
    lease_end_ns: u64,
    /// The stamp of a catalog, and a timestamp at which it was still the newest.
    verified: (u64, Timestamp),
}

/// The state of a gateway that serves reads of the past without a lease.
#[derive(Clone, Copy, Debug)]
pub struct CutOff {
    /// No read may be later (CUT2).
    pub verified_to: Timestamp,
    /// What is left of the grace period.
    pub left: Duration,
    /// How often the lease had been lost before the one that has ended.
    losses: u64,
    /// When the reads began, by the monotonic clock.
    began_ns: u64,
}

impl CutOff {
    /// What a client is told at its login, and an operator on request.
    pub fn describe(&self) -> String {
        format!(
            "this node has lost contact with the cluster; for another {} s it serves reads AS OF SYSTEM TIME, with the \
             roles and privileges that it knew last",
            self.left.as_secs()
        )
    }
}

/// 57P03 for a read of the past that cannot be served.
pub fn refusal(why: &str) -> Error {
    Error::new(
        SqlState::CANNOT_CONNECT_NOW,
        format!("this node has lost contact with the cluster, and {why}"),
    )
}

impl Database {
    /// The value of [`cluster::GRACE_PERIOD`] that came with the catalog.
    pub(crate) fn grace_period(&self) -> Duration {
        cluster::grace_period(&self.catalog().defaults().cluster)
    }

    /// The lease has another end.
    pub(crate) fn note_lease(&self) {
        let now_ns = self.env().clock.monotonic_ns();
        let left_us = self.store().schema_lease().micros().saturating_sub(self.store().now().micros());
        lock(&self.schema.notes.0).lease_end_ns = now_ns.saturating_add(left_us.saturating_mul(1_000));
    }

    /// For how long the lease has been over, by the clock that says more. `None`: it runs.
    pub(crate) fn lease_over_for(&self) -> Option<Duration> {
        let lease = Some(self.store().schema_lease()).filter(|lease| *lease != Timestamp::MAX)?;
        let now = Some(self.store().now()).filter(|now| *now >= lease)?;
        let end_ns = lock(&self.schema.notes.0).lease_end_ns;
        let monotonic = Duration::from_nanos(self.env().clock.monotonic_ns().saturating_sub(end_ns));
        Some(monotonic.max(Duration::from_micros(now.micros() - lease.micros())))
    }

    /// Reads the catalog's version, if the grace period is on (CUT2).
    pub(crate) async fn verify_catalog(&self) -> Result<(), Error> {
        if self.grace_period().is_zero() {
            return Ok(());
        }
        let (catalog, key) = (self.catalog().current(), version_key());
        let mut txn = self.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        let Some(row) = self.timer().timeout(VERIFY_WAIT_MAX, txn.get(&key, Lock::None)).await else {
            return Ok(());
        };
        if decode_version(row.map_err(kv_error)?.as_ref())? == catalog.version {
            lock(&self.schema.notes.0).verified = (catalog.stamp, txn.read_ts());
            self.schema.past.note_version(catalog.version, txn.read_ts());
        }
        Ok(())
    }

    /// `None`: this gateway has a lease, or may serve nothing (CUT1).
    pub fn cut_off(&self) -> Option<CutOff> {
        let (over_for, grace_period) = (self.lease_over_for()?, self.grace_period());
        let is_endless = !grace_period.is_zero() && bank::has("stale-reads-never-end");
        let left = if is_endless { grace_period } else { grace_period.saturating_sub(over_for) };
        if left.is_zero() || self.store().out_of_service().is_some() {
            return None;
        }
        let (losses, complete_upto) = self.catalog().read_under_last_lease()?;
        let (stamp, verified) = lock(&self.schema.notes.0).verified;
        let verified_to = match stamp == self.catalog().stamp() {
            _ if bank::has("stale-read-outruns-its-catalog") => self.store().now(),
            true => verified.max(complete_upto),
            false => complete_upto,
        };
        Some(CutOff { verified_to, left, losses, began_ns: self.env().clock.monotonic_ns() })
    }

    /// [`Database::settle`] for what may be served without a lease. Gives the state in which it is.
    #[inline]
    pub async fn settle_or_cut_off(&self) -> Result<Option<CutOff>, Error> {
        if self.store().out_of_service().is_none() && self.is_settled() {
            return Ok(None);
        }
        match self.cut_off() {
            None => self.settle().await.map(|()| None),
            cut_off => Ok(cut_off),
        }
    }

    /// The newest timestamp at which the replicas within reach can answer for their parts of these ranges (CUT2). Fails if
    /// reads of them do not count, before or after they are made (CUT1, CUT3).
    pub async fn readable_when(&self, cut_off: &CutOff, ranges: &[KeyRange]) -> Result<Timestamp, Error> {
        let placement = self.store().placement().ok_or_else(|| lost_contact(self))?;
        let readable = placement.readable_within_reach(ranges, cut_off.verified_to, cut_off.began_ns).await;
        if self.catalog().losses() != cut_off.losses {
            let message = "could not serialize access: the node has regained contact with the cluster";
            return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message));
        }
        if !self.has_lease() && self.cut_off().is_none() {
            return Err(lost_contact(self));
        }
        let readable = readable
            .ok_or_else(|| refusal("its replicas of these tables have changed since, or are silent"))?;
        Ok(readable.min(cut_off.verified_to))
    }
}
