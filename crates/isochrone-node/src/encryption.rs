//! Encryption at rest (ADR 23). The kernel encrypts with a random data key, which the operator's key wraps.
//!
//!     data/
//!       isochrone.key, isochrone.key-copy   the wrapped data key
//!       LOCK                                held by who gives the data key to the kernel, or takes it away
//!       encrypted/                          all that [`crate::datadir`] lists
//!
//! Invariants
//!   E1  Nothing in `encrypted` is read or written before the kernel has confirmed its key. So a wrong or missing key never
//!       looks like damage, and no plain file is written there.
//!   E2  The wrapped key is durable before `encrypted` exists, and none is made afterwards.
//!   E3  The first key file that is whole counts. So a rotation that is interrupted has happened or has not.
//!
//! Failure: a process that is killed leaves the data key with the kernel, until the file system is unmounted.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, bail, ensure};
use isochrone_base::hash::fnv64;
use isochrone_env::fscrypt::{self, KEY_BYTES, KeyId};
use isochrone_env::os::OsDisk;
use isochrone_net::seal;

use crate::datadir::{self, DirLock};

const KEY_FILES: [&str; 2] = ["isochrone.key", "isochrone.key-copy"];
const INNER: &str = "encrypted";
const HEADER: &str = "isochrone data key 1\n";
/// Of the operator's key. Other lengths are an error.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 32..=4_096;

/// Where the operator's key comes from. Line ends behind it do not count.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// What this file holds.
    File(PathBuf),
    /// What this shell command prints.
    Command(String),
}

impl KeySource {
    /// Before anything depends on it.
    fn read_new(&self) -> Result<Vec<u8>> {
        let secret = self.read()?;
        ensure!(
            self.read().is_ok_and(|again| again == secret),
            "the new key cannot be had a second time, so the data would be lost"
        );
        Ok(secret)
    }

    fn read(&self) -> Result<Vec<u8>> {
        let (mut secret, limit) = (Vec::new(), *SECRET_BYTES.end() as u64 + 1);
        match self {
            KeySource::File(path) => {
                let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut secret));
                read.with_context(|| format!("cannot read the key in {}", path.display()))?;
            }
            // Its text may hold a secret: no error shows it.
            KeySource::Command(command) => {
                let child = Command::new("/bin/sh").args(["-c", command]).stdout(Stdio::piped()).spawn();
                let mut child = child.context("cannot run the key's command")?;
                child.stdout.take().expect("it is piped").take(limit).read_to_end(&mut secret)?;
                let status = child.wait()?;
                ensure!(status.success(), "the key's command has failed ({status})");
            }
        }
        let length = secret.len();
        while secret.pop_if(|last| b"\r\n".contains(last)).is_some() {}
        ensure!(
            SECRET_BYTES.contains(&length) && !secret.is_empty(),
            "a key has {} to {} random bytes, such as \"openssl rand -hex 32\" prints",
            SECRET_BYTES.start(),
            SECRET_BYTES.end()
        );
        Ok(secret)
    }
}

/// Is this an encrypted data directory?
pub(crate) fn is_encrypted(dir: &Path) -> bool {
    !dir.join(datadir::IDENTITY).exists()
        && KEY_FILES.iter().chain([&INNER]).any(|name| dir.join(name).exists())
}

fn wrap(key: &[u8; KEY_BYTES], secret: &[u8]) -> Result<Vec<u8>> {
    let mut file = [HEADER.as_bytes(), &seal::seal(secret, HEADER, key)?].concat();
    file.extend(fnv64(&file).to_be_bytes());
    Ok(file)
}

