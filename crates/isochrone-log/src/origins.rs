//! Replication origins: the names of other servers whose changes are applied here, and how far that has come.

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, Timestamp};
use isochrone_jobs::claims::Claim;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{KvStore, KvTxn};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::lsn::Lsn;

/// An origin and a place in its log. It is the stored record, and also the label of a journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// Its number.
    pub id: u32,
    /// The position in its log; 0 if none was given.
    pub remote: Lsn,
    /// About where that was applied here.
    pub local: Lsn,
    /// When it was committed there, in microseconds since 2000; 0 if that was not given.
    pub time: i64,
}

impl Origin {
    /// The key of its record.
    pub fn key(&self) -> Key {
        Space::Origin.key(&self.name)
    }

    /// Its stored form.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&mut out, self.name.as_bytes());
        [self.id.into(), self.remote.0, self.local.0, self.time.cast_unsigned()]
            .into_iter()
            .for_each(|n| put_u64(&mut out, n));
        out.into()
    }

    /// The inverse of [`Origin::encode`].
    pub fn decode(row: Bytes) -> Result<Origin, Error> {
        let r = &mut Reader::new(row);
        let (name, id) = (state::text(r)?, r.u32()?);
        Ok(Origin {
            name,
            id,
            remote: Timestamp(r.u64()?),
            local: Timestamp(r.u64()?),
            time: r.u64()?.cast_signed(),
        })
    }

    /// Those that were created by name. Subscriptions have theirs in their own records.
    pub async fn all(store: &dyn KvStore) -> Result<Vec<Origin>, Error> {
        Space::Origin.rows(store, &[]).await?.into_iter().map(|(_, row)| Origin::decode(row)).collect()
    }
}

/// The origin whose changes a session applies.
pub struct SessionOrigin {
    /// With the place of the transaction that is being applied.
    pub origin: Origin,
    /// `None`: the session is a subscription's worker, which stores its own progress.
    pub claim: Option<Claim>,
}

/// Before a commit: labels the transaction with its origin. With `stores_progress`, the origin advances with it.
pub async fn attach(mut origin: Origin, stores_progress: bool, txn: &mut dyn KvTxn) -> Result<(), Error> {
    origin.local = txn.read_ts();
    txn.label_journal(origin.encode());
    if stores_progress
        && let Some(row) =
            txn.get_newest(&origin.key(), isochrone_kv::Lock::Exclusive).await.map_err(kv_error)?
        && Origin::decode(row)?.remote < origin.remote
    {
        txn.put(origin.key(), Some(origin.encode())).map_err(kv_error)?;
    }
    Ok(())
}
