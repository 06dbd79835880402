//! A directory of backups: data files, and one manifest that lists them by layer. The layout: `docs/formats/log.md`.
//!
//! A file is synced before the manifest names it, and the manifest is replaced in one step. A file that is missing is 58P01, one
//! that is not what its checksum says XX001.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Timestamp};
use isochrone_env::Disk;
use isochrone_types::{Error, SqlState};
use sha2::{Digest, Sha256};

use crate::session::Database;

const MANIFEST: &str = "manifest";
const MAGIC: &[u8] = b"isochrone backup 1\n";

/// A data file, which is named after its SHA-256.
#[derive(Clone)]
pub(super) struct File {
    hash: Bytes,
    pub bytes: u64,
}

/// What one BACKUP added.
#[derive(Clone, Default)]
pub(super) struct Layer {
    pub job: u64,
    /// A full one has the state at `upto`; another has the changes since the layer before.
    pub full: bool,
    pub upto: Timestamp,
    /// In the order in which they are replayed.
    pub files: Vec<File>,
}

pub(super) struct Manifest {
    /// Of the directory, and of the cluster and the database that it is from.
    pub id: u64,
    pub cluster: u64,
    pub database: u32,
    pub layers: Vec<Layer>,
}

/// From this timestamp on a key has this value, or none.
pub(super) type Record = (Timestamp, Bytes, Option<Bytes>);

pub(super) fn put_record(out: &mut Vec<u8>, ts: Timestamp, key: &[u8], value: Option<&[u8]>) {
    put_u64(out, ts.0);
    put_bytes(out, key);
    out.push(value.is_some().into());
    value.into_iter().for_each(|value| put_bytes(out, value));
}

impl File {
    fn name(&self) -> String {
        self.hash.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + ".data"
    }
}

pub(super) struct Archive {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Archive {
    pub fn new(db: &Database, location: &str) -> Result<Archive, Error> {
        if location.contains("://") {
            return Err(Error::unsupported("a backup in object storage"));
        }
        if !Path::new(location).is_absolute() {
            return Err(Error::new(
                SqlState::INVALID_NAME,
                "the directory of a backup must be an absolute path",
            ));
        }
        Ok(Archive { disk: db.env().disk.clone(), dir: location.into() })
    }

    async fn io<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&dyn Disk, &Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let (disk, path) = (self.disk.clone(), self.dir.join(name));
        let done = tokio::task::spawn_blocking(move || {
            work(&*disk, &path).map_err(|e| {
                let state = if e.kind() == std::io::ErrorKind::NotFound {
                    SqlState::UNDEFINED_FILE
                } else {
                    SqlState::IO_ERROR
                };
                Error::new(state, format!("backup file \"{}\": {e}", path.display()))
            })
        });
        done.await.map_err(|_| Error::new(SqlState::CANNOT_CONNECT_NOW, "the node is going down"))?
    }

    fn damaged(&self, name: &str) -> Error {
        Error::corrupted(format!("backup file \"{}\" is damaged", self.dir.join(name).display()))
    }

    pub async fn write(&self, records: Vec<u8>) -> Result<File, Error> {
        self.io("", move |disk, dir| {
            let file = File { hash: Sha256::digest(&records).to_vec().into(), bytes: records.len() as u64 };
            isochrone_env::replace_file(disk, &dir.join(file.name()), &records).map(|()| file)
        })
        .await
    }

    pub async fn read(&self, file: &File) -> Result<Vec<Record>, Error> {
        let (name, File { hash, bytes }) = (file.name(), file.clone());
        let checked = self.io(&name, move |disk, path| {
            let fits = disk.open(path, isochrone_env::OpenMode::Read)?.len()? == bytes;
            let content = fits.then(|| isochrone_env::read_file(disk, path)).transpose()?;
            Ok(content.filter(|content| Sha256::digest(content)[..] == hash[..]))
        });
        let (mut r, mut records) =
            (Reader::new(checked.await?.ok_or_else(|| self.damaged(&name))?.into()), Vec::new());
        while r.remaining() > 0 {
            records.push((Timestamp(r.u64()?), r.bytes()?, (r.u8()? == 1).then(|| r.bytes()).transpose()?));
        }
        Ok(records)
    }

    pub async fn manifest(&self) -> Result<Manifest, Error> {
        let content = self.io(MANIFEST, isochrone_env::read_file).await?;
        let checked =
            content.split_last_chunk::<32>().filter(|(body, hash)| Sha256::digest(body)[..] == hash[..]);
        let body =
            checked.and_then(|(body, _)| body.strip_prefix(MAGIC)).ok_or_else(|| self.damaged(MANIFEST))?;
        let mut r = Reader::new(Bytes::copy_from_slice(body));
        let mut manifest =
            Manifest { id: r.u64()?, cluster: r.u64()?, database: r.u32()?, layers: Vec::new() };
        while r.remaining() > 0 {
            let (job, full, upto) = (r.u64()?, r.u64()? == 1, Timestamp(r.u64()?));
            let files = (0..r.count(33)?)
                .map(|_| Ok(File { hash: r.take(32)?, bytes: r.u64()? }))
                .collect::<Result<_, Error>>()?;
            manifest.layers.push(Layer { job, full, upto, files });
        }
        Ok(manifest)
    }

    pub async fn put_manifest(&self, manifest: &Manifest) -> Result<(), Error> {
        let mut out = MAGIC.to_vec();
        [manifest.id, manifest.cluster, manifest.database.into()]
            .into_iter()
            .for_each(|n| put_u64(&mut out, n));
        for layer in &manifest.layers {
            [layer.job, layer.full.into(), layer.upto.0, layer.files.len() as u64]
                .into_iter()
                .for_each(|n| put_u64(&mut out, n));
            for file in &layer.files {
                out.extend(&file.hash);
                put_u64(&mut out, file.bytes);
            }
        }
        out.extend(Sha256::digest(&out));
        self.io("", move |disk, dir| {
            disk.create_dir_all(dir)?;
            isochrone_env::replace_file(disk, &dir.join(MANIFEST), &out)
        })
        .await
    }
}
