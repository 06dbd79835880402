//! The files in which snapshots lie between their arrival and the end of their install.
//!
//! Invariant SN5: a start installs a file only if the shard's log begins at the snapshot's end. Only then has
//! Raft taken that snapshot. Any other file was refused or is outdated, so its removal need not be durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use isochrone_base::bank;
use isochrone_env::{Disk, OpenMode};
use isochrone_shard::replica::snapshot::{SnapshotError, StagedReader, remove_staged, staged_files};
use isochrone_shard::{ShardMeta, Shards, SnapshotMeta};
use isochrone_wal::LogReader;

/// Where staged snapshots are.
#[derive(Clone)]
pub struct Staging {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The directory.
    pub dir: PathBuf,
}

fn warn_of_leftover(path: &Path, error: &dyn std::error::Error) {
    tracing::warn!(path = %path.display(), %error, "a staged snapshot was not removed; the next start does it");
}

/// SN5. Raft lets the log begin behind a snapshot that it takes. A blank replica keeps a log that goes on
/// from there, together with the snapshot's last entry. The log of a removed replica may look the same.
fn is_taken(meta: &SnapshotMeta, shards: &Shards, log: &LogReader) -> bool {
    let (SnapshotMeta { shard, index, term, .. }, first) = (meta, log.first_index(meta.shard).ok());
    let is_interrupted = shards.interrupted().contains(shard) && !shards.removed().contains(shard);
    let goes_on = first == Some(*index) && log.term(*shard, *index).is_ok_and(|logged| logged == *term);
    first == Some(index + 1) || (is_interrupted && (goes_on || bank::has("refused-snapshot-installed")))
}

impl Staging {
    /// Installs a staged snapshot and removes its file, also if it is refused: the leader then sends one
    /// snapshot after another, each under a new name. Blocks.
    pub fn install(&self, shards: &Shards, path: &Path) -> Result<ShardMeta, SnapshotError> {
        let installed = self.install_or_keep(shards, path);
        if let Err(SnapshotError::Refused(_)) = installed {
            self.remove(path);
        }
        installed
    }

    fn install_or_keep(&self, shards: &Shards, path: &Path) -> Result<ShardMeta, SnapshotError> {
        let staged = StagedReader::open(&*self.disk, path)?;
        let installed = shards.install(&staged);
        if let Ok(meta) = &installed {
            let (shard, index) = (meta.shard, meta.applied);
            tracing::info!(%shard, index, keeps_rows = staged.keeps_rows(), "a snapshot is installed");
        }
        if let Ok(_) | Err(SnapshotError::Incomplete(_)) = installed {
            self.remove(path);
        }
        installed
    }

    fn remove(&self, path: &Path) {
        let _or_later = remove_staged(&*self.disk, path).inspect_err(|error| warn_of_leftover(path, error));
    }

    /// Frees the name of a file at once, if there is one. The returned job frees its space and syncs the
    /// directory, which may take long.
    pub fn unlink(&self, path: PathBuf) -> impl FnOnce() + use<> {
        let file = self.disk.open(&path, OpenMode::Read);
        let (removed, Staging { disk, dir }) = (self.disk.remove(&path), self.clone());
        move || {
            drop(file);
            if let Err(error) = removed.and_then(|()| disk.sync_dir(&dir))
                && error.kind() != std::io::ErrorKind::NotFound
            {
                warn_of_leftover(&path, &error);
            }
        }
    }

