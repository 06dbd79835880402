//! Work in bounded steps, one for each entry: large deletions, the end of a lease, and removing compacted versions.
//!
//! A deletion writes its changes under the next revision, which nobody reads, and its last step makes that the
//! newest. The state row says how far it has come, so another sequencer finishes it.

use isochrone_base::codec::DecodeError;
use isochrone_base::{Bytes, KeyRange, bank};
use isochrone_kv::sequence::Rows;

use super::rows::{self, Change, Position, Unfinished, Version};
use super::writer::Writer;
use crate::error::Result;

/// A step reads so many rows, or up to the one that passes so many bytes.
const STEP_MAX: (usize, usize) = (1_024, 256 << 10);

/// A key and its value.
type Row = (Bytes, Bytes);

impl Writer<'_> {
    /// The rows of the next step, and what is left of the range behind them.
    fn next_rows(&self, range: KeyRange) -> Result<(Vec<Row>, Option<KeyRange>)> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for row in self.draft.scan(&range) {
            let (key, value) = row?;
            if found.len() == STEP_MAX.0 || bytes > STEP_MAX.1 {
                return Ok((found, Some(KeyRange { start: key.to_vec(), end: range.end })));
            }
            bytes += key.len() + value.len();
            found.push((key, value));
        }
        Ok((found, None))
    }

    /// One step of the unfinished work. The caller ends the revision when nothing is left.
    pub(super) fn step(&mut self) -> Result<()> {
        self.state.unfinished = match self.state.unfinished.take() {
            None => None,
            Some(Unfinished::Delete(range)) if range.is_point() => {
                let newest = Version::newest(self.draft, &range.start[1..])?.filter(Version::is_live);
                newest
                    .into_iter()
                    .for_each(|version| self.delete(Bytes::copy_from_slice(&range.start[1..]), version));
                None
            }
            Some(Unfinished::Delete(range)) => {
                let (found, rest) = self.next_rows(range)?;
                for (key, newest) in found {
                    if let Some(version) = Some(Version::decode(newest)?).filter(Version::is_live) {
                        self.delete(key.slice(1..), version);
                    }
                }
                if rest.is_some() && bank::has("deletion-shown-early") {
                    self.state.end_revision();
                }
                rest.map(Unfinished::Delete)
            }
            Some(Unfinished::Revoke(range)) => {
                let lease = rows::number_in(&range.start)?;
                let (found, rest) = self.next_rows(range)?;
                for (attached, _) in found {
                    let key = attached.slice(rows::numbered(rows::ATTACHED, lease).len()..);
                    let newest = Version::newest(self.draft, &key)?;
                    self.delete(key, newest.ok_or(DecodeError::Invalid("key of a lease"))?);
                }
                if rest.is_none() {
                    self.draft.delete(rows::numbered(rows::LEASE, lease));
                    self.state.leases -= 1;
                }
                rest.map(Unfinished::Revoke)
            }
            Some(Unfinished::Wipe(range)) => {
                let (found, rest) = self.next_rows(range)?;
                let doomed = found.into_iter().filter(|(key, _)| key[0] != rows::MEMBER);
                doomed.for_each(|(key, _)| self.draft.delete(key.to_vec()));
                rest.map(Unfinished::Wipe)
            }
        };
        Ok(())
    }

    /// Is there a compacted version left to remove?
    pub(super) fn has_garbage(&self) -> bool {
        self.state.collected.revision <= self.state.intact_from && self.state.intact_from > 0
    }

    /// Lets [`Writer::collect`] remove what the last compaction has made unreadable.
    pub(super) fn begin_collecting(&mut self) {
        // The changes of the revision that was compacted before have kept what only they replace.
        self.state.collected = self.state.collected.min(Position::first_of(self.state.intact_from));
        self.state.intact_from = self.state.compacted;
    }

    /// One step: removes what changes up to the compacted revision have replaced, and deletions below it. Reads and
    /// watches at that revision still find all that they need.
    pub(super) fn collect(&mut self) -> Result<()> {
        let upto = self.state.intact_from;
        let end = Position::first_of(upto + 1);
        let (found, rest) = self.next_rows(KeyRange { start: self.state.collected.key(), end: end.key() })?;
        for (row_key, value) in found {
            let Change { key, version, replaces, .. } = Change::decode(&row_key, value)?;
            if let Some(before) = replaces.filter(|before| before.revision < upto) {
                self.remove(&key, before)?;
            }
            if !version.is_live() && version.at.revision < upto {
                self.remove(&key, version.at)?;
            }
            self.state.collected = version.at;
        }
        if rest.is_none() {
            self.state.collected = end;
        } else {
            self.state.collected.index += 1;
        }
        Ok(())
    }

    /// Removes a version with its change, if it is still there.
    fn remove(&mut self, key: &[u8], at: Position) -> Result<()> {
        for row in [rows::history_key(key, at), rows::newest_key(key)] {
            let version = self.draft.get(&row)?.map(Version::decode).transpose()?;
            if let Some(version) = version.filter(|version| version.at == at) {
                self.draft.delete(row);
                self.draft.delete(at.key());
                self.state.bytes = self.state.bytes.saturating_sub(version.cost(key));
                break;
            }
        }
        Ok(())
    }
}
