//! Temporary files: appended to, never synced, and without a name, so that they go with their last handle or
//! with the process.
//!
//! Failure: [`Error::TempFile`] when the disk refuses, the node's limit is reached, or a checksum is wrong.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use isochrone_base::Bytes;
use isochrone_env::{Disk, DiskFile, Env, OpenMode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Error;

/// A node's temporary files may take so many times the memory that its clients have.
const TIMES_MEMORY: u64 = 32;

/// A directory for temporary files, and how much they may take.
pub struct TempSpace {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes_max: u64,
    bytes: AtomicU64,
    files: AtomicU64,
    /// One permit for each file that may be open.
    descriptors: Arc<Semaphore>,
}

impl std::fmt::Debug for TempSpace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} bytes in {}", self.bytes(), self.bytes_max, self.dir.display())
    }
}

fn io_error(e: io::Error) -> Error {
    let full = matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    Error::TempFile { full, why: e.to_string() }
}

/// The error for a file whose contents cannot be decoded.
pub fn damaged(why: impl ToString) -> Error {
    Error::TempFile { full: false, why: why.to_string() }
}

impl TempSpace {
    /// The most files that are open at once, where the process has descriptors enough.
    pub const FILES_MAX: usize = 1 << 16;

    /// The directory is made when it is needed. Nobody else may use it.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, bytes_max: u64) -> Arc<TempSpace> {
        TempSpace::bounded(disk, dir, bytes_max, TempSpace::FILES_MAX)
    }

    fn bounded(disk: Arc<dyn Disk>, dir: PathBuf, bytes_max: u64, files_max: usize) -> Arc<TempSpace> {
        let descriptors = Arc::new(Semaphore::new(files_max.min(TempSpace::FILES_MAX)));
        Arc::new(TempSpace { disk, dir, bytes_max, bytes: 0.into(), files: 0.into(), descriptors })
    }

    /// With the limit that follows from a node's memory, and at most so many open files.
    pub fn for_node(env: &Env, dir: PathBuf, files_max: usize) -> Arc<TempSpace> {
        let bytes_max = (env.memory.limit() as u64).saturating_mul(TIMES_MEMORY);
        TempSpace::bounded(env.disk.clone(), dir, bytes_max, files_max)
    }

    /// Bytes in its files.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Whether the files take at least a quarter of the limit.
    pub fn is_quarter_full(&self) -> bool {
        self.bytes() >= self.bytes_max / 4
    }

    /// Whether the files take at least half of the limit.
    pub fn is_half_full(&self) -> bool {
        self.bytes() >= self.bytes_max / 2
    }

    /// An empty file.
    ///
    /// # Errors
    /// As the module says.
    pub fn create(self: &Arc<TempSpace>) -> Result<Arc<TempFile>, Error> {
        let _descriptor = self.descriptors.clone().try_acquire_owned().map_err(|_| Error::TempFile {
            full: true,
            why: "too many such files are open on this node; their number follows from ulimit -n".into(),
        })?;
        let path = self.dir.join(self.files.fetch_add(1, Relaxed).to_string());
        self.disk.create_dir_all(&self.dir).map_err(io_error)?;
        // A crash may have left the name.
        let left = self.disk.exists(&path).map_err(io_error)?;
        let file = self
            .disk
            .open(&path, if left { OpenMode::ReadWrite } else { OpenMode::CreateNew })
            .map_err(io_error)?;
        self.disk.remove(&path).map_err(io_error)?;
        Ok(Arc::new(TempFile { file, space: self.clone(), bytes: 0.into(), _descriptor }))
    }
}

/// Bytes that were appended at once.
#[derive(Clone, Copy)]
pub struct Extent {
    /// Where they begin in the file.
    pub offset: u64,
    /// Their length.
    pub bytes: u32,
    /// Their CRC-32C.
    pub checksum: u32,
}

/// An unnamed, append-only file whose contents are checksummed.
pub struct TempFile {
    file: Arc<dyn DiskFile>,
    space: Arc<TempSpace>,
    bytes: AtomicU64,
    _descriptor: OwnedSemaphorePermit,
}

impl TempFile {
    /// Appends less than 4 GiB.
    ///
    /// # Errors
    /// As the module says.
    pub fn append(&self, bytes: &[u8]) -> Result<Extent, Error> {
        let (length, limit) = (bytes.len() as u64, self.space.bytes_max);
        let offset = self.bytes.fetch_add(length, Relaxed);
        if self.space.bytes.fetch_add(length, Relaxed) + length > limit {
            let why =
                format!("such files may take {} MiB on this node, which follows from --memory", limit >> 20);
            return Err(Error::TempFile { full: true, why });
        }
        self.file.write_all_at(bytes, offset).map_err(io_error)?;
        Ok(Extent { offset, bytes: length as u32, checksum: crc32c::crc32c(bytes) })
    }

    /// Reads what was appended at once.
    ///
    /// # Errors
    /// As the module says.
    pub fn read(&self, extent: Extent) -> Result<Bytes, Error> {
        let mut bytes = vec![0; extent.bytes as usize];
        self.file.read_exact_at(&mut bytes, extent.offset).map_err(io_error)?;
        if crc32c::crc32c(&bytes) != extent.checksum {
            return Err(damaged(format!("wrong checksum at byte {}", extent.offset)));
        }
        Ok(bytes.into())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        self.space.bytes.fetch_sub(self.bytes.load(Relaxed), Relaxed);
    }
}
