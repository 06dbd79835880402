//! The data directory: its identity file, its lock and its flags.
//!
//!     data/
//!       isochrone.id     format version, cluster id, node id, first voters: written once, when the node gets its identity
//!       isochrone.doubt  and other flags ([`Flag`])
//!       isochrone.witness  how far the logs of other nodes were
//!       isochrone.peers  where other nodes were last seen: a hint, rewritten when it changes
//!       isochrone.history  the graphs and events of the console
//!       LOCK             held (flock) while a process has the directory open
//!       certs/           keys and certificates
//!       wal/             the node log
//!       quarantine/      log and tree that were damaged, until the node is refilled
//!       store/           the LSM tree
//!       snapshots/       snapshots of shards that arrived and are not installed yet
//!
//! Invariants
//!   D1  A directory that holds anything but has no `isochrone.id` is never written to.
//!   D2  At most one process has the directory open. The lock goes with the process, however it ends.
//!   D3  The identity never changes. A directory of another format version is refused.
//!   D4  When the identity is written, the names of the directory and of all above it are durable: a power cut does not take
//!       a directory that anything counts on.
//!
//! A node that is to join others has a directory without an identity until `isochrone init` (or a running cluster) gives
//! it one ([`identity`] answers `None`); alone it makes itself node 1 of a cluster of its own ([`create_alone`]).

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use isochrone_base::NodeId;
use isochrone_env::{Disk, Env, read_file, replace_file};

/// Version 1 had no voters: its node was the only one.
const FORMAT_VERSION: u32 = 2;
pub(crate) const IDENTITY: &str = "isochrone.id";
const PEERS: &str = "isochrone.peers";
/// Where the cluster was made: voters that have their identities.
const ADOPTED: &str = "isochrone.adopted";
const IDENTITY_COPY: &str = "isochrone.id-copy";
/// Peers remembered; more are learned from the cluster itself.
const PEERS_MAX: usize = 1_000;
const LOCK: &str = "LOCK";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// D1.
    #[error(
        "{0} holds files but is not an Isochrone data directory: choose an empty or new directory with --data"
    )]
    NotOurs(PathBuf),
    /// See [`crate::encryption`].
    #[error("{0} is encrypted: start it with --key-file or --key-command")]
    Encrypted(PathBuf),
    /// D2.
    #[error("{0} is in use by another process: stop that one first, or choose another directory with --data")]
    InUse(PathBuf),
    /// D3, or damage.
    #[error("{path}: {reason}")]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The operating system refused.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
}

/// Who this directory belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The same on all nodes of a cluster.
    pub cluster: u128,
    /// This node.
    pub node: NodeId,
    /// The nodes that hold the cluster's first shards, ascending.
    pub voters: Vec<NodeId>,
}

impl Identity {
    /// Did the cluster begin with this node alone? [`is_alone`] says how it is now.
    pub fn is_alone(&self) -> bool {
        self.voters == [self.node]
    }
}

/// An exclusive hold on a directory of the real file system.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

/// Takes the lock; creates the directory if need be. D1 is checked first, so a foreign directory is not touched.
pub fn lock(dir: &Path) -> Result<DirLock, Error> {
    if crate::encryption::is_encrypted(dir) {
        return Err(Error::Encrypted(dir.to_path_buf()));
    }
    hold(dir, || {
        let names =
            std::fs::read_dir(dir)?.map(|e| Ok(e?.file_name())).collect::<std::io::Result<Vec<_>>>()?;
        Ok(is_ours(names.iter().map(|n| n.to_string_lossy())))
    })
}

/// As [`lock`], with the caller's check for D1.
pub(crate) fn hold(dir: &Path, may_use: impl FnOnce() -> std::io::Result<bool>) -> Result<DirLock, Error> {
    let io = |path: &Path| {
        let path = path.to_path_buf();
        move |source| Error::Io { path, source }
    };
    std::os::unix::fs::DirBuilderExt::mode(std::fs::DirBuilder::new().recursive(true), 0o700)
        .create(dir)
        .map_err(io(dir))?;
    if !may_use().map_err(io(dir))? {
        return Err(Error::NotOurs(dir.to_path_buf()));
    }
    let path = dir.join(LOCK);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(io(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(DirLock { _file: file }),
        Err(TryLockError::WouldBlock) => Err(Error::InUse(dir.to_path_buf())),
        Err(TryLockError::Error(source)) => Err(Error::Io { path, source }),
    }
}

/// Empty, ours, or left behind by a first start that was interrupted before it wrote the identity.
fn is_ours<'a>(names: impl Iterator<Item = std::borrow::Cow<'a, str>>) -> bool {
    let mut foreign = false;
    for name in names {
        match name.as_ref() {
            IDENTITY => return true,
            // A file system's own folder at its root, and what `lock` and `identity` themselves may have left.
            "certs" | "audit.jsonl" => {}
            LOCK | PEERS | "isochrone.id.tmp" | "isochrone.peers.tmp" | "isochrone.tmp" | "lost+found" => {}
            _ => foreign = true,
        }
    }
    !foreign
}

