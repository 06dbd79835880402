//! The files of a tree: their names, descriptors and cache, and their removal.
//!
//!     cache ──miss──▶ page cache (a read that may not block) ──miss──▶ the disk, through the thread's hook
//!
//! The hook of an async worker hands its other tasks to another thread before the read begins (ADR 65). Threads
//! without a hook read in one step.
//!
//! A file that is not *kept* is queued for removal with its last handle. So no reader ever waits for an unlink.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use isochrone_base::sync::lock;
use isochrone_env::{Disk, DiskFile, OpenMode};
use lsm_tree::table::Block;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use rustc_hash::FxBuildHasher;

use super::index::Page;
use super::row_cache::RowCache;
use crate::{Config, Error, Layout, Parts};

/// The id of a value file is this plus its number.
pub(crate) const FIRST_VALUE_FILE: u64 = 1 << 63;
/// In the cache, the id of a load that is not in a file yet is this plus its number. No table has such an id.
const FIRST_LOAD: u64 = FIRST_VALUE_FILE / 2;
/// The extension of a value file until it is complete and synced.
const UNFINISHED: &str = "new";
/// A shard of the cache has at least so many bytes, so that it takes the largest filter.
const CACHE_SHARD_BYTES: u64 = 16 << 20;
const CACHE_SHARDS_MAX: u64 = 64;
/// What the cache spends on an entry beside its bytes, about.
const ENTRY_BYTES: usize = 128;

/// Runs a read that waits for the disk.
pub type DiskWait = fn(&mut dyn FnMut());

thread_local! {
    static DISK_WAIT: Cell<Option<DiskWait>> = const { Cell::new(None) };
}

/// From now on, the calling thread's reads of tables go through `wait` if they would block.
pub fn set_disk_wait(wait: DiskWait) {
    DISK_WAIT.set(Some(wait));
}

fn waiting<T>(read: impl FnOnce() -> T) -> T {
    let Some(wait) = DISK_WAIT.get() else { return read() };
    let (mut read, mut result) = (Some(read), None);
    wait(&mut || result = read.take().map(|read| read()));
    result.expect("the hook runs the read once")
}

/// What the cache holds for a place in a file.
#[derive(Clone)]
pub(super) enum Cached {
    /// Of rows, or a filter.
    Block(Block),
    Page(Arc<Page>),
}

#[derive(Clone)]
struct Weights;

impl Weighter<(u64, u64), Cached> for Weights {
    fn weight(&self, _: &(u64, u64), cached: &Cached) -> u64 {
        let bytes = match cached {
            Cached::Block(block) => block.size(),
            Cached::Page(page) => page.memory_bytes(),
        };
        (ENTRY_BYTES + bytes) as u64
    }
}

/// What all tables of a tree share.
pub(crate) struct Files {
    pub disk: Arc<dyn Disk>,
    pub config: Config,
    pub layout: Layout,
    pub may_compress: bool,
    /// May tables say which of their rows are dead?
    pub may_record_dead_rows: AtomicBool,
    pub directory: PathBuf,
    /// The first bytes that were found not to be what was written.
    pub damage: OnceLock<String>,
    pub(super) rows: RowCache,
    cache: Cache<(u64, u64), Cached, Weights, FxBuildHasher>,
    descriptors: Cache<u64, Arc<dyn DiskFile>, quick_cache::UnitWeighter, FxBuildHasher>,
    /// For tables, and for value files.
    next_ids: [AtomicU64; 2],
    next_load: AtomicU64,
    obsolete: Mutex<Vec<u64>>,
}

fn cache<K, V, W>(shards: u64, entries: u64, capacity: u64, weights: W) -> Cache<K, V, W, FxBuildHasher>
where
    K: Eq + std::hash::Hash,
    V: Clone,
    W: Weighter<K, V> + Clone,
{
    let mut options = OptionsBuilder::new();
    options.shards(shards as usize).estimated_items_capacity(entries as usize).weight_capacity(capacity);
    let options = options.hot_allocation(0.8).build().expect("all that is needed is set");
    Cache::with_options(options, weights, FxBuildHasher, DefaultLifecycle::default())
}