    /// Finishes the installs that a crash has interrupted, and removes all other files.
    pub fn reinstall(&self, shards: &Shards, log: &LogReader) -> Result<(), SnapshotError> {
        let mut waiting = Vec::new();
        for path in staged_files(&*self.disk, &self.dir)? {
            let meta = match StagedReader::open(&*self.disk, &path) {
                Ok(reader) => reader.meta().clone(),
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "a staged snapshot cannot be read; another one will come");
                    self.remove(&path);
                    continue;
                }
            };
            let applied = shards.get(meta.shard).map_or(0, |shard| shard.meta().applied);
            if applied < meta.index && is_taken(&meta, shards, log) {
                tracing::info!(shard = %meta.shard, index = meta.index, "installing a snapshot again");
                waiting.push(path);
            } else {
                self.remove(&path);
            }
        }
        self.install_all(shards, waiting)
    }

    /// What was flushed may be from before a split. The left half then covers the right one's keys, until a
    /// snapshot of it is installed too, or its log is applied again.
    fn install_all(&self, shards: &Shards, mut waiting: Vec<PathBuf>) -> Result<(), SnapshotError> {
        loop {
            let (before, mut refused) = (waiting.len(), Vec::new());
            for path in waiting {
                match self.install_or_keep(shards, &path) {
                    Ok(_) | Err(SnapshotError::Incomplete(_)) => {}
                    Err(SnapshotError::Refused(why)) => refused.push((path, why)),
                    Err(error) => return Err(error),
                }
            }
            if refused.len() == before {
                for (path, why) in refused {
                    tracing::warn!(path = %path.display(), why, "a staged snapshot has to wait; its peers fill the replica");
                }
                return Ok(());
            }
            waiting = refused.into_iter().map(|(path, _)| path).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::{Bytes, NodeId, ShardId, Timestamp};
    use isochrone_clock::Hlc;
    use isochrone_env::fake::{ManualClock, MemDisk};
    use isochrone_shard::{Config, Staged};
    use isochrone_storage::{Engine, MemEngine};
    use isochrone_wal::{Batch, Log};

    use super::*;

    const SHARD: ShardId = ShardId(2);

    fn open(engine: &MemEngine) -> Arc<Shards> {
        let clock = Arc::new(Hlc::new(Arc::new(ManualClock::new(1)), Timestamp::MIN));
        Shards::open(Arc::new(engine.clone()), NodeId(1), clock, Config::default()).unwrap()
    }

    /// Lets the shard apply one more entry, and stages a snapshot of it.
    fn stage_next(source: &Shards, staging: &Staging) -> (PathBuf, SnapshotMeta) {
        let meta = source.get(SHARD).unwrap().meta();
        source.apply_entries(SHARD, &[(meta.applied + 1, meta.applied_term + 1, Bytes::new())]).unwrap();
        let mut snapshot = source.snapshot(SHARD).unwrap();
        let index = snapshot.meta().index;
        let mut staged = Staged::create(staging.disk.clone(), &staging.dir, SHARD, index).unwrap();
        while let Some(chunk) = snapshot.next_chunk(1 << 20).unwrap() {
            staged.append(&chunk).unwrap();
        }
        (staged.finish(snapshot.meta()).unwrap(), snapshot.meta().clone())
    }

    /// `logged` writes what Raft has stored on taking the second of three snapshots.
    fn restart_during_an_install(logged: fn(&mut Batch, &SnapshotMeta)) {
        let (disk, source, target) = (MemDisk::new(), MemEngine::new(), MemEngine::new());
        let staging = Staging { disk: Arc::new(disk.clone()), dir: "/snapshots".into() };
        Shards::bootstrap(&source, &Shards::initial(&[1, 2, 3].map(NodeId))).unwrap();
        let source = open(&source);
        let [_outdated, (path, taken), _refused] = [(); 3].map(|()| stage_next(&source, &staging));
        let (mut log, _) = Log::open(staging.disk.clone(), isochrone_wal::Config::new("/wal")).unwrap();
        let mut batch = Batch::new();
        logged(&mut batch, &taken);
        log.append(&[batch]).and_then(|()| log.sync()).unwrap();

        // The install stops halfway, because its file cannot be read a second time.
        let (reader, whole) = (StagedReader::open(&disk, &path).unwrap(), disk.contents(&path).unwrap());
        disk.set_contents(&path, vec![0; whole.len()]);
        assert!(open(&target).install(&reader).is_err());
        disk.set_contents(&path, whole);
        target.flush().unwrap();

        let shards = open(&target);
        assert_eq!(shards.interrupted(), [SHARD]);
        staging.reinstall(&shards, &log.reader()).unwrap();
        assert_eq!(shards.get(SHARD).unwrap().meta().applied, taken.index);
        assert!(disk.list(&staging.dir).unwrap().is_empty());
    }

    /// The target has yet to apply the split that made the shard, and holds its keys in another one.
    #[test]
    fn refused_snapshots_leave_no_files() {
        let (source, target, voters) = (MemEngine::new(), MemEngine::new(), [1, 2, 3].map(NodeId));
        let staging = Staging { disk: Arc::new(MemDisk::new()), dir: "/snapshots".into() };
        let mut initial = Shards::initial(&voters);
        Shards::bootstrap(&source, &initial).unwrap();
        initial[1].shard = ShardId(3);
        Shards::bootstrap(&target, &initial).unwrap();
        let (path, _) = stage_next(&open(&source), &staging);
        assert!(matches!(staging.install(&open(&target), &path), Err(SnapshotError::Refused(_))));
        assert!(staging.disk.list(&staging.dir).unwrap().is_empty());
    }

    #[test]
    fn sn5_an_interrupted_install_goes_on_only_with_the_snapshot_that_raft_took() {
        bank::assert_finds("refused-snapshot-installed", || {
            restart_during_an_install(|log, taken| _ = log.reset(SHARD, taken.index + 1, taken.term));
        });
    }

    #[test]
    fn sn5_an_interrupted_install_goes_on_under_a_log_that_was_kept() {
        restart_during_an_install(|log, taken| {
            log.reset(SHARD, taken.index, taken.term);
            (0..3).for_each(|n| _ = log.entry(SHARD, taken.term, taken.index + n, Bytes::new()));
        });
    }
}
