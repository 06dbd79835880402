//! A damaged node among others sets its log and its rows aside, and starts empty (ADR 16).
//!
//! The flags come first, so a crash at any point ends the same way. What was set aside is removed when the node is refilled. Until
//! then it may hold the only copy of something.

use std::ffi::OsStr;
use std::path::Path;

use isochrone_env::Env;
use isochrone_shard::OpenError;
use isochrone_storage::Error as StorageError;
use isochrone_wal::Error as LogError;

use crate::datadir::{Flag, set_flag};

const DIR: &str = "quarantine";

/// Did a start fail because bytes are not what was written? A refusal of the system, or a newer format, is no damage.
pub fn is_damage(error: &anyhow::Error) -> bool {
    let of_storage = |e: &StorageError| match e {
        StorageError::Format { found, .. } => found.parse::<u32>().is_err(),
        e => matches!(e, StorageError::Corruption(_) | StorageError::NotOurs { .. }),
    };
    error.chain().any(|e| {
        matches!(e.downcast_ref(), Some(LogError::Damaged { .. } | LogError::NotALog { .. }))
            || e.downcast_ref().is_some_and(of_storage)
            || e.downcast_ref().is_some_and(|e| match e {
                OpenError::Storage(e) => of_storage(e),
                e => matches!(e, OpenError::Damaged(..)),
            })
    })
}

/// Notices a log that is gone altogether, before opening it would make an empty one. The log is created
/// before the rows, so rows without a log mean a loss. A node among others is refilled; one that is alone
/// refuses to start.
pub fn check_log_exists(env: &Env, dir: &Path, several: bool) -> anyhow::Result<()> {
    let files = |dir: &Path| if env.disk.exists(dir)? { env.disk.list(dir) } else { Ok(Vec::new()) };
    let wal = dir.join("wal");
    let is_segment = |name: &OsStr| name.as_encoded_bytes().starts_with(b"wal-");
    let has_log = files(&wal)?.iter().filter_map(|path| path.file_name()).any(is_segment);
    if has_log || files(&dir.join("store"))?.is_empty() {
        return Ok(());
    }
    anyhow::ensure!(
        several,
        "the log in {} is missing, so the node may have lost acknowledged commits: put the log back, or \
         restore a backup into a new data directory",
        wal.display()
    );
    tracing::error!(path = %wal.display(), "the log is missing; the other nodes refill this one");
    Ok([Flag::Amnesic, Flag::VoteRecovery].into_iter().try_for_each(|flag| set_flag(env, dir, flag, true))?)
}

/// See the module. Nothing of the directory may be open.
pub fn set_aside(env: &Env, dir: &Path) -> anyhow::Result<()> {
    for flag in [Flag::Damaged, Flag::Amnesic, Flag::VoteRecovery] {
        set_flag(env, dir, flag, true)?;
    }
    let (disk, aside) = (&env.disk, dir.join(DIR));
    disk.create_dir_all(&aside)?;
    for name in ["wal", "store", "snapshots"] {
        match (disk.exists(&dir.join(name))?, disk.exists(&aside.join(name))?) {
            (true, false) => disk.rename(&dir.join(name), &aside.join(name))?,
            // Damaged again while it was refilled: this holds only what others have sent.
            (true, true) => std::fs::remove_dir_all(dir.join(name))?,
            (false, _) => {}
        }
    }
    disk.sync_dir(&aside)?;
    disk.sync_dir(dir)?;
    tracing::warn!(path = %aside.display(), "log and rows were set aside; the other nodes refill this one");
    Ok(set_flag(env, dir, Flag::Damaged, false)?)
}

/// The node holds everything again.
pub fn end(env: &Env, dir: &Path) -> anyhow::Result<()> {
    if env.disk.exists(&dir.join(DIR))? {
        std::fs::remove_dir_all(dir.join(DIR))?;
        tracing::info!("this node is refilled");
    }
    Ok(set_flag(env, dir, Flag::VoteRecovery, false)?)
}
