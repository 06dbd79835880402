//! A transaction's journal: entries in the order in which they were appended, which commit with its writes.
//!
//! A journal has one or more *parts*, which may lie in different zones. The entries of a part form one stream of
//! bytes, which an empty entry ends. The part's own key holds its [`Head`] and a short stream. A long stream lies
//! in numbered chunks behind that key.
//!
//! Invariants
//!   JN1  A savepoint ends the chunks of all parts. So a rollback removes exactly the entries that were appended
//!        since.
//!   JN5  The numbers that a [`Stream`] gives to entries are in the order of their appending, over all parts. A
//!        part states the number of an entry whenever the one before it went to another part.

use std::collections::BTreeMap;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, bank, varint};

use super::{WriteBuffer, weight};

const CHUNK_BYTES: usize = 32 << 10;
/// Begins an entry that only holds the number of the next one.
const NUMBER: u8 = 0;

/// What is known of a journal before its entries are read. The first of its parts in key order has it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Head {
    /// The number of its entries, including those that were rolled back.
    pub entries: u64,
    /// The number of its other parts.
    pub other_parts: u64,
    /// See [`crate::KvTxn::label_journal`].
    pub label: Bytes,
}

impl Head {
    /// Reads the value of a part's own key, and also gives the beginning of the stream. `None`: it is not the
    /// first part.
    pub fn decode(value: Bytes) -> Result<(Option<Head>, Bytes), DecodeError> {
        let mut r = Reader::new(value);
        let head = match r.u64()? {
            0 => match r.u64()? {
                0 => None,
                other_parts => Some(Head { other_parts, entries: r.u64()?, label: r.bytes()? }),
            },
            entries => Some(Head { entries, other_parts: 0, label: r.bytes()? }),
        };
        Ok((head, r.take(r.remaining())?))
    }

    fn encode(head: Option<Head>, out: &mut Vec<u8>) {
        if head.as_ref().is_none_or(|head| head.other_parts > 0) {
            put_u64(out, 0);
            put_u64(out, head.as_ref().map_or(0, |head| head.other_parts));
        }
        if let Some(head) = head {
            put_u64(out, head.entries);
            put_bytes(out, &head.label);
        }
    }
}

/// Cuts the bytes of a part into its entries.
#[derive(Default)]
pub struct Stream {
    bytes: Vec<u8>,
    /// So many of them were given out.
    taken: usize,
    number: u64,
}

impl Stream {
    /// Takes the next bytes.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.taken));
        self.bytes.extend_from_slice(bytes);
    }

    /// The bytes that it holds.
    pub fn held(&self) -> usize {
        self.bytes.len()
    }

    /// The next entry and its number (JN5), if all of it is there. The last one is empty.
    pub fn next_entry(&mut self) -> Result<Option<(u64, Bytes)>, DecodeError> {
        loop {
            let Some((length, rest)) = varint::split(&self.bytes[self.taken..]) else { return Ok(None) };
            let Some(entry) = rest.get(..length as usize) else { return Ok(None) };
            self.taken = self.bytes.len() - rest.len() + entry.len();
            let mut entry = Bytes::copy_from_slice(entry);
            if self.taken == self.bytes.len() {
                (self.bytes, self.taken) = Default::default();
            }
            if entry.first() != Some(&NUMBER) {
                self.number = self.number.saturating_add(1);
                return Ok(Some((self.number - 1, entry)));
            }
            self.number = Reader::new(entry.split_off(1)).u64()?;
        }
    }
}

#[derive(Debug, Default)]
struct Part {
    key: Key,
    chunks: u64,
    /// The end of the stream, which is in no chunk yet.
    pending: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Journal {
    head: Head,
    parts: BTreeMap<u64, Part>,
    /// The part of the last entry.
    latest: u64,
    /// A rollback may have removed the last stated number.
    is_rolled_back: bool,
    /// Of the entries that are pending in all parts.
    pending_bytes: usize,
}

impl WriteBuffer {
    /// See [`crate::KvTxn::journal`].
    pub fn journal(&mut self, part: Option<u64>, key: &dyn Fn() -> Key, entry: &[u8]) {
        let journal = &mut **self.journal.get_or_insert_default();
        let id = part.unwrap_or(journal.latest);
        let states_number = journal.head.entries > 0
            && (id != journal.latest || journal.is_rolled_back && journal.parts.len() > 1);
        let part = journal.parts.entry(id).or_insert_with(|| Part { key: key(), ..Part::default() });
        let before = part.pending.len();
        if states_number && !bank::has("journal-parts-lose-their-order") {
            let mut number = vec![NUMBER];
            put_u64(&mut number, journal.head.entries);
            put_bytes(&mut part.pending, &number);
        }
        put_bytes(&mut part.pending, entry);
        journal.pending_bytes += part.pending.len() - before;
        journal.head.entries += 1;
        (journal.latest, journal.is_rolled_back) = (id, false);
        if journal.pending_bytes >= CHUNK_BYTES {
            self.end_chunks();
        }
    }

    /// See [`crate::KvTxn::label_journal`].
    pub fn label_journal(&mut self, label: Bytes) {
        if let Some(journal) = &mut self.journal {
            journal.head.label = label;
        }
    }

