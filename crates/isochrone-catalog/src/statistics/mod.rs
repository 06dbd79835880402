//! What the planner knows of the rows of tables: their number, and the distribution of each column.
//!
//! A gateway samples a table, sums the sample up (`column`) and stores the result for the cluster
//! (`codec`). Each gateway keeps what it has sampled or loaded in memory (`cache`). Writes pay
//! nothing: a sample is taken again when it is old, or when a scan meets far more rows than it promised.
//!
//! Invariants
//!   STA1  Statistics choose between plans. No answer depends on them.
//!   STA2  A table's version changes whenever its statistics do. It is 0 without any.
//!   STA3  They take a bounded part of the node's memory; past it the oldest go.
//!   STA4  They are loaded and stored in transactions of their own, and only for committed tables.
//!
//! Failure: an automatic sample or a load that fails or is too slow is left out, and tried again later.

mod cache;
pub mod codec;
mod column;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::Timestamp;

use crate::descriptor::{ColumnDescriptor, IndexDescriptor, IndexState, TableDescriptor};

pub use self::cache::{BACKGROUND_TIME_MAX, Due, Statistics};
pub use self::column::ColumnStatistics;

/// A table has kept its size while its rows differ by no more than this part.
const STEADY_PART: f64 = 0.2;
/// A table with fewer rows is sampled so quickly that storing the sample would not pay.
const SMALL_ROWS: f64 = 1_000.0;

/// What a sample says of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableStatistics {
    /// The estimated number of rows.
    pub rows: f64,
    /// By column id.
    pub columns: BTreeMap<u32, Arc<ColumnStatistics>>,
    /// By index id and position of the key.
    pub expressions: BTreeMap<(u32, usize), Arc<ColumnStatistics>>,
    /// The table's [`last_expression_index`] when it was sampled.
    pub last_index: u32,
    /// The sample has the size that ANALYZE takes.
    pub analyzed: bool,
    /// When the sample began.
    pub taken: Timestamp,
}

impl TableStatistics {
    /// `None` if the column was added since, or given a type that the sampled values do not have.
    pub fn column(&self, column: &ColumnDescriptor) -> Option<Arc<ColumnStatistics>> {
        let sampled = self.columns.get(&column.id)?;
        if sampled.ty == column.ty { Some(sampled.clone()) } else { sampled.retyped(column).map(Arc::new) }
    }

    /// The distribution of an index's key, if that is an expression and could be computed.
    pub fn expression(&self, index_id: u32, key: usize) -> Option<&Arc<ColumnStatistics>> {
        self.expressions.get(&(index_id, key))
    }

    /// Does a newer sample say much the same, so that plans can stay?
    pub fn is_confirmed_by(&self, new: &TableStatistics) -> bool {
        type Distributions<K> = BTreeMap<K, Arc<ColumnStatistics>>;
        fn agree<K: Ord>(old: &Distributions<K>, new: &Distributions<K>) -> bool {
            new.iter().all(|(key, new)| old.get(key).is_some_and(|old| old.resembles(new)))
        }
        (self.rows - new.rows).abs() <= self.rows * STEADY_PART
            && self.last_index >= new.last_index
            && agree(&self.columns, &new.columns)
            && agree(&self.expressions, &new.expressions)
    }

    /// Are they equal but for their age?
    pub fn says_the_same(&self, other: &TableStatistics) -> bool {
        (self.rows, self.last_index, self.analyzed) == (other.rows, other.last_index, other.analyzed)
            && (&self.columns, &self.expressions) == (&other.columns, &other.expressions)
    }

    /// Is the table too small for an automatic sample to be stored?
    pub fn is_small(&self) -> bool {
        self.rows < SMALL_ROWS
    }

    fn memory_bytes(&self) -> usize {
        self.columns.values().chain(self.expressions.values()).map(|c| c.memory_bytes()).sum()
    }
}

/// The indexes whose expressions get statistics. Those of a partial index may fail for other rows.
pub fn expression_indexes(table: &TableDescriptor) -> impl Iterator<Item = &IndexDescriptor> {
    let is_whole = |i: &IndexDescriptor| i.state == IndexState::Public && i.predicate.is_none();
    table.indexes.iter().filter(move |i| is_whole(i) && i.method.is_ordered() && !i.is_plain())
}

/// The highest id of the [`expression_indexes`], or 0. Ids only rise, so a higher one is a new index.
pub fn last_expression_index(table: &TableDescriptor) -> u32 {
    expression_indexes(table).map(|index| index.id).max().unwrap_or(0)
}
