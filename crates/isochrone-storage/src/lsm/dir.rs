//! Identifies and locks the engine's directory. `docs/formats/storage.md` has the layout.
//!
//! A directory is made in three steps, so that a crash in between is seen: `creating` is written and synced, the
//! tree is made in `tree/`, `creating` becomes `isochrone-storage`. Found with `creating` only, the directory is
//! cleared and made again: nothing was ever written to it. Found with `isochrone-storage` but without a tree, it is
//! damaged, and not silently made again.
//!
//! The format is the cluster version (`isochrone_base::version`). A directory begins with the oldest one, and keeps the one it has
//! until it is raised: `upgrading` is written and synced, and takes the place of `isochrone-storage`.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use isochrone_base::Event;
use isochrone_base::version::{NEWEST, OLDEST};

use crate::{Error, Result};

const MARKER: &str = "isochrone-storage";
const CREATING: &str = "creating";
const UPGRADING: &str = "upgrading";
const LOCK: &str = "lock";
const TREE: &str = "tree";
/// The tree's pointer to its current version.
const TREE_CURRENT: &str = "current";

/// Held while the directory is open; the operating system gives it back when the process ends.
pub(super) struct DirLock(File);

/// An engine of this process has unlocked its directory.
pub static DIRECTORY_UNLOCKED: Event = Event::new();

impl Drop for DirLock {
    fn drop(&mut self) {
        let _closing_unlocks_it_too = self.0.unlock();
        DIRECTORY_UNLOCKED.notify();
    }
}

pub(super) fn tree_path(path: &Path) -> PathBuf {
    path.join(TREE)
}

fn marker_text(format: u32) -> String {
    format!("isochrone storage format {format}\n")
}

/// Locks the directory and looks whether it is ours; makes an empty or missing one ready for the tree. Answers its format.
pub(super) fn prepare(path: &Path) -> Result<(DirLock, u32)> {
    let io = |doing| move |e: io::Error| Error::io(doing, e);
    // The tree creates its files by the umask, so the directory keeps other users out.
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(io("create the storage directory"))?;
    let has = |name: &str| path.join(name).try_exists().map_err(io("look into the storage directory"));
    let ours = has(MARKER)?;
    if !ours && !has(CREATING)? {
        for entry in fs::read_dir(path).map_err(io("list the storage directory"))? {
            let name = entry.map_err(io("list the storage directory"))?.file_name();
            if name != LOCK {
                return Err(Error::NotOurs {
                    path: path.into(),
                    why: format!("it holds {} and no file {MARKER}", name.display()),
                });
            }
        }
    }
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path.join(LOCK))
        .map_err(io("open the lock file"))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(Error::Locked(path.into())),
        Err(TryLockError::Error(e)) => return Err(Error::io("lock the storage directory", e)),
    }
    if ours {
        let text = fs::read(path.join(MARKER)).map_err(io("read the storage marker"))?;
        let Some(format) = (OLDEST..=NEWEST).find(|f| text == marker_text(*f).as_bytes()) else {
            let text = String::from_utf8_lossy(&text[..text.len().min(80)]).trim().to_owned();
            return Err(match text.strip_prefix("isochrone storage format ") {
                Some(found) => Error::Format { path: path.into(), found: found.into(), expected: NEWEST },
                None => {
                    Error::NotOurs { path: path.into(), why: format!("its file {MARKER} holds {text:?}") }
                }
            });
        };
        if !tree_path(path).join(TREE_CURRENT).try_exists().map_err(io("look into the storage directory"))? {
            return Err(Error::Corruption(format!(
                "{} has lost its file {TREE}/{TREE_CURRENT}",
                path.display()
            )));
        }
        return Ok((DirLock(lock), format));
    }
    match fs::remove_dir_all(tree_path(path)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            return Err(Error::io("clear an unfinished storage directory", e));
        }
        _ => {}
    }
    // Before anything in it counts, its own name is durable.
    let parent = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    sync_dir(parent)?;
    write_marker(path, CREATING, OLDEST)?;
    Ok((DirLock(lock), OLDEST))
}

fn write_marker(path: &Path, name: &str, format: u32) -> Result<()> {
    let write = || {
        let mut file = File::create(path.join(name))?;
        file.write_all(marker_text(format).as_bytes())?;
        file.sync_all()
    };
    write().map_err(|e| Error::io("write the storage marker", e))?;
    sync_dir(path)
}

/// Whether the directory is being created.
pub(super) fn is_new(path: &Path) -> Result<bool> {
    path.join(CREATING).try_exists().map_err(|e| Error::io("look into the storage directory", e))
}

/// The tree is there: from now on the directory is a storage directory.
pub(super) fn finish(path: &Path) -> Result<()> {
    if is_new(path)? { take_place(path, CREATING) } else { Ok(()) }
}

/// The directory is of this format from now on.
pub(super) fn set_format(path: &Path, format: u32) -> Result<()> {
    write_marker(path, UPGRADING, format)?;
    take_place(path, UPGRADING)
}

fn take_place(path: &Path, begun: &str) -> Result<()> {
    let renamed = fs::rename(path.join(begun), path.join(MARKER));
    renamed.map_err(|e| Error::io("name the storage marker", e))?;
    sync_dir(path)
}

fn sync_dir(path: &Path) -> Result<()> {
    File::open(path).and_then(|d| d.sync_all()).map_err(|e| Error::io("sync the storage directory", e))
}