/// Reads the directory's identity; `None`: it has none yet.
pub fn identity(env: &Env, dir: &Path) -> Result<Option<Identity>, Error> {
    let disk: &dyn Disk = &*env.disk;
    let path = dir.join(IDENTITY);
    let io = |source| Error::Io { path: path.clone(), source };
    if !disk.exists(&path).map_err(io)? {
        return Ok(None);
    }
    let bytes = read_file(disk, &path).map_err(io)?;
    let copy = |reason| read_identity(env, &dir.join(IDENTITY_COPY)).ok_or(reason);
    parse_identity(&bytes).or_else(copy).map(Some).map_err(|reason| Error::Identity { path, reason })
}

/// The identity of a directory; if it has none, it becomes node 1 of a cluster of its own.
pub fn create_alone(env: &Env, dir: &Path) -> Result<Identity, Error> {
    if let Some(identity) = identity(env, dir)? {
        return Ok(identity);
    }
    let identity = Identity { cluster: env.random.next_u128(), node: NodeId(1), voters: vec![NodeId(1)] };
    adopt(env, dir, &identity)?;
    Ok(identity)
}

/// Gives a directory its identity, durably. The same one again is fine.
///
/// # Errors
/// `Identity` if it has another one (D3).
pub fn adopt(env: &Env, dir: &Path, new: &Identity) -> Result<(), Error> {
    let disk: &dyn Disk = &*env.disk;
    let path = dir.join(IDENTITY);
    match identity(env, dir)? {
        Some(old) if old == *new => Ok(()),
        Some(old) => Err(Error::Identity {
            path,
            reason: format!("is node {} of cluster {:032x} already", old.node, old.cluster),
        }),
        None => {
            let io = |source| Error::Io { path: path.clone(), source };
            disk.create_dir_all(dir).map_err(io)?;
            sync_above(disk, dir).map_err(io)?;
            replace_file(disk, &path, format_identity(new).as_bytes()).map_err(io)
        }
    }
}

/// D4. Which directories are new nobody knows: an earlier start may have made them, and ended.
fn sync_above(disk: &dyn Disk, dir: &Path) -> std::io::Result<()> {
    for above in std::path::absolute(dir)?.ancestors().skip(1) {
        match disk.sync_dir(above) {
            // What this user may not read, this user has not made.
            Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    Ok(())
}

fn checked(body: String) -> String {
    let check = isochrone_base::hash::fnv64(body.as_bytes());
    format!("{body}check {check:016x}\n")
}

fn format_identity(identity: &Identity) -> String {
    let voters: Vec<String> = identity.voters.iter().map(|n| n.to_string()).collect();
    checked(format!(
        "isochrone data directory\nformat {FORMAT_VERSION}\ncluster {:032x}\nnode {}\nvoters {}\n",
        identity.cluster,
        identity.node,
        voters.join(",")
    ))
}

/// As version 1 was written.
fn format_identity_1(identity: &Identity) -> String {
    checked(format!(
        "isochrone data directory\nformat 1\ncluster {:032x}\nnode {}\n",
        identity.cluster, identity.node
    ))
}

fn parse_identity(bytes: &[u8]) -> Result<Identity, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "damaged: not text")?;
    let mut lines = text.lines();
    if lines.next() != Some("isochrone data directory") {
        return Err("not the identity of an Isochrone data directory".into());
    }
    let mut field = |name: &str| -> Result<String, String> {
        let line = lines.next().and_then(|l| l.strip_prefix(name)).and_then(|l| l.strip_prefix(' '));
        line.map(str::to_string).ok_or(format!("damaged: no {name}"))
    };
    let format: u32 = field("format")?.parse().map_err(|_| "damaged: format")?;
    if format == 0 || format > FORMAT_VERSION {
        return Err(format!("format {format}; this program knows formats up to {FORMAT_VERSION}"));
    }
    let cluster = u128::from_str_radix(&field("cluster")?, 16).map_err(|_| "damaged: cluster")?;
    let node = NodeId(field("node")?.parse().map_err(|_| "damaged: node")?);
    let voters = match format {
        1 => vec![node],
        _ => field("voters")?
            .split(',')
            .map(|n| n.parse().map(NodeId).map_err(|_| "damaged: voters".to_string()))
            .collect::<Result<_, _>>()?,
    };
    let identity = Identity { cluster, node, voters };
    let written = if format == 1 { format_identity_1(&identity) } else { format_identity(&identity) };
    if text != written {
        return Err("damaged: the check sum does not match".into());
    }
    Ok(identity)
}

