//! COPY in the format Parquet. A file leaves a row group at a time, and is read when all of it has arrived.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_kv::BoxFuture;
use isochrone_parquet::{Profile, Reader, Spool, Writer};
use isochrone_sched::CopyProgress;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

use crate::session::Session;
use crate::session::context::SessionContext;

/// The most bytes in one message to the client.
const MESSAGE_BYTES: usize = 64 << 10;

/// Turns rows into a file on their way.
pub(super) struct ParquetOut<'a> {
    columns: Vec<(String, Type)>,
    settings: Settings,
    ctx: Arc<SessionContext>,
    /// `None` after a retry of the statement has discarded it.
    writer: Option<Writer>,
    progress: Arc<CopyProgress>,
    sink: &'a mut dyn RowSink,
}

impl<'a> ParquetOut<'a> {
    /// Begins the COPY, unless a file cannot have these columns.
    pub fn begin(
        session: &mut Session,
        columns: Vec<(String, Type)>,
        table: u32,
        sink: &'a mut dyn RowSink,
    ) -> Result<ParquetOut<'a>, Error> {
        let (settings, ctx) = (session.settings.eval().clone(), session.ctx.clone());
        let progress = ctx.activity.begins_copy(false, table);
        let mut out = ParquetOut { columns, settings, ctx, writer: None, progress, sink };
        out.writer = Some(out.take_writer()?);
        out.sink.copy_out_binary(out.columns.len())?;
        Ok(out)
    }

    fn take_writer(&mut self) -> Result<Writer, Error> {
        let new = || Writer::new(&self.columns, Profile::Full, &self.settings, self.ctx.activity.account());
        self.writer.take().map_or_else(new, Ok)
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.progress.bytes.fetch_add(bytes.len() as u64, Relaxed);
        bytes.chunks(MESSAGE_BYTES).try_for_each(|piece| self.sink.copy_data(piece))
    }

    /// Sends the rest, and gives the number of rows.
    pub fn finish(mut self) -> Result<u64, Error> {
        let rest = self.take_writer()?.finish()?;
        self.send(&rest).map(|()| self.progress.rows.load(Relaxed))
    }
}

impl RowSink for ParquetOut<'_> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        let Some(writer) = &mut self.writer else {
            self.writer = Some(self.take_writer()?);
            return self.row(row);
        };
        let ready = writer.push(row)?;
        self.progress.rows.fetch_add(1, Relaxed);
        self.send(&ready)
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::internal("COPY within COPY"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::internal("COPY within COPY"))
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        self.sink.ready()
    }

    fn sent(&self) -> bool {
        self.sink.sent()
    }

    fn reset(&mut self) {
        self.writer = None;
        self.progress.rows.store(0, Relaxed);
        self.progress.bytes.store(0, Relaxed);
        self.sink.reset();
    }
}

/// A file that is arriving.
pub(super) struct ParquetIn {
    pub spool: Spool,
    /// The statement lists its columns, so the file may have others.
    has_list: bool,
}

impl ParquetIn {
    pub fn new(session: &Session, has_list: bool) -> Box<ParquetIn> {
        let spool = Spool::new(session.ctx.db.store().temp_space().cloned(), session.ctx.activity.account());
        Box::new(ParquetIn { spool, has_list })
    }

    /// A reader of the table's columns at these positions. They are found in the file by their names.
    pub fn open(
        self,
        session: &Session,
        table: &TableDescriptor,
        columns: &[usize],
    ) -> Result<Reader, Error> {
        let mut reader = Reader::open(self.spool, session.ctx.activity.account())?;
        let names = Vec::from_iter(reader.names().map(String::from));
        let mut is_used = vec![false; names.len()];
        for column in columns.iter().map(|at| &table.columns[*at]) {
            let at = find(&names, &column.name, table)?;
            is_used[at] = true;
            reader.select(at, column.ty)?;
        }
        // An export has the generated columns too.
        let is_generated = |name| table.position_of(name).is_some_and(|at| table.columns[at].is_generated());
        match names
            .iter()
            .zip(is_used)
            .find(|(name, is_used)| !(self.has_list || *is_used || is_generated(name)))
        {
            None => Ok(reader),
            Some((name, _)) => Err(Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" of the Parquet file is not in relation \"{}\"", table.name),
            )
            .with_hint(LIST_HINT)),
        }
    }
}

const LIST_HINT: &str = "List the columns that are to be copied.";

/// The position of a name. One in another case counts if none is equal, and it is no other column of the table.
fn find(names: &[String], wanted: &str, table: &TableDescriptor) -> Result<usize, Error> {
    let has_equal = names.iter().any(|name| name == wanted);
    let mut found = (0..names.len()).filter(|at| match has_equal {
        true => names[*at] == wanted,
        false => names[*at].eq_ignore_ascii_case(wanted) && table.position_of(&names[*at]).is_none(),
    });
    match (found.next(), found.next()) {
        (Some(at), None) => Ok(at),
        (Some(_), Some(_)) => Err(Error::new(
            SqlState::AMBIGUOUS_COLUMN,
            format!("column \"{wanted}\" is in the Parquet file more than once"),
        )),
        (None, _) => {
            let message = format!("column \"{wanted}\" is not in the Parquet file");
            Err(Error::new(SqlState::UNDEFINED_COLUMN, message).with_hint(LIST_HINT))
        }
    }
}
