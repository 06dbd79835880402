//! The root, headers and centroids of a vector index: all that says which lists it has.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use isochrone_base::Value;
use isochrone_base::memory::Account;
use isochrone_kv::{BatchRead, KvTxn};
use isochrone_types::Error;
use isochrone_types::search::vector::list::List;
use isochrone_types::store_error::kv_error;

use super::{NULL_LIST, PAGE, Part, VectorIndex};

pub(super) fn numbers<const N: usize>(bytes: &[u8]) -> Result<[u64; N], Error> {
    let words: &[[u8; 8]; N] = bytes.as_chunks().0.first_chunk().ok_or_else(damaged)?;
    Ok(words.map(u64::from_be_bytes))
}

fn damaged() -> Error {
    Error::corrupted("the lists of a vector index are damaged")
}

fn encoded<const N: usize>(numbers: [u64; N]) -> Value {
    Value::copy_from_slice(numbers.map(u64::to_be_bytes).as_flattened())
}

/// An index that was never maintained has the default.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Root {
    /// A random number that changes with any header (VX4).
    pub stamp: u64,
    /// How many more entries may be merged before new centroids are due.
    pub merges_left: u64,
}

impl Root {
    /// From the value of its key.
    pub fn decode(stored: Option<Value>) -> Result<Root, Error> {
        let [stamp, merges_left] = stored.map_or(Ok([0; 2]), |bytes| numbers(&bytes))?;
        Ok(Root { stamp, merges_left })
    }

    /// The value of its key.
    pub fn encode(self) -> Value {
        encoded([self.stamp, self.merges_left])
    }
}

/// Describes a list.
#[derive(Clone, Copy)]
pub struct Header {
    /// The stamp of the root when the list last changed.
    pub stamp: u64,
    /// Its entries.
    pub rows: u64,
    /// With more entries it is split. 0: it is retired.
    pub rows_max: u64,
}

impl Header {
    /// From the value of its key.
    pub fn decode(stored: &[u8]) -> Result<Header, Error> {
        numbers(stored).map(|[stamp, rows, rows_max]| Header { stamp, rows, rows_max })
    }

    /// Is its list due to be emptied or split?
    pub fn is_overfull(self) -> bool {
        self.rows > self.rows_max
    }

    /// A retired list is still searched, but takes no entries. It is emptied into others, and deleted.
    pub fn is_retired(self) -> bool {
        self.rows_max == 0
    }

    /// The value of its key.
    pub fn encode(self) -> Value {
        encoded([self.stamp, self.rows, self.rows_max])
    }
}

/// Where the cache keeps one state of a list.
#[derive(Default)]
pub(super) struct Slot {
    pub list: Mutex<Option<Arc<(List, Account)>>>,
    pub was_used: AtomicBool,
}

/// A list without its entries.
pub struct ListHead {
    /// A random number, or [`NULL_LIST`].
    pub id: u64,
    /// Its header.
    pub header: Header,
    /// Empty for [`NULL_LIST`].
    pub centroid: Arc<[f32]>,
    pub(super) slot: Arc<Slot>,
}

impl ListHead {
    /// Does it take the entries that are nearest to its centroid?
    pub fn is_open(&self) -> bool {
        self.id != NULL_LIST && !self.header.is_retired()
    }
}

/// The lists of an index at one snapshot.
pub struct Directory {
    /// Its root.
    pub root: Root,
    /// By ascending id.
    pub lists: Vec<ListHead>,
    _memory: Account,
}

impl Directory {
    /// The list with this id.
    pub fn list(&self, id: u64) -> Option<&ListHead> {
        self.lists.binary_search_by_key(&id, |list| list.id).ok().map(|at| &self.lists[at])
    }

    /// The entries in lists that have a centroid.
    pub fn rows(&self) -> u64 {
        self.lists.iter().filter(|list| list.id != NULL_LIST).map(|list| list.header.rows).sum()
    }

    /// It shares with another state what is the same there. The result counts only if the snapshot has
    /// not moved since the root was read.
    pub(super) async fn read(
        index: &VectorIndex,
        root: Root,
        other: Option<&Directory>,
        txn: &mut dyn KvTxn,
        mut memory: Account,
    ) -> Result<Directory, Error> {
        let (mut pages, mut lists) = (index.pages(Part::Header), Vec::new());
        while let Some(page) = pages.next(txn).await? {
            memory.grow(page.len() * (size_of::<ListHead>() + size_of::<f32>() * index.space.width()))?;
            let mut missing = BTreeMap::new();
            for (key, value) in page {
                let ([id], header) = (numbers(&key)?, Header::decode(&value)?);
                let known = other.and_then(|other| other.list(id));
                if known.is_none() && id != NULL_LIST {
                    missing.insert(index.key(Part::Centroid, &key), lists.len());
                }
                let same = known.filter(|known| known.header.stamp == header.stamp);
                lists.push(ListHead {
                    id,
                    header,
                    centroid: known.map(|known| known.centroid.clone()).unwrap_or_default(),
                    slot: same.map(|same| same.slot.clone()).unwrap_or_default(),
                });
            }
            txn.announce(BatchRead::unlocked(&Vec::from_iter(missing.keys().cloned()), &[], PAGE)).await;
            for (key, at) in missing {
                let bytes = txn.peek(&key).await.map_err(kv_error)?.unwrap_or_default();
                lists[at].centroid = bytes.as_chunks().0.iter().map(|x| f32::from_le_bytes(*x)).collect();
            }
        }
        Ok(Directory { root, lists, _memory: memory })
    }

    /// XX001 unless each list has its centroid.
    pub(super) fn check(&self, index: &VectorIndex) -> Result<(), Error> {
        let is_whole = |list: &ListHead| list.id == NULL_LIST || list.centroid.len() == index.space.width();
        self.lists.iter().all(is_whole).then_some(()).ok_or_else(damaged)
    }
}