impl Files {
    pub fn new(parts: &Parts, config: Config) -> Arc<Files> {
        let shards = 1 << (config.cache_bytes / CACHE_SHARD_BYTES).clamp(1, CACHE_SHARDS_MAX).ilog2();
        let (blocks, open) = (config.cache_bytes / config.block_bytes, config.open_files_max.max(1) as u64);
        Arc::new(Files {
            disk: parts.disk.clone(),
            layout: parts.layout,
            may_compress: parts.may_compress,
            may_record_dead_rows: false.into(),
            directory: parts.directory.clone(),
            damage: OnceLock::new(),
            rows: RowCache::new(),
            cache: cache(shards, blocks.clamp(1, 10_000), config.cache_bytes, Weights),
            descriptors: cache(1, open, open, quick_cache::UnitWeighter),
            next_ids: [0, FIRST_VALUE_FILE].map(AtomicU64::new),
            next_load: FIRST_LOAD.into(),
            obsolete: Mutex::default(),
            config,
        })
    }

    /// What the cache holds. Blocks of removed files stay until newer ones displace them.
    pub fn cache_bytes(&self) -> u64 {
        self.cache.weight()
    }

    /// The folder of the manifest.
    pub fn tree_folder(&self) -> PathBuf {
        self.directory.join("tree")
    }

    pub fn table_folder(&self) -> PathBuf {
        self.tree_folder().join("tables")
    }

    /// It is created with its first file.
    pub fn value_folder(&self) -> PathBuf {
        self.directory.join("values")
    }

    fn path(&self, id: u64) -> PathBuf {
        match id.checked_sub(FIRST_VALUE_FILE) {
            Some(number) => self.value_folder().join(number.to_string()),
            None => self.table_folder().join(id.to_string()),
        }
    }

    /// Notes damage, and returns it as an error.
    pub fn damaged(&self, what: String) -> Error {
        self.damage.get_or_init(|| what.clone());
        Error::Corruption(what)
    }

    /// The ids of the tables and of the finished value files on the disk. New files get higher ones. Unfinished
    /// value files are removed.
    pub fn list(&self) -> io::Result<Vec<u64>> {
        let mut ids = Vec::new();
        for (folder, next) in [self.table_folder(), self.value_folder()].iter().zip(&self.next_ids) {
            let first = next.load(Relaxed) & FIRST_VALUE_FILE;
            for path in if self.disk.exists(folder)? { self.disk.list(folder)? } else { Vec::new() } {
                let number = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
                if let Some(number) = number.filter(|number| *number < FIRST_LOAD) {
                    next.fetch_max(first + number + 1, Relaxed);
                    ids.push(first + number);
                } else if path.extension() == Some(UNFINISHED.as_ref()) {
                    self.disk.remove(&path)?;
                }
            }
        }
        Ok(ids)
    }

    /// A handle of a file that exists, and is kept.
    pub fn existing(self: &Arc<Files>, id: u64) -> File {
        File { id, files: self.clone(), is_kept: true.into() }
    }

    /// A new table or value file, which is not kept yet.
    pub(super) fn create(self: &Arc<Files>, holds_values: bool) -> io::Result<(File, Arc<dyn DiskFile>)> {
        let id = self.next_ids[usize::from(holds_values)].fetch_add(1, Relaxed);
        let (file, mut path) = (File { id, files: self.clone(), is_kept: false.into() }, self.path(id));
        if holds_values {
            self.disk.create_dir_all(&self.value_folder())?;
            path.set_extension(UNFINISHED);
        }
        Ok((file, self.disk.open(&path, OpenMode::CreateNew)?))
    }

