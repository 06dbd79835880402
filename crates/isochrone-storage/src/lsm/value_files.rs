//! Value files keep the large batches of topics out of the tree, so that compactions do not copy them (ADR 75).
//!
//!     a table of the tree      key ─▶ reference to file 7
//!     values/7                 key ─▶ value
//!
//! A flush or an ingestion writes them. Each is a table in the library's format with one row in a block, so its
//! index names all its keys. Memtables hold no references. `value_gc` removes the files.
//!
//! Invariant VF1: a value file is durable, and in the view, before a table that refers to it is registered.
//!
//! Failure: a reference whose file or row is missing is reported as damage by the read that meets it.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use isochrone_base::{Bytes, KeyRange, keyspace};
use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::file::fsync_directory;
use lsm_tree::table::Writer;
use lsm_tree::{Checksum, CompressionType, InternalValue, Result, Tree, ValueType};

use super::scan::Write;
use super::table::{BLOCK_BYTES, Table};
use crate::batch::UNVERSIONED_SPACE;

const FOLDER: &str = "values";
/// The extension of a file until it is complete and synced.
const UNFINISHED: &str = "new";
/// A reference is this, and the number of its file.
const REFERENCE_TAG: [u8; 8] = [0xff; 8];
/// Added to the number of a file, it gives an id that no table of the tree has in the caches.
const FIRST_TABLE_ID: u64 = 1 << 63;
/// Smaller values stay in the tree, where several share an entry of the index.
const VALUE_BYTES_MIN: usize = BLOCK_BYTES as usize;
/// A file ends with the value that passes this.
const FILE_BYTES: usize = 64 << 20;

/// The files of a view, by their numbers.
pub(super) type ValueFiles = BTreeMap<u64, Arc<ValueFile>>;

/// All keys whose values can be separated lie here.
pub(super) fn separable_keys() -> KeyRange {
    KeyRange::new([&[UNVERSIONED_SPACE], &keyspace::first_user_key()[..]].concat(), [UNVERSIONED_SPACE + 1])
}

#[inline]
fn is_separable(key: &[u8]) -> bool {
    matches!(key, [UNVERSIONED_SPACE, rest @ ..] if keyspace::partition_of(rest).is_some())
}

/// The number of the file that a row of a table refers to.
#[inline]
pub(super) fn referenced_file(key: &[u8], value: &[u8]) -> Option<u64> {
    let number = is_separable(key).then(|| value.strip_prefix(&REFERENCE_TAG))??;
    number.try_into().ok().map(u64::from_be_bytes)
}

/// See the module.
pub(super) struct ValueFile {
    pub(super) number: u64,
    pub(super) table: Table,
    /// Views show the tables that refer to it. Until then, all its values would be taken for garbage.
    pub(super) is_published: AtomicBool,
    /// It is unlinked with the last view that shows it.
    pub(super) is_obsolete: AtomicBool,
}

impl ValueFile {
    fn open(tree: &Tree, path: PathBuf, number: u64, is_published: bool) -> Result<Arc<ValueFile>> {
        let (cache, descriptors) = (tree.config.cache.clone(), tree.config.descriptor_table.clone());
        // The checksum of the whole file is never read: each block has its own.
        let unused = Checksum::from_raw(0);
        let file = lsm_tree::Table::recover(path, unused, 0, tree.id, cache, descriptors, false, false)?;
        if file.id().checked_sub(FIRST_TABLE_ID) != Some(number) {
            return Err(lsm_tree::Error::InvalidHeader("number of a value file"));
        }
        let (table, is_published) = (Table::open(tree, &file)?, is_published.into());
        Ok(Arc::new(ValueFile { number, table, is_published, is_obsolete: false.into() }))
    }
}

impl Drop for ValueFile {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            let _collected_again_after_a_restart = self.table.unlink();
        }
    }
}

/// Where the files are. It is created with the first one.
pub(super) struct Folder {
    path: PathBuf,
    next_number: AtomicU64,
}

