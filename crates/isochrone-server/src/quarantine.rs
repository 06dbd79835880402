//! A damaged node among others sets its log and its rows aside, and starts empty (ADR 16).
//!
//! The flags come first, so a crash at any point ends the same way. What was set aside is removed when the node is refilled. Until
//! then it may hold the only copy of something.

use std::path::Path;

use isochrone_env::Env;
use isochrone_shard::OpenError;
use isochrone_storage::Error as StorageError;
use isochrone_wal::Error as LogError;

use crate::datadir::{Flag, set_flag};

const DIR: &str = "quarantine";

/// Did a start fail because bytes are not what was written? A refusal of the system, or a newer format, is no damage.
pub(crate) fn is_damage(error: &anyhow::Error) -> bool {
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

/// See the module. Nothing of the directory may be open.
pub(crate) fn set_aside(env: &Env, dir: &Path) -> anyhow::Result<()> {
    for flag in [Flag::Damaged, Flag::Amnesic, Flag::Doubt] {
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
pub(crate) fn end(env: &Env, dir: &Path) -> anyhow::Result<()> {
    if env.disk.exists(&dir.join(DIR))? {
        std::fs::remove_dir_all(dir.join(DIR))?;
        tracing::info!("this node is refilled");
    }
    Ok(set_flag(env, dir, Flag::Doubt, false)?)
}
