//! The stamp of a row: a number of the transaction that updated it last, which `xmin` shows.
//!
//! It is stored behind the row's columns, under an id that no stored descriptor has, so readers pass it by.
//! A statement that wants it uses a descriptor with one more column.

use std::sync::Arc;

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_kv::KvTxn;
use isochrone_types::{Datum, Type};

use crate::descriptor::{ColumnDescriptor, TableDescriptor};

/// Its column id.
pub const COLUMN: u32 = (1 << 21) - 1;
/// The transaction ids below this have special meanings in PostgreSQL.
const FIRST_NORMAL_XID: u32 = 3;

/// A stamp from an id or a hash. It fits an `integer`, so that clients can compare it with one.
pub fn of_bits(bits: u64) -> u32 {
    FIRST_NORMAL_XID + (bits % u64::from(i32::MAX as u32 - FIRST_NORMAL_XID)) as u32
}

/// The stamp of a transaction's rows. NULL until the cluster's upgrade is finished.
pub fn of(txn: &dyn KvTxn) -> Datum {
    if txn.has_version(SCHEMA_FEATURES) { Datum::Oid(of_bits(txn.id().0 as u64)) } else { Datum::Null }
}

/// Where a descriptor has the stamp among its columns.
pub fn position(table: &TableDescriptor) -> Option<usize> {
    let mut hidden = table.columns.iter().enumerate().rev().take_while(|(_, column)| column.hidden);
    hidden.find(|(_, column)| column.id == COLUMN).map(|(at, _)| at)
}

/// The table with its stamp as a last, hidden column. That is NULL in rows without a stamp.
pub fn with_column(mut table: Arc<TableDescriptor>) -> Arc<TableDescriptor> {
    if position(&table).is_none() {
        let column = ColumnDescriptor::new(COLUMN, "row stamp".to_owned(), Type::Oid);
        Arc::make_mut(&mut table).columns.push(ColumnDescriptor { hidden: true, ..column });
    }
    table
}
