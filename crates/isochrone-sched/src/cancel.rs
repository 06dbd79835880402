//! Cancellation of a statement: by its client, by its timeout, for lack of memory, or because the session ends.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use isochrone_base::memory::OutOfMemory;
use isochrone_types::{Error, Interrupt, SqlState};
use tokio::sync::Notify;

/// Breaks off the running statement of a session.
#[derive(Default, Debug)]
pub struct CancelHandle {
    asked: Interrupt,
    /// It was `statement_timeout` that asked.
    by_timeout: AtomicBool,
    /// It was the lack of memory.
    by_memory: Mutex<Option<isochrone_base::memory::OutOfMemory>>,
    /// The session is to end: no statement of it runs any more.
    terminated: AtomicBool,
    /// It was `transaction_timeout` that ended it.
    by_transaction_timeout: AtomicBool,
    notify: Notify,
    /// The number of the statement that runs or ran last.
    statement: Mutex<u64>,
    /// Work that is not to be dropped.
    shields: AtomicU32,
}

impl CancelHandle {
    /// Asks; without effect when no statement runs.
    pub fn cancel(&self) {
        self.asked.ask();
        self.notify.notify_waiters();
    }

    /// Ends the session: what runs is broken off, and whoever serves the session closes it (57P01).
    pub fn terminate(&self) {
        self.terminated.store(true, Ordering::Release);
        fence(Ordering::SeqCst);
        self.cancel();
    }

    /// The same with 25P04, because the time of its transaction is up.
    pub fn time_out_transaction(&self) {
        self.by_transaction_timeout.store(true, Ordering::Release);
        self.terminate();
    }

    /// 57P01 or 25P04 once the session is to end.
    pub fn check(&self) -> Result<(), Error> {
        if self.terminated.load(Ordering::Acquire) { Err(self.error()) } else { Ok(()) }
    }

    /// Resolves when the session is to end.
    pub async fn terminated(&self) -> Error {
        loop {
            let notified = self.notify.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if let Err(e) = self.check() {
                return e;
            }
            notified.await;
        }
    }

    /// Was it asked for since the statement began?
    #[inline]
    pub fn is_asked(&self) -> bool {
        self.asked.is_asked()
    }

    /// The flag itself, for loops that never wait.
    pub fn flag(&self) -> &AtomicBool {
        self.asked.flag()
    }

    /// The flag, for the settings that functions see.
    pub fn interrupt(&self) -> Interrupt {
        self.asked.clone()
    }

    /// Resolves when it is asked for.
    pub async fn asked(&self) {
        loop {
            let notified = self.notify.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.is_asked() {
                return;
            }
            notified.await;
        }
    }

    /// A statement begins: what was asked before does not concern it. Gives its number.
    pub fn begin(&self) -> u64 {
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
    pub fn time_out(&self, statement: u64) {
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
    pub fn out_of_memory(&self, overrun: OutOfMemory) {
        let _same_statement = self.statement.lock().expect("no panic while the lock is held");
        if self.shields.load(Ordering::Relaxed) == 0 {
            *self.by_memory() = Some(overrun);
            self.cancel();
        }
    }

    /// Was the statement broken off by anything but its own deadline?
    pub fn is_requested(&self) -> bool {
        self.is_asked() && !self.by_timeout.load(Ordering::Acquire)
    }

    /// Gives an error that only says "interrupted" its reason.
    pub fn explain(&self, e: Error) -> Error {
        if self.is_asked() && e.sqlstate == SqlState::QUERY_CANCELED { self.error() } else { e }
    }

    /// The reason, as error messages name it.
    pub fn why(&self) -> &'static str {
        if self.by_timeout.load(Ordering::Acquire) { "statement timeout" } else { "user request" }
    }

    /// 57014, with the reason; 53200 for lack of memory; 57P01 or 25P04 for a session that is to end.
    pub fn error(&self) -> Error {
        if self.by_transaction_timeout.load(Ordering::Acquire) {
            return Error::new(
                SqlState::TRANSACTION_TIMEOUT,
                "terminating connection due to transaction timeout",
            );
        }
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
    pub fn unknown(&self) -> Error {
        let text =
            format!("canceling statement due to {} while its transaction is being committed", self.why());
        Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text)
            .with_detail("The commit goes on; whether it succeeds is not known yet.")
            .with_hint("Check whether the transaction's effects are there before repeating it.")
    }

    /// Runs work unless it is broken off (DL2). What runs under a [`CancelHandle::shield`] is not dropped.
    pub async fn guard<R>(&self, work: impl Future<Output = Result<R, Error>>) -> Result<R, Error> {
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
    pub async fn guard_always<R>(&self, work: impl Future<Output = Result<R, Error>>) -> Result<R, Error> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.asked() => Err(self.error()),
        }
    }

    /// As long as this lives, the work that holds it ends by itself when it is broken off.
    pub fn shield(self: &Arc<CancelHandle>) -> Shield {
        self.shields.fetch_add(1, Ordering::Relaxed);
        Shield(self.clone())
    }
}

/// See [`CancelHandle::shield`].
pub struct Shield(Arc<CancelHandle>);

impl Drop for Shield {
    fn drop(&mut self) {
        self.0.shields.fetch_sub(1, Ordering::Relaxed);
    }
}
