//! What a read sees: the engine's latest state, with the writes of noticed pieces laid over it (R34, R37).
//!
//! A reader lists the pieces under the shard's mutex, and takes its snapshot afterwards. So the snapshot has
//! each piece either as it was prepared or as versions.
//!
//! Invariant
//!   S10  A view shows every write of its listed pieces, or a later version of that key, however far their
//!        resolution has come. Dead spans are not used while a body is gone and its keys are not cut out
//!        (DD1).

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::{KeyRange, Timestamp, bank};
use isochrone_storage::mvcc::{self, Overlay, OverlayPiece, Skipping, Versions};
use isochrone_storage::{Error, Snapshot};

use crate::api::ReadAs;
use crate::replica::body;
use crate::replica::record::{PreparedPiece, RecordKey};
use crate::shard::{Inner, Shard};
use crate::writes::pending_writes::PendingWrite;

/// Pending writes that a read looks at in each level of their index. It ends before the next one.
const LISTED_MAX: usize = 128;

/// The noticed pieces that a reader sees.
#[derive(Default)]
pub(crate) struct NoticedPieces(BTreeMap<RecordKey, Arc<PreparedPiece>>);

impl NoticedPieces {
    /// Adds those at the front of a range, or at its end. Returns the rest of the range, for which some may
    /// be missing.
    pub(crate) fn list(
        &mut self,
        g: &Inner,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
    ) -> Option<KeyRange> {
        g.pending_writes.nearest(range, reverse, LISTED_MAX, &mut |by| {
            if let PendingWrite::Prepared(piece) = by
                && by.is_visible_at(who.ts)
                && !bank::has("scan-ignores-notices")
            {
                self.0.insert(piece.key(), piece.clone());
            }
        })
    }
}

/// See the module.
pub(crate) struct View {
    pub(crate) rows: Arc<dyn Snapshot>,
    /// The engine's part, which counts what scans have skipped.
    pub(crate) stored: Arc<Skipping>,
}

impl Shard {
    /// S10, for reads at `ts`.
    pub(crate) fn view_with(&self, noticed: NoticedPieces, ts: Timestamp) -> View {
        let stored = Arc::new(self.view(ts));
        if noticed.0.is_empty() {
            return View { rows: stored.clone(), stored };
        }
        // The flag is set before the engine is written, and read after the snapshot was taken.
        let may_lack_a_body = noticed.0.values().any(|piece| piece.has_keys_in_body() && piece.is_resolved());
        let below = if may_lack_a_body { stored.unskipped() } else { stored.clone() };
        let pieces = noticed.0.values().map(|piece| piece.clone() as _).collect();
        View { rows: Arc::new(Overlay::new(below, pieces)), stored }
    }
}

impl OverlayPiece for PreparedPiece {
    fn bounds(&self) -> (&[u8], &[u8]) {
        (self.first_key(), self.piece.writes.last().map_or(&[], |write| &write.key))
    }

    fn load(&self, snapshot: &dyn Snapshot) -> Result<Versions, Error> {
        let (c, mut versions) =
            (self.noticed().expect("only noticed pieces are listed"), Versions::default());
        let Some(parts) = self.parts() else {
            let mut writes = self.piece.writes.iter();
            writes.try_for_each(|write| versions.push(snapshot, &write.key, c, write.value.as_ref()))?;
            return Ok(versions);
        };
        // One batch writes all versions and removes the body (BD3), whose place a large value may have taken.
        let may_be_stored = self.is_resolved();
        if may_be_stored && mvcc::newest_ts(snapshot, self.first_key())? >= Some(c)
            || bank::has("scan-ignores-bodies")
        {
            return Ok(versions);
        }
        if self.rows() == 1 {
            // Otherwise its version has been collected or cleared since.
            if !may_be_stored || snapshot.get(&parts.part_key(self.first_key(), 0))?.is_some() {
                versions.push_parts(snapshot, self.first_key(), c, parts)?;
            }
            return Ok(versions);
        }
        match self.read_body(parts, |key| snapshot.get(key))? {
            Some(bytes) => {
                versions = Versions::with_capacity(self.rows(), bytes.len());
                let (writes, _) = body::decode(&bytes, self.rows())?;
                writes
                    .iter()
                    .try_for_each(|write| versions.push(snapshot, &write.key, c, write.value.as_ref()))?;
            }
            // Its first version has been collected or cleared since.
            None if may_be_stored => {}
            None => return Err(Error::Corruption(format!("T16: writes of {} are missing", self.piece.txn))),
        }
        Ok(versions)
    }
}
