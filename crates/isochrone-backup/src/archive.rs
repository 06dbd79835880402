//! A directory of backups: data files, and one manifest that lists them by layer. The layout: `docs/formats/log.md`.
//!
//! A file is synced before the manifest names it, and the manifest is replaced in one step. A file that is missing is 58P01, one
//! that is not what its checksum says XX001, and a passphrase that is wrong or missing 28P01. Checksums are of what is stored, so an
//! encrypted manifest also vouches for the files and their order.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Timestamp};
use isochrone_env::Random;
use isochrone_types::{Error, SqlState};
use sha2::{Digest, Sha256};

use crate::Backups;
use crate::cipher::Cipher;
use crate::job::Job;
use crate::storage::{self, Storage};

const MANIFEST: &str = "manifest";
const DATA: &str = "data";
const MAGIC_ENCRYPTED: &[u8] = b"isochrone encrypted backup 1\n";
const MAGIC: &[u8] = b"isochrone backup 1\n";

/// In place of a database: the directory has backups of the whole cluster.
pub(crate) const CLUSTER: u32 = 0;

/// A data file, which is named after its SHA-256.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct File {
    hash: Bytes,
    pub bytes: u64,
}

/// What one BACKUP added.
#[derive(Clone, Default)]
pub(crate) struct Layer {
    pub job: u64,
    /// A full one has the state at `upto`; another has the changes since the layer before.
    pub full: bool,
    pub upto: Timestamp,
    /// In the order in which they are replayed.
    pub files: Vec<File>,
}

pub(crate) struct Manifest {
    /// Of the directory, and of the cluster and the database that it is from.
    pub id: u64,
    pub cluster: u64,
    pub database: u32,
    pub layers: Vec<Layer>,
    /// The bytes that it was read from. `None` if it is new.
    pub stored: Option<Vec<u8>>,
}

impl Manifest {
    /// Takes out the layers that no moment from `since` on needs, and returns the files that only they list.
    pub fn expire(&mut self, since: Timestamp) -> Vec<File> {
        let first = self.layers.iter().rposition(|layer| layer.full && layer.upto <= since).unwrap_or(0);
        let mut files = BTreeSet::from_iter(self.layers.drain(..first).flat_map(|layer| layer.files));
        self.layers.iter().flat_map(|layer| &layer.files).for_each(|file| _ = files.remove(file));
        files.into_iter().collect()
    }
}

/// From this timestamp on a key has this value, or none.
pub(crate) type Record = (Timestamp, Bytes, Option<Bytes>);

pub(crate) fn put_record(out: &mut Vec<u8>, ts: Timestamp, key: &[u8], value: Option<&[u8]>) {
    put_u64(out, ts.0);
    put_bytes(out, key);
    out.push(value.is_some().into());
    value.into_iter().for_each(|value| put_bytes(out, value));
}

impl File {
    pub fn put_all(files: &[File], out: &mut Vec<u8>) {
        put_u64(out, files.len() as u64);
        for file in files {
            out.extend(&file.hash);
            put_u64(out, file.bytes);
        }
    }

    pub fn get_all(r: &mut Reader) -> Result<Vec<File>, Error> {
        (0..r.count(33)?).map(|_| Ok(File { hash: r.take(32)?, bytes: r.u64()? })).collect()
    }

    fn name(&self) -> String {
        self.hash.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + ".data"
    }
}

pub(crate) struct Archive {
    storage: Box<dyn Storage>,
    location: String,
    cipher: Option<Cipher>,
    random: Arc<dyn Random>,
}

pub(crate) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is going down"))
}

impl Archive {
    pub fn new(backups: &Backups, job: &Job) -> Result<Archive, Error> {
        Ok(Archive {
            storage: storage::open(backups, &job.location, &job.query)?,
            location: job.location.trim_end_matches('/').to_owned(),
            cipher: job.cipher,
            random: backups.db.env().random.clone(),
        })
    }

    /// Derives the key from the salt in the manifest, or from a new one. Reading the manifest shows whether it fits.
    pub async fn unlock(&mut self, passphrase: String) -> Result<Cipher, Error> {
        let salt = match self.get(MANIFEST).await {
            Err(e) if e.sqlstate == SqlState::UNDEFINED_FILE => None,
            content => content?.strip_prefix(MAGIC_ENCRYPTED).and_then(|rest| rest.first_chunk().copied()),
        };
        let salt = salt.unwrap_or_else(|| self.random.next_u128().to_le_bytes());
        Ok(*self.cipher.insert(compute(move || Cipher::derive(&passphrase, salt)).await?))
    }

    fn failed(&self, name: &str, e: std::io::Error) -> Error {
        let state = if e.kind() == std::io::ErrorKind::NotFound {
            SqlState::UNDEFINED_FILE
        } else {
            SqlState::IO_ERROR
        };
        Error::new(state, format!("backup file \"{}/{name}\": {e}", self.location))
    }

