//! How `hnsw` and `ivfflat` indexes are stored: lists around centroids, and pending entries (ADR 57).
//!
//!     writers ─► pending entries ─► maintenance ─► lists        a search reads all pending entries,
//!                                                               and then lists, the nearest first
//! Invariants
//!   VX2  At every snapshot the *current entries* are exactly those of the indexed rows. The current entry
//!        of a primary key is its pending entry, which may say that the row is gone. Without one, it is its
//!        entry in a list. A key is in at most one list, which its location names and which has a header.
//!   VX3  Writers of rows only put pending entries, and read nothing of the index. Only maintenance writes
//!        the other keys or deletes a pending entry. Each of its transactions reads and writes the root, so
//!        they are serial.
//!   VX4  A stamp names one state: that of the root stands for all headers, and that of a header for the
//!        entries of its list. A centroid never changes. So copies in memory never have to be invalidated.
//!
//! Which list an entry is in affects only how soon a search finds it.

mod cache;
mod directory;

use isochrone_base::keyspace::index_prefix;
use isochrone_base::{Bytes, Key, KeyRange, Value};
use isochrone_kv::{KvTxn, ScanOptions};
use isochrone_types::Error;
use isochrone_types::search::vector::Metric;
use isochrone_types::search::vector::space::Space;
use isochrone_types::store_error::kv_error;

pub use self::cache::{CachedList, VectorCache};
pub use self::directory::{Directory, Header, ListHead, Root};
use crate::descriptor::{IndexDescriptor, TableDescriptor};
use crate::rows::BATCH_ROWS;

/// Fewer pending entries cost a search less than one list does, so they stay.
pub const PENDING_MIN: usize = 32;
/// The id of the list for entries that have no point, such as NULL. It has no centroid.
pub const NULL_LIST: u64 = 0;
/// How the ranges of an index are read.
pub const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };

/// The byte after the prefix of the index.
#[derive(Clone, Copy)]
pub enum Part {
    /// By primary key: an entry.
    Pending = 0,
    /// The [`Root`].
    Root = 1,
    /// By list: its [`Header`].
    Header = 2,
    /// By list: its centroid.
    Centroid = 3,
    /// By list and primary key: an entry.
    Member = 4,
    /// By primary key: its list.
    Location = 5,
}

/// The keys and values of one index.
#[derive(Clone, PartialEq, Debug)]
pub struct VectorIndex {
    /// What all its keys begin with.
    pub prefix: Key,
    /// Its type and metric.
    pub space: Space,
}

impl VectorIndex {
    /// `None` for an index of another access method.
    pub fn of(table: &TableDescriptor, index: &IndexDescriptor) -> Option<VectorIndex> {
        index.method.is_vector().then_some(())?;
        let metric = index.class(0).map_or(Some(Metric::L2), Metric::of_class)?;
        let space = Space::new(table.key_types(index).next()?, metric)?;
        Some(VectorIndex { prefix: index_prefix(table.table_id, index.id), space })
    }

    /// A key of a part.
    pub fn key(&self, part: Part, rest: &[u8]) -> Key {
        [&self.prefix[..], &[part as u8], rest].concat()
    }

    /// The key of an entry in a list.
    pub fn member_key(&self, list: u64, primary: &[u8]) -> Key {
        [&self.prefix[..], &[Part::Member as u8], &list.to_be_bytes(), primary].concat()
    }

    /// All keys of a part.
    pub fn pages(&self, part: Part) -> Pages {
        Pages::under(&self.key(part, &[]))
    }

    /// The entries of a list.
    pub fn members(&self, list: u64) -> Pages {
        Pages::under(&self.member_key(list, &[]))
    }

    /// The list that has an entry with this primary key.
    pub async fn location(&self, txn: &mut dyn KvTxn, primary: &[u8]) -> Result<Option<u64>, Error> {
        let stored = txn.peek(&self.key(Part::Location, primary)).await.map_err(kv_error)?;
        stored.map(|bytes| directory::numbers(&bytes).map(|[list]| list)).transpose()
    }
}

/// The value of a numeric parameter of an index.
pub fn parameter(index: &IndexDescriptor, name: &str) -> Option<f64> {
    index.parameters.iter().find(|(own, _)| own == name)?.1.parse().ok()
}

/// Reads the keys with a prefix. The transaction does not validate them.
pub struct Pages {
    prefix_bytes: usize,
    /// What has not been read.
    pub rest: Option<KeyRange>,
}

impl Pages {
    fn under(prefix: &[u8]) -> Pages {
        Pages { prefix_bytes: prefix.len(), rest: Some(KeyRange::prefix(prefix)) }
    }

    /// Some keys without the prefix, and their values; `None` at the end.
    pub async fn next(&mut self, txn: &mut dyn KvTxn) -> Result<Option<Vec<(Bytes, Value)>>, Error> {
        let Some(range) = &self.rest else { return Ok(None) };
        let page = txn.peek_scan(range, PAGE).await.map_err(kv_error)?;
        self.rest = page.rest;
        Ok(Some(page.rows.into_iter().map(|(key, value)| (key.slice(self.prefix_bytes..), value)).collect()))
    }
}