    /// A place in the cache for the blocks of one load.
    pub fn cache_for_load(self: &Arc<Files>) -> LoadCache {
        LoadCache { id: self.next_load.fetch_add(1, Relaxed), files: self.clone() }
    }

    pub fn has_obsolete(&self) -> bool {
        !lock(&self.obsolete).is_empty()
    }

    /// Unlinks a file that nothing needs any more. Returns whether there was one.
    pub fn remove_obsolete(&self) -> bool {
        let Some(id) = lock(&self.obsolete).last().copied() else { return false };
        // An open descriptor would keep its space.
        self.descriptors.remove(&id);
        let path = self.path(id);
        let _removed_at_the_next_opening =
            self.disk.remove(&path).or_else(|_| self.disk.remove(&path.with_extension(UNFINISHED)));
        lock(&self.obsolete).retain(|other| *other != id);
        true
    }
}

/// Keeps what has been read of a load, in the same way as for a table.
#[derive(Clone)]
pub(crate) struct LoadCache {
    pub(super) id: u64,
    pub(super) files: Arc<Files>,
}

impl LoadCache {
    pub(super) fn block_or(&self, number: usize, read: impl FnOnce() -> Block) -> Block {
        let (cache, key) = (&self.files.cache, (self.id, number as u64));
        if let Some(Cached::Block(block)) = cache.get(&key) {
            return block;
        }
        let block = read();
        cache.insert(key, Cached::Block(block.clone()));
        block
    }
}

impl std::fmt::Debug for LoadCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "load {}", self.id - FIRST_LOAD)
    }
}

/// One table or value file.
pub(crate) struct File {
    pub(super) id: u64,
    pub(super) files: Arc<Files>,
    is_kept: AtomicBool,
}

impl File {
    /// Is it to stay on the disk when this handle goes?
    pub fn keep(&self, is_kept: bool) {
        self.is_kept.store(is_kept, Relaxed);
    }

    /// Gives a value file its name.
    pub(super) fn finish(&self) -> io::Result<()> {
        let path = self.files.path(self.id);
        match self.id >= FIRST_VALUE_FILE {
            true => self.files.disk.rename(&path.with_extension(UNFINISHED), &path),
            false => Ok(()),
        }
    }

    pub(super) fn damaged(&self, what: impl Display) -> Error {
        self.files.damaged(format!("{}: {what}", self.files.path(self.id).display()))
    }

    /// A file that is missing or too short is damage, and no failure of the disk.
    pub(super) fn failed(&self, error: io::Error) -> Error {
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::InvalidData => self.damaged(error),
            _ => Error::io("read a table")(error),
        }
    }

    fn descriptor(&self) -> io::Result<Arc<dyn DiskFile>> {
        let Files { descriptors, disk, .. } = &*self.files;
        if let Some(open) = descriptors.get(&self.id) {
            return Ok(open);
        }
        let open = waiting(|| disk.open(&self.files.path(self.id), OpenMode::Read))?;
        descriptors.insert(self.id, open.clone());
        Ok(open)
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        self.descriptor()?.len()
    }

    pub(super) fn read(&self, place: Range<u64>) -> io::Result<Vec<u8>> {
        let (open, mut bytes) = (self.descriptor()?, vec![0; (place.end - place.start) as usize]);
        let cached = if DISK_WAIT.get().is_some() { open.read_cached_at(&mut bytes, place.start) } else { 0 };
        if cached < bytes.len() {
            waiting(|| open.read_exact_at(&mut bytes[cached..], place.start + cached as u64))?;
        }
        Ok(bytes)
    }

    #[inline]
    pub(super) fn cached(&self, offset: u64) -> Option<Cached> {
        self.files.cache.get(&(self.id, offset))
    }

    pub(super) fn cache(&self, offset: u64, cached: Cached) {
        self.files.cache.insert((self.id, offset), cached);
    }
}

impl Drop for File {
    fn drop(&mut self) {
        if !*self.is_kept.get_mut() {
            lock(&self.files.obsolete).push(self.id);
        }
    }
}
