//! DECLARE, FETCH, MOVE and the protocol's Execute: runs a cursor's query as far as its rows are needed.

use isochrone_catalog::session_objects::CursorOptions;
use isochrone_catalog::session_state::NAMED_MAX;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::Outcome;
use isochrone_syntax::ast::{Declare, Dml, Fetch, Utility};
use isochrone_syntax::stack::Tree;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, SqlState};

use super::{Cursor, Window, cannot_run, forward_only};
use crate::session::execute::rows::row_bytes;
use crate::session::portal::PortalState;
use crate::session::{Portal, Session};

pub(crate) async fn declare(
    session: &mut Session,
    tree: &Tree<Utility>,
    declare: &Declare,
    outer: &Portal,
) -> Result<(), Error> {
    let name = &*declare.name;
    let options = CursorOptions { binary: declare.binary, scroll: declare.scroll, hold: declare.hold };
    if session.cursors.open.len() >= NAMED_MAX {
        return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many cursors"));
    }
    session.nesting.cursor = true;
    let query = tree.derive(|_| Dml::Query(declare.query.clone()));
    let prepared = session.prepare_inner(query, &outer.prepared.text, outer.parameter_types());
    session.nesting.cursor = false;
    let prepared = prepared?;
    if prepared.plan.as_ref().is_none_or(|p| p.plan.writes.is_some()) {
        return Err(Error::syntax("DECLARE CURSOR needs a query that changes nothing"));
    }
    if options.hold && prepared.plan.as_ref().is_some_and(|p| p.plan.consumes()) {
        return Err(held_records());
    }
    if !session.shares_transaction() && !options.hold {
        return Err(Error::new(
            SqlState::NO_ACTIVE_SQL_TRANSACTION,
            "DECLARE CURSOR can only be used in transaction blocks",
        ));
    }
    let portal = Portal::new(prepared, outer.params.clone());
    let mut cursor = session.cursors.new_cursor(name, portal, options, outer.prepared.text.clone())?;
    Box::pin(session.open_query(&mut cursor.portal)).await?;
    session.cursors.open.insert(name.to_string(), cursor);
    Ok(())
}

/// The protocol's Execute.
pub(crate) async fn run_cursor(
    session: &mut Session,
    name: &str,
    rows_max: usize,
    last: bool,
    sink: &mut dyn RowSink,
) -> Result<Outcome, Error> {
    session.txn.check_failed(session.portal(name)?.0.statement.as_deref())?;
    let mut cursor = session.cursors.take_cursor(name)?;
    let fresh = matches!(cursor.portal.state, PortalState::Start);
    let result = if cursor.is_utility() {
        session.run_portal(&mut cursor.portal, rows_max, last, sink).await
    } else if fresh {
        // The first run is a statement like any other, with its retries and its commit.
        let mut sink = Filling { window: &mut cursor.window, wanted: i64::MAX, sink: Some(sink) };
        let result = session.run_portal(&mut cursor.portal, rows_max, last, &mut sink).await;
        cursor.note_outcome(&result);
        cursor.position = cursor.window.end() + i64::from(cursor.tag.is_some());
        result
    } else {
        session.reporter.observe_portal(
            &session.settings,
            &session.txn,
            &session.statements,
            &cursor.portal,
            rows_max,
        );
        let count = i64::try_from(rows_max).ok().filter(|n| *n > 0).unwrap_or(i64::MAX);
        let cancel = session.ctx.cancel.clone();
        cancel.guard(cursor.advance(session, count, Some(sink))).await.map(|rows| {
            match cursor.tag.as_ref().and_then(|tag| tag.rsplit_once(' ')) {
                Some((verb, _)) if rows < count => Outcome::Complete(format!("{verb} {rows}")),
                _ => Outcome::Suspended,
            }
        })
    };
    if fresh && let PortalState::Rows(rows, ..) = &cursor.portal.state {
        cursor.memory.grow(rows.iter().map(|r| row_bytes(r)).sum())?;
    }
    session.cursors.return_cursor(name, cursor);
    result
}

/// FETCH and MOVE; gives the number of rows.
pub(crate) async fn run(
    session: &mut Session,
    name: &str,
    fetch: Fetch,
    skip: bool,
    sink: &mut dyn RowSink,
) -> Result<i64, Error> {
    if session.cursors.open.get(name).is_some_and(|c| c.is_utility()) {
        return Err(cannot_run(name));
    }
    let mut cursor = session.cursors.take_cursor(name)?;
    let result = cursor.travel(session, fetch, (!skip).then_some(sink)).await;
    session.cursors.return_cursor(name, cursor);
    result
}

/// CU3, before COMMIT.
pub(crate) async fn fill_held_cursors(session: &mut Session) -> Result<(), Error> {
    let open = session.cursors.open.iter().filter(|(_, c)| c.options.hold && c.tag.is_none() && !c.failed);
    for name in open.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        session.txn.active().map_or(Ok(()), |txn| txn.ddl.deferred.unread.check())?;
        let (mut cursor, taken) = (session.cursors.take_cursor(&name)?, session.txn.records_taken());
        cursor.compute(session, i64::MAX, 0, None).await?;
        if session.txn.records_taken() > taken {
            return Err(held_records());
        }
        session.cursors.open.insert(name, cursor);
    }
    Ok(())
}

