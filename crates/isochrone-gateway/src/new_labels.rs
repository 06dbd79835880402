//! Enum labels that are newer than a statement's catalog.
//!
//! `ALTER TYPE .. ADD VALUE` locks no table. So a statement can meet a row with a label that it does not know,
//! after it has waited for that row or before its gateway has heard of the change.
//!
//! Invariant
//!   NL1  Every gateway is told of a new label before it is committed, while the version key is locked (GW4).
//!        It remembers the label until its catalog has reached that version.
//!
//! Failure: a commit may fail after that, and the next may give the same place to another label. A gateway
//! then uses neither (22P03) until it has read the catalog.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use isochrone_base::bank;

/// Labels that one transaction may add to existing enums, and that a gateway remembers.
pub const NEW_LABELS_MAX: usize = 10_000;

/// The value that stands for a label in rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The oid of the database.
    pub database: u32,
    /// The oid of the enum.
    pub ty: u32,
    /// The bits of the label's sort order.
    pub order: u32,
}

/// The labels that a gateway was told of, each with the version of the catalog that is to bring it.
#[derive(Default)]
pub(crate) struct NewLabels(Mutex<VecDeque<(u64, Place, String)>>);

impl NewLabels {
    /// Forgets the oldest labels to make room.
    pub fn remember(&self, version: u64, labels: Vec<(Place, String)>) {
        if bank::has("new-labels-not-told") {
            return;
        }
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.extend(labels.into_iter().map(|(place, name)| (version, place, name)));
        let excess = known.len().saturating_sub(NEW_LABELS_MAX);
        known.drain(..excess);
    }

    /// The name of a label that is newer than this version of the catalog.
    pub fn find(&self, place: Place, current: u64) -> Option<String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found = known.iter().filter(|(version, at, _)| *version > current && *at == place);
        let (.., name) = found.next()?;
        found.all(|(.., other)| other == name).then(|| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_of_a_failed_commit_is_not_taken_for_a_later_one() {
        let (labels, place) = (NewLabels::default(), Place { database: 1, ty: 2, order: 3 });
        labels.remember(5, vec![(place, "failed".into())]);
        labels.remember(6, vec![(place, "committed".into())]);
        assert_eq!(labels.find(place, 4), None);
        assert_eq!(labels.find(place, 5).as_deref(), Some("committed"));
        assert_eq!(labels.find(Place { database: 2, ..place }, 5), None);
    }
}
