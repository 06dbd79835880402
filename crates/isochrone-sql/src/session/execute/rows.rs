//! Rows that are kept or dropped, rather than sent as they are computed.

use isochrone_base::memory::Account;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::Outcome;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, SqlState};

use crate::session::Portal;
use crate::session::portal::PortalState;

pub(crate) fn row_bytes(row: &[Datum]) -> usize {
    row.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES
}

/// Keeps rows.
#[derive(Default)]
pub(crate) struct Rows {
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

    fn is_about_to_send(&self) -> bool {
        false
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

/// Takes rows and forgets them.
pub(crate) struct Nothing;

impl RowSink for Nothing {
    fn row(&mut self, _: &[Datum]) -> Result<(), Error> {
        Ok(())
    }
    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Ok(())
    }
    fn ready<'a>(&'a mut self) -> isochrone_kv::BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
    fn is_about_to_send(&self) -> bool {
        false
    }

    fn sent(&self) -> bool {
        false
    }
    fn reset(&mut self) {}
}

pub(crate) async fn give_rows(
    rows: &[Vec<Datum>],
    at: &mut usize,
    tag: &str,
    rows_max: usize,
    sink: &mut dyn RowSink,
) -> Result<Outcome, Error> {
    let mut given = 0;
    while *at < rows.len() {
        if rows_max > 0 && given == rows_max {
            return Ok(Outcome::Suspended);
        }
        sink.row(&rows[*at])?;
        *at += 1;
        given += 1;
        if given % 1_024 == 0 {
            sink.ready().await?;
        }
    }
    let tag = if tag.is_empty() { format!("SELECT {given}") } else { tag.to_string() };
    Ok(Outcome::Complete(tag))
}

pub(crate) async fn start_rows(
    portal: &mut Portal,
    rows: Vec<Vec<Datum>>,
    tag: &str,
    rows_max: usize,
    sink: &mut dyn RowSink,
) -> Result<Outcome, Error> {
    portal.state = PortalState::Rows(rows, 0, tag.to_string());
    let PortalState::Rows(rows, at, tag) = &mut portal.state else {
        return Err(Error::internal("the state was just set"));
    };
    give_rows(rows, at, tag, rows_max, sink).await
}
