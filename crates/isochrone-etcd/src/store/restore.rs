//! Restoring keys and leases from a backup, in many entries that nobody sees before the last.
//!
//! While a restore is under way every other request is refused. One that has gone silent is taken back.

use isochrone_base::KeyRange;
use isochrone_sequencer::FIRST_ROW;

use super::calls::Import;
use super::leases::Leases;
use super::rows::{self, Lease, Position, Unfinished, Version};
use super::writer::Writer;
use crate::error::{Code, Error, Result};

/// How far a restore raises the revision. Clients may remember revisions from after the backup, and must not take
/// new changes for ones that they have seen.
const REVISION_JUMP: i64 = 1_000_000_000;

pub(super) fn being_restored() -> Error {
    Error::new(Code::UNAVAILABLE, "the keys are being restored from a backup")
}

impl Writer<'_> {
    /// Goes to a revision without history.
    fn compact_all(&mut self, revision: i64) {
        let state = &mut *self.state;
        (state.revision, state.compacted, state.intact_from) = (revision, revision, revision);
        (state.changes, state.collected) = (0, Position::first_of(revision + 1));
    }

    /// Begins to remove all keys, their history and all leases.
    pub(super) fn wipe(&mut self, leases: &mut Leases) {
        self.state.unfinished = Some(Unfinished::Wipe(KeyRange::new(FIRST_ROW, [rows::STATE])));
        (self.state.bytes, self.state.keys, self.state.leases, self.state.restored) = (0, 0, 0, 0);
        self.compact_all(self.state.revision + 1);
        leases.clear();
    }

    pub(super) fn import(&mut self, leases: &mut Leases, import: Import) -> Result<()> {
        if import.begins && self.state.restore != import.attempt {
            if self.state.restore == 0 && (self.state.keys > 0 || self.state.leases > 0) {
                return Err(Error::new(
                    Code::FAILED_PRECONDITION,
                    "there are keys or leases, which the restore would replace",
                ));
            }
            self.state.restore = import.attempt;
            self.wipe(leases);
            return Ok(());
        }
        if self.state.restore != import.attempt {
            let has_ended = import.job != 0 && import.job == self.state.restored;
            return if has_ended {
                Ok(())
            } else {
                Err(Error::new(Code::UNAVAILABLE, "the restore was interrupted"))
            };
        }
        for kv in import.kvs {
            if Version::newest(self.draft, &kv.key)?.is_none() {
                let at = Position { revision: kv.mod_revision, index: self.state.changes };
                let (created, puts, lease) = (kv.create_revision, kv.version.max(1), kv.lease);
                let version = Version { at, created, puts, lease, value_bytes: kv.value.len() };
                self.record(kv.key, None, version, kv.value);
            }
        }
        for lease in import.leases {
            let before = Lease::read(self.draft, lease.id)?;
            leases.set(self, lease.id, lease.ttl, before);
        }
        if import.job != 0 {
            (self.state.restore, self.state.restored) = (0, import.job);
            self.compact_all(self.state.revision.max(import.revision).saturating_add(REVISION_JUMP));
        }
        Ok(())
    }
}
