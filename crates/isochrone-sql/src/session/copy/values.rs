//! From the fields of a line of COPY FROM to the values of its columns.
//!
//! Defaults are computed and bad rows are left out here, so that all ways of writing the rows behave alike.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::version::POSTGRES_18;
use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::relation::Sequences;
use isochrone_exec::copy::{CopyOptions, Fields, OnError, Verbosity};
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_sched::CopyProgress;
use isochrone_types::binary::parse_binary;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, Settings, SqlState};

use crate::session::Session;

/// Messages quote so many characters of a field.
const QUOTED_CHARS_MAX: usize = 100;

/// Converts the lines of one COPY.
pub(super) struct Converter {
    table: Arc<TableDescriptor>,
    /// Positions of the columns that the data has.
    columns: Vec<usize>,
    is_binary: bool,
    on_error: OnError,
    /// By position: the defaults that the data has asked for so far.
    defaults: BTreeMap<usize, Formula>,
    /// Rows that have been left out.
    rejected: u64,
    progress: Arc<CopyProgress>,
}

/// The context of an error in a line.
pub(super) fn line_of(table: &str, line: u64) -> String {
    format!("COPY {table}, line {line}")
}

fn bad_format(message: impl Into<String>) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

fn quoted(field: Option<&str>) -> String {
    let quote = |text: &str| format!("\"{}\"", String::from_iter(text.chars().take(QUOTED_CHARS_MAX)));
    field.map_or_else(|| "null input".to_owned(), quote)
}

/// Does an error of a type's input function blame the text, and not the session or the server?
fn is_bad_input(error: &Error) -> bool {
    let code = error.sqlstate.code();
    matches!(&code[..2], "22" | "23" | "3F" | "42" | "54") && !matches!(code, "42501" | "54001")
}

/// The value of a field; `None` if the column's type or domain does not take it.
fn parse_or_reject(
    column: &ColumnDescriptor,
    field: Option<&str>,
    settings: &Settings,
) -> Result<Option<Datum>, Error> {
    let value = match field.map_or(Ok(Datum::Null), |text| parse_text(&column.ty, text, settings)) {
        Err(error) if is_bad_input(&error) => return Ok(None),
        value => value?,
    };
    // Other errors come from the expression of a constraint, and are not the value's fault.
    match settings.catalog.check(&value, column.declared(), settings) {
        Err(e) if [SqlState::NOT_NULL_VIOLATION, SqlState::CHECK_VIOLATION].contains(&e.sqlstate) => Ok(None),
        checked => checked.map(|()| Some(value)),
    }
}

impl Converter {
    pub fn new(
        table: Arc<TableDescriptor>,
        columns: Vec<usize>,
        options: &CopyOptions,
        progress: Arc<CopyProgress>,
    ) -> Converter {
        let (is_binary, on_error) = (options.binary, options.on_error);
        Converter { table, columns, is_binary, on_error, defaults: BTreeMap::new(), rejected: 0, progress }
    }

    /// The values of a line; `None` if it is left out.
    pub async fn row(
        &mut self,
        session: &mut Session,
        settings: &Settings,
        fields: &Fields,
        line: u64,
    ) -> Result<Option<Vec<Datum>>, Error> {
        let table = &*self.table;
        let at_line = |e: Error| e.within(&line_of(&table.name, line));
        // PostgreSQL writes an empty line for a table of no columns.
        if fields.len() > self.columns.len().max(1) {
            return Err(at_line(bad_format("extra data after last expected column")));
        }
        let mut values = Vec::with_capacity(self.columns.len());
        for (i, at) in self.columns.iter().enumerate() {
            let column = &table.columns[*at];
            let place = || format!("{}, column {}", line_of(&table.name, line), column.name);
            if i >= fields.len() {
                return Err(at_line(bad_format(format!("missing data for column \"{}\"", column.name))));
            } else if self.is_binary {
                let value = fields.bytes(i).map(|bytes| parse_binary(&column.ty, bytes, settings));
                values.push(value.transpose().map_err(|e| e.within(&place()))?.unwrap_or_default());
                continue;
            } else if fields.is_default(i) {
                let formula = match self.defaults.entry(*at) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        new.insert(bind_default(session, &self.table, column).map_err(at_line)?)
                    }
                };
                values.push(compute_default(session, formula).await.map_err(|e| e.within(&place()))?);
                continue;
            }
            let field = fields.get(i).map_err(at_line)?;
            let at_field = |e: Error| e.within(&format!("{}: {}", place(), quoted(field)));
            let value = match field {
                _ if self.on_error.ignores => parse_or_reject(column, field, settings).map_err(at_field)?,
                Some(text) => Some(parse_text(&column.ty, text, settings).map_err(at_field)?),
                None => Some(Datum::Null),
            };
            let Some(value) = value else {
                self.rejected += 1;
                return self.report_rejected(session, line, column, field).map(|()| None).map_err(at_field);
            };
            values.push(value);
        }
        Ok(Some(values))
    }

    /// Fails if the row is one too many.
    fn report_rejected(
        &self,
        session: &mut Session,
        line: u64,
        column: &ColumnDescriptor,
        field: Option<&str>,
    ) -> Result<(), Error> {
        // Other gateways may be sent this number.
        if session.ctx.db.store().has_version(POSTGRES_18) {
            self.progress.skipped.store(self.rejected, Relaxed);
        }
        if self.on_error.verbosity == Verbosity::Verbose {
            let message = format!(
                "skipping row due to data type incompatibility at line {line} for column \"{}\": {}",
                column.name,
                quoted(field)
            );
            let notice = Error::new(SqlState::SUCCESSFUL_COMPLETION, message);
            session.reporter.raise_notice(&session.settings, "NOTICE", notice);
        }
        match self.on_error.reject_limit {
            Some(limit) if self.rejected > limit => Err(Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("skipped more than REJECT_LIMIT ({limit}) rows due to data type incompatibility"),
            )),
            _ => Ok(()),
        }
    }

    /// Tells the client how many rows were left out.
    pub fn finish(&self, session: &mut Session) {
        if self.rejected > 0 && self.on_error.verbosity != Verbosity::Silent {
            let rows = if self.rejected == 1 { "row was" } else { "rows were" };
            let message = format!("{} {rows} skipped due to data type incompatibility", self.rejected);
            session.reporter.notices.push_summary(message);
        }
    }
}

fn bind_default(
    session: &mut Session,
    table: &Arc<TableDescriptor>,
    column: &ColumnDescriptor,
) -> Result<Formula, Error> {
    let (names, view) = (session.names(), session.view());
    let Some(default) = names.default_of(column) else {
        return Err(bad_format("unexpected default marker in COPY data")
            .with_detail(format!("Column \"{}\" has no default value.", column.name)));
    };
    Formula::new(&*view, session.settings.eval(), table, default, Yields::Column(column))
}

async fn compute_default(session: &mut Session, formula: &Formula) -> Result<Datum, Error> {
    for sequence in &formula.draws {
        let count = formula.draws.iter().filter(|other| *other == sequence).count();
        session.ctx.sequences.reserve(*sequence, count).await?;
    }
    let eval = session.ctx.eval(session.settings.eval(), session.settings.info(), session.current.arrived);
    formula.eval(&[], &eval, &*session.ctx.sequences)
}
