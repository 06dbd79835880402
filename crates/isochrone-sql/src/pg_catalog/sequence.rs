//! A sequence read as a table: one row that says where it stands.

use std::sync::Arc;

use isochrone_txn::kv::BoxFuture;
use isochrone_types::{Datum, Error};

use super::{Rows, tables};
use crate::descriptor::{ColumnDescriptor, SequenceDescriptor};
use crate::relation::{VirtualContext, VirtualTable};

/// See the file's head.
pub struct SequenceTable {
    sequence: Arc<SequenceDescriptor>,
    columns: Vec<ColumnDescriptor>,
}

impl SequenceTable {
    /// For this sequence.
    pub fn new(sequence: Arc<SequenceDescriptor>) -> SequenceTable {
        SequenceTable { sequence, columns: tables::columns("last_value int8, log_cnt int8, is_called bool") }
    }
}

impl VirtualTable for SequenceTable {
    fn schema(&self) -> &str {
        &self.sequence.schema
    }

    fn name(&self) -> &str {
        &self.sequence.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.columns
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Rows> {
        Box::pin(async move {
            let names = context.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
            let stands = names.db.sequences().positions(&[&self.sequence]).await?;
            let row = |(last, called)| vec![Datum::Int8(last), Datum::Int8(0), Datum::Bool(called)];
            Ok(stands.into_iter().map(row).collect())
        })
    }
}
