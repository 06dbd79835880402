//! A scan of a view: the rows of its memtables and tables merged, the newest of each key, without deletions.
//!
//! After an error it ends.

use std::cmp::Ordering;

use isochrone_base::Bytes;
use lsm_tree::InternalValue;

/// Rows in the order of the scan. A table may have several of one key.
pub(super) type Source = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + Send>;

/// See the module.
pub(super) struct Merge {
    /// Sources that were not read yet.
    unread: Vec<Source>,
    /// The others with their next rows; the last one comes first. There are few, and one mostly stays last for long.
    heads: Vec<(InternalValue, Source)>,
    reverse: bool,
}

impl Merge {
    pub(super) fn new(sources: Vec<Source>, reverse: bool) -> Merge {
        Merge { heads: Vec::with_capacity(sources.len()), unread: sources, reverse }
    }

    /// Moves the last source to its place.
    fn sink_last(&mut self) {
        let later = if self.reverse { Ordering::Less } else { Ordering::Greater };
        for at in (1..self.heads.len()).rev() {
            if self.heads[at].0.key.user_key[..].cmp(&self.heads[at - 1].0.key.user_key[..]) != later {
                break;
            }
            self.heads.swap(at, at - 1);
        }
    }

    fn take(&mut self) -> lsm_tree::Result<Option<InternalValue>> {
        let Some((head, source)) = self.heads.last_mut() else { return Ok(None) };
        let Some(next) = source.next().transpose()? else { return Ok(self.heads.pop().map(|last| last.0)) };
        let row = std::mem::replace(head, next);
        self.sink_last();
        Ok(Some(row))
    }

    fn row(&mut self) -> lsm_tree::Result<Option<(Bytes, Bytes)>> {
        while let Some(mut source) = self.unread.pop() {
            if let Some(head) = source.next().transpose()? {
                self.heads.push((head, source));
                self.sink_last();
            }
        }
        while let Some(mut newest) = self.take()? {
            while self.heads.last().is_some_and(|(next, _)| next.key.user_key[..] == newest.key.user_key[..])
            {
                if let Some(other) = self.take()?.filter(|other| other.key.seqno > newest.key.seqno) {
                    newest = other;
                }
            }
            if !newest.is_tombstone() {
                return Ok(Some((newest.key.user_key.into(), newest.value.into())));
            }
        }
        Ok(None)
    }
}

impl Iterator for Merge {
    type Item = lsm_tree::Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.row().inspect_err(|_| (self.unread, self.heads) = Default::default()).transpose()
    }
}
