//! Schedules recurring background tasks.

use std::time::Duration;

use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use crate::Jobs;

/// The waits between the runs of a background task.
#[derive(Clone, Copy)]
pub struct Schedule {
    /// The shortest wait, even after [`Jobs::wake`].
    pub least: Duration,
    /// The wait after a run that failed or has left work.
    pub busy: Duration,
    /// The wait after any other run.
    pub idle: Duration,
}

impl Schedule {
    /// For tasks that must read the store to find work.
    pub const STORED: Schedule = Schedule {
        least: Duration::from_secs(4),
        busy: Duration::from_secs(4),
        idle: Duration::from_secs(64),
    };
}

impl Jobs {
    /// Tells the background tasks of this gateway that there may be new work.
    pub fn wake(&self) {
        self.changed.send_replace(());
    }

    /// Runs what `next` returns, until that is `None`. Each run says whether it has left work.
    pub fn repeat(
        &self,
        schedule: Schedule,
        next: impl Fn() -> Option<BoxFuture<'static, Result<bool, Error>>> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let (timer, mut changed) = (self.env.timer.clone(), self.changed.subscribe());
        Box::pin(async move {
            while let Some(run) = next() {
                changed.mark_unchanged();
                let is_busy = run.await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "a background task failed and will be retried");
                    true
                });
                let wait = if is_busy { schedule.busy } else { schedule.idle };
                timer.sleep(schedule.least).await;
                tokio::select! {
                    biased;
                    Ok(()) = changed.changed() => {}
                    () = timer.sleep(wait.saturating_sub(schedule.least)) => {}
                }
            }
        })
    }
}
