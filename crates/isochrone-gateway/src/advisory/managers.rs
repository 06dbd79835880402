//! The calls between a gateway and the two managers of advisory locks (ADR 98).
//!
//!     gateway ── Acquire ──▶ primary      decides, and orders the waiters
//!             ── Copy ─────▶ secondary    records the decision
//!             ── Release ──▶ both at once
//!
//! Invariants
//!   ADL6  An answer counts only when all managers of one generation have applied the request. So each
//!         has every lock that is held, and a deposed one can neither grant nor refuse.
//!   ADL9  Every request and answer carries its sender's clock. So the clock of a holder is above that of the
//!         last release, and above the end of each lease whose entries were removed.
//!
//! Failure: a gateway that gets no answer replaces the managers (`generations`), and asks again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, NodeId, bank, version};
use isochrone_kv::{self as kv, BoxFuture};

use super::generations::{Generation, Manager};
use super::messages::{Answer, Entry, Operation, Request, decode, encode, encode_request};
use super::{LOOK_MAX, NodeAdvisory, unavailable, upgrade};
use crate::sessions::messages::Wire;

/// A manager that takes longer is replaced.
pub(super) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// An operation fails with 57P03 after this. It is enough to wait for the end of a lease.
const OPERATION_WAIT_MAX: Duration = Duration::from_secs(15);
/// Locks that one request releases or reads. More take several.
const BATCH_MAX: usize = 1_000;
/// The first pause between two attempts. It doubles up to [`LOOK_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The result of an operation.
pub(super) struct Applied {
    /// The generation that has applied it, or 0 for stored rows.
    pub generation: u64,
    pub entries: Vec<Entry>,
    pub is_full: bool,
}

impl Applied {
    pub fn of(generation: u64, answer: Answer) -> Option<Applied> {
        let is_full = matches!(answer, Answer::Full(_));
        let (Answer::Entries(entries) | Answer::Full(entries)) = answer else { return None };
        Some(Applied { generation, entries, is_full })
    }
}

/// Why an attempt does not count.
enum Failure {
    Late,
    ManagerLost,
}

impl NodeAdvisory {
    pub(super) fn has_managers(&self) -> bool {
        self.store.has_version(version::ADVISORY_MANAGERS)
    }

    /// The locks of one operation. Each stored row has a transaction of its own.
    pub(super) fn batch_max(&self) -> usize {
        if self.has_managers() { BATCH_MAX } else { 1 }
    }

