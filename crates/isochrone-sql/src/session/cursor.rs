//! Cursors: portals with a name, made by DECLARE or by the protocol's Bind. FETCH, MOVE and Execute move either kind.
//!
//!     row 1 .. dropped | window: kept in memory | not computed yet
//!                           ^ position
//!
//! Invariants
//!   CU1  A cursor reads the state in which its query began: neither later writes of its own transaction, nor at READ
//!        COMMITTED later commits of others. A locking clause locks a row when it is fetched, and skips it if the
//!        transaction has changed it since.
//!   CU2  A row is computed once. A cursor moves backward only within its window: all rows with SCROLL, none with NO
//!        SCROLL, else about the last [`WINDOW_BYTES`]. Beyond it: 55000.
//!   CU3  A cursor ends with its transaction or savepoint. One WITH HOLD computes its remaining rows at COMMIT and stays.
//!
//! Failure: windows are charged to the session's memory (53200). A cursor whose query has failed cannot be moved (55000).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_catalog::session_objects::{CursorEntry, CursorOptions, Position};
use isochrone_catalog::session_state::{NAMED_MAX, SessionShared};
use isochrone_catalog::variables::FieldCollations;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Formats, Outcome, TxnStatus};
use isochrone_plan::batch::ROW_BYTES;
use isochrone_syntax::ast::{Declare, Dml, Fetch, Utility};
use isochrone_syntax::stack::Tree;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::{Datum, Error, SqlState};

use super::portal::{Portal, PortalState};
use super::{Prepared, Session};

/// Bind fails with 54000 in a session that has so many cursors.
pub const PORTALS_MAX: usize = 1_024;
/// See CU2.
const WINDOW_BYTES: usize = 256 << 10;

/// See the file's head.
pub(super) struct Cursor {
    portal: Portal,
    options: CursorOptions,
    formats: Formats,
    /// Those of its columns, unless all have the default.
    collations: Option<FieldCollations>,
    /// Which of the session's, counted as they are made.
    number: u64,
    window: Window,
    /// The current row: 0 is before the first, and one more than there are is behind the last.
    position: i64,
    shown: Position,
    /// The command tag, once all rows are computed.
    tag: Option<String>,
    failed: bool,
    /// It has outlived its transaction.
    held: bool,
    shared: Arc<SessionShared>,
    /// Pays for its name, text and parameters.
    memory: Account,
}

impl Cursor {
    /// Is it a portal of something else than a query?
    fn is_utility(&self) -> bool {
        let is_open = matches!(self.portal.state, PortalState::Running(_));
        self.portal.prepared.plan.is_none() && self.tag.is_none() && !is_open
    }

    fn note_outcome(&mut self, result: &Result<Outcome, Error>) {
        self.failed = result.is_err();
        if let Ok(Outcome::Complete(tag)) = result {
            self.tag = Some(tag.clone());
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.shared.objects.cursors().remove(&self.number);
    }
}

struct Window {
    rows: VecDeque<Vec<Datum>>,
    /// Rows in front of it.
    dropped: i64,
    /// Values of a row that are columns. One more is for WHERE CURRENT OF.
    width: usize,
    /// That value of the last row that was dropped.
    dropped_key: Datum,
    /// Rows that the cursor has passed go while it holds more.
    bytes_max: usize,
    memory: Account,
}

fn row_bytes(row: &[Datum]) -> usize {
    row.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES
}

impl Window {
    /// The number of the last row computed.
    fn end(&self) -> i64 {
        self.dropped + self.rows.len() as i64
    }

    fn trim(&mut self, position: i64) {
        while self.dropped < position
            && self.memory.held() > self.bytes_max
            && let Some(row) = self.rows.pop_front()
        {
            self.memory.shrink(row_bytes(&row));
            self.note_dropped(&row);
        }
    }

    fn note_dropped(&mut self, row: &[Datum]) {
        self.dropped += 1;
        self.dropped_key = row.get(self.width).cloned().unwrap_or_default();
    }