/// What a data directory says by having a file. What the file holds does not matter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flag {
    /// The log may lack what was acknowledged (C9).
    VoteRecovery,
    /// The node has once lost more than the end of its log. It stays.
    Amnesic,
    /// Log and rows are to be set aside.
    Damaged,
    /// A node that began alone is not any more.
    Grown,
    /// A node that began among others is alone.
    Alone,
    /// The node may have given promises to a hub (OB7). It stays.
    Promised,
}

impl Flag {
    fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            Flag::VoteRecovery => "isochrone.doubt",
            Flag::Amnesic => "isochrone.amnesic",
            Flag::Damaged => "isochrone.damaged",
            Flag::Grown => "isochrone.grown",
            Flag::Alone => "isochrone.alone",
            Flag::Promised => "isochrone.promised",
        })
    }
}

/// Is it set?
pub fn has_flag(env: &Env, dir: &Path, flag: Flag) -> Result<bool, Error> {
    let path = flag.path(dir);
    env.disk.exists(&path).map_err(|source| Error::Io { path, source })
}

/// Sets or clears it, durably.
pub fn set_flag(env: &Env, dir: &Path, flag: Flag, on: bool) -> Result<(), Error> {
    let path = flag.path(dir);
    let done = match (on, has_flag(env, dir, flag)?) {
        (true, false) => replace_file(&*env.disk, &path, b""),
        (false, true) => env.disk.remove(&path).and_then(|()| env.disk.sync_dir(dir)),
        _ => env.disk.sync_dir(dir),
    };
    done.map_err(|source| Error::Io { path, source })
}

/// Is this node the only member of every shard (N10)?
pub fn is_alone(env: &Env, dir: &Path, identity: &Identity) -> Result<bool, Error> {
    Ok(if identity.is_alone() { !has_flag(env, dir, Flag::Grown)? } else { has_flag(env, dir, Flag::Alone)? })
}

/// See [`is_alone`].
pub fn set_alone(env: &Env, dir: &Path, identity: &Identity, alone: bool) -> Result<(), Error> {
    if !alone {
        copy_identity(env, dir, identity)?;
    }
    if identity.is_alone() {
        set_flag(env, dir, Flag::Grown, !alone)
    } else {
        set_flag(env, dir, Flag::Alone, alone)
    }
}

/// Keeps the identity twice, so that a node among others can heal from damage to any one file.
pub fn copy_identity(env: &Env, dir: &Path, identity: &Identity) -> Result<(), Error> {
    for path in [IDENTITY_COPY, IDENTITY].map(|name| dir.join(name)) {
        if read_identity(env, &path).as_ref() != Some(identity) {
            replace_file(&*env.disk, &path, format_identity(identity).as_bytes())
                .map_err(|source| Error::Io { path, source })?;
        }
    }
    Ok(())
}

fn read_identity(env: &Env, path: &Path) -> Option<Identity> {
    parse_identity(&read_file(&*env.disk, path).ok()?).ok()
}

/// Where other nodes were last seen. A hint: what cannot be read is forgotten, and learned again from the cluster.
pub fn read_peers(env: &Env, dir: &Path) -> Vec<(NodeId, String)> {
    let path = dir.join(PEERS);
    let Ok(bytes) = read_file(&*env.disk, &path) else { return Vec::new() };
    let text = String::from_utf8_lossy(&bytes);
    let peer = |line: &str| {
        let (node, address) = line.split_once(' ')?;
        Some((NodeId(node.parse().ok()?), address.to_string()))
    };
    text.lines().filter_map(peer).take(PEERS_MAX).collect()
}

/// See [`read_peers`].
pub fn write_peers(env: &Env, dir: &Path, peers: &[(NodeId, String)]) -> Result<(), Error> {
    let path = dir.join(PEERS);
    let text: String =
        peers.iter().take(PEERS_MAX).map(|(node, address)| format!("{node} {address}\n")).collect();
    replace_file(&*env.disk, &path, text.as_bytes()).map_err(|source| Error::Io { path, source })
}

/// Voters of a cluster that was made here who have their identities (B6 of the cluster's `bootstrap`). An unreadable file
/// counts as empty: they are told once more.
pub fn read_adopted(env: &Env, dir: &Path) -> BTreeSet<NodeId> {
    let bytes = read_file(&*env.disk, &dir.join(ADOPTED)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).lines().filter_map(|n| n.parse().ok().map(NodeId)).collect()
}