    /// Applies an operation, once or more. After an error it may or may not be applied.
    pub(super) fn apply(
        self: &Arc<Self>,
        database: u32,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Applied, kv::Error>> {
        Box::pin(async move {
            let mut last_error = None;
            let attempts = async {
                let mut pause = PAUSE_MIN;
                loop {
                    let attempt = match self.has_managers() {
                        true => self.attempt(database, &operation).await,
                        false => Ok(Box::pin(upgrade::apply(self, database, &operation)).await?),
                    };
                    match attempt {
                        Ok(Some(done)) if self.lock().view(database).accepts(done.generation) => {
                            return Ok(done);
                        }
                        Ok(_) => {}
                        Err(kv::Error::Serialization(_) | kv::Error::Deadlock | kv::Error::Unknown(_)) => {}
                        Err(error @ kv::Error::Unavailable(_)) => last_error = Some(error),
                        Err(error) => return Err(error),
                    }
                    self.lease()?;
                    self.env.timer.sleep(pause).await;
                    pause = (pause * 2).min(LOOK_MAX);
                }
            };
            let result = self.env.timer.timeout(OPERATION_WAIT_MAX, attempts).await;
            result.or(last_error.map(Err)).unwrap_or_else(|| Err(unavailable("advisory locks do not answer")))
        })
    }

    async fn attempt(
        self: &Arc<Self>,
        database: u32,
        operation: &Operation,
    ) -> Result<Option<Applied>, kv::Error> {
        let generation = self.generation(database, None).await?;
        self.review_later(database, &generation);
        let applied = tokio::select! {
            biased;
            applied = self.at_all(database, &generation, operation) => applied,
            () = self.outdated(database, generation.number) => Err(Failure::ManagerLost),
        };
        match applied {
            Ok(applied) => Ok(Some(applied)),
            Err(Failure::Late) => Ok(None),
            Err(Failure::ManagerLost) => {
                self.generation(database, Some(generation.number)).await.map(|_| None)
            }
        }
    }

    /// ADL6.
    async fn at_all(
        &self,
        database: u32,
        generation: &Generation,
        operation: &Operation,
    ) -> Result<Applied, Failure> {
        let at = |manager, operation| self.at_one(database, generation.number, manager, operation);
        let (primary, secondary) = match generation.managers[..] {
            [only] => return at(only, operation.clone()).await,
            [primary, secondary] => (at(primary, operation.clone()), secondary),
            _ => return Err(Failure::ManagerLost),
        };
        match operation {
            Operation::Acquire { entry: (tag, me), ended, queues, .. } => {
                let decided = primary.await?;
                let entry = (*tag, me.after_request(decided.entries.is_empty(), *queues && !decided.is_full));
                let is_skipped = match decided.entries.is_empty() {
                    true => bank::has("advisory-grant-not-copied"),
                    false => bank::has("advisory-refusal-not-confirmed"),
                };
                if !is_skipped {
                    at(secondary, Operation::Copy { entry, ended: ended.clone() }).await?;
                }
                Ok(decided)
            }
            Operation::Read(_) => Ok(try_join(primary, at(secondary, Operation::Read(Vec::new()))).await?.0),
            _ => Ok(try_join(primary, at(secondary, operation.clone())).await?.0),
        }
    }

    async fn at_one(
        &self,
        database: u32,
        generation: u64,
        manager: Manager,
        operation: Operation,
    ) -> Result<Applied, Failure> {
        let ((node, table), number) = (manager, (self.store.lease_epoch(), self.next_number()));
        match self.ask(database, node, &Request::Apply { table, number, operation }, ANSWER_WAIT_MAX).await {
            Some(Answer::Late) => Err(Failure::Late),
            answer => answer.and_then(|answer| Applied::of(generation, answer)).ok_or(Failure::ManagerLost),
        }
    }

    /// One call of a gateway, which may be this one.
    pub(super) async fn ask(
        &self,
        database: u32,
        node: NodeId,
        request: &Request,
        wait_max: Duration,
    ) -> Option<Answer> {
        let answer = if node == self.store.node() {
            self.serve(node, database, request).await
        } else {
            let message = encode_request(self.store.now(), request, database);
            let answer = self.store.ask_gateway(node, message, wait_max).await;
            answer.and_then(|bytes| self.receive(bytes))
        };
        answer.inspect_err(|error| tracing::debug!(%node, %error, "a manager of advisory locks failed")).ok()
    }

    /// ADL9.
    pub(super) fn receive<T: Wire>(&self, bytes: Bytes) -> Result<T, kv::Error> {
        let (clock, message) = decode(bytes).map_err(|e| unavailable(&e.to_string()))?;
        if !bank::has("advisory-clock-ignored") {
            self.store.update_clock(clock)?;
        }
        Ok(message)
    }

    /// Answers another gateway's message, for which [`is_request`](super::is_request) holds.
    pub(crate) async fn answer(&self, from: NodeId, message: Bytes) -> Result<Bytes, kv::Error> {
        let (request, database): (Request, u32) = self.receive(message)?;
        let answer = self.serve(from, database, &request).await?;
        Ok(encode(self.store.now(), &answer))
    }

    async fn serve(&self, from: NodeId, database: u32, request: &Request) -> Result<Answer, kv::Error> {
        let tables = || lock(&self.tables);
        Ok(match request {
            Request::Apply { table, number, operation } => {
                tables().entry(database).or_default().apply(*table, from, *number, operation)
            }
            Request::Seal { table } => tables().entry(database).or_default().seal(*table),
            Request::Install { follows, entries } => {
                tables().entry(database).or_default().install(*follows, self.env.random.next_u64(), entries)
            }
            Request::Reclaim { generation } => Answer::Entries(self.report(database, *generation).await?),
            Request::Epoch => Answer::Epoch(self.lease()?.0),
        })
    }
}
