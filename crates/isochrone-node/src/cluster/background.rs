//! A node's background tasks for placement and healing. Each has its own loop, so none waits for another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_kv::Error;
use isochrone_net::BoxFuture;

use super::Cluster;
use super::liveness::support::{EXTEND_EVERY, Support};
use super::placement::traffic::PERIOD;
use super::quiet::CLOSE_EVERY;

/// The interval of background tasks that requests may wait for.
pub(super) const OFTEN: Duration = Duration::from_millis(100);
/// The interval of the other background tasks.
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Logs the failure of a background task, which tries again in its next round.
pub(super) fn tried<T>(what: &str, result: Result<T, Error>) -> Option<T> {
    result.inspect_err(|error| tracing::debug!(%error, "{what}: tried again")).ok()
}

impl Cluster {
    /// The loops, to be run as tasks for as long as the node takes part in its cluster.
    pub fn background_tasks(self: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
        let (a, b, c, d, e) = (self.clone(), self.clone(), self.clone(), self.clone(), self.clone());
        vec![
            Box::pin(async move { a.keep_witnesses().await }),
            Box::pin({
                let this = self.clone();
                async move { this.mesh.watch(&this).await }
            }),
            Box::pin(async move { b.control().await }),
            Box::pin(async move { c.keep_sizes().await }),
            Box::pin(async move { d.scrub().await }),
            Box::pin(async move {
                let mut told = BTreeMap::new();
                loop {
                    e.env.timer.tick(OFTEN).await;
                    e.announce_routes(&mut told);
                }
            }),
            self.every(OFTEN, |this| async move { this.locate(this.router.take_stale_keys()).await }),
            Box::pin(self.clone().drive_merges()),
            self.every(PERIOD, |this| async move { this.end_period() }),
            self.every(OFTEN, |this| async move {
                if this.version().has(isochrone_base::version::CONCURRENCY) {
                    this.router.observer.probe(|node| this.is_fenced(node), &this.mesh.delayed_nodes()).await;
                }
            }),
            self.every(OFTEN, |this| async move { this.review_hubs() }),
            self.every(
                OFTEN,
                |this| async move { _ = tried("enabling promises", this.enable_promises().await) },
            ),
            Box::pin(self.clone().fence_predecessors()),
            self.every(EXTEND_EVERY, |this| async move {
                this.note_cut_off();
                Support(&this).extend().await
            }),
            self.every(SECOND, |this| async move {
                _ = tried("recording the ends of leases", this.liveness.record_ends().await)
            }),
            Box::pin(self.clone().reclaim_locks()),
            Box::pin(self.clone().revoke_read_leases()),
            Box::pin(self.clone().renew_global_leases()),
            self.every(CLOSE_EVERY, |this| async move {
                _ = tried("closing quiet shards", this.close_quiet().await)
            }),
            self.every(SECOND / 2, |this| async move { this.wake_with_unfit() }),
            Box::pin(self.clone().release_orphans()),
            Box::pin(self.clone().request_lock_checks()),
            Box::pin(self.clone().keep_giving_away()),
            self.every(
                SECOND,
                |this| async move { _ = tried("removing replicas", this.retire_replicas().await) },
            ),
            self.every(SECOND, |this| async move {
                _ = tried("becoming a single node", this.become_alone().await)
            }),
            self.every(SECOND, |this| async move { _ = tried("healing", this.heal().await) }),
            self.every(
                2 * SECOND,
                |this| async move { _ = tried("reading the settings", this.policy().await) },
            ),
        ]
    }

    fn every<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Cluster>,
        pause: Duration,
        task: fn(Arc<Cluster>) -> F,
    ) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            loop {
                this.env.timer.tick(pause).await;
                task(this.clone()).await;
            }
        })
    }

    /// Gives work up after a time.
    pub async fn within<T>(
        &self,
        wait_max: Duration,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.env.timer.sleep(wait_max) => Err(Error::Unavailable(format!("not done within {wait_max:?}"))),
        }
    }
}

/// Runs work on files or the engine.
pub(super) async fn on_disk<T: Send + 'static, E: ToString>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Error> {
    crate::blocking(|| work().map_err(|e| e.to_string())).await.and_then(|done| done).map_err(Error::Stopped)
}

/// The store loop has not answered.
pub(super) fn ended<E>(_: E) -> Error {
    Error::Unavailable("the store loop has ended".into())
}
