//! A session under overload: its transactions wait for admission, and repeated refusals are delayed.

use std::time::Duration;

use isochrone_sched::{Admitted, Wait};

use super::context::SessionContext;

/// Least and most of the delay in [`Admission::back_off`].
const REFUSAL_DELAY: (Duration, Duration) = (Duration::from_millis(4), Duration::from_millis(500));

#[derive(Default)]
pub(crate) struct Admission {
    pub admitted: Admitted,
    /// How long the next refusal for memory or overload is held back.
    refusal_delay: Duration,
}

impl Admission {
    /// A statement was not refused.
    pub fn relax(&mut self) {
        self.refusal_delay /= 2;
    }

    /// Delays the answer to a session that is refused for memory or overload again and again: clients that retry at once would take the
    /// processors from the work that fits. The first refusal is answered at once.
    pub async fn back_off(&mut self, ctx: &SessionContext) {
        let next = (self.refusal_delay * 8).clamp(REFUSAL_DELAY.0, REFUSAL_DELAY.1);
        let delay = std::mem::replace(&mut self.refusal_delay, next);
        if !delay.is_zero() {
            let _wait = ctx.activity.waits_for(Wait::Retry);
            tokio::select! {
                biased;
                () = ctx.cancel.asked() => {}
                () = ctx.db.timer().sleep(delay) => {}
            }
        }
    }
}
