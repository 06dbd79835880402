//! The timers of `statement_timeout` and `transaction_timeout`.

use std::time::Duration;

use isochrone_sched::CancelHandle;

use super::context::SessionContext;

/// It runs in a task of its own, so that it reaches work that never waits. Dropping it stops it.
pub(crate) struct Deadline(tokio::task::JoinHandle<()>);

impl Deadline {
    pub fn after(
        ctx: &SessionContext,
        limit: Duration,
        expire: impl FnOnce(&CancelHandle) + Send + 'static,
    ) -> Deadline {
        let (cancel, timer) = (ctx.cancel.clone(), ctx.db.timer().sleep(limit));
        Deadline(tokio::spawn(async move {
            timer.await;
            expire(&cancel);
        }))
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        self.0.abort();
    }
}