fn held_records() -> Error {
    Error::unsupported("isochrone.consume() in a cursor WITH HOLD")
        .with_detail("COMMIT would move the group's offsets past the rows that were not fetched.")
}

impl Cursor {
    async fn travel(
        &mut self,
        session: &mut Session,
        fetch: Fetch,
        sink: Option<&mut dyn RowSink>,
    ) -> Result<i64, Error> {
        let on_row = (1..=self.window.end()).contains(&self.position);
        let distance = match fetch {
            Fetch::Rows(0) | Fetch::Relative(0) if sink.is_none() || !on_row => return Ok(on_row.into()),
            Fetch::Rows(count) if count != 0 => return self.advance(session, count, sink).await,
            Fetch::Rows(distance) | Fetch::Relative(distance) => distance,
            Fetch::Absolute(row) if row < 0 => self.advance(session, i64::MAX, None).await.map(|_| row)?,
            Fetch::Absolute(0) if self.position == 0 => return Ok(0),
            Fetch::Absolute(row) => row - self.position,
        };
        // To the row's neighbour, then onto it.
        let step = if distance < 0 { -1 } else { 1 };
        self.advance(session, distance - step, None).await?;
        self.advance(session, step, sink).await
    }

    /// Moves over so many rows, backward if negative, and says how many there were.
    async fn advance(
        &mut self,
        session: &mut Session,
        count: i64,
        mut sink: Option<&mut dyn RowSink>,
    ) -> Result<i64, Error> {
        let (from, to) = (self.position, self.position.saturating_add(count).max(0));
        if count < 0 {
            if self.options.scroll == Some(false) || to < self.window.dropped {
                return Err(forward_only());
            }
            if let Some(sink) = sink {
                let settings = session.settings();
                self.window.give((to.max(1)..from).rev(), sink, settings).await?;
            }
            self.position = to;
            return Ok((from - to.max(1)).max(0));
        }
        if let Some(sink) = &mut sink {
            let settings = session.settings();
            self.window.give(from + 1..=to.min(self.window.end()), *sink, settings).await?;
        }
        self.compute(session, to, to, sink).await?;
        self.position = to.min(self.window.end() + 1);
        if !self.held {
            self.window.trim(self.position)?;
        }
        Ok((to.min(self.window.end()) - from).max(0))
    }

    /// Runs the query up to row `to` at least. The cursor passes the rows up to `wanted`, which go to the sink.
    async fn compute(
        &mut self,
        session: &mut Session,
        to: i64,
        wanted: i64,
        sink: Option<&mut dyn RowSink>,
    ) -> Result<(), Error> {
        if self.tag.is_some() || to <= self.window.end() {
            return Ok(());
        }
        let mut rows = (to - self.window.end()) as usize;
        if let (PortalState::Running(query), Some(txn)) = (&self.portal.state, session.txn.active_mut()) {
            rows = rows.max(query.rows_ahead(&mut *txn.kv));
        }
        // It stays so if this future is dropped. Only a rollback can follow then, which shows the writes again.
        self.failed = true;
        let mut sink = Filling { window: &mut self.window, wanted, sink: sink.map(|s| s as _) };
        let work: BoxFuture<'_, _> = Box::pin(session.run_query(&mut self.portal, rows, &mut sink));
        let result = work.await;
        self.note_outcome(&result);
        result.map(|_| ())
    }
}

/// Takes a query's rows into a window, and gives those up to number `wanted` to the client as well.
struct Filling<'a> {
    window: &'a mut Window,
    wanted: i64,
    sink: Option<&'a mut dyn RowSink>,
}

impl RowSink for Filling<'_> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        let (passed, bytes) = (self.window.end() < self.wanted, row_bytes(row));
        if passed && let Some(sink) = &mut self.sink {
            sink.row(&row[..self.window.width])?;
        }
        if passed && self.window.end() == self.window.dropped && bytes > self.window.bytes_max {
            self.window.rows.skip(row.len());
            self.window.dropped += 1;
            self.window.dropped_key = row.get(self.window.width).cloned().unwrap_or_default();
            return Ok(());
        }
        self.window.rows.push(row.iter().cloned())?;
        self.window.bytes += bytes;
        self.window.trim(self.wanted)
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::internal("COPY within a query"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::internal("COPY within a query"))
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        match &mut self.sink {
            Some(sink) => sink.ready(),
            None => Box::pin(async { Ok(()) }),
        }
    }

    fn is_about_to_send(&self) -> bool {
        self.sink.as_ref().is_some_and(|sink| sink.is_about_to_send())
    }

    fn sent(&self) -> bool {
        self.sink.as_ref().is_some_and(|sink| sink.sent())
    }

    /// Only the first run of a portal is repeated, and that keeps no rows.
    fn reset(&mut self) {
        self.window.dropped = 0;
        self.window.rows.clear();
        if let Some(sink) = &mut self.sink {
            sink.reset();
        }
    }
}
