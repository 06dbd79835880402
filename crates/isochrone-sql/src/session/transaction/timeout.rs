//! `transaction_timeout`. Its timer runs from a transaction's start until it commits or is rolled back whole.

use std::sync::PoisonError;

use isochrone_base::sync::lock;
use isochrone_catalog::settings::Settings;
use isochrone_sched::CancelHandle;

use super::Transaction;
use crate::session::deadline::Deadline;

impl Transaction {
    /// Starts the timer, if there is a limit and it does not run yet.
    #[inline]
    pub(super) fn start_timer(&self, settings: &Settings) {
        if let Some(limit) = settings.transaction_timeout() {
            lock(&self.deadline)
                .get_or_insert_with(|| Deadline::after(&self.ctx, limit, CancelHandle::time_out_transaction));
        }
    }

    #[inline]
    pub(super) fn stop_timer(&mut self) {
        *self.deadline.get_mut().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// After a change of settings. As in PostgreSQL, only 0 changes a timer that runs.
    pub fn follow_timeout(&self, settings: &Settings) {
        if settings.transaction_timeout().is_none() {
            *lock(&self.deadline) = None;
        } else if !self.is_idle() && !self.has_failed() {
            self.start_timer(settings);
        }
    }
}
