//! A statement from its first step to its last: one deadline, and one way to break it off.
//!
//! Invariants
//!   DL1  `statement_timeout` counts once, from when the statement arrives: no wait, retry or phase begins it anew.
//!   DL2  What is broken off (cancel, timeout) ends at its next wait, whatever it waits for, with 57014. Work that never waits
//!        looks at the flag by itself ([`isochrone_types::Interrupt`]).
//!   DL3  57014 means that nothing was committed. A COMMIT that is under way gets [`COMMIT_PATIENCE`]; if its outcome is not
//!        known then, the client hears just that (40003), and the commit goes on.
//!
//! COPY FROM STDIN is one statement from its first byte to its last.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use isochrone_base::memory::OutOfMemory;
use isochrone_kv::BoxFuture;
use isochrone_types::{Error, SqlState};

use super::{CancelHandle, Session};

/// How much longer than its statement may last a COMMIT is waited for.
pub(super) const COMMIT_PATIENCE: Duration = Duration::from_millis(200);

impl CancelHandle {
    /// A statement begins: what was asked before does not concern it. Gives its number.
    fn begin(&self) -> u64 {
        let mut number = self.statement.lock().expect("no panic while the lock is held");
        *number += 1;
        self.by_timeout.store(false, Ordering::Release);
        *self.by_memory() = None;
        self.asked.clear();
        // Either `terminate` asks after this, or its word is seen here.
        fence(Ordering::SeqCst);
        if self.terminated.load(Ordering::Acquire) {
            self.asked.ask();
        }
        *number
    }

    /// The time of this statement is up.
    fn time_out(&self, statement: u64) {
        let number = self.statement.lock().expect("no panic while the lock is held");
        if *number != statement {
            return;
        }
        self.by_timeout.store(true, Ordering::Release);
        self.asked.ask();
        drop(number);
        self.notify.notify_waiters();
    }

    fn by_memory(&self) -> MutexGuard<'_, Option<OutOfMemory>> {
        self.by_memory.lock().expect("no panic while the lock is held")
    }

    /// Ends the running statement with 53200, unless it is committing.
    pub(crate) fn out_of_memory(&self, overrun: OutOfMemory) {
        let _same_statement = self.statement.lock().expect("no panic while the lock is held");
        if self.shields.load(Ordering::Relaxed) == 0 {
            *self.by_memory() = Some(overrun);
            self.cancel();
        }
    }

    /// Was the statement broken off by anything but its own deadline?
    pub(super) fn is_requested(&self) -> bool {
        self.is_asked() && !self.by_timeout.load(Ordering::Acquire)
    }

    /// Gives an error that only says "interrupted" its reason.
    pub(super) fn explain(&self, e: Error) -> Error {
        if self.is_asked() && e.sqlstate == SqlState::QUERY_CANCELED { self.error() } else { e }
    }

    pub(super) fn why(&self) -> &'static str {
        if self.by_timeout.load(Ordering::Acquire) { "statement timeout" } else { "user request" }
    }

    /// 57014, with the reason; 53200 for lack of memory; 57P01 for a session that is to end.
    pub(super) fn error(&self) -> Error {
        if self.terminated.load(Ordering::Acquire) {
            let text = "terminating connection due to administrator command";
            return Error::new(SqlState::ADMIN_SHUTDOWN, text);
        }
        if let Some(overrun) = *self.by_memory() {
            return overrun.into();
        }
        Error::new(SqlState::QUERY_CANCELED, format!("canceling statement due to {}", self.why()))
    }

    /// DL3: 40003, with the reason.
    pub(super) fn unknown(&self) -> Error {
        let text =
            format!("canceling statement due to {} while its transaction is being committed", self.why());
        Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text)
            .with_detail("The commit goes on; whether it succeeds is not known yet.")
            .with_hint("Check whether the transaction's effects are there before repeating it.")
    }

    /// Runs work unless it is broken off (DL2). What runs under a [`CancelHandle::shield`] is not dropped.
    pub(super) async fn guard<R>(&self, work: impl Future<Output = Result<R, Error>>) -> Result<R, Error> {
        let mut work = pin!(work);
        let mut asked = pin!(self.asked());
        let mut broken = false;
        let result = poll_fn(|cx| {
            if let Poll::Ready(result) = work.as_mut().poll(cx) {
                return Poll::Ready(result);
            }
            broken = broken || asked.as_mut().poll(cx).is_ready();
            match broken && self.shields.load(Ordering::Relaxed) == 0 {
                true => Poll::Ready(Err(self.error())),
                false => Poll::Pending,
            }
        })
        .await;
        // Not run again, it did nothing either.
        result.map_err(|e| {
            match self.is_asked() && (e.sqlstate == SqlState::QUERY_CANCELED || e.is_retryable()) {
                true => self.error(),
                false => e,
            }
        })
    }

    /// As [`CancelHandle::guard`], under a shield as well.
    pub(super) async fn guard_always<R>(
        &self,
        work: impl Future<Output = Result<R, Error>>,
    ) -> Result<R, Error> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.asked() => Err(self.error()),
        }
    }

    /// As long as this lives, the work that holds it ends by itself when it is broken off.
    pub(super) fn shield(self: &Arc<CancelHandle>) -> Shield {
        self.shields.fetch_add(1, Ordering::Relaxed);
        Shield(self.clone())
    }
}

/// See [`CancelHandle::shield`].
pub(super) struct Shield(Arc<CancelHandle>);

impl Drop for Shield {
    fn drop(&mut self) {
        self.0.shields.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The timer of a statement, which ends with it.
pub(super) struct Deadline(tokio::task::JoinHandle<()>);

impl Drop for Deadline {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Session {
    /// DL1: a statement begins. It ends with [`Session::end_statement`].
    pub(super) fn begin_statement(&mut self) {
        // The last one may have been dropped inside a routine.
        self.set_definer(None);
        self.statement_time = self.db.now();
        self.shared.log.acted.store(false, Ordering::Relaxed);
        let number = self.cancel.begin();
        // In a task of its own, so that it reaches work that never waits.
        self.deadline = self.settings.statement_timeout().map(|limit| {
            let (cancel, timer) = (self.cancel.clone(), self.db.timer().sleep(limit));
            Deadline(tokio::spawn(async move {
                timer.await;
                cancel.time_out(number);
            }))
        });
    }

    pub(super) fn end_statement(&mut self) {
        self.deadline = None;
    }

    /// COPY FROM STDIN waits for its client: resolves with the reason when the statement is broken off.
    pub fn copy_end(&self) -> BoxFuture<'static, Error> {
        let cancel = self.cancel.clone();
        Box::pin(async move {
            cancel.asked().await;
            cancel.error()
        })
    }
}
