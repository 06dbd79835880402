//! COPY TO STDOUT: a query whose rows leave as COPY data, one message a row. It fails as its query does.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_exec::copy::CopyWriter;
use isochrone_pgwire::face::{Outcome, RowSink};
use isochrone_sched::CopyProgress;
use isochrone_syntax::quoted;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::Session;
use super::portal::{Portal, PortalState};
use super::utility::{Copy, CopySource, Statement};

impl Session {
    /// COPY TO STDOUT.
    pub(super) async fn copy_to(&mut self, copy: &Copy, sink: &mut dyn RowSink) -> Result<Outcome, Error> {
        let mut oid = 0;
        let sql = match &copy.source {
            CopySource::Query(text) => text.clone(),
            CopySource::Table(name, columns) => {
                let table = self.table_named(name)?;
                oid = table.oid;
                let list: Vec<String> =
                    super::copy_in::copied_columns(&table, columns)?.iter().map(|c| quoted(c)).collect();
                format!("SELECT {} FROM {}", list.join(", "), table.sql_name())
            }
        };
        let statement = self.parse_text(&sql)?;
        if !matches!(statement, Statement::Query(_)) {
            return Err(Error::syntax("COPY needs a query"));
        }
        let prepared = self.prepare_statement(sql.as_str().into(), Some(Arc::new(statement)), Vec::new())?;
        if !prepared.params.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        let columns =
            prepared.columns.as_ref().ok_or_else(|| Error::unsupported("COPY of a query without rows"))?;
        let types: Vec<Type> = columns.iter().map(|c| c.ty).collect();
        let names: Vec<String> = columns.iter().map(|c| c.name.clone()).collect();
        let mut writer = CopyWriter::new(copy.options.resolve(&names, self.settings.eval())?, types);
        if copy.options.binary { sink.copy_out_binary(names.len()) } else { sink.copy_out(names.len()) }?;
        let mut out = Vec::new();
        writer.header(&names, &mut out)?;
        // Drivers expect the binary header in the message of the first row.
        if copy.options.header {
            sink.copy_data(&out)?;
            out.clear();
        }
        let mut portal =
            Portal { prepared: prepared.clone(), params: Arc::from([]), state: PortalState::Start };
        let settings = self.settings.eval().clone();
        let progress = self.activity.begins_copy(false, oid);
        let mut lines = Lines { writer, settings, out, progress, sink };
        Box::pin(self.run_query(&mut portal, 0, &mut lines)).await?;
        lines.out.extend_from_slice(lines.writer.trailer());
        if !lines.out.is_empty() {
            lines.sink.copy_data(&lines.out)?;
        }
        Ok(Outcome::Complete(format!("COPY {}", lines.progress.rows.load(Relaxed))))
    }
}

/// Turns rows into COPY lines on their way.
struct Lines<'a> {
    writer: CopyWriter,
    settings: isochrone_types::Settings,
    /// Of the row at hand.
    out: Vec<u8>,
    progress: Arc<CopyProgress>,
    sink: &'a mut dyn RowSink,
}

impl RowSink for Lines<'_> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        self.writer.row(row, &self.settings, &mut self.out)?;
        self.progress.rows.fetch_add(1, Relaxed);
        self.progress.bytes.fetch_add(self.out.len() as u64, Relaxed);
        self.sink.copy_data(&self.out)?;
        self.out.clear();
        Ok(())
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::internal("COPY within COPY"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::internal("COPY within COPY"))
    }

    fn ready<'a>(&'a mut self) -> isochrone_kv::BoxFuture<'a, Result<(), Error>> {
        self.sink.ready()
    }

    fn sent(&self) -> bool {
        self.sink.sent()
    }

    fn reset(&mut self) {
        self.progress.rows.store(0, Relaxed);
        self.sink.reset();
    }
}