impl Folder {
    /// Opens the files in a storage directory, and removes the unfinished ones.
    pub(super) fn open(tree: &Tree, directory: &Path) -> Result<(Folder, ValueFiles)> {
        let (path, mut files) = (directory.join(FOLDER), ValueFiles::new());
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        for entry in entries.into_iter().flatten() {
            let file = entry?.path();
            if file.extension() == Some(UNFINISHED.as_ref()) {
                fs::remove_file(file)?;
            } else if let Some(number) = file.file_name().and_then(|name| name.to_str()?.parse().ok()) {
                files.insert(number, ValueFile::open(tree, file, number, true)?);
            }
        }
        let next_number = files.last_key_value().map_or(0, |(last, _)| last + 1).into();
        Ok((Folder { path, next_number }, files))
    }

    fn file_path(&self, number: u64) -> PathBuf {
        self.path.join(number.to_string())
    }

    fn create_file(&self) -> Result<Unfinished> {
        fs::create_dir_all(&self.path)?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.file_path(number).with_extension(UNFINISHED);
        let writer = Writer::new(path, FIRST_TABLE_ID + number, 0)?
            .use_data_block_size(1)
            .use_data_block_compression(CompressionType::Lz4)
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(0.0));
        Ok(Unfinished { number, writer, bytes: 0 })
    }
}

struct Unfinished {
    number: u64,
    writer: Writer,
    bytes: usize,
}

/// Writes values of ascending rows to new files.
pub(super) struct Separator<'a> {
    tree: &'a Tree,
    folder: &'a Folder,
    takes_large_values: bool,
    unfinished: Option<Unfinished>,
    finished: ValueFiles,
    /// Of the files that it has begun, until it hands them over.
    numbers: Vec<u64>,
}

impl<'a> Separator<'a> {
    /// A value that would be mistaken for a reference is separated even without `takes_large_values`.
    pub(super) fn new(tree: &'a Tree, folder: &'a Folder, takes_large_values: bool) -> Separator<'a> {
        Separator {
            tree,
            folder,
            takes_large_values,
            unfinished: None,
            finished: ValueFiles::new(),
            numbers: Vec::new(),
        }
    }

    /// Returns the row as the tree is to store it.
    #[inline]
    pub(super) fn separate(&mut self, mut row: Write) -> Result<Write> {
        let is_taken = |value: &mut Bytes| {
            self.takes_large_values && value.len() >= VALUE_BYTES_MIN && is_separable(&row.key)
                || referenced_file(&row.key, value).is_some()
        };
        if let Some(value) = row.value.take_if(is_taken) {
            let number = self.write(row.key.clone(), value)?;
            row.value = Some([REFERENCE_TAG, number.to_be_bytes()].concat().into());
        }
        Ok(row)
    }

    fn write(&mut self, key: Bytes, value: Bytes) -> Result<u64> {
        if self.unfinished.as_ref().is_some_and(|file| file.bytes >= FILE_BYTES) {
            self.finish_file()?;
        }
        let file = match &mut self.unfinished {
            Some(file) => file,
            none => none.insert(self.folder.create_file().inspect(|file| self.numbers.push(file.number))?),
        };
        file.bytes += value.len();
        file.writer.write(InternalValue::from_components(key, value, 0, ValueType::Value))?;
        Ok(file.number)
    }

    fn finish_file(&mut self) -> Result<()> {
        let Some(Unfinished { number, writer, .. }) = self.unfinished.take() else { return Ok(()) };
        writer.finish()?;
        let path = self.folder.file_path(number);
        fs::rename(path.with_extension(UNFINISHED), &path)?;
        self.finished.insert(number, ValueFile::open(self.tree, path, number, false)?);
        Ok(())
    }

    /// Returns its files, which are durable (VF1).
    pub(super) fn finish(mut self) -> Result<ValueFiles> {
        self.finish_file()?;
        if !self.finished.is_empty() {
            // The folder itself may be new.
            self.folder.path.ancestors().take(2).try_for_each(fsync_directory)?;
        }
        self.numbers.clear();
        Ok(std::mem::take(&mut self.finished))
    }
}

impl Drop for Separator<'_> {
    /// After a failure, which may be a full disk, its files would stay until the next opening.
    fn drop(&mut self) {
        for path in self.numbers.iter().map(|number| self.folder.file_path(*number)) {
            let _best_effort =
                fs::remove_file(path.with_extension(UNFINISHED)).or_else(|_| fs::remove_file(path));
        }
    }
}