/// E3: the data key, and the file that it is from.
fn read_key(dir: &Path, secret: &[u8]) -> Result<([u8; KEY_BYTES], Vec<u8>)> {
    for path in KEY_FILES.map(|name| dir.join(name)) {
        let file = match std::fs::read(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => continue,
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        if let Some((body, check)) = file.split_last_chunk()
            && fnv64(body).to_be_bytes() == *check
        {
            let sealed =
                body.strip_prefix(HEADER.as_bytes()).context("its key file is of a newer release")?;
            let key = seal::open(secret, HEADER, sealed).and_then(|key| key.try_into().ok());
            return Ok((key.context("the key is wrong; nothing was changed")?, file));
        }
    }
    bail!("{} are missing or damaged, and no data can be read without one of them", KEY_FILES.join(" and "))
}

fn write_key(dir: &Path, file: &[u8]) -> Result<()> {
    for path in KEY_FILES.map(|name| dir.join(name)) {
        if !std::fs::read(&path).is_ok_and(|found| found == file) {
            isochrone_env::replace_file(&OsDisk, &path, file)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}

/// Held while key files are read and written. A running node does not hold it.
fn lock_key_files(dir: &Path) -> Result<File> {
    let held = File::open(dir)?;
    held.lock()?;
    Ok(held)
}

/// An encrypted data directory whose key the kernel has. It keeps the key when this is dropped.
#[derive(Debug)]
pub struct Unlocked {
    dir: PathBuf,
    id: KeyId,
    _lock: DirLock,
}

impl Unlocked {
    /// The directory for the node.
    pub fn path(&self) -> PathBuf {
        self.dir.join(INNER)
    }

    /// What the kernel calls the data key. It is no secret.
    pub fn id(&self) -> u128 {
        u128::from_be_bytes(self.id)
    }

    /// Takes over from a process that has ended, by its [`Unlocked::id`]. An error if a node has the directory open.
    pub fn resume(dir: &Path, id: u128) -> Result<Unlocked> {
        Ok(Unlocked {
            dir: dir.to_owned(),
            id: id.to_be_bytes(),
            _lock: datadir::hold(dir, || Ok(is_encrypted(dir)))?,
        })
    }

    /// Takes the key from the kernel. An error if some files stay readable.
    pub fn lock(self) -> Result<()> {
        ensure!(
            fscrypt::remove_key(&File::open(&self.dir)?, &self.id)?,
            "files in {} stay readable, because they are open or another user has unlocked them: run \"isochrone key lock\" later",
            self.path().display()
        );
        Ok(())
    }
}

/// Gives the kernel the key of a data directory that no node has open. `create`: a new or empty one becomes encrypted.
pub fn unlock(dir: &Path, source: &KeySource, create: bool) -> Result<Unlocked> {
    let secret = if is_encrypted(dir) { source.read() } else { source.read_new() }?;
    try_unlock(dir, &secret, create).with_context(|| format!("encryption of {}", dir.display()))
}

fn try_unlock(dir: &Path, secret: &[u8], create: bool) -> Result<Unlocked> {
    ensure!(create || is_encrypted(dir), "it is not encrypted");
    let lock = datadir::hold(dir, || {
        let spare = ["LOCK", "isochrone.key.tmp", "lost+found"];
        Ok(is_encrypted(dir)
            || std::fs::read_dir(dir)?
                .all(|e| e.is_ok_and(|e| spare.iter().any(|name| e.file_name() == *name))))
    });
    let lock = lock.map_err(|e| match e {
        datadir::Error::NotOurs(_) => anyhow!(
            "it holds plain files, and only a new directory can be encrypted: replace this node by a new one, or restore a backup"
        ),
        e => e.into(),
    })?;
    let outer = lock_key_files(dir)?;
    let (key, file) = if is_encrypted(dir) {
        read_key(dir, secret)?
    } else {
        let key = seal::random()?;
        (key, wrap(&key, secret)?)
    };
    let id = fscrypt::add_key(&outer, &key).map_err(explain)?;
    let unlocked = Unlocked { dir: dir.to_owned(), id, _lock: lock };
    let confirm = || {
        if !unlocked.path().try_exists()? {
            write_key(dir, &file)?; // E2
            std::fs::DirBuilder::new().mode(0o700).create(unlocked.path())?;
        }
        let inner = File::open(unlocked.path())?;
        fscrypt::encrypt(&inner, &id).map_err(explain)?; // E1
        inner.sync_all().and_then(|()| outer.sync_all())?;
        // Mends the other file, now that this one is known to be right.
        write_key(dir, &file)
    };
    confirm().inspect_err(|_| drop(fscrypt::remove_key(&outer, &id)))?;
    Ok(unlocked)
}

fn explain(error: std::io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::Unsupported => anyhow!(
            "its file system cannot encrypt: it needs fscrypt of Linux 5.4 or later, which ext4 has after \"tune2fs -O encrypt DEVICE\""
        ),
        ErrorKind::DirectoryNotEmpty => {
            anyhow!("\"{INNER}\" holds plain files: a copy of an unlocked directory is not encrypted")
        }
        ErrorKind::AlreadyExists => anyhow!("\"{INNER}\" has another data key than {}", KEY_FILES[0]),
        _ => error.into(),
    }
}

/// Wraps the data key with a new key. The node may be running.
pub fn rotate(dir: &Path, old: &KeySource, new: &KeySource) -> Result<()> {
    ensure!(is_encrypted(dir), "{} is not encrypted", dir.display());
    let (old, secret) = (old.read()?, new.read_new()?);
    let _held = lock_key_files(dir)?;
    write_key(dir, &wrap(&read_key(dir, &old)?.0, &secret)?)
}