    fn damaged(&self, name: &str) -> Error {
        Error::corrupted(format!("backup file \"{}/{name}\" is damaged", self.location))
    }

    async fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.storage.get(name).await.map_err(|e| self.failed(name, e))
    }

    async fn put(&self, name: &str, content: Vec<u8>) -> Result<(), Error> {
        self.storage.put(name, content).await.map_err(|e| self.failed(name, e))
    }

    pub async fn write(&self, mut content: Vec<u8>) -> Result<File, Error> {
        let (cipher, random) = (self.cipher, self.random.clone());
        let sealed = compute(move || {
            cipher.into_iter().for_each(|cipher| cipher.seal(DATA, &mut content, &*random));
            (File { hash: Sha256::digest(&content).to_vec().into(), bytes: content.len() as u64 }, content)
        });
        let (file, content) = sealed.await?;
        self.put(&file.name(), content).await.map(|()| file)
    }

    pub async fn read(&self, file: &File) -> Result<Vec<Record>, Error> {
        let (name, hash, cipher) = (file.name(), file.hash.clone(), self.cipher);
        let content = self.get(&name).await?;
        let checked = compute(move || match cipher {
            _ if Sha256::digest(&content)[..] != hash[..] => None,
            Some(cipher) => cipher.open(DATA, content),
            None => Some(content),
        });
        let (mut r, mut records) =
            (Reader::new(checked.await?.ok_or_else(|| self.damaged(&name))?.into()), Vec::new());
        while r.remaining() > 0 {
            records.push((Timestamp(r.u64()?), r.bytes()?, (r.u8()? == 1).then(|| r.bytes()).transpose()?));
        }
        Ok(records)
    }

    pub async fn manifest(&self) -> Result<Manifest, Error> {
        let stored = self.get(MANIFEST).await?;
        let checked =
            stored.split_last_chunk::<32>().filter(|(body, hash)| Sha256::digest(body)[..] == hash[..]);
        let (content, _) = checked.ok_or_else(|| self.damaged(MANIFEST))?;
        let refused = |why| {
            Error::new(SqlState::INVALID_PASSWORD, format!("the backups in \"{}\" {why}", self.location))
        };
        let body = match (content.strip_prefix(MAGIC_ENCRYPTED), &self.cipher) {
            (None, None) => content.strip_prefix(MAGIC).ok_or_else(|| self.damaged(MANIFEST))?.to_vec(),
            (None, Some(_)) => return Err(refused("are not encrypted")),
            (Some(_), None) => return Err(refused("need an encryption_passphrase")),
            (Some(rest), Some(cipher)) => rest
                .strip_prefix(&cipher.salt)
                .and_then(|sealed| cipher.open(MANIFEST, sealed.to_vec()))
                .ok_or_else(|| refused("have another encryption_passphrase"))?,
        };
        let mut r = Reader::new(body.into());
        let mut manifest = Manifest {
            id: r.u64()?,
            cluster: r.u64()?,
            database: r.u32()?,
            layers: Vec::new(),
            stored: Some(stored),
        };
        while r.remaining() > 0 {
            let (job, full, upto) = (r.u64()?, r.u64()? == 1, Timestamp(r.u64()?));
            let files = File::get_all(&mut r)?;
            manifest.layers.push(Layer { job, full, upto, files });
        }
        Ok(manifest)
    }

    /// 55006 if another writer has replaced the manifest since it was read (BA1).
    pub async fn put_manifest(&self, manifest: &Manifest) -> Result<(), Error> {
        let mut out = Vec::new();
        [manifest.id, manifest.cluster, manifest.database.into()]
            .into_iter()
            .for_each(|n| put_u64(&mut out, n));
        for layer in &manifest.layers {
            [layer.job, layer.full.into(), layer.upto.0].into_iter().for_each(|n| put_u64(&mut out, n));
            File::put_all(&layer.files, &mut out);
        }
        let mut out = match &self.cipher {
            None => [MAGIC, &out].concat(),
            Some(cipher) => {
                cipher.seal(MANIFEST, &mut out, &*self.random);
                [MAGIC_ENCRYPTED, &cipher.salt, &out].concat()
            }
        };
        out.extend(Sha256::digest(&out));
        match self.storage.swap(MANIFEST, manifest.stored.clone(), out).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::new(SqlState::OBJECT_IN_USE, "another backup was made meanwhile")),
            Err(e) => Err(self.failed(MANIFEST, e)),
        }
    }

    pub async fn delete(&self, file: &File) -> Result<(), Error> {
        self.storage.delete(&file.name()).await.map_err(|e| self.failed(&file.name(), e))
    }
}
