//! A gateway's copies of the lists of vector indexes. A copy is used only under the stamp that the reader's
//! own snapshot has (VX4).
//!
//! A full cache takes no further lists until a sweep has dropped those that were not used since the last one.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use isochrone_base::memory::{Account, Budget};
use isochrone_base::sync::lock;
use isochrone_base::{Key, Timestamp};
use isochrone_kv::KvTxn;
use isochrone_types::Error;
use isochrone_types::search::vector::list::List;
use isochrone_types::store_error::kv_error;

use super::directory::{Directory, ListHead, Root};
use super::{Part, VectorIndex};

/// Lists take at most this part of the node's memory for clients.
const MEMORY_DIVISOR: usize = 4;

/// A list, and the memory that is charged for it.
pub type CachedList = Arc<(List, Account)>;

#[derive(Default)]
struct CachedIndex {
    directories: Mutex<Directories>,
    needs_maintenance: AtomicBool,
}

#[derive(Default)]
struct Directories {
    /// That of the latest snapshot at which one was read.
    newest: Option<(Timestamp, Arc<Directory>)>,
    /// The last one that an earlier snapshot needed. It stays while it is used between sweeps.
    older: Option<Arc<Directory>>,
    was_older_used: bool,
}

impl Directories {
    fn newest(&self) -> Option<Arc<Directory>> {
        self.newest.as_ref().map(|(_, directory)| directory.clone())
    }

    /// The one with this root, or else the newest.
    fn closest(&mut self, root: Root) -> Option<Arc<Directory>> {
        let older = self.older.clone().filter(|older| older.root == root);
        self.was_older_used |= older.is_some();
        older.or_else(|| self.newest())
    }

    fn keep(&mut self, snapshot: Timestamp, directory: Directory) -> Arc<Directory> {
        match &self.newest {
            Some((_, same)) if same.root == directory.root => same.clone(),
            Some((latest, _)) if *latest > snapshot => {
                self.was_older_used = true;
                self.older.insert(Arc::new(directory)).clone()
            }
            _ => self.newest.insert((snapshot, Arc::new(directory))).1.clone(),
        }
    }

    fn sweep(&mut self) {
        if !std::mem::take(&mut self.was_older_used) {
            self.older = None;
        }
    }
}

/// See the module.
pub struct VectorCache {
    /// By prefix.
    indexes: RwLock<BTreeMap<Key, Arc<CachedIndex>>>,
    memory: Arc<Budget>,
    list_bytes: Arc<AtomicUsize>,
    was_full: AtomicBool,
}

impl ListHead {
    /// Its entries, if they are in the cache.
    pub fn cached(&self) -> Option<CachedList> {
        self.slot.was_used.store(true, Relaxed);
        lock(&self.slot.list).clone()
    }
}

impl VectorCache {
    /// An empty one, which takes its memory from this budget.
    pub fn new(memory: Arc<Budget>) -> VectorCache {
        let (indexes, list_bytes, was_full) = Default::default();
        VectorCache { indexes, memory, list_bytes, was_full }
    }

    fn of(&self, index: &VectorIndex) -> Arc<CachedIndex> {
        let known = self.indexes.read().unwrap_or_else(PoisonError::into_inner).get(&index.prefix).cloned();
        known.unwrap_or_else(|| {
            let mut indexes = self.indexes.write().unwrap_or_else(PoisonError::into_inner);
            indexes.entry(index.prefix.clone()).or_default().clone()
        })
    }

    /// The lists of an index at the snapshot that the transaction has when this returns.
    pub async fn directory(&self, index: &VectorIndex, txn: &mut dyn KvTxn) -> Result<Arc<Directory>, Error> {
        let cached = self.of(index);
        // A snapshot moves only within its uncertainty window, so this ends.
        loop {
            let root = Root::decode(txn.peek(&index.key(Part::Root, &[])).await.map_err(kv_error)?)?;
            let (snapshot, mut known) = (txn.read_ts(), lock(&cached.directories).closest(root));
            if let Some(same) = known.take_if(|known| known.root == root) {
                return Ok(same);
            }
            let directory =
                Directory::read(index, root, known.as_deref(), txn, self.memory.account()).await?;
            if txn.read_ts() == snapshot {
                directory.check(index)?;
                return Ok(lock(&cached.directories).keep(snapshot, directory));
            }
        }
    }

    /// Keeps the entries of a list if there is room. Otherwise they stay charged to the reader's account.
    pub fn offer(&self, head: &ListHead, mut list: List, reader: Account) -> CachedList {
        list.shrink_to_fit();
        let mut account = self.memory.account_in(&self.list_bytes);
        let fits = self.list_bytes.load(Relaxed) + list.bytes() <= self.memory.limit() / MEMORY_DIVISOR;
        if fits && account.grow(list.bytes()).is_ok() {
            return lock(&head.slot.list).insert(Arc::new((list, account))).clone();
        }
        self.was_full.store(true, Relaxed);
        Arc::new((list, reader))
    }

    /// Has the background job look at an index soon.
    pub fn request_maintenance(&self, index: &VectorIndex) {
        self.of(index).needs_maintenance.store(true, Relaxed);
    }

    /// Was that requested since the last call?
    pub fn take_request(&self, index: &VectorIndex) -> bool {
        self.of(index).needs_maintenance.swap(false, Relaxed)
    }

    /// Forgets the indexes that no longer exist, and makes room if that was lacking.
    pub fn sweep(&self, exists: impl Fn(&Key) -> bool) {
        let mut indexes = self.indexes.write().unwrap_or_else(PoisonError::into_inner);
        indexes.retain(|prefix, _| exists(prefix));
        indexes.values().for_each(|index| lock(&index.directories).sweep());
        if !self.was_full.swap(false, Relaxed) {
            return;
        }
        let directories =
            Vec::from_iter(indexes.values().filter_map(|index| lock(&index.directories).newest()));
        drop(indexes);
        for head in directories.iter().flat_map(|directory| &directory.lists) {
            if !head.slot.was_used.swap(false, Relaxed) {
                lock(&head.slot.list).take();
            }
        }
    }
}
