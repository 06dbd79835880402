//! Where the files of backups lie: a directory, or a bucket that the server reaches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use isochrone_env::{Disk, OpenMode};
use isochrone_kv::BoxFuture;
use isochrone_types::{Error, SqlState};

use crate::Backups;

/// Whole files by their names. No error quotes a credential.
pub trait Storage: Send + Sync {
    /// A file's content; `NotFound` if there is none. One that passes a statement's memory is an error.
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<u8>>>;
    /// Makes or replaces a file, durably and in one step.
    fn put<'a>(&'a self, name: &'a str, content: Vec<u8>) -> BoxFuture<'a, io::Result<()>>;
    /// As [`Storage::put`], where several nodes may write the file at once, each with its own `token`, and where
    /// other programs read all files. What a crash leaves has a name that they pass over.
    fn publish<'a>(&'a self, name: &'a str, content: Vec<u8>, _token: u64) -> BoxFuture<'a, io::Result<()>> {
        self.put(name, content)
    }
    /// As [`Storage::put`], if the file still has the content `old`, or for `None` does not exist. Says
    /// whether it has done so. Of two calls with the same `old`, at most one succeeds.
    fn swap<'a>(
        &'a self,
        name: &'a str,
        old: Option<Vec<u8>>,
        new: Vec<u8>,
    ) -> BoxFuture<'a, io::Result<bool>>;
    /// Removes a file.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;
}

/// The storage at a URL without its query, given that query and the most bytes that an answer may have.
pub type OpenBucket = fn(&str, &str, usize) -> Result<Box<dyn Storage>, Error>;

/// The empty file that is locked in the place of one that does not exist yet.
const LOCK: &str = "lock";

struct Directory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    bytes_max: usize,
}

impl Storage for Directory {
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<u8>>> {
        let (disk, path, bytes_max) = (self.disk.clone(), self.path.join(name), self.bytes_max);
        let read = move || {
            if disk.open(&path, OpenMode::Read)?.len()? > bytes_max as u64 {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            isochrone_env::read_file(&*disk, &path)
        };
        Box::pin(async { tokio::task::spawn_blocking(read).await? })
    }

    fn put<'a>(&'a self, name: &'a str, content: Vec<u8>) -> BoxFuture<'a, io::Result<()>> {
        let (disk, dir, path) = (self.disk.clone(), self.path.clone(), self.path.join(name));
        let write = move || {
            disk.create_dir_all(&dir)?;
            isochrone_env::replace_file(&*disk, &path, &content)
        };
        Box::pin(async { tokio::task::spawn_blocking(write).await? })
    }

    fn publish<'a>(&'a self, name: &'a str, content: Vec<u8>, token: u64) -> BoxFuture<'a, io::Result<()>> {
        let (disk, dir, path) = (self.disk.clone(), self.path.clone(), self.path.join(name));
        let write = move || {
            let hidden = dir.join(format!(".{token:016x}.tmp"));
            disk.create_dir_all(&dir)?;
            let file = disk.open(&hidden, OpenMode::CreateNew)?;
            file.write_all_at(&content, 0)
                .and_then(|()| file.sync_data())
                .and_then(|()| disk.rename(&hidden, &path))
                .inspect_err(|_| _ = disk.remove(&hidden))?;
            disk.sync_dir(&dir)
        };
        Box::pin(async { tokio::task::spawn_blocking(write).await? })
    }

    fn swap<'a>(
        &'a self,
        name: &'a str,
        old: Option<Vec<u8>>,
        new: Vec<u8>,
    ) -> BoxFuture<'a, io::Result<bool>> {
        let (disk, dir, path) = (self.disk.clone(), self.path.clone(), self.path.join(name));
        let swap = move || {
            disk.create_dir_all(&dir)?;
            // Whoever locks a file that has been replaced or removed finds another content below.
            let lock = match &old {
                Some(_) => disk.open(&path, OpenMode::ReadWrite),
                None => disk.open(&dir.join(LOCK), OpenMode::CreateNew).or_else(|e| match e.kind() {
                    io::ErrorKind::AlreadyExists => disk.open(&dir.join(LOCK), OpenMode::ReadWrite),
                    _ => Err(e),
                }),
            }?;
            match lock.try_lock() {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => tracing::warn!(%error, "a directory of backups is written without a lock"),
                Ok(()) => {}
            }
            let is_unchanged =
                disk.exists(&path)?.then(|| isochrone_env::read_file(&*disk, &path)).transpose()? == old;
            if is_unchanged {
                isochrone_env::replace_file(&*disk, &path, &new)?;
            }
            let _absent = disk.remove(&dir.join(LOCK));
            Ok(is_unchanged)
        };
        Box::pin(async { tokio::task::spawn_blocking(swap).await? })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        let (disk, path) = (self.disk.clone(), self.path.join(name));
        Box::pin(async { tokio::task::spawn_blocking(move || disk.remove(&path)).await? })
    }
}

/// A path, or a URL without its query; and that query, which may have secrets.
pub(crate) fn split_query(location: &str) -> (&str, &str) {
    location.split_once('?').filter(|_| !location.starts_with('/')).unwrap_or((location, ""))
}

/// Reaches nothing yet.
pub(crate) fn open(backups: &Backups, location: &str, query: &str) -> Result<Box<dyn Storage>, Error> {
    let db = &backups.db;
    let bytes_max = db.env().memory.share();
    if Path::new(location).is_absolute() {
        Ok(Box::new(Directory { disk: db.env().disk.clone(), path: location.into(), bytes_max }))
    } else if location.contains("://") {
        let open = backups
            .options
            .buckets
            .ok_or_else(|| Error::unsupported("object storage in the embedded library"))?;
        open(location, query, bytes_max)
    } else {
        Err(Error::new(SqlState::INVALID_NAME, "the directory must be an absolute path"))
    }
}