/// See [`read_adopted`].
pub fn write_adopted(env: &Env, dir: &Path, adopted: &BTreeSet<NodeId>) -> Result<(), Error> {
    let path = dir.join(ADOPTED);
    let text: String = adopted.iter().map(|node| format!("{node}\n")).collect();
    replace_file(&*env.disk, &path, text.as_bytes()).map_err(|source| Error::Io { path, source })
}

#[cfg(test)]
mod tests {
    use isochrone_env::os::OsDisk;

    use super::*;

    #[test]
    fn d1_a_foreign_directory_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.tex"), "precious").unwrap();
        assert!(matches!(lock(dir.path()), Err(Error::NotOurs(_))));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn d2_one_process_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path()).unwrap();
        assert!(matches!(lock(dir.path()), Err(Error::InUse(_))));
        drop(held);
        lock(dir.path()).unwrap();
    }

    #[test]
    fn d3_ids_stay_and_damage_is_seen() {
        let env = isochrone_env::os::env(0).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let _lock = lock(dir.path()).unwrap();
        assert_eq!(identity(&env, dir.path()).unwrap(), None);
        let first = create_alone(&env, dir.path()).unwrap();
        assert_eq!(create_alone(&env, dir.path()).unwrap(), first);
        adopt(&env, dir.path(), &first).unwrap();
        let other = Identity { node: NodeId(2), ..first.clone() };
        assert!(adopt(&env, dir.path(), &other).unwrap_err().to_string().contains("already"));
        let text = format_identity(&first).into_bytes();
        for i in 0..text.len() {
            let mut damaged = text.clone();
            damaged[i] ^= 4;
            assert!(parse_identity(&damaged).is_err(), "byte {i}");
            assert!(parse_identity(&text[..i]).is_err(), "cut at {i}");
        }
        assert_eq!(parse_identity(format_identity_1(&first).as_bytes()).unwrap(), first);
        assert!(parse_identity(format_identity(&first).replace("format 2", "format 9").as_bytes()).is_err());
    }

    /// Takes note of which directories are synced, and when a file gets its name.
    #[derive(Default)]
    struct Noting(std::sync::Mutex<Vec<PathBuf>>);

    impl Disk for Noting {
        fn open(
            &self,
            path: &Path,
            mode: isochrone_env::OpenMode,
        ) -> std::io::Result<std::sync::Arc<dyn isochrone_env::DiskFile>> {
            OsDisk.open(path, mode)
        }
        fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
            self.0.lock().unwrap().push(to.to_path_buf());
            OsDisk.rename(from, to)
        }
        fn remove(&self, path: &Path) -> std::io::Result<()> {
            OsDisk.remove(path)
        }
        fn list(&self, dir: &Path) -> std::io::Result<Vec<PathBuf>> {
            OsDisk.list(dir)
        }
        fn create_dir_all(&self, dir: &Path) -> std::io::Result<()> {
            OsDisk.create_dir_all(dir)
        }
        fn sync_dir(&self, dir: &Path) -> std::io::Result<()> {
            self.0.lock().unwrap().push(dir.to_path_buf());
            OsDisk.sync_dir(dir)
        }
        fn exists(&self, path: &Path) -> std::io::Result<bool> {
            OsDisk.exists(path)
        }
    }

    #[test]
    fn d4_the_way_to_a_new_directory_is_durable_first() {
        let disk = std::sync::Arc::new(Noting::default());
        let env = Env { disk: disk.clone(), ..isochrone_env::os::env(0).unwrap() };
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("new/data");
        let _lock = lock(&dir).unwrap();
        create_alone(&env, &dir).unwrap();
        let seen = disk.0.lock().unwrap();
        let at =
            |path: &Path| seen.iter().position(|p| p == path).unwrap_or_else(|| panic!("{path:?}: {seen:?}"));
        let named = at(&dir.join(IDENTITY));
        assert!(at(&root.path().join("new")) < named && at(root.path()) < named, "{seen:?}");
        assert_eq!(seen.last().unwrap(), &dir);
    }

    #[test]
    fn peers_are_a_hint() {
        let env = isochrone_env::os::env(0).unwrap();
        let dir = tempfile::tempdir().unwrap();
        assert!(read_peers(&env, dir.path()).is_empty());
        let peers =
            vec![(NodeId(2), "127.0.0.1:7434".to_string()), (NodeId(3), "127.0.0.1:7435".to_string())];
        write_peers(&env, dir.path(), &peers).unwrap();
        assert_eq!(read_peers(&env, dir.path()), peers);
        std::fs::write(dir.path().join(PEERS), b"\xff rubbish\n\n2 somewhere\n").unwrap();
        assert_eq!(read_peers(&env, dir.path()), vec![(NodeId(2), "somewhere".to_string())]);
    }
}