    /// For [`isochrone_catalog::session_objects::Position::set`].
    fn key(&self, number: i64) -> Option<Datum> {
        if number == self.dropped {
            return (number > 0).then(|| self.dropped_key.clone());
        }
        let row = self.rows.get(usize::try_from(number - 1 - self.dropped).ok()?)?;
        Some(row.get(self.width).cloned().unwrap_or_default())
    }

    /// Gives the rows of these numbers, which have been computed.
    async fn give(&self, numbers: impl Iterator<Item = i64>, sink: &mut dyn RowSink) -> Result<(), Error> {
        for number in numbers {
            sink.row(
                &self.rows[usize::try_from(number - 1 - self.dropped).map_err(|_| forward_only())?]
                    [..self.width],
            )?;
            sink.ready().await?;
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }
}

fn unknown(kind: &str, name: &str) -> Error {
    Error::new(SqlState::INVALID_CURSOR_NAME, format!("{kind} \"{name}\" does not exist"))
}

fn forward_only() -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .with_hint("Declare it with SCROLL option to enable backward scan.")
}

fn cannot_run(name: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
}

/// The cursors and named portals of a session.
#[derive(Default)]
pub(super) struct Cursors {
    pub open: BTreeMap<String, Box<Cursor>>,
    /// How many were ever declared.
    pub declared: u64,
}

impl Cursors {
    /// ROLLBACK TO: cursors that were made after that many others go.
    pub(super) fn close_after(&mut self, declared: u64) {
        self.open.retain(|_, c| c.number <= declared);
    }

