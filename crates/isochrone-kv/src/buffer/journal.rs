//! A transaction's journal: entries in the order in which they were appended, which commit with its writes.
//!
//! The entries form one stream of bytes, which an empty entry ends. The journal's own key holds its [`Head`] and
//! a short stream. A long stream lies in numbered chunks behind that key.
//!
//! Invariant
//!   JN1  A savepoint ends a chunk. So a rollback removes exactly the entries that were appended since.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, bank};

use super::{WriteBuffer, weight};

const CHUNK_BYTES: usize = 32 << 10;

/// What is known of a journal before its entries are read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Head {
    /// The number of its entries, including those that were rolled back.
    pub entries: u64,
    /// See [`crate::KvTxn::label_journal`].
    pub label: Bytes,
}

impl Head {
    /// Also gives the beginning of the stream.
    pub fn decode(value: Bytes) -> Result<(Head, Bytes), DecodeError> {
        let mut r = Reader::new(value);
        Ok((Head { entries: r.u64()?, label: r.bytes()? }, r.take(r.remaining())?))
    }
}

#[derive(Debug, Default)]
pub(super) struct Journal {
    key: Key,
    head: Head,
    chunks: u64,
    /// The end of the stream, which is in no chunk yet.
    pending: Vec<u8>,
}

impl WriteBuffer {
    /// See [`crate::KvTxn::journal`].
    pub fn journal(&mut self, key: &dyn Fn() -> Key, entry: &[u8]) {
        let journal =
            self.journal.get_or_insert_with(|| Box::new(Journal { key: key(), ..Journal::default() }));
        journal.head.entries += 1;
        put_bytes(&mut journal.pending, entry);
        if journal.pending.len() >= CHUNK_BYTES {
            self.end_chunk();
        }
    }

    /// See [`crate::KvTxn::label_journal`].
    pub fn label_journal(&mut self, label: Bytes) {
        if let Some(journal) = &mut self.journal {
            journal.head.label = label;
        }
    }

    pub(super) fn end_chunk(&mut self) {
        let Some(mut journal) = self.journal.take() else { return };
        for chunk in std::mem::take(&mut journal.pending).chunks(2 * CHUNK_BYTES) {
            journal.chunks += 1;
            let key = [&journal.key[..], &journal.chunks.to_be_bytes()].concat();
            self.insert(key, Some(Bytes::copy_from_slice(chunk)));
        }
        self.journal = Some(journal);
    }

    /// JN1.
    pub(super) fn drop_pending_entries(&mut self) {
        if let Some(journal) = self.journal.as_mut().filter(|_| !bank::has("journal-survives-a-rollback")) {
            journal.pending.clear();
        }
    }

    /// Completes the journal before a commit. No rollback may follow. `has_spilled`: some chunks may be elsewhere.
    pub fn seal_journal(&mut self, has_spilled: bool) {
        let Some(mut journal) = self.journal.take() else { return };
        let (key, mut value) = (journal.key.clone(), Vec::with_capacity(journal.pending.len() + 16));
        put_u64(&mut value, journal.head.entries);
        put_bytes(&mut value, &journal.head.label);
        put_bytes(&mut journal.pending, &[]);
        let chunks = self.writes.range(&KeyRange::prefix(&key));
        let chunks =
            Vec::from_iter(chunks.filter_map(|(key, write)| Some((key.to_vec(), write.value.clone()?))));
        if has_spilled || chunks.iter().map(|(_, chunk)| chunk.len()).sum::<usize>() > CHUNK_BYTES {
            self.journal = Some(journal);
            self.end_chunk();
            self.journal = None;
        } else if chunks.is_empty() && journal.pending.len() == 1 {
            return;
        } else {
            for (key, chunk) in chunks {
                value.extend_from_slice(&chunk);
                self.bytes -= weight(&key, Some(&chunk));
                self.writes.remove(&key);
            }
            value.append(&mut journal.pending);
        }
        self.insert(key, Some(value.into()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_stream_has_the_entries_that_no_rollback_undid(
            steps in prop::collection::vec((0..6u8, prop_oneof![9 => 1..50usize, 1 => 1..5 * CHUNK_BYTES]), 0..20),
        ) {
            let (mut buffer, mut kept, mut savepoints) = (WriteBuffer::default(), Vec::new(), Vec::new());
            for (n, (step, length)) in steps.into_iter().enumerate() {
                if step == 0 {
                    savepoints.push((buffer.savepoint(), kept.len()));
                } else if let Some((savepoint, length)) = savepoints.pop_if(|_| step == 1) {
                    buffer.rollback_to(savepoint);
                    kept.truncate(length);
                } else {
                    buffer.journal(&|| b"j".to_vec(), &vec![n as u8; length]);
                    put_bytes(&mut kept, &vec![n as u8; length]);
                }
            }
            buffer.seal_journal(false);
            prop_assert_eq!(buffer.is_empty(), kept.is_empty());
            let values = Vec::from_iter(buffer.take().into_entries().filter_map(|(_, write)| write.value));
            if !kept.is_empty() {
                prop_assert!(values.len() == 1 || kept.len() > CHUNK_BYTES);
                kept.push(0);
                prop_assert!(Head::decode(values.concat().into()).unwrap().1 == kept);
            }
        }
    }
}
