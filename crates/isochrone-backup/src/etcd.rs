//! The keys and leases of etcd's API in the backup of a cluster.
//!
//! They have no timestamps, so no window of the global log has their changes. Each backup holds them whole, at one
//! revision and without history, in files of their own. A restore takes those of the last backup before its moment.

use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::keyspace::ETCD;
use isochrone_base::{Bytes, Timestamp};
use isochrone_gateway::etcd::{KeyLease, KeyStore, KeyVersion, RestoreStep};
use isochrone_types::{Error, SqlState};

use crate::archive::{CLUSTER, File};
use crate::attempt::Attempt;
use crate::writer::Writer;

/// What follows [`ETCD`] in the key of a record: the revision, a lease with its id, or a key.
const REVISION: u8 = b's';
const LEASE: u8 = b'l';
const KEY: u8 = b'k';
/// A step of a restore ends with the record that passes this.
const STEP_BYTES: usize = 512 << 10;

fn record(kind: u8, name: &[u8], numbers: &[i64], rest: &[u8]) -> (Vec<u8>, Option<Bytes>) {
    let mut value = Vec::with_capacity(rest.len() + 32);
    numbers.iter().for_each(|number| put_u64(&mut value, *number as u64));
    value.extend_from_slice(rest);
    ([&ETCD[..], &[kind], name].concat(), Some(value.into()))
}

impl Attempt {
    /// None for a cluster that has never had a key.
    pub(crate) async fn save_keys(&self) -> Result<Vec<File>, Error> {
        let Some(store) = self.db.key_store() else { return Ok(Vec::new()) };
        let ((revision, leases), mut writer) = (store.leases().await?, Writer::new(self, CLUSTER).unpaced());
        if revision == 1 && leases.is_empty() {
            return Ok(Vec::new());
        }
        let mut put =
            async |(key, value): (Vec<u8>, _)| writer.put(Timestamp::MIN, &key, value).await.map(drop);
        put(record(REVISION, &[], &[revision], &[])).await?;
        for lease in leases {
            put(record(LEASE, &lease.id.to_be_bytes(), &[lease.id, lease.ttl], &[])).await?;
        }
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let (page, rest) = store.keys(from, revision).await?;
            for kv in page {
                put(record(
                    KEY,
                    &kv.key,
                    &[kv.create_revision, kv.mod_revision, kv.version, kv.lease],
                    &kv.value,
                ))
                .await?;
            }
            next = rest;
        }
        writer.flush().await?;
        Ok(writer.files)
    }

    /// What the store remembers of the job that has restored it. It is never 0.
    fn job_mark(&self) -> i64 {
        self.job.id as i64 | i64::MIN
    }

    fn key_store(&self) -> Result<&dyn KeyStore, Error> {
        self.db
            .key_store()
            .ok_or_else(|| Error::unsupported("restoring the keys of etcd's API in this cluster"))
    }

    /// Have they still to be restored? An earlier attempt may have done it. Fails if others are in the way.
    pub(crate) async fn lacks_keys(&self) -> Result<bool, Error> {
        let status = self.key_store()?.status().await?;
        if status.restored != self.job_mark()
            && !status.is_restoring
            && (status.keys > 0 || status.leases > 0)
        {
            let message = "the cluster has keys or leases of etcd's API, which the restore would replace";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Stop the clients of etcd's API until the restore has ended, and delete their keys and leases."));
        }
        Ok(status.restored != self.job_mark())
    }

    pub(crate) async fn restore_keys(&self, files: &[&File], attempt: u64) -> Result<(), Error> {
        let (store, attempt, mut revision) = (self.key_store()?, attempt as i64 | 1, None);
        self.total.fetch_add(files.iter().map(|file| file.bytes).sum(), Relaxed);
        store.restore(attempt, RestoreStep::Begin).await?;
        for file in files {
            let (mut versions, mut leases, mut bytes) = (Vec::new(), Vec::new(), 0);
            for (_, key, value) in self.read(file).await? {
                let (Some(&[kind, ..]), Some(value)) = (key.strip_prefix(&ETCD), value) else { continue };
                bytes += 3 * key.len() + value.len();
                let mut r = Reader::new(value);
                let mut number = || r.u64().map(|number| number as i64);
                match kind {
                    REVISION => revision = Some(number()?),
                    LEASE => leases.push(KeyLease { id: number()?, ttl: number()?, remaining_ms: 0 }),
                    KEY => versions.push(KeyVersion {
                        key: key.slice(ETCD.len() + 1..),
                        create_revision: number()?,
                        mod_revision: number()?,
                        version: number()?,
                        lease: number()?,
                        value: r.take(r.remaining())?,
                    }),
                    _ => return Err(DecodeError::Invalid("record of etcd's keys").into()),
                }
                if bytes >= STEP_BYTES {
                    let step = RestoreStep::Add(std::mem::take(&mut versions), std::mem::take(&mut leases));
                    store.restore(attempt, step).await?;
                    bytes = 0;
                }
            }
            store.restore(attempt, RestoreStep::Add(versions, leases)).await?;
        }
        let revision = revision.ok_or(DecodeError::Invalid("revision of etcd's keys"))?;
        store.restore(attempt, RestoreStep::End(self.job_mark(), revision)).await
    }
}