    /// Keeps only the held cursors of committed transactions (CU3).
    pub(super) fn end_transaction(&mut self, committed: bool) {
        self.open.retain(|_, c| {
            c.held |= committed && c.options.hold && !c.failed;
            c.shown.set(None);
            c.held
        });
    }
}

impl Session {
    pub(super) async fn declare(
        &mut self,
        tree: &Tree<Utility>,
        declare: &Declare,
        outer: &Portal,
    ) -> Result<(), Error> {
        let name = &*declare.name;
        let options = CursorOptions { binary: declare.binary, scroll: declare.scroll, hold: declare.hold };
        if self.cursors.open.len() >= NAMED_MAX {
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many cursors"));
        }
        self.nesting.cursor = true;
        let query = tree.derive(|_| Dml::Query(declare.query.clone()));
        let prepared = self.prepare_inner(query, &outer.prepared.text, outer.parameter_types());
        self.nesting.cursor = false;
        let prepared = prepared?;
        if prepared.plan.as_ref().is_none_or(|p| p.plan.writes.is_some()) {
            return Err(Error::syntax("DECLARE CURSOR needs a query that changes nothing"));
        }
        if !self.in_block() && !options.hold {
            return Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "DECLARE CURSOR can only be used in transaction blocks",
            ));
        }
        let portal = Portal { prepared, params: outer.params.clone(), state: PortalState::Start };
        let mut cursor = self.new_cursor(name, portal, options, outer.prepared.text.clone())?;
        Box::pin(self.open_query(&mut cursor.portal)).await?;
        self.cursors.open.insert(name.to_string(), cursor);
        Ok(())
    }

    /// OPEN in a routine: a cursor over an open query, or over rows that are computed already. Gives its name.
    pub(crate) fn open_cursor(
        &mut self,
        name: Option<&str>,
        answer: crate::routine::Answer,
    ) -> Result<String, Error> {
        if self.cursors.open.len() >= NAMED_MAX {
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many cursors"));
        }
        let name =
            name.map_or_else(|| format!("<unnamed portal {}>", self.cursors.declared + 1), str::to_owned);
        let column = |(name, ty): &(Arc<str>, _)| OutputColumn {
            declared: None,
            name: name.to_string(),
            ty: *ty,
            table_oid: 0,
            attnum: 0,
        };
        let collations = answer.collations();
        let columns = answer.columns.map(|all| all.iter().map(column).collect());
        let prepared = Prepared {
            fingerprint: Default::default(),
            text: "".into(),
            statement: None,
            is_inner: true,
            declared: Vec::new(),
            params: Vec::new(),
            columns,
            plan: None,
            memory: self.activity.account(),
        };
        let tag = answer.rest.is_none().then(|| format!("SELECT {}", answer.count));
        let state = answer.rest.map_or(PortalState::Done, PortalState::Running);
        let portal = Portal { prepared: Arc::new(prepared), params: Arc::from([]), state };
        let mut cursor = self.new_cursor(
            &name,
            portal,
            CursorOptions { scroll: Some(true), ..CursorOptions::default() },
            "".into(),
        )?;
        (cursor.window.rows, cursor.window.memory, cursor.tag) = (answer.rows.into(), answer.memory, tag);
        cursor.collations = collations;
        self.cursors.open.insert(name.clone(), cursor);
        Ok(name)
    }

    /// The collations of a `record` that is fetched from this cursor.
    pub(crate) fn cursor_collations(&self, name: &str) -> Option<FieldCollations> {
        self.cursors.open.get(name)?.collations.clone()
    }

    /// Keeps the result of [`Session::bind`] under a name. 42P03 for a name in use, 54000 past [`PORTALS_MAX`].
    pub fn name_portal(&mut self, name: &str, portal: Portal, formats: Formats) -> Result<(), Error> {
        if self.cursors.open.len() >= PORTALS_MAX {
            let text = format!("too many portals: at most {PORTALS_MAX} are possible");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let (options, source) =
            (CursorOptions { scroll: Some(false), ..CursorOptions::default() }, portal.prepared.text.clone());
        let mut cursor = self.new_cursor(name, portal, options, source)?;
        cursor.formats = formats;
        self.cursors.open.insert(name.to_string(), cursor);
        Ok(())
    }

    fn new_cursor(
        &mut self,
        name: &str,
        portal: Portal,
        options: CursorOptions,
        source: Arc<str>,
    ) -> Result<Box<Cursor>, Error> {
        if self.cursors.open.contains_key(name) {
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        let mut memory = self.activity.account();
        memory.grow(2 * name.len() + source.len() + row_bytes(&portal.params))?;
        let bytes_max = options.scroll.map_or(WINDOW_BYTES, |scroll| if scroll { usize::MAX } else { 0 });
        self.cursors.declared += 1;
        let entry = CursorEntry { name: name.to_string(), source, options, created: self.db.now() };
        self.shared.objects.cursors().insert(self.cursors.declared, entry);
        let width = portal.columns().map_or(0, <[_]>::len);
        Ok(Box::new(Cursor {
            shown: Position::new(&self.shared, name),
            collations: portal.prepared.plan.as_ref().and_then(|cached| cached.plan.row_collations.clone()),
            portal,
            options,
            formats: Formats::All(false),
            number: self.cursors.declared,
            window: Window {
                rows: VecDeque::new(),
                dropped: 0,
                width,
                dropped_key: Datum::Null,
                bytes_max,
                memory: self.activity.account(),
            },
            position: 0,
            tag: None,
            failed: false,
            held: false,
            shared: self.shared.clone(),
            memory,
        }))
    }

    /// The statement of a cursor and the formats in which Execute gives its rows; 34000 when there is none.
    pub fn portal(&self, name: &str) -> Result<(Arc<Prepared>, Formats), Error> {
        match self.cursors.open.get(name) {
            Some(cursor) => Ok((cursor.portal.prepared.clone(), cursor.formats.clone())),
            None if self.block.status == TxnStatus::Failed => Err(Session::in_failed_block()),
            None => Err(unknown("portal", name)),
        }
    }

    pub(super) fn is_binary_cursor(&self, name: &str) -> bool {
        self.cursors.open.get(name).is_some_and(|c| c.options.binary)
    }

    fn take_cursor(&mut self, name: &str) -> Result<Box<Cursor>, Error> {
        if self.cursors.open.get(name).is_some_and(|c| c.failed) {
            return Err(cannot_run(name));
        }
        self.cursors.open.remove(name).ok_or_else(|| unknown("cursor", name))
    }

    fn return_cursor(&mut self, name: &str, cursor: Box<Cursor>) {
        cursor.shown.set(cursor.window.key(cursor.position).filter(|_| !cursor.held));
        self.cursors.open.insert(name.to_string(), cursor);
    }

    /// The protocol's Execute.
    pub(super) async fn run_cursor(
        &mut self,
        name: &str,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        self.check_failed(self.portal(name)?.0.statement.as_deref())?;
        let mut cursor = self.take_cursor(name)?;
        let result = if cursor.is_utility() {
            let fresh = matches!(cursor.portal.state, PortalState::Start);
            let result = self.run_portal(&mut cursor.portal, rows_max, last, sink).await;
            match &cursor.portal.state {
                PortalState::Rows(rows, ..) if fresh => {
                    cursor.memory.grow(rows.iter().map(|r| row_bytes(r)).sum())?
                }
                _ => {}
            }
            result
        } else if matches!(cursor.portal.state, PortalState::Start) {
            // The first run is a statement like any other, with its retries and its commit.
            let mut sink = Filling { window: &mut cursor.window, wanted: i64::MAX, sink: Some(sink) };
            let result = self.run_portal(&mut cursor.portal, rows_max, last, &mut sink).await;
            cursor.note_outcome(&result);
            cursor.position = cursor.window.end() + i64::from(cursor.tag.is_some());
            result
        } else {
            self.observe_portal(&cursor.portal, rows_max);
            let count = i64::try_from(rows_max).ok().filter(|n| *n > 0).unwrap_or(i64::MAX);
            let cancel = self.cancel.clone();
            cancel.guard(self.advance(&mut cursor, count, Some(sink))).await.map(|rows| {
                match cursor.tag.as_ref().and_then(|tag| tag.rsplit_once(' ')) {
                    Some((verb, _)) if rows < count => Outcome::Complete(format!("{verb} {rows}")),
                    _ => Outcome::Suspended,
                }
            })
        };
        self.return_cursor(name, cursor);
        result
    }

    /// FETCH and MOVE; gives the number of rows.
    pub(super) async fn fetch(
        &mut self,
        name: &str,
        fetch: Fetch,
        skip: bool,
        sink: &mut dyn RowSink,
    ) -> Result<i64, Error> {
        if self.cursors.open.get(name).is_some_and(|c| c.is_utility()) {
            return Err(cannot_run(name));
        }
        let mut cursor = self.take_cursor(name)?;
        let result = self.travel(&mut cursor, fetch, (!skip).then_some(sink)).await;
        self.return_cursor(name, cursor);
        result
    }

    async fn travel(
        &mut self,
        cursor: &mut Cursor,
        fetch: Fetch,
        sink: Option<&mut dyn RowSink>,
    ) -> Result<i64, Error> {
        let on_row = (1..=cursor.window.end()).contains(&cursor.position);
        let distance = match fetch {
            Fetch::Rows(0) | Fetch::Relative(0) if sink.is_none() || !on_row => return Ok(on_row.into()),
            Fetch::Rows(count) if count != 0 => return self.advance(cursor, count, sink).await,
            Fetch::Rows(distance) | Fetch::Relative(distance) => distance,
            Fetch::Absolute(row) if row < 0 => self.advance(cursor, i64::MAX, None).await.map(|_| row)?,
            Fetch::Absolute(0) if cursor.position == 0 => return Ok(0),
            Fetch::Absolute(row) => row - cursor.position,
        };
        // To the row's neighbour, then onto it.
        let step = if distance < 0 { -1 } else { 1 };
        self.advance(cursor, distance - step, None).await?;
        self.advance(cursor, step, sink).await
    }

    /// Moves over so many rows, backward if negative, and says how many there were.
    async fn advance(
        &mut self,
        cursor: &mut Cursor,
        count: i64,
        mut sink: Option<&mut dyn RowSink>,
    ) -> Result<i64, Error> {
        let (from, to) = (cursor.position, cursor.position.saturating_add(count).max(0));
        if count < 0 {
            if cursor.options.scroll == Some(false) || to < cursor.window.dropped {
                return Err(forward_only());
            }
            if let Some(sink) = sink {
                cursor.window.give((to.max(1)..from).rev(), sink).await?;
            }
            cursor.position = to;
            return Ok((from - to.max(1)).max(0));
        }
        if let Some(sink) = &mut sink {
            cursor.window.give(from + 1..=to.min(cursor.window.end()), *sink).await?;
        }
        self.compute(cursor, to, to, sink).await?;
        cursor.position = to.min(cursor.window.end() + 1);
        if !cursor.held {
            cursor.window.trim(cursor.position);
        }
        Ok((to.min(cursor.window.end()) - from).max(0))
    }

    /// Runs the query up to row `to` at least. The cursor passes the rows up to `wanted`, which go to the sink.
    async fn compute(
        &mut self,
        cursor: &mut Cursor,
        to: i64,
        wanted: i64,
        sink: Option<&mut dyn RowSink>,
    ) -> Result<(), Error> {
        if cursor.tag.is_some() || to <= cursor.window.end() {
            return Ok(());
        }
        let mut rows = (to - cursor.window.end()) as usize;
        if let (PortalState::Running(query), Some(txn)) = (&cursor.portal.state, &mut self.txn) {
            rows = rows.max(query.rows_ahead(&mut *txn.kv));
        }
        // It stays so if this future is dropped. Only a rollback can follow then, which shows the writes again.
        cursor.failed = true;
        let mut sink = Filling { window: &mut cursor.window, wanted, sink: sink.map(|s| s as _) };
        let work: BoxFuture<'_, _> = Box::pin(self.run_query(&mut cursor.portal, rows, &mut sink));
        let result = work.await;
        cursor.note_outcome(&result);
        result.map(|_| ())
    }

    /// Closes the cursor of this name (34000 if there is none), or all.
    pub fn close(&mut self, name: Option<&str>) -> Result<(), Error> {
        match name {
            None => self.cursors.open.clear(),
            Some(name) => drop(self.cursors.open.remove(name).ok_or_else(|| unknown("cursor", name))?),
        }
        Ok(())
    }

    /// CU3, before COMMIT.
    pub(super) async fn fill_held_cursors(&mut self) -> Result<(), Error> {
        let open = self.cursors.open.iter().filter(|(_, c)| c.options.hold && c.tag.is_none() && !c.failed);
        for name in open.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let mut cursor = self.take_cursor(&name)?;
            self.compute(&mut cursor, i64::MAX, 0, None).await?;
            self.cursors.open.insert(name, cursor);
        }
        Ok(())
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
        if passed && self.window.rows.is_empty() && bytes > self.window.bytes_max {
            self.window.note_dropped(row);
            return Ok(());
        }
        self.window.memory.grow(bytes)?;
        self.window.rows.push_back(row.to_vec());
        self.window.trim(self.wanted);
        Ok(())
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

    fn sent(&self) -> bool {
        self.sink.as_ref().is_some_and(|sink| sink.sent())
    }

    /// Only the first run of a portal is repeated, and that keeps no rows.
    fn reset(&mut self) {
        self.window.dropped = 0;
        if let Some(sink) = &mut self.sink {
            sink.reset();
        }
    }
}

/// Keeps rows.
#[derive(Default)]
pub(super) struct Rows {
    pub rows: Vec<Vec<Datum>>,
    pub max: usize,
    /// Pays for them, where they may be many.
    pub memory: Option<Account>,
}

impl RowSink for Rows {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        if self.rows.len() >= self.max {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("more than {} rows cannot be kept here", self.max),
            ));
        }
        if let Some(memory) = &mut self.memory {
            memory.grow(row_bytes(row))?;
        }
        self.rows.push(row.to_vec());
        Ok(())
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::unsupported("COPY here"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::unsupported("COPY here"))
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn sent(&self) -> bool {
        false
    }

    fn reset(&mut self) {
        self.rows.clear();
        if let Some(memory) = &mut self.memory {
            memory.shrink(usize::MAX);
        }
    }
}
