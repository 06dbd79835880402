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
}

/// The storage at a URL without its query, given that query and the most bytes that an answer may have.
pub type OpenBucket = fn(&str, &str, usize) -> Result<Box<dyn Storage>, Error>;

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
        Err(Error::new(SqlState::INVALID_NAME, "the directory of a backup must be an absolute path"))
    }
}
