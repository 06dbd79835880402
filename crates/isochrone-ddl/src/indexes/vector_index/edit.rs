//! One transaction that changes the lists of a vector index. Each method keeps members, locations and
//! headers in agreement (VX2), and the commit writes the root (VX3).

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::{Bytes, Key, Timestamp, Value};
use isochrone_catalog::vector_index::{Directory, Header, NULL_LIST, PAGE, Part, Root, VectorIndex};
use isochrone_gateway::database::Database;
use isochrone_kv::{BatchRead, KvTxn, Lock, TxnOptions};
use isochrone_types::Error;
use isochrone_types::search::vector::centroids::nearest;
use isochrone_types::search::vector::space::REMOVED;
use isochrone_types::store_error::kv_error;

use crate::indexes::backfill::{InUse, batch_error};

/// The coordinates that are compared before other tasks may run.
const SLICE_WORK: usize = 1 << 20;

pub(super) struct Edit<'a> {
    db: &'a Database,
    index: &'a VectorIndex,
    pub txn: Box<dyn KvTxn>,
    /// As it was at the start.
    pub directory: Arc<Directory>,
    /// As it will be.
    pub root: Root,
    /// The headers that change, by list.
    headers: BTreeMap<u64, Header>,
    /// The lists that take entries, with their centroids.
    open: Vec<(u64, Arc<[f32]>)>,
    work: usize,
    _table: InUse<'a>,
}

impl<'a> Edit<'a> {
    /// The lock on the table keeps the index in existence up to `max_ts`.
    pub async fn begin(
        db: &'a Database,
        index: &'a VectorIndex,
        (table, max_ts): (InUse<'a>, Timestamp),
    ) -> Result<Edit<'a>, Error> {
        let mut txn = db.store().begin(TxnOptions { max_ts, ..TxnOptions::default() });
        // This one read stands for all later ones of lists and locations.
        txn.get(&index.key(Part::Root, &[]), Lock::None).await.map_err(kv_error)?;
        let directory = db.vectors.directory(index, &mut *txn).await?;
        let open = directory.lists.iter().filter(|list| list.is_open());
        let open = open.map(|list| (list.id, list.centroid.clone())).collect();
        let root = Root { stamp: db.env().random.next_u64(), ..directory.root };
        Ok(Edit { db, index, txn, directory, root, headers: BTreeMap::new(), open, work: 0, _table: table })
    }

    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        self.txn.put(key, value).map_err(kv_error)
    }

    fn header(&mut self, list: u64) -> &mut Header {
        let stored = self.directory.list(list).map(|list| list.header);
        let stored = stored.unwrap_or(Header { stamp: 0, rows: 0, rows_max: u64::MAX });
        self.headers.entry(list).or_insert(Header { stamp: self.root.stamp, ..stored })
    }

    /// Adds an empty list, and gives its id.
    pub fn add_list(&mut self, centroid: &[f32], rows_max: u64) -> Result<u64, Error> {
        let id = self.db.env().random.next_u64().max(NULL_LIST + 1);
        self.header(id).rows_max = rows_max;
        self.open.push((id, centroid.into()));
        let bytes = Vec::from_iter(centroid.iter().flat_map(|x| x.to_le_bytes()));
        self.put(self.index.key(Part::Centroid, &id.to_be_bytes()), Some(bytes.into())).map(|()| id)
    }

    pub fn retire(&mut self, list: u64) {
        self.header(list).rows_max = 0;
        self.open.retain(|(id, _)| *id != list);
    }

    /// Takes a key out of the list that has it, and puts its entry into the nearest open one.
    pub async fn place(&mut self, primary: &[u8], entry: &Value, from: Option<u64>) -> Result<(), Error> {
        let location = self.index.key(Part::Location, primary);
        if let Some(list) = from {
            let header = self.header(list);
            header.rows = header.rows.saturating_sub(1);
            self.put(self.index.member_key(list, primary), None)?;
        }
        if entry[..] == [REMOVED] {
            return from.map_or(Ok(()), |_| self.put(location, None));
        }
        self.work += self.open.len() * self.index.space.width();
        if self.work > SLICE_WORK {
            self.work = 0;
            tokio::task::yield_now().await;
        }
        let list = match self.index.space.point(entry) {
            None => NULL_LIST,
            Some(point) => match nearest(self.open.iter().map(|(_, centroid)| &centroid[..]), &point) {
                Some(at) => self.open[at].0,
                // No training has seen a point yet. This list is split as soon as it has a second one.
                None => self.add_list(&point, 1)?,
            },
        };
        self.header(list).rows += 1;
        self.put(self.index.member_key(list, primary), Some(entry.clone()))?;
        self.put(location, Some(Value::copy_from_slice(&list.to_be_bytes())))
    }

    async fn announce(&mut self, part: Part, entries: &[(Bytes, Value)]) -> Vec<Key> {
        let keys = Vec::from_iter(entries.iter().map(|(primary, _)| self.index.key(part, primary)));
        self.txn.announce(BatchRead::unlocked(&keys, &[], PAGE)).await;
        keys
    }

    /// Copies pending entries that this transaction has read into lists. They stay pending and hide their
    /// copies, so it does not matter whether a writer changes them meanwhile.
    pub async fn copy_pending(&mut self, entries: &[(Bytes, Value)]) -> Result<(), Error> {
        self.announce(Part::Location, entries).await;
        for (primary, entry) in entries {
            let from = self.index.location(&mut *self.txn, primary).await?;
            self.place(primary, entry, from).await?;
        }
        self.root.merges_left = self.root.merges_left.saturating_sub(entries.len() as u64);
        Ok(())
    }

    /// Deletes the pending entries that are still as they were copied by the commit with this root.
    pub async fn delete_pending(&mut self, entries: &[(Bytes, Value)], copied: Root) -> Result<(), Error> {
        if self.directory.root != copied {
            return Ok(());
        }
        for (key, (_, entry)) in self.announce(Part::Pending, entries).await.into_iter().zip(entries) {
            match self.txn.get(&key, Lock::None).await.map_err(kv_error)? {
                Some(now) if now == *entry => self.put(key, None)?,
                _ => self.txn.release(&key),
            }
        }
        Ok(())
    }

    /// Gives the new root. Retired lists that are empty are deleted.
    pub async fn commit(mut self) -> Result<Root, Error> {
        if self.headers.is_empty() && self.root.merges_left == self.directory.root.merges_left {
            self.root = self.directory.root;
        }
        for (list, header) in std::mem::take(&mut self.headers) {
            let (id, is_gone) = (list.to_be_bytes(), header.is_retired() && header.rows == 0);
            self.put(self.index.key(Part::Header, &id), (!is_gone).then(|| header.encode()))?;
            if is_gone {
                self.put(self.index.key(Part::Centroid, &id), None)?;
            }
        }
        self.put(self.index.key(Part::Root, &[]), Some(self.root.encode()))?;
        self.txn.commit().await.map_err(batch_error)?;
        Ok(self.root)
    }
}
