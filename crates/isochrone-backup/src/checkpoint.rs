//! What a running backup has stored so far, so that its next attempt does not read that again.
//!
//! A checkpoint says that some files hold a range: of keys in a full layer, of timestamps in an incremental
//! one. All attempts that share checkpoints read the same moment, so it does not matter who wrote which.

use isochrone_base::codec::{Reader, put_bytes};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, version};
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{KvStore, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::archive::File;

/// A part of a layer.
#[derive(PartialEq, Debug)]
pub(crate) enum Part {
    Stored(Vec<File>),
    Missing(KeyRange),
}

/// The checkpoints of one layer.
pub(crate) struct Checkpoints<'a> {
    store: &'a dyn KvStore,
    prefix: Key,
}

impl<'a> Checkpoints<'a> {
    pub fn of(
        store: &'a dyn KvStore,
        job: u64,
        after: Option<Timestamp>,
        upto: Timestamp,
    ) -> Checkpoints<'a> {
        Checkpoints {
            store,
            prefix: [job, after.unwrap_or_default().0, upto.0].map(u64::to_be_bytes).concat(),
        }
    }

    pub async fn add(&self, range: &KeyRange, files: &[File]) -> Result<(), Error> {
        let Some(first) = files.first().filter(|_| self.store.has_version(version::RECOVERY)) else {
            return Ok(());
        };
        let (mut name, mut row) = (self.prefix.clone(), Vec::new());
        // Not the start of the range, which may be as long as any key.
        File::put_all(std::slice::from_ref(first), &mut name);
        [&range.start, &range.end].into_iter().for_each(|key| put_bytes(&mut row, key));
        File::put_all(files, &mut row);
        let row = Bytes::from(row);
        state::update(self.store, &Space::Checkpoint.key(name), |_| Ok(Some(row.clone()))).await
    }

    /// The parts of the layer's whole range, in order.
    pub async fn parts(&self, whole: KeyRange) -> Result<Vec<Part>, Error> {
        let mut stored = Vec::new();
        for (_, row) in Space::Checkpoint.rows_under(self.store, &self.prefix).await? {
            let r = &mut Reader::new(row);
            stored.push((KeyRange { start: r.key()?, end: r.key()? }, File::get_all(r)?));
        }
        Ok(divide(whole, stored))
    }
}

/// Of checkpoints that overlap, the first counts.
fn divide(mut rest: KeyRange, mut stored: Vec<(KeyRange, Vec<File>)>) -> Vec<Part> {
    stored.sort_unstable_by(|a, b| a.0.start.cmp(&b.0.start));
    let mut parts = Vec::new();
    for (KeyRange { start, end }, files) in stored {
        if start >= rest.start {
            let gap = KeyRange { start: std::mem::replace(&mut rest.start, end), end: start };
            parts.extend((gap.start < gap.end).then_some(Part::Missing(gap)));
            parts.push(Part::Stored(files));
        }
    }
    parts.extend((!rest.is_empty()).then_some(Part::Missing(rest)));
    parts
}

/// Deletes the checkpoints of a job that has ended.
pub(crate) async fn clear(store: &dyn KvStore, job: u64) -> Result<(), Error> {
    for rows in Space::Checkpoint.rows_under(store, &job.to_be_bytes()).await?.chunks(state::PAGE.rows_max) {
        let mut txn = store.begin(TxnOptions::default());
        rows.iter().try_for_each(|(name, _)| txn.put(Space::Checkpoint.key(name), None)).map_err(kv_error)?;
        txn.commit().await.map_err(kv_error)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_checkpoints_leave_no_key_out() {
        let range = |start: &str, end: &str| KeyRange { start: start.into(), end: end.into() };
        let stored = [("f", "h"), ("", "b"), ("c", "e"), ("d", "g"), ("h", "k")]
            .map(|(start, end)| (range(start, end), Vec::new()));
        let mut parts = divide(KeyRange::all(), stored.into());
        assert_eq!(parts.len(), 7);
        parts.retain(|part| matches!(part, Part::Missing(_)));
        assert_eq!(parts, [range("b", "c"), range("e", "f"), range("k", "")].map(Part::Missing));
    }
}
