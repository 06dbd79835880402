//! Identifies and locks the engine's directory. `docs/formats/storage.md` has the layout.
//!
//! A directory is made in three steps, so that a crash in between is seen: `creating` is written and synced, the
//! tree is made in `tree/`, `creating` becomes `isochrone-storage`. Found with `creating` only, the tree is
//! made again: nothing was ever written to it. Found with `isochrone-storage` but without a tree, it is
//! damaged, and not silently made again.
//!
//! The format is the cluster version (`isochrone_base::version`). A directory begins with the oldest one, and keeps the one it has
//! until it is raised: `upgrading` is written and synced, and takes the place of `isochrone-storage`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use isochrone_base::Event;
use isochrone_base::version::OLDEST;
use isochrone_env::{Disk, DiskFile, OpenMode, read_file};

use crate::{Error, Result};

const MARKER: &str = "isochrone-storage";
const MARKER_START: &str = "isochrone storage format ";
const CREATING: &str = "creating";
const UPGRADING: &str = "upgrading";
const LOCK: &str = "lock";

/// Held while the directory is open; the operating system gives it back when the process ends.
pub(crate) struct DirLock(Arc<dyn DiskFile>);

/// An engine of this process has unlocked its directory.
pub static DIRECTORY_UNLOCKED: Event = Event::new();

impl Drop for DirLock {
    fn drop(&mut self) {
        self.0.unlock();
        DIRECTORY_UNLOCKED.notify();
    }
}

/// See the module.
pub(crate) struct Directory {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

fn failed(doing: &'static str) -> impl Fn(io::Error) -> Error {
    move |error| Error::io(doing, error)
}

impl Directory {
    /// Locks the directory if it is ours, and returns its format. Without one, it is ready for a new tree.
    pub fn prepare(&self, newest: u32) -> Result<(DirLock, Option<u32>)> {
        let Directory { disk, path } = self;
        disk.create_dir_all(path).map_err(failed("create the storage directory"))?;
        let names = disk.list(path).map_err(failed("list the storage directory"))?;
        let has = |name| names.contains(&path.join(name));
        if let Some(other) = names.iter().find(|name| !name.ends_with(LOCK) && !has(MARKER) && !has(CREATING))
        {
            let why =
                format!("it holds {} and no file {MARKER}", other.file_name().unwrap_or_default().display());
            return Err(Error::NotOurs { path: path.clone(), why });
        }
        let lock = self.lock()?;
        if disk.exists(&path.join(MARKER)).map_err(failed("look into the storage directory"))? {
            // The last process may have ended before the marker was durable.
            self.sync(path)?;
            return Ok((lock, Some(self.format(newest)?)));
        }
        // Before anything in it counts, its own name is durable.
        self.sync(path.parent().unwrap_or(Path::new(".")))?;
        self.write_marker(CREATING, OLDEST)?;
        Ok((lock, None))
    }

    fn lock(&self) -> Result<DirLock> {
        let path = self.path.join(LOCK);
        let file = match self.disk.open(&path, OpenMode::CreateNew) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                self.disk.open(&path, OpenMode::ReadWrite)
            }
            created => created,
        };
        let file = file.map_err(failed("open the lock file"))?;
        match file.try_lock() {
            Ok(()) => Ok(DirLock(file)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(Error::Locked(self.path.clone())),
            Err(error) => Err(Error::io("lock the storage directory", error)),
        }
    }

    fn format(&self, newest: u32) -> Result<u32> {
        let text =
            read_file(&*self.disk, &self.path.join(MARKER)).map_err(failed("read the storage marker"))?;
        (OLDEST..=newest).find(|format| text == marker_text(*format).as_bytes()).ok_or_else(|| {
            let (path, text) = (self.path.clone(), String::from_utf8_lossy(&text[..text.len().min(80)]));
            match text.trim().strip_prefix(MARKER_START) {
                Some(found) => Error::Format { path, found: found.into(), expected: newest },
                None => Error::NotOurs { path, why: format!("its file {MARKER} holds {:?}", text.trim()) },
            }
        })
    }

    /// It overwrites what an interrupted attempt has left, because a creation must not lose its mark.
    fn write_marker(&self, name: &str, format: u32) -> Result<()> {
        let (path, text) = (self.path.join(name), marker_text(format));
        let write = || {
            let mode = if self.disk.exists(&path)? { OpenMode::ReadWrite } else { OpenMode::CreateNew };
            let file = self.disk.open(&path, mode)?;
            file.write_all_at(text.as_bytes(), 0)?;
            file.set_len(text.len() as u64)?;
            file.sync_data()
        };
        write().map_err(failed("write the storage marker"))?;
        self.sync(&self.path)
    }

    /// The tree is there: from now on the directory is a storage directory.
    pub fn finish(&self) -> Result<()> {
        self.take_place(CREATING)
    }

    /// The directory is of this format from now on.
    pub fn set_format(&self, format: u32) -> Result<()> {
        self.write_marker(UPGRADING, format)?;
        self.take_place(UPGRADING)
    }

    fn take_place(&self, begun: &str) -> Result<()> {
        let renamed = self.disk.rename(&self.path.join(begun), &self.path.join(MARKER));
        renamed.map_err(failed("name the storage marker"))?;
        self.sync(&self.path)
    }

    fn sync(&self, folder: &Path) -> Result<()> {
        self.disk.sync_dir(folder).map_err(failed("sync the storage directory"))
    }
}

fn marker_text(format: u32) -> String {
    format!("{MARKER_START}{format}\n")
}
