//! A sequence read as a table, whose one row gives its position.

use std::sync::{Arc, LazyLock};

use isochrone_kv::BoxFuture;
use isochrone_types::{Datum, Error};

use crate::descriptor::{ColumnDescriptor, SequenceDescriptor};
use crate::relation::{VirtualContext, VirtualTable};

/// The columns that every sequence has.
pub static COLUMNS: LazyLock<Vec<ColumnDescriptor>> =
    LazyLock::new(|| crate::registry::columns("last_value int8, log_cnt int8, is_called bool"));

/// See the file's head.
pub struct SequenceTable {
    sequence: Arc<SequenceDescriptor>,
}

impl SequenceTable {
    /// For this sequence.
    pub fn new(sequence: Arc<SequenceDescriptor>) -> SequenceTable {
        SequenceTable { sequence }
    }
}

impl VirtualTable for SequenceTable {
    fn oid(&self) -> Option<u32> {
        Some(self.sequence.oid)
    }

    fn schema(&self) -> &str {
        &self.sequence.schema
    }

    fn name(&self) -> &str {
        &self.sequence.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &COLUMNS
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(async move {
            let names = context.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
            let stands = names.db.position(&self.sequence).await?;
            let row = |(last, called)| {
                let all = [Datum::Int8(last), Datum::Int8(0), Datum::Bool(called)];
                context.columns.iter().map(|at| all[*at].clone()).collect()
            };
            Ok(stands.into_iter().map(row).collect())
        })
    }
}
