//! The option `retention`: deletes the files of backups that have expired.
//!
//! They are listed in the cluster before the manifest forgets them. So if a deletion fails or is interrupted,
//! the next backup into the directory makes up for it.

use std::collections::BTreeSet;

use isochrone_base::Bytes;
use isochrone_base::codec::Reader;
use isochrone_jobs::state::{self, Space};
use isochrone_types::{Error, SqlState};

use crate::archive::{File, Manifest};
use crate::attempt::Attempt;
use crate::job::{Job, Kind};

/// Files in one row of the list.
const ROW_FILES_MAX: usize = 1_000;

impl Attempt {
    async fn listed(&self) -> Result<Vec<(Bytes, Bytes)>, Error> {
        Space::Expired.rows_under(&**self.db.store(), &self.job.archive.to_be_bytes()).await
    }

    /// Takes the expired layers out of a manifest that is about to be stored. None expires while a job of
    /// this cluster reads the directory, or while earlier files wait for their deletion.
    pub(crate) async fn expire(&self, manifest: &mut Manifest) -> Result<(), Error> {
        let (kv, Job { archive, options, .. }) = (&**self.db.store(), &self.job);
        let Some(newest) = manifest.layers.last().filter(|_| options.retention_us > 0) else { return Ok(()) };
        let reads = |job: &Job| job.runs() && job.archive == *archive && job.kind() != Kind::Backup;
        if Job::all(kv).await?.iter().any(reads) || !self.listed().await?.is_empty() {
            return Ok(());
        }
        let expired = manifest.expire(newest.upto.minus_micros(options.retention_us));
        for (number, files) in (0..).zip(expired.chunks(ROW_FILES_MAX)) {
            let (key, mut row) =
                (Space::Expired.key([*archive, number].map(u64::to_be_bytes).concat()), Vec::new());
            File::put_all(files, &mut row);
            state::update(kv, &key, |_| Ok(Some(row.clone().into()))).await?;
        }
        Ok(())
    }

    /// Deletes the listed files that the stored manifest does not name (BA1). Returns a warning if one stays.
    pub(crate) async fn delete_expired(&self, stored: &Manifest) -> Result<Option<String>, Error> {
        let needed = BTreeSet::from_iter(stored.layers.iter().flat_map(|layer| &layer.files));
        for (name, row) in self.listed().await? {
            for file in File::get_all(&mut Reader::new(row))? {
                if !needed.contains(&file)
                    && let Err(error) = self.archive.delete(&file).await
                    && error.sqlstate != SqlState::UNDEFINED_FILE
                {
                    tracing::warn!(%error, "the files of expired backups are not deleted yet");
                    return Ok(Some(format!("expired backups are not deleted yet: {}", error.message)));
                }
            }
            state::update(&**self.db.store(), &Space::Expired.key(name), |_| Ok(None)).await?;
        }
        Ok(None)
    }
}
