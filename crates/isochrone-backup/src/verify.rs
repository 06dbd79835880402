//! VERIFY BACKUPS: reads every file of a directory as a restore would, and writes nothing.

use std::sync::atomic::Ordering::Relaxed;

use isochrone_catalog::{codec, store};
use isochrone_types::Error;

use crate::archive::Layer;
use crate::attempt::Attempt;
use crate::job::{Job, SUCCEEDED};

impl Attempt {
    /// Checks the checksums, the encryption, the records and the descriptors. Returns the bytes.
    pub(crate) async fn check(&self, layers: &[Layer]) -> Result<u64, Error> {
        let (files, descriptors) =
            (Vec::from_iter(layers.iter().flat_map(|layer| &layer.files)), store::all_descriptors());
        let bytes = files.iter().map(|file| file.bytes).sum();
        self.total.fetch_add(bytes, Relaxed);
        for file in files {
            for (_, key, value) in self.read(file).await? {
                value.filter(|_| descriptors.contains(&key)).map(codec::decode).transpose()?;
            }
        }
        Ok(bytes)
    }

    pub(crate) async fn verify(&self) -> Result<(), Error> {
        let layers = self.manifest().await?.layers;
        let none = || Error::invalid_parameter(format!("\"{}\" has no complete backup", self.job.location));
        let (as_of, done) = (layers.last().ok_or_else(none)?.upto, self.check(&layers).await?);
        Job::change(&**self.db.store(), self.job.id, |job| Job {
            sqlstate: SUCCEEDED.into(),
            as_of,
            done,
            ..job
        })
        .await
    }
}