    pub(super) fn end_chunks(&mut self) {
        let Some(mut journal) = self.journal.take_if(|journal| journal.pending_bytes > 0) else { return };
        journal.parts.values_mut().for_each(|part| self.end_chunk(part));
        journal.pending_bytes = 0;
        self.journal = Some(journal);
    }

    fn end_chunk(&mut self, part: &mut Part) {
        for chunk in std::mem::take(&mut part.pending).chunks(2 * CHUNK_BYTES) {
            part.chunks += 1;
            let key = [&part.key[..], &part.chunks.to_be_bytes()].concat();
            self.insert(key, Some(Bytes::copy_from_slice(chunk)));
        }
    }

    /// JN1.
    pub(super) fn drop_pending_entries(&mut self) {
        if let Some(journal) = self.journal.as_mut().filter(|_| !bank::has("journal-survives-a-rollback")) {
            journal.parts.values_mut().for_each(|part| part.pending.clear());
            (journal.pending_bytes, journal.is_rolled_back) = (0, true);
        }
    }

    /// Completes the journal before a commit. No rollback may follow. `has_spilled`: some chunks may be elsewhere.
    pub fn seal_journal(&mut self, has_spilled: bool) {
        let Some(journal) = self.journal.take() else { return };
        let mut parts = Vec::from_iter(journal.parts.into_values());
        parts.retain(|part| {
            has_spilled
                || !part.pending.is_empty()
                || self.keys(&KeyRange::prefix(&part.key)).next().is_some()
        });
        parts.sort_by(|a, b| a.key.cmp(&b.key));
        let mut head = Some(Head { other_parts: parts.len().saturating_sub(1) as u64, ..journal.head });
        parts.into_iter().for_each(|part| self.seal_part(part, head.take(), has_spilled));
    }

    fn seal_part(&mut self, mut part: Part, head: Option<Head>, has_spilled: bool) {
        let mut value = Vec::with_capacity(part.pending.len() + 16);
        Head::encode(head, &mut value);
        put_bytes(&mut part.pending, &[]);
        let chunks = self.writes.range(&KeyRange::prefix(&part.key));
        let chunks =
            Vec::from_iter(chunks.filter_map(|(key, write)| Some((key.to_vec(), write.value.clone()?))));
        if has_spilled || chunks.iter().map(|(_, chunk)| chunk.len()).sum::<usize>() > CHUNK_BYTES {
            self.end_chunk(&mut part);
        } else {
            for (key, chunk) in chunks {
                value.extend_from_slice(&chunk);
                self.bytes -= weight(&key, Some(&chunk));
                self.writes.remove(&key);
            }
            value.append(&mut part.pending);
        }
        self.insert(part.key, Some(value.into()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_parts_have_the_entries_that_no_rollback_undid(
            parts in 1..4u8,
            steps in prop::collection::vec(
                (0..7u8, 0..12u8, prop_oneof![9 => 1..50usize, 1 => 1..5 * CHUNK_BYTES]),
                0..30,
            ),
        ) {
            let (mut buffer, mut kept, mut savepoints) = (WriteBuffer::default(), Vec::new(), Vec::new());
            for (n, (step, part, length)) in steps.into_iter().enumerate() {
                if step == 0 {
                    savepoints.push((buffer.savepoint(), kept.len()));
                } else if let Some((savepoint, length)) = savepoints.pop_if(|_| step == 1) {
                    buffer.rollback_to(savepoint);
                    kept.truncate(length);
                } else {
                    let part = (step != 2).then_some(part % parts);
                    kept.push(Bytes::from(vec![n as u8 + 1; length]));
                    buffer.journal(part.map(u64::from), &|| vec![9 - part.unwrap_or(0)], &kept[kept.len() - 1]);
                }
            }
            buffer.seal_journal(false);
            prop_assert_eq!(buffer.is_empty(), kept.is_empty());
            let writes = Vec::from_iter(buffer.take().into_entries());
            let (mut entries, mut heads) = (Vec::new(), Vec::new());
            for part in writes.chunk_by(|a, b| a.0[0] == b.0[0]) {
                let values = Vec::from_iter(part.iter().filter_map(|(_, write)| write.value.clone()));
                let (head, bytes) = Head::decode(values.concat().into()).unwrap();
                prop_assert!(values.len() == 1 || bytes.len() > CHUNK_BYTES);
                heads.push(head.map(|head| head.other_parts as usize));
                let mut stream = Stream::default();
                for some in bytes.chunks(1_001) {
                    stream.extend(some);
                    entries.extend(std::iter::from_fn(|| stream.next_entry().unwrap()));
                }
                prop_assert!(entries.pop().unwrap().1.is_empty() && stream.held() == 0);
                // Cluster version 3 reads a journal of one part.
                if parts == 1 {
                    let mut plain = Vec::new();
                    kept.iter().chain([&Bytes::new()]).for_each(|entry| put_bytes(&mut plain, entry));
                    prop_assert!(bytes == plain);
                }
            }
            prop_assert!(heads.iter().enumerate().all(|(n, head)| *head == (n == 0).then_some(heads.len() - 1)));
            entries.sort_by_key(|(number, _)| *number);
            prop_assert!(entries.windows(2).all(|pair| pair[0].0 < pair[1].0));
            prop_assert!(entries.iter().map(|(_, entry)| entry).eq(&kept));
        }
    }
}
