//! Leases at the sequencer: their clock, their deadlines, and the requests that change them.
//!
//! The lease clock counts the time for which sequencers were at work, and every entry logs it. A new leader goes on
//! from there. So a lease outlasts an outage, and leaders that keep changing do not keep it alive for ever.
//!
//! Invariant ET3: a lease ends by itself no sooner than its time to live after its last grant or renewal was sent.
//! Both are entries, an expiry is one too, and the lease clock is never faster than a leader's monotonic clock.

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::{KeyRange, bank};
use isochrone_kv::sequence::Rows;

use super::rows::{self, Lease, State, Unfinished};
use super::writer::Writer;
use crate::error::{Error, Result};
use crate::messages::{
    LeaseGrantRequest, LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Permission,
};

/// The shortest and the longest time to live, in seconds. A shorter one would not outlast an election.
const TTL_MIN: i64 = 2;
const TTL_MAX: i64 = 9_000_000_000;
/// Leases at a time. The leader has the deadline of each in memory.
const LEASES_MAX: i64 = 1_000_000;
/// The clock stands still for so long under a new leader, so that clients can find it.
const GRACE: Duration = Duration::from_secs(1);
/// A longer pause of the leader counts as this: no renewal could be served meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The sequencer's memory of leases.
#[derive(Default)]
pub(super) struct Leases {
    /// The deadline and the id of each.
    deadlines: BTreeSet<(i64, i64)>,
    /// The lease clock, and the monotonic time up to which it has counted.
    clock: Duration,
    counted_to: Duration,
}

impl Leases {
    pub(super) fn load(rows: &dyn Rows, state: &State, now: Duration) -> Result<Leases> {
        let (mut deadlines, mut revoked) = (BTreeSet::new(), None);
        match &state.unfinished {
            Some(Unfinished::Revoke(range)) => revoked = Some(rows::number_in(&range.start)?),
            Some(Unfinished::Delete(_)) | None => {}
            Some(Unfinished::Wipe(_)) => return Ok(Leases::at(state.clock_ms, now, deadlines)),
        }
        for row in rows.scan(&KeyRange::prefix(&[rows::LEASE])) {
            let (key, value) = row?;
            let id = rows::number_in(&key)?;
            if Some(id) != revoked {
                deadlines.insert((Lease::decode(value)?.deadline_ms, id));
            }
        }
        Ok(Leases::at(state.clock_ms, now, deadlines))
    }

    fn at(clock_ms: i64, now: Duration, deadlines: BTreeSet<(i64, i64)>) -> Leases {
        Leases { deadlines, clock: Duration::from_millis(clock_ms as u64), counted_to: now + GRACE }
    }

    /// Moves the clock on, if it `runs`. Returns its time.
    pub(super) fn advance(&mut self, now: Duration, runs: bool) -> i64 {
        if runs {
            self.clock += now.saturating_sub(self.counted_to).min(PAUSE_MAX);
        }
        self.counted_to = self.counted_to.max(now);
        self.clock.as_millis() as i64
    }

    /// The lease that ends next, and in how long.
    pub(super) fn next_end(&self) -> Option<(i64, Duration)> {
        let (deadline_ms, id) = self.deadlines.first()?;
        Some((*id, Duration::from_millis(*deadline_ms as u64).saturating_sub(self.clock)))
    }

    pub(super) fn clear(&mut self) {
        self.deadlines.clear();
    }

    /// Gives a lease its whole time from now.
    pub(super) fn set(&mut self, w: &mut Writer, id: i64, ttl: i64, before: Option<Lease>) {
        // The clock is rounded down, so one millisecond is added.
        let lease = Lease { ttl, deadline_ms: w.state.clock_ms + ttl.clamp(0, TTL_MAX) * 1_000 + 1 };
        match before {
            Some(before) => drop(self.deadlines.remove(&(before.deadline_ms, id))),
            None => w.state.leases += 1,
        }
        self.deadlines.insert((lease.deadline_ms, id));
        if before.is_none() || !bank::has("renewal-not-logged") {
            w.draft.put(rows::numbered(rows::LEASE, id), lease.encode());
        }
    }

    pub(super) fn grant(&mut self, w: &mut Writer, request: &LeaseGrantRequest) -> Result<LeaseResponse> {
        let (id, ttl) = (request.id, request.ttl.max(TTL_MIN));
        w.make_room(1)?;
        if ttl > TTL_MAX {
            return Err(Error::TTL_TOO_LARGE);
        }
        if Lease::read(w.draft, id)?.is_some() {
            return Err(Error::LEASE_EXISTS);
        }
        if w.state.leases >= LEASES_MAX {
            return Err(Error::limit(format_args!("there may be {LEASES_MAX} leases")));
        }
        self.set(w, id, ttl, None);
        Ok(LeaseResponse { header: None, id, ttl })
    }

    /// A lease that is gone has a time to live of 0.
    pub(super) fn renew(&mut self, w: &mut Writer, id: i64) -> Result<LeaseResponse> {
        w.check_keys_of(id, Permission::WRITE)?;
        let lease = Lease::read(w.draft, id)?;
        lease.into_iter().for_each(|before| self.set(w, id, before.ttl, lease));
        Ok(LeaseResponse { header: None, id, ttl: lease.map_or(0, |lease| lease.ttl) })
    }

    /// Begins to delete the keys of a lease. That may take further steps.
    pub(super) fn revoke(&mut self, w: &mut Writer, id: i64) -> Result<()> {
        let lease = Lease::read(w.draft, id)?.ok_or(Error::LEASE_NOT_FOUND)?;
        w.check_keys_of(id, Permission::WRITE)?;
        w.state.unfinished = Some(Unfinished::Revoke(KeyRange::prefix(&rows::numbered(rows::ATTACHED, id))));
        w.step()?;
        self.deadlines.remove(&(lease.deadline_ms, id));
        Ok(())
    }
}

impl Writer<'_> {
    /// A lease that is gone has a time to live of -1.
    pub(super) fn time_to_live(
        &mut self,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        let mut response = LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() };
        let Some(lease) = Lease::read(self.draft, request.id)? else { return Ok(response) };
        response.ttl = (lease.deadline_ms - 2 - self.state.clock_ms).max(0) / 1_000;
        response.granted_ttl = lease.ttl;
        if request.keys {
            self.check_keys_of(request.id, Permission::READ)?;
            let prefix = rows::numbered(rows::ATTACHED, request.id);
            for row in self.draft.scan(&KeyRange::prefix(&prefix)) {
                let key = row?.0.slice(prefix.len()..);
                self.allowance.hold(key.len() + size_of_val(&key))?;
                response.keys.push(key);
            }
        }
        Ok(response)
    }
}
