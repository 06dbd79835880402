//! Keeps a reader that stops early from skipping the records of `isochrone.consume` (OP7).
//!
//! A group's offsets advance only past the records that are asked for, so a reader may stop at any row of an
//! operator with [`Intake::OnDemand`]. An operator with [`Intake::Ahead`] must be read to its end. A LIMIT
//! fails at once if rows are left. A cursor may still be fetched from, so its transaction fails at COMMIT.
//! Any volatile routine may return records that it has consumed. In FROM it runs to its end, so it reads
//! ahead.

use isochrone_plan::node::{Intake, Node};
use isochrone_types::{Error, SqlState};

use crate::operators::ops::Op;
use crate::{Cursor, Exec, ExecContext, Progress};

#[cold]
fn skipping(what: &str) -> Error {
    let message = format!("{what} would skip records that isochrone.consume() has taken");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
        "Limit the records with the function's last argument, and read all rows. \
         To look at records without consuming them, query the topic.",
    )
}

/// How many records an execution had taken when a reader began.
pub(crate) struct Watch(usize);

impl Watch {
    pub fn begin(x: &Exec<'_>) -> Watch {
        Watch(x.state.records_taken)
    }

    /// Records that an earlier reader of a WITH query has taken are that reader's concern.
    fn has_taken(&self, input: &Node, x: &Exec<'_>) -> bool {
        input.intake != Intake::None && x.state.records_taken > self.0
    }

    /// The reader is about to drop rows of its input.
    pub fn refuse_skipping(&self, input: &Node, what: &str, x: &Exec<'_>) -> Result<(), Error> {
        if self.has_taken(input, x) { Err(skipping(what)) } else { Ok(()) }
    }

    /// A LIMIT has given its last row.
    pub async fn check_end(&self, op: &mut Op, input: &Node, x: &mut Exec<'_>) -> Result<(), Error> {
        x.state.demand = 1;
        if self.has_taken(input, x) && op.next(input, x).await?.is_some() {
            return Err(skipping("LIMIT"));
        }
        Ok(())
    }
}

/// The queries of a transaction that were suspended with consumed records left, by their numbers.
#[derive(Default)]
pub struct Unread {
    queries: Vec<u64>,
    next: u64,
    pub(crate) taken: usize,
}

impl Unread {
    /// Before COMMIT.
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        if self.queries.is_empty() { Ok(()) } else { Err(skipping("a query that was read only in part")) }
    }

    /// How many records the transaction has taken. It tells a query what its routines have consumed.
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// Notes whether a reader has consumed records left. It keeps its number in `query`.
    pub fn note(&mut self, query: &mut Option<u64>, has_rest: bool) {
        if !has_rest {
            self.queries.retain(|other| Some(*other) != *query);
        } else if query.is_none_or(|query| !self.queries.contains(&query)) {
            self.queries.push(*query.insert(self.next));
            self.next += 1;
        }
    }

    pub(crate) fn mark(&self) -> u64 {
        self.next
    }

    /// ROLLBACK TO has given back the records of the queries that began after the mark.
    pub(crate) fn restore(&mut self, mark: u64) {
        self.queries.retain(|query| *query < mark);
    }
}

impl Cursor {
    /// After a run that has taken records: notes in the transaction whether some of them are unread.
    pub(crate) async fn note_unread(&mut self, context: &mut ExecContext<'_>) -> Result<(), Error> {
        let is_ahead = self.plan.kind.root().intake == Intake::Ahead
            || matches!(self.progress, Progress::Changed { .. });
        if !self.plan.may_give_records() || !is_ahead {
            return Ok(());
        }
        self.state.demand = 1;
        self.rest = self.next_batch(context).await?;
        self.emitted -= self.rest.as_ref().map_or(0, |rest| rest.len() as u64);
        context.txn.deferred().unread.note(&mut self.unread, self.rest.is_some());
        Ok(())
    }
}
