//! The entries of a journal, as bytes (`docs/formats/log.md`).

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};

/// One thing that a transaction has done. `B` is a string of bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Entry<B> {
    /// A table's oid, and the key and value of its new row.
    Insert(u32, [B; 2]),
    /// The same with the old row first, unless the new one shows all that consumers need of it.
    Update(u32, Option<[B; 2]>, [B; 2]),
    /// The same with the old row only.
    Delete(u32, [B; 2]),
    /// The old row of the next entry, which is an update that moves it to another part of the journal.
    Departure(u32, [B; 2]),
    /// The oids of the tables of one TRUNCATE, and its options as pgoutput numbers them.
    Truncate(Vec<u32>, u8),
    /// A logical message: whether it is part of a transaction, its prefix and its content.
    Message(bool, [B; 2]),
    /// The oid of a descriptor, and its new row. That is empty if the object was dropped.
    Definition(u32, B),
}

impl Entry<&[u8]> {
    /// The key of the row that it changes.
    pub(super) fn row_key(&self) -> Option<&[u8]> {
        match self {
            Entry::Insert(_, [key, _])
            | Entry::Update(_, _, [key, _])
            | Entry::Delete(_, [key, _])
            | Entry::Departure(_, [key, _]) => Some(key),
            Entry::Truncate(..) | Entry::Message(..) | Entry::Definition(..) => None,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (tag, number, strings): (u8, u32, [&[&[u8]]; 2]) = match self {
            Entry::Insert(oid, new) => (b'I', *oid, [new, &[]]),
            Entry::Update(oid, None, new) => (b'U', *oid, [new, &[]]),
            Entry::Update(oid, Some(old), new) => (b'O', *oid, [old, new]),
            Entry::Delete(oid, old) => (b'D', *oid, [old, &[]]),
            Entry::Departure(oid, old) => (b'B', *oid, [old, &[]]),
            Entry::Truncate(_, options) => (b'T', (*options).into(), [&[]; 2]),
            Entry::Message(is_transactional, parts) => (b'M', (*is_transactional).into(), [parts, &[]]),
            Entry::Definition(oid, row) => (b'C', *oid, [std::slice::from_ref(row), &[]]),
        };
        let strings = strings.into_iter().flatten();
        let mut out = Vec::with_capacity(32 + strings.clone().map(|string| string.len()).sum::<usize>());
        out.push(tag);
        put_u64(&mut out, number.into());
        strings.for_each(|string| put_bytes(&mut out, string));
        if let Entry::Truncate(oids, _) = self {
            put_u64(&mut out, oids.len() as u64);
            oids.iter().for_each(|oid| put_u64(&mut out, (*oid).into()));
        }
        out
    }
}

impl Entry<Bytes> {
    /// Reads one entry.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let (r, pair) = (&mut reader, |r: &mut Reader| Ok::<_, DecodeError>([r.bytes()?, r.bytes()?]));
        let entry = match (r.u8()?, r.u32()?) {
            (b'I', oid) => Entry::Insert(oid, pair(r)?),
            (b'U', oid) => Entry::Update(oid, None, pair(r)?),
            (b'O', oid) => Entry::Update(oid, Some(pair(r)?), pair(r)?),
            (b'D', oid) => Entry::Delete(oid, pair(r)?),
            (b'B', oid) => Entry::Departure(oid, pair(r)?),
            (b'T', options @ 0..4) => {
                Entry::Truncate((0..r.count(1)?).map(|_| r.u32()).collect::<Result<_, _>>()?, options as u8)
            }
            (b'M', is_transactional @ 0..2) => Entry::Message(is_transactional == 1, pair(r)?),
            (b'C', oid) => Entry::Definition(oid, r.bytes()?),
            _ => return Err(DecodeError::Invalid("entry of a journal")),
        };
        reader.finish().map(|()| entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples<B: From<&'static [u8]>>() -> [Entry<B>; 8] {
        let row = |value: &'static [u8]| [&b"key"[..], value].map(B::from);
        [
            Entry::Insert(16_384, row(b"")),
            Entry::Update(1, None, row(b"new")),
            Entry::Update(1, Some(row(b"old")), row(b"new")),
            Entry::Delete(u32::MAX, row(b"old")),
            Entry::Departure(2, row(b"old")),
            Entry::Truncate(vec![7, 300], 3),
            Entry::Message(true, row(b"\0")),
            Entry::Definition(9, B::from(&b"row"[..])),
        ]
    }

    #[test]
    fn entries_come_back_whole_or_not_at_all() {
        for (entry, decoded) in samples::<&[u8]>().iter().zip(samples()) {
            let bytes = Bytes::from(entry.encode());
            assert!((0..bytes.len()).all(|end| Entry::decode(bytes.slice(..end)).is_err()));
            assert_eq!(Entry::decode(bytes).unwrap(), decoded);
        }
    }
}
