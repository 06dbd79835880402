//! EXPLAIN (SERIALIZE): rows are converted as for a client, measured, and dropped.

use std::sync::Arc;

use isochrone_kv::BoxFuture;
use isochrone_plan::Explained;
use isochrone_types::binary::write_binary;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::text::write_text;
use isochrone_types::{Datum, Error, Settings, Type};

use crate::session::Session;
use crate::session::context::SessionContext;

/// What a DataRow message has for the number of its values, and for the length of each.
const COUNT_BYTES: usize = 2;
const LENGTH_BYTES: usize = 4;

/// A format of the protocol.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RowFormat {
    Text,
    Binary,
}

/// Takes the rows of an EXPLAIN ANALYZE.
pub(super) struct Serializer {
    format: RowFormat,
    types: Vec<Type>,
    settings: Settings,
    ctx: Arc<SessionContext>,
    /// The value at hand.
    value: Vec<u8>,
    bytes: u64,
    spent_ns: u64,
}

impl Serializer {
    pub fn new(session: &Session, format: RowFormat, columns: &[OutputColumn]) -> Serializer {
        Serializer {
            format,
            types: columns.iter().map(|column| column.ty).collect(),
            settings: session.settings.eval().clone(),
            ctx: session.ctx.clone(),
            value: Vec::new(),
            bytes: 0,
            spent_ns: 0,
        }
    }

    /// Adds its figures.
    pub fn report(&self, explained: &mut Explained) {
        let format = if self.format == RowFormat::Text { "text" } else { "binary" };
        explained.serialization(self.spent_ns as f64 / 1e6, self.bytes, format);
    }
}

impl RowSink for Serializer {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        let (began_ns, mut bytes) = (self.ctx.monotonic_ns(), COUNT_BYTES + LENGTH_BYTES * row.len());
        for (datum, ty) in row.iter().zip(&self.types).filter(|(datum, _)| !datum.is_null()) {
            self.value.clear();
            match self.format {
                RowFormat::Text => write_text(datum, ty, &self.settings, &mut self.value)?,
                RowFormat::Binary => write_binary(datum, ty, &self.settings, &mut self.value)?,
            }
            bytes += self.value.len();
        }
        self.bytes += bytes as u64;
        self.spent_ns += self.ctx.monotonic_ns().saturating_sub(began_ns);
        Ok(())
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::internal("COPY within EXPLAIN"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::internal("COPY within EXPLAIN"))
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn sent(&self) -> bool {
        false
    }

    fn reset(&mut self) {
        self.bytes = 0;
    }
}
