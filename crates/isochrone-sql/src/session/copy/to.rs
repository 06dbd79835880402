//! COPY TO STDOUT: a query whose rows leave as COPY data, one message a row. It fails as its query does.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_exec::copy::CopyWriter;
use isochrone_pgwire::face::Outcome;
use isochrone_sched::CopyProgress;
use isochrone_syntax::ast::{CopySource, CopyStatement, Dml, Relation, Utility};
use isochrone_syntax::builder;
use isochrone_syntax::stack::Tree;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::copy_options;
use super::from::copied_columns;
use super::parquet::ParquetOut;
use crate::session::Session;
use crate::session::commands::lookup::table_named;
use crate::session::utility::inner_query;

/// COPY TO STDOUT.
pub(crate) async fn copy_to(
    session: &mut Session,
    tree: &Tree<Utility>,
    copy: &CopyStatement,
    text: &Arc<str>,
    sink: &mut dyn RowSink,
) -> Result<Outcome, Error> {
    let options = copy_options(copy)?;
    let (query, oid) = match &copy.source {
        CopySource::Query(query) => (inner_query(tree, query, "COPY")?, 0),
        CopySource::Table(name, columns) => {
            let table = table_named(&session.names(), name)?;
            if table.is_partitioned() {
                let message = format!("cannot copy from partitioned table \"{}\"", table.name);
                return Err(
                    Error::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint("Use COPY (SELECT ...) TO.")
                );
            }
            let items = copied_columns(&table, columns)?.into_iter().map(|name| builder::column(&name));
            let from = builder::qualified(&table.schema, &table.name);
            let query = builder::select_from(items, Some(Relation { name: from, only: true }), None);
            (tree.derive(|_| Dml::Query(query)).into(), table.oid)
        }
    };
    let mut portal = session.bind_inner(query, text)?;
    let columns = portal.columns().ok_or_else(|| Error::unsupported("COPY of a query without rows"))?;
    let types: Vec<Type> = columns.iter().map(|c| c.ty).collect();
    let names: Vec<String> = columns.iter().map(|c| c.name.clone()).collect();
    if options.parquet {
        session.settings.share_names(&session.txn);
        let mut file = ParquetOut::begin(session, names.into_iter().zip(types).collect(), oid, sink)?;
        Box::pin(session.run_query(&mut portal, 0, &mut file)).await?;
        return Ok(Outcome::Complete(format!("COPY {}", file.finish()?)));
    }
    let mut writer = CopyWriter::new(options.resolve(&names, session.settings.eval())?, types);
    if options.binary { sink.copy_out_binary(names.len()) } else { sink.copy_out(names.len()) }?;
    let mut out = Vec::new();
    writer.header(&names, &mut out)?;
    // Drivers expect the binary header in the message of the first row.
    if options.header {
        sink.copy_data(&out)?;
        out.clear();
    }
    let settings = session.settings.eval().clone();
    let progress = session.ctx.activity.begins_copy(false, oid);
    let mut lines = Lines { writer, settings, out, progress, sink };
    Box::pin(session.run_query(&mut portal, 0, &mut lines)).await?;
    lines.out.extend_from_slice(lines.writer.trailer());
    if !lines.out.is_empty() {
        lines.sink.copy_data(&lines.out)?;
    }
    Ok(Outcome::Complete(format!("COPY {}", lines.progress.rows.load(Relaxed))))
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
