//! Looks at many keys at once, without waiting for their locks. See [`isochrone_kv::KvTxn::probe`].

use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::{StreamExt, TryStreamExt, iter};
use isochrone_base::Key;
use isochrone_kv::{Error, Probed};
use isochrone_shard::api::{self, LockIf, LockMode, LockedRow};

use super::Txn;
use super::context::Context;
use crate::coordinator::not_committed;

/// Requests that are under way at once; the others wait.
const REQUESTS_MAX: usize = 512;

impl Txn {
    pub(super) async fn probe_all(&mut self, keys: &[Key]) -> Result<Vec<Probed>, Error> {
        self.leave_shared_snapshot().await?;
        let mut own = Vec::with_capacity(keys.len());
        for key in keys {
            let written = self.writes.get(key)?;
            own.push(written.map(|value| if value.is_some() { Probed::Present } else { Probed::Freed }));
        }
        let requests = Vec::from_iter(keys.iter().zip(own).map(|(key, own)| probe(&self.cx, key, own)));
        iter(requests).buffered(REQUESTS_MAX).try_collect().await
    }
}

async fn probe(cx: &Context, key: &[u8], own: Option<Probed>) -> Result<Probed, Error> {
    if let Some(own) = own {
        return Ok(own);
    }
    let (client, (ts, uncertain_to)) = (&cx.coordinator.client, cx.present());
    let who = cx.who(ts, uncertain_to);
    let ask = |wait| client.lock_and_read(who, key, LockMode::Probe, LockIf::Absent, wait);
    // An idle shard answers about its locks, but does not read in the same request.
    let read = || cx.at_present(|who| client.get(who, key));
    let (locked, beside) = join(cx.coordinator.lock_attempts(Duration::ZERO, ask), read()).await;
    let (seen, at) = match locked {
        Ok(LockedRow::Newest(seen)) => (seen, ts),
        Ok(LockedRow::Unread(locked)) if !locked.waited => beside?,
        Ok(_) => read().await?,
        Err(api::Error::LockTimeout(_)) => return Ok(Probed::Locked),
        Err(error) => return Err(not_committed(error)),
    };
    Ok(if seen.is_some() { Probed::Present } else { Probed::Absent(at) })
}
