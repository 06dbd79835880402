//! A claim gives a row of `state` one user in the cluster at a time.
//!
//! It counts while its node holds the token and keeps the lease under which it was taken. A node that is cut off may still
//! believe in a claim that another has taken: what must not be done twice is checked in the transaction that does it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_u64};
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Jobs;
use crate::state::{self, Space};

/// Between two looks at a claim of another node, which does not announce its release.
const REMOTE_POLL: Duration = Duration::from_millis(50);
/// Between two looks at a claim that is held here, since another node may have taken it over.
const TAKEOVER_POLL: Duration = Duration::from_secs(1);

/// Given back when it is dropped.
pub struct Claim {
    jobs: Arc<Jobs>,
    key: Key,
    token: u64,
    pid: i32,
    row: Mutex<Bytes>,
}

/// Node and session of who holds the claim in this row, if it counts.
async fn holder_in(jobs: &Jobs, row: Option<Bytes>) -> Result<Option<(u32, i32)>, Error> {
    let Some(mut r) = row.map(Reader::new) else { return Ok(None) };
    let (node, epoch, pid, token) = (r.u32()?, r.u64()?, r.u32()?, r.u64()?);
    let counts = if node == jobs.store().node().0 {
        lock(&jobs.claims).contains_key(&token)
    } else {
        jobs.store()
            .nodes()
            .await
            .map_err(kv_error)?
            .iter()
            // A node that was alone has lost nothing by taking its first lease.
            .any(|n| n.node.0 == node && (n.live && n.epoch == epoch.max(1) || (n.epoch, epoch) == (0, 0)))
    };
    Ok(counts.then_some((node, pid as i32)))
}

/// Node and session of who uses the row with this key.
pub async fn holder(jobs: &Jobs, of: &[u8]) -> Result<Option<(u32, i32)>, Error> {
    holder_in(jobs, state::get(jobs.store(), &Space::Claim.key(of)).await?).await
}

/// Resolves when the claim on the row with this key may have been released.
pub async fn released(jobs: &Jobs, of: &[u8]) {
    let key = Space::Claim.key(of);
    let is_held_here = || lock(&jobs.claims).values().any(|held| *held == key);
    if is_held_here() {
        jobs.timer().timeout(TAKEOVER_POLL, jobs.claim_released.until(|| !is_held_here())).await;
    } else {
        jobs.timer().sleep(REMOTE_POLL).await;
    }
}

async fn remove(jobs: &Jobs, key: &[u8], row: &Bytes) -> Result<(), Error> {
    state::update(jobs.store(), key, |now| Ok(now.filter(|now| now != row))).await
}

/// Removes the claims that do not count. Other nodes cannot tell that of this node's.
pub async fn sweep(jobs: &Jobs) -> Result<(), Error> {
    for (of, row) in Space::Claim.rows(jobs.store(), &[]).await? {
        if holder_in(jobs, Some(row.clone())).await?.is_none() {
            remove(jobs, &Space::Claim.key(of), &row).await?;
        }
    }
    Ok(())
}

impl Claim {
    /// Claims the row with this key for a session. 55006, with `what` in the message, if another has it.
    pub async fn take(jobs: &Arc<Jobs>, of: &[u8], pid: i32, what: &str) -> Result<Claim, Error> {
        let (store, key, token) = (jobs.store(), Space::Claim.key(of), jobs.env.random.next_u64());
        let in_use = |by: &str| Error::new(SqlState::OBJECT_IN_USE, format!("{what} is active{by}"));
        let seen = state::get(store, &key).await?;
        if let Some((node, pid)) = holder_in(jobs, seen.clone()).await? {
            return Err(in_use(&format!(" for PID {pid} on node {node}")));
        }
        lock(&jobs.claims).insert(token, key.clone());
        let claim = Claim { jobs: jobs.clone(), key, token, pid, row: Mutex::default() };
        let row = claim.present_row();
        *lock(&claim.row) = row.clone();
        let take = |now: Option<Bytes>| {
            if now.is_none() || now == seen { Ok(Some(row.clone())) } else { Err(in_use("")) }
        };
        state::update(store, &claim.key, take).await?;
        Ok(claim)
    }

    fn present_row(&self) -> Bytes {
        let (store, mut row) = (self.jobs.store(), Vec::new());
        [store.node().0.into(), store.lease_epoch(), self.pid as u64, self.token]
            .into_iter()
            .for_each(|n| put_u64(&mut row, n));
        row.into()
    }

    /// Makes it count again if the node has a new lease. 55006 if another has taken it in between.
    pub async fn renew(&self) -> Result<(), Error> {
        let (old, new) = (lock(&self.row).clone(), self.present_row());
        if old != new {
            let renew = |now: Option<Bytes>| match now.is_none_or(|now| now == old || now == new) {
                true => Ok(Some(new.clone())),
                false => Err(Error::new(
                    SqlState::OBJECT_IN_USE,
                    "another session took over while this node was cut off",
                )),
            };
            state::update(self.jobs.store(), &self.key, renew).await?;
            *lock(&self.row) = new;
        }
        Ok(())
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        lock(&self.jobs.claims).remove(&self.token);
        self.jobs.claim_released.notify();
        let (jobs, key, row) = (self.jobs.clone(), self.key.clone(), lock(&self.row).clone());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                if remove(&jobs, &key, &row).await.is_err() {
                    jobs.wake();
                }
            });
        }
    }
}
