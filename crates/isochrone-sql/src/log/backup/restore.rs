//! RESTORE: checks every file, replays rows under new table ids, builds the indexes, and shows all in one transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Bytes, Key, Timestamp, keyspace};
use isochrone_txn::kv::{KvTxn, Lock, TxnOptions};
use isochrone_txn::store::counter_value;
use isochrone_types::{Error, SqlState};

use super::archive::{File, Layer};
use super::{Attempt, Job, SUCCEEDED, clear, key};
use crate::bind::formula::fixed_settings;
use crate::catalog::codec::{self, Descriptor};
use crate::catalog::snapshot::FIRST_DATABASE;
use crate::catalog::{CatalogSnapshot, Names, SessionView, sequences, store};
use crate::ddl::index_range;
use crate::descriptor::IndexState;
use crate::log::state;
use crate::rows::{IndexCodec, RowCodec};
use crate::session::kv_error;

/// What the last transaction of a restore writes.
pub(crate) struct Restored {
    /// The job as it is when it has succeeded, but for its table ids.
    pub job: Job,
    /// Roles are known by their oids in the cluster that the backup is from.
    pub same_cluster: bool,
    /// Keys without the prefix of their database, and rows.
    pub descriptors: Vec<(Key, Bytes)>,
    /// The states of sequences.
    pub counters: Vec<(Key, Bytes)>,
}

impl Restored {
    /// GL8: ends the job in this transaction, unless it was canceled or another attempt has begun.
    pub async fn end_job(&self, txn: &mut dyn KvTxn) -> Result<(), Error> {
        let stored = Job::decode(txn.get(&key(self.job.id), Lock::Exclusive).await.map_err(kv_error)?)?;
        if !stored.runs() || stored.table_ids != self.job.table_ids {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "the job was taken away"));
        }
        txn.put(key(self.job.id), Some(Job { table_ids: 0..0, ..self.job.clone() }.encode()))
            .map_err(kv_error)
    }
}

/// The layers that give the state at a moment; 22023 if there are none.
fn layers_for(layers: &[Layer], ts: Timestamp) -> Result<&[Layer], Error> {
    let chains = || {
        layers.chunk_by(|_, next| !next.full).map(|chain| (chain[0].upto, chain[chain.len() - 1].upto, chain))
    };
    let Some((.., chain)) = chains().rfind(|(from, to, _)| (*from..=*to).contains(&ts)) else {
        let covered = Vec::from_iter(chains().map(|(from, to, _)| format!("{from} to {to}"))).join(", ");
        return Err(Error::invalid_parameter(format!("the backups do not cover {ts}, but: {covered}")));
    };
    Ok(&chain[..=chain.partition_point(|layer| layer.upto < ts)])
}

impl Attempt {
    /// What a file says of each key up to a moment.
    async fn replay(&self, file: &File, upto: Timestamp) -> Result<BTreeMap<Bytes, Option<Bytes>>, Error> {
        self.db.env().memory.admit(file.bytes as usize)?;
        self.pace(file.bytes).await;
        Ok(self
            .archive
            .read(file)
            .await?
            .into_iter()
            .filter(|(ts, ..)| *ts <= upto)
            .map(|(_, key, value)| (key, value))
            .collect())
    }

    /// Writes the rows of a file under their new table ids.
    async fn load(
        &self,
        rows: BTreeMap<Bytes, Option<Bytes>>,
        ids: &BTreeMap<u32, u32>,
    ) -> Result<(), Error> {
        let (mut written, mut deleting) = (Vec::new(), self.db.store().begin(TxnOptions::default()));
        for (key, value) in rows {
            let Some(id) = keyspace::table_of(&key).and_then(|id| ids.get(&id)) else { continue };
            let mut new = keyspace::table_prefix(*id);
            new.extend_from_slice(&key[new.len()..]);
            match value {
                Some(value) => written.push((new, value)),
                None => deleting.put(new, None).map_err(kv_error)?,
            }
        }
        deleting.commit().await.map_err(kv_error)?;
        self.db.store().bulk_write(written).await.map_err(kv_error)
    }

