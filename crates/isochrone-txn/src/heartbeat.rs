//! Heartbeats of the coordinator, which keep recovery from treating a long commit as abandoned (R26).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::version::STAGING;
use isochrone_shard::api::PieceId;
use tokio::task::JoinHandle;

use crate::coordinator::Coordinator;

/// Tells the anchor's leaseholder again and again that the coordinator is at work, until it is dropped.
pub(crate) struct Heartbeat(JoinHandle<()>);

impl Heartbeat {
    pub(crate) fn begin(coordinator: &Arc<Coordinator>, anchor: PieceId) -> Heartbeat {
        Heartbeat::after(coordinator.config.heartbeat, coordinator, anchor)
    }

    fn after(mut pause: Duration, coordinator: &Arc<Coordinator>, anchor: PieceId) -> Heartbeat {
        let coordinator = coordinator.clone();
        let runtime = coordinator.runtime.clone();
        Heartbeat(runtime.spawn(async move {
            loop {
                coordinator.timer.sleep(std::mem::replace(&mut pause, coordinator.config.heartbeat)).await;
                if coordinator.config.version.has(STAGING) {
                    // A lost one is made good by the next.
                    let _heard = coordinator.client.alive(anchor.clone()).await;
                }
            }
        }))
    }

    /// Runs a commit with heartbeats. Most are over before the first is due, and need no task for them.
    pub(crate) async fn during<F: Future>(
        coordinator: &Arc<Coordinator>,
        anchor: PieceId,
        mut commit: Pin<&mut F>,
    ) -> F::Output {
        tokio::select! {
            biased;
            outcome = &mut commit => return outcome,
            () = coordinator.timer.sleep(coordinator.config.heartbeat) => {}
        }
        let _heartbeat = Heartbeat::after(Duration::ZERO, coordinator, anchor);
        commit.await
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.0.abort();
    }
}
