//! Checks that the current entries of a vector index are those of its rows (VX2).

use isochrone_base::Value;
use isochrone_catalog::vector_index::{Directory, PAGE, Part, VectorIndex};
use isochrone_gateway::database::Database;
use isochrone_kv::{BatchRead, KvTxn, Lock};
use isochrone_types::search::vector::space::REMOVED;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use super::{Check, FAULTS_MAX};

async fn get(txn: &mut dyn KvTxn, key: &[u8]) -> Result<Option<Value>, Error> {
    txn.get(key, Lock::None).await.map_err(kv_error)
}

/// The entry that a search finds for a primary key.
async fn current(
    (index, directory): (&VectorIndex, &Directory),
    primary: &[u8],
    txn: &mut dyn KvTxn,
) -> Result<Option<Value>, Error> {
    if let Some(pending) = get(txn, &index.key(Part::Pending, primary)).await? {
        return Ok(Some(pending).filter(|entry| entry[..] != [REMOVED]));
    }
    match index.location(txn, primary).await?.and_then(|id| directory.list(id)) {
        Some(list) if list.header.rows > 0 => get(txn, &index.member_key(list.id, primary)).await,
        _ => Ok(None),
    }
}

impl Check<'_> {
    /// Has each shard send at once all that is stored under these primary keys.
    async fn announce(
        &self,
        index: &VectorIndex,
        primaries: Vec<&[u8]>,
        txn: &mut dyn KvTxn,
    ) -> Result<(), Error> {
        let [locations, pending] = [Part::Location, Part::Pending]
            .map(|part| Vec::from_iter(primaries.iter().map(|primary| index.key(part, primary))));
        let (mut members, mut rows) = (Vec::new(), Vec::new());
        txn.announce(BatchRead::unlocked(&locations, &[], PAGE)).await;
        for primary in primaries {
            members.extend(index.location(txn, primary).await?.map(|list| index.member_key(list, primary)));
            rows.push(self.rows.key_of_entry(primary));
        }
        for keys in [locations, pending, members, rows] {
            txn.announce(BatchRead::unlocked(&keys, &[], PAGE)).await;
        }
        Ok(())
    }

    pub(super) async fn list_of_vectors(
        &self,
        index: &VectorIndex,
        txn: &mut dyn KvTxn,
        out: &mut Vec<Vec<Datum>>,
    ) -> Result<(), Error> {
        // The snapshot cannot move past maintenance once the root has been read.
        get(txn, &index.key(Part::Root, &[])).await?;
        let (directory, [mut table, _]) =
            (Database::of(self.names).vectors.directory(index, txn).await?, self.ranges());
        while out.len() < FAULTS_MAX
            && let Some(rows) = self.page(txn, &mut table).await?
        {
            let primaries = rows.iter().map(|(key, _)| &key[index.prefix.len()..]).collect();
            self.announce(index, primaries, txn).await?;
            for (key, value) in rows {
                let wanted = self.entries(&key, &value)?.next().map(|entry| entry.1);
                match current((index, &directory), &key[index.prefix.len()..], txn).await? {
                    found if found == wanted => {}
                    None => self.report("row without its entry", &key, &index.prefix, out),
                    Some(_) => self.report("entry that differs from its row", &key, &index.prefix, out),
                }
            }
        }
        for list in Vec::from_iter(directory.lists.iter().map(|list| Some(list.id)).chain([None])) {
            let mut pages = list.map_or_else(|| index.pages(Part::Pending), |id| index.members(id));
            while out.len() < FAULTS_MAX
                && let Some(entries) = pages.next(txn).await?
            {
                let primaries = entries.iter().map(|(primary, _)| &primary[..]).collect();
                self.announce(index, primaries, txn).await?;
                for (primary, _) in entries {
                    self.settings.interrupt.check()?;
                    let key = self.rows.key_of_entry(&primary);
                    if list.is_some() && index.location(txn, &primary).await? != list {
                        self.report("entry that differs from its row", &key, &index.prefix, out);
                    } else if get(txn, &key).await?.is_none()
                        && current((index, &directory), &primary, txn).await?.is_some()
                    {
                        self.report("entry without a row", &key, &index.prefix, out);
                    }
                }
            }
        }
        Ok(())
    }
}
