//! Loads the data blocks of a table, without letting a worker of an async runtime wait for the disk.
//!
//!     block cache ──miss──▶ page cache (a read that may not block) ──miss──▶ the disk, through the thread's hook
//!
//! A worker's hook hands its other tasks to another thread before the read begins (ADR 65). Threads without a
//! hook read in one step. Only Linux can tell whether a read would block; elsewhere every miss takes the hook.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle, DataBlock, GlobalTableId};
use lsm_tree::{CompressionType, Error, Result, Tree};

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

/// Reads as many bytes as the page cache has at this offset. An error is left to the read that follows.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, bytes: &mut [u8], offset: u64) -> usize {
    use rustix::io::{IoSliceMut, ReadWriteFlags, preadv2};
    preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: &mut [u8], _: u64) -> usize {
    0
}

fn read(file: &File, place: &BlockHandle, compression: CompressionType) -> Result<Block> {
    if DISK_WAIT.get().is_none() {
        return Block::from_file(file, *place, compression);
    }
    let (mut bytes, offset) = (vec![0; place.size() as usize], *place.offset());
    let cached = read_cached(file, &mut bytes, offset);
    if cached < bytes.len() {
        waiting(|| file.read_exact_at(&mut bytes[cached..], offset + cached as u64))?;
    }
    Block::from_reader(&mut &bytes[..], compression)
}

/// The data blocks of one table.
pub(super) struct Blocks {
    id: GlobalTableId,
    files: FileAccessor,
}

impl Blocks {
    pub(super) fn of(tree: &Tree, table: &lsm_tree::Table) -> Blocks {
        let files = tree.config.descriptor_table.clone().expect("the tree is opened with one");
        Blocks { id: (tree.id, table.id()).into(), files: FileAccessor::DescriptorTable(files) }
    }

    pub(super) fn load(&self, table: &lsm_tree::Table, place: &BlockHandle) -> Result<DataBlock> {
        if let Some(block) = table.cache.get_block(self.id, place.offset()) {
            return Ok(DataBlock::new(block));
        }
        let block = read(&*self.file(table)?, place, table.metadata.data_block_compression)?;
        if !matches!(block.header, Header { block_type: BlockType::Data, .. }) {
            return Err(Error::InvalidHeader("data block"));
        }
        table.cache.insert_block(self.id, place.offset(), block.clone());
        Ok(DataBlock::new(block))
    }

    /// Lets go of the file's descriptor, which would keep its space after it is unlinked.
    pub(super) fn close(&self) {
        self.files.as_descriptor_table().inspect(|files| files.remove_for_table(&self.id));
    }

    fn file(&self, table: &lsm_tree::Table) -> Result<Arc<File>> {
        if let Some(file) = self.files.access_for_table(&self.id) {
            return Ok(file);
        }
        let file = Arc::new(waiting(|| File::open(&*table.path))?);
        self.files.insert_for_table(self.id, file.clone());
        Ok(file)
    }
}
