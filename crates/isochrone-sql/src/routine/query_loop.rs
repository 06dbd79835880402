//! FOR over a query or a bound cursor.
//!
//! A query that locks rows or calls volatile routines is read as the loop goes, in PostgreSQL's portions. So the loop
//! skips a row that its body has changed, and an early exit leaves the other rows unlocked. So is a long query
//! whose loop may exit. Any other query, and that of a loop which may end its transaction, is read at once.

use isochrone_catalog::session_objects::Position;
use isochrone_catalog::variables::FieldCollations;
use isochrone_pgwire::face::Outcome;
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_syntax::ast::{Dml, Utility};
use isochrone_types::containers::record::Fields;
use isochrone_types::output::OutputColumn;
use isochrone_types::{Datum, Error};

use super::frame::Frame;
use super::program::{Op, Query, Step};
use super::statements::{Answer, CURSOR_ROWS, EXITING_LOOP_ROWS, LOOP_ROWS, Runner};
use crate::session::utility::Statement;

/// Rows of the first portion, and of each further one.
const PREFETCH_ROWS: [usize; 2] = [10, 50];

/// A loop that runs.
pub(super) struct QueryLoop {
    pub columns: Fields,
    pub collations: Option<FieldCollations>,
    answer: Answer,
    /// The next row of the answer.
    at: usize,
    /// As [`PREFETCH_ROWS`]; 0 is all.
    portions: [usize; 2],
    /// Of a bound cursor.
    position: Option<Position>,
    /// Its query has consumed records, so no COMMIT may come while the answer has rows left (OP7).
    has_records: bool,
    /// Its number among such readers.
    unread: Option<u64>,
}

fn records_taken(runner: &Runner<'_>) -> usize {
    if let Runner::Session(session) = runner { session.txn.records_taken() } else { 0 }
}

impl QueryLoop {
    /// Begins the loop of the frame's current step.
    pub async fn open(frame: &mut Frame<'_>, query: &Query) -> Result<Box<QueryLoop>, Error> {
        let cursor = if let Query::Bound(slot) = query { Some(frame.values[*slot].0.clone()) } else { None };
        let steps = body(&frame.program.steps, frame.at);
        let wanted = match cursor {
            Some(_) => CURSOR_ROWS,
            None if may_exit(steps, frame.at) && steps.iter().all(leaves_schema) => EXITING_LOOP_ROWS,
            None => LOOP_ROWS,
        };
        let taken = records_taken(&frame.runner);
        let (answer, columns) = frame.rows(query, wanted).await?;
        let (mut portions, mut position) = (PREFETCH_ROWS, None);
        if let Runner::Session(session) = &frame.runner {
            let may_commit = session.nesting.may_commit();
            if answer.consumes() {
                portions = [1; 2];
            } else if may_commit && steps.iter().any(may_end_transaction) {
                portions = [0; 2];
            } else if !answer.has_effects() {
                portions = [PREFETCH_ROWS[0], BATCH_ROWS];
            } else if may_commit || cursor.is_some() {
                portions = [1; 2];
            }
            position = cursor.and_then(|name| Some(Position::new(&session.ctx.shared, name.as_str()?)));
        }
        Ok(Box::new(QueryLoop {
            columns,
            collations: answer.collations(),
            has_records: records_taken(&frame.runner) > taken,
            unread: None,
            answer,
            at: 0,
            portions,
            position,
        }))
    }

    /// See [`Answer::origins`].
    pub fn origins(&self) -> Option<&[OutputColumn]> {
        self.answer.origins()
    }

    /// The next row, if there is one.
    pub async fn next(&mut self, runner: &mut Runner<'_>) -> Result<Option<Vec<Datum>>, Error> {
        if self.at == self.answer.rows.len()
            && let Some(mut query) = self.answer.rest.take()
        {
            let ([rows, later], taken) = (self.portions, records_taken(runner));
            let answer = Answer { compiled: self.answer.compiled.take(), ..runner.answer(usize::MAX) };
            (self.answer, self.at, self.portions) = (answer, 0, [later; 2]);
            let ran = Box::pin(runner.session()?.go_on(&mut query, rows, &mut self.answer)).await?;
            if ran == Outcome::Suspended {
                self.answer.rest = Some(query);
            }
            self.has_records |= records_taken(runner) > taken;
        }
        let mut row =
            (self.at < self.answer.rows.len()).then(|| self.answer.rows.take_row(self.at)).transpose()?;
        self.at += 1;
        if self.has_records
            && self.answer.may_give_records()
            && let Some(txn) = runner.session()?.txn.active_mut()
        {
            txn.ddl.deferred.unread.note(&mut self.unread, self.at < self.answer.rows.len());
        }
        let key = row.as_mut().map(|row| row.drain(self.columns.len()..).next().unwrap_or_default());
        if let Some(position) = &self.position {
            position.set(key);
        }
        Ok(row)
    }
}

/// The steps of the loop that begins at this place.
fn body(steps: &[Step], begin: usize) -> &[Step] {
    let rest = &steps[begin..];
    &rest[..rest.iter().position(|step| matches!(step.op, Op::End(of) if of == begin)).unwrap_or(rest.len())]
}

/// Is there an EXIT or a RETURN among the steps of a loop?
fn may_exit(body: &[Step], begin: usize) -> bool {
    body.iter().any(|step| match step.op {
        Op::Jump(to) | Op::Unless(_, to) => !(begin..begin + body.len()).contains(&to),
        Op::Return(_) => true,
        _ => false,
    })
}

/// Does it certainly change no table's definition? An open query would forbid that.
fn leaves_schema(step: &Step) -> bool {
    match &step.op {
        Op::Run { query: Query::Static(sql), .. } => {
            matches!(sql.statement, Ok(Statement::Query(_))) && !may_end_transaction(step)
        }
        Op::Perform(_) => false,
        _ => !may_end_transaction(step),
    }
}

fn may_end_transaction(step: &Step) -> bool {
    match &step.op {
        Op::Finish { .. } | Op::Run { query: Query::Dynamic(..), .. } => true,
        Op::Run { query: Query::Static(sql), .. } => match &sql.statement {
            Ok(Statement::Query(tree)) => matches!(***tree, Dml::Call(_)),
            Ok(statement) => matches!(statement.utility(), Some(Utility::Do { .. })),
            Err(_) => false,
        },
        _ => false,
    }
}