    async fn build_indexes(&self, view: &SessionView) -> Result<(), Error> {
        let (kv, settings) = (&**self.db.store(), fixed_settings(view));
        for table in view.snapshot().tables() {
            let indexes: Vec<_> = (0..table.indexes.len())
                .map(|at| IndexCodec::new(table, at, view))
                .collect::<Result<_, _>>()?;
            let mut rest = (!indexes.is_empty()).then(|| index_range(table.table_id, 0));
            while let Some(range) = rest {
                let page =
                    kv.begin(TxnOptions::default()).peek_scan(&range, state::PAGE).await.map_err(kv_error)?;
                let (codec, mut entries) = (RowCodec::new(table)?, Vec::new());
                for (key, value) in &page.rows {
                    let row = codec.decode(key, value)?;
                    for index in &indexes {
                        entries.extend(
                            index.entries(&codec, &row, &settings)?.map(|(key, value, _)| (key, value)),
                        );
                    }
                }
                kv.bulk_write(entries).await.map_err(kv_error)?;
                rest = page.rest;
            }
        }
        Ok(())
    }

    pub(super) async fn restore(&self) -> Result<(), Error> {
        let (kv, manifest) = (self.db.store(), self.manifest().await?);
        let newest =
            manifest.layers.last().map(|layer| layer.upto).filter(|_| self.job.as_of == Timestamp::MIN);
        let as_of = newest.unwrap_or(self.job.as_of);
        let files =
            Vec::from_iter(layers_for(&manifest.layers, as_of)?.iter().flat_map(|layer| &layer.files));
        let done: u64 = files.iter().map(|file| file.bytes).sum();
        self.total.store(2 * done, Relaxed);
        let (mut system, user) = (BTreeMap::new(), keyspace::first_user_key());
        for file in &files {
            for (key, value) in self.replay(file, as_of).await?.into_iter().take_while(|(key, _)| *key < user)
            {
                system.remove(&key[..]);
                system.extend(value.map(|value| (key.to_vec(), Bytes::copy_from_slice(&value))));
            }
        }
        // Objects keep their oids, which rows hold too.
        store::skip_oids(kv, counter_value(system.get(&store::oid_counter())).map_err(kv_error)?).await?;

        let mut session = self.db.own_session(FIRST_DATABASE).await?;
        let (consumer, prefix) = (session.consumer()?, store::descriptors_of(manifest.database).start);
        let rows = system.iter().filter(|(key, _)| keyspace::table_of(key) == keyspace::table_of(&prefix));
        let rows: Vec<_> = rows
            .map(|(key, row)| Ok((key, row.clone(), codec::decode(row.clone())?)))
            .collect::<Result<_, Error>>()?;
        let tables = rows.iter().filter(|row| matches!(row.2, Descriptor::Table(_))).count() as u32;
        let first = store::new_table_ids(kv, tables).await?;
        Job::change(&**kv, self.job.id, |job| Job { table_ids: first..first + tables, ..job }).await?;
        // An earlier attempt may have committed just now.
        if !Job::get(&**kv, self.job.id).await?.runs() {
            return Ok(());
        }
        clear(&**kv, &self.job.table_ids).await?;

        let (mut descriptors, mut counters, mut ids, mut catalog) =
            (Vec::new(), Vec::new(), BTreeMap::new(), CatalogSnapshot::default());
        for (key, mut row, mut descriptor) in rows {
            match &mut descriptor {
                Descriptor::Database(_) => continue,
                Descriptor::Grants(grants) if grants.oid == manifest.database => continue,
                Descriptor::Table(table) => {
                    let id = first + ids.len() as u32;
                    ids.insert(std::mem::replace(&mut table.table_id, id), id);
                    table.indexes.retain(|index| index.state == IndexState::Public);
                    row = codec::encode_table(table).into();
                }
                Descriptor::Sequence(sequence) => {
                    let old = std::mem::replace(&mut sequence.counter, store::new_oid(kv).await?);
                    for key_of in [store::sequence_key, sequences::counters_prefix] {
                        let (old, new) = (key_of(old), key_of(sequence.counter));
                        let moved = system.range(old.clone()..).map_while(|(key, value)| {
                            Some(([&new[..], key.strip_prefix(&old[..])?].concat(), value.clone()))
                        });
                        counters.extend(moved);
                    }
                    row = codec::encode_sequence(sequence).into();
                }
                _ => {}
            }
            descriptors.push((key.get(prefix.len()..).unwrap_or_default().to_vec(), row));
            store::add(&mut catalog, descriptor);
        }
        for file in files {
            self.load(self.replay(file, as_of).await?, &ids).await?;
        }
        self.build_indexes(&SessionView::new(
            Names { snapshot: Arc::new(catalog), ..consumer.names.clone() },
            consumer.shared.clone(),
        ))
        .await?;
        let job = Job {
            sqlstate: SUCCEEDED.into(),
            as_of,
            done,
            table_ids: first..first + tables,
            ..self.job.clone()
        };
        let same_cluster = consumer.system_id().await? == manifest.cluster;
        session.show_restored(&Restored { job, same_cluster, descriptors, counters }).await
    }
}
