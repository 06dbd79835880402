//! A scan of a view: the rows of its memtables and tables merged, the newest of each key.
//!
//! Sources hand their rows over in chunks, as places in shared bytes. Only a row that is returned gets references of its own.
//! After an error the scan ends.

use std::cmp::Ordering;
use std::ops::Range;

use isochrone_base::{Bytes, KeyRange};

use crate::Result;

/// Rows in the order of the scan. A table may have several of one key.
pub(crate) trait Source: Send {
    /// Puts the next rows, perhaps none, into an empty chunk. False: it has ended. Every call names the same scan.
    fn fill(&mut self, range: &KeyRange, reverse: bool, chunk: &mut Chunk) -> Result<bool>;
}

struct Place {
    key: Range<usize>,
    value: Option<Range<usize>>,
    seqno: u64,
}

/// Some rows of a source.
#[derive(Default)]
pub(crate) struct Chunk {
    keys: Bytes,
    values: Bytes,
    rows: Vec<Place>,
}

impl Chunk {
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows);
    }

    /// Adds a row by its places in what [`Chunk::set_bytes`] is given. Without a value it is a deletion.
    #[inline]
    pub(crate) fn push(&mut self, key: Range<usize>, value: Option<Range<usize>>, seqno: u64) {
        self.rows.push(Place { key, value, seqno });
    }

    pub(crate) fn set_bytes(&mut self, keys: Bytes, values: Bytes) {
        (self.keys, self.values) = (keys, values);
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.rows.iter().filter_map(|row| self.values.get(row.value.clone()?))
    }

    /// Its keys, each with its value unless it is a deletion.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&[u8], Option<Bytes>)> {
        self.rows
            .iter()
            .map(|row| (&self.keys[row.key.clone()], row.value.clone().map(|at| self.values.slice(at))))
    }

    pub(crate) fn clear(&mut self) {
        self.rows.clear();
    }

    pub(crate) fn set_seqno(&mut self, seqno: u64) {
        self.rows.iter_mut().for_each(|row| row.seqno = seqno);
    }

    /// Drops the rows below a sequence number.
    pub(crate) fn retain_from(&mut self, seqno: u64) {
        self.rows.retain(|row| row.seqno >= seqno);
    }

    pub(crate) fn reverse(&mut self) {
        self.rows.reverse();
    }

    /// Of its keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(|row| row.key.len() + row.value.as_ref().map_or(0, Range::len)).sum()
    }
}

/// The newest write of a key; without a value, a deletion.
pub(crate) struct Write {
    pub(crate) key: Bytes,
    pub(crate) value: Option<Bytes>,
    pub(crate) seqno: u64,
}

impl Write {
    /// Of its key and value.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.as_ref().map_or(0, Bytes::len)) as u64
    }
}

/// A source, at its next row.
struct Head {
    source: Box<dyn Source>,
    chunk: Chunk,
    at: usize,
}

impl Head {
    #[inline]
    fn key(&self) -> &[u8] {
        &self.chunk.keys[self.chunk.rows[self.at].key.clone()]
    }

    #[inline]
    fn write(&self) -> Write {
        let Place { key, value, seqno } = &self.chunk.rows[self.at];
        let value = value.clone().map(|at| self.chunk.values.slice(at));
        Write { key: self.chunk.keys.slice(key.clone()), value, seqno: *seqno }
    }
}

/// See the module.
pub(crate) struct Merge {
    range: KeyRange,
    reverse: bool,
    /// Sources that were not read yet.
    unread: Vec<Box<dyn Source>>,
    /// The others; the last one comes first. There are few, and one mostly stays last for long.
    heads: Vec<Head>,
}

impl Merge {
    pub(crate) fn new(sources: Vec<Box<dyn Source>>, range: &KeyRange, reverse: bool) -> Merge {
        Merge { heads: Vec::with_capacity(sources.len()), unread: sources, range: range.clone(), reverse }
    }

    /// Moves the last source to its next row, and then to its place.
    #[inline]
    fn advance(&mut self) -> Result<()> {
        let Some(head) = self.heads.last_mut() else { return Ok(()) };
        head.at += 1;
        while head.at >= head.chunk.rows.len() {
            head.chunk.clear();
            head.at = 0;
            if !head.source.fill(&self.range, self.reverse, &mut head.chunk)? {
                self.heads.pop();
                return Ok(());
            }
        }
        let later = if self.reverse { Ordering::Less } else { Ordering::Greater };
        for at in (1..self.heads.len()).rev() {
            if self.heads[at].key().cmp(self.heads[at - 1].key()) != later {
                break;
            }
            self.heads.swap(at, at - 1);
        }
        Ok(())
    }

    #[inline]
    fn begin(&mut self) -> Result<()> {
        while let Some(source) = self.unread.pop() {
            self.heads.push(Head { source, chunk: Chunk::default(), at: 0 });
            self.advance()?;
        }
        Ok(())
    }

    /// See [`crate::Snapshot::visit`]. Ascending, a source has the newest row of a key first.
    pub(crate) fn visit(mut self, mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        self.begin()?;
        let mut key = Vec::new();
        while let Some((mut newest, others)) = self.heads.split_last() {
            if key != newest.key() {
                newest.key().clone_into(&mut key);
                for other in others.iter().rev().take_while(|other| other.key() == key) {
                    newest = std::cmp::max_by_key(newest, other, |head| head.chunk.rows[head.at].seqno);
                }
                if let Some(value) = newest.chunk.rows[newest.at].value.clone()
                    && !visit(&key, &newest.chunk.values[value])
                {
                    break;
                }
            }
            self.advance()?;
        }
        Ok(())
    }

    #[inline]
    fn write(&mut self) -> Result<Option<Write>> {
        self.begin()?;
        let Some(mut newest) = self.heads.last().map(Head::write) else { return Ok(None) };
        loop {
            self.advance()?;
            match self.heads.last().filter(|next| *next.key() == *newest.key) {
                Some(other) if other.chunk.rows[other.at].seqno > newest.seqno => newest = other.write(),
                Some(_) => {}
                None => return Ok(Some(newest)),
            }
        }
    }
}

impl Iterator for Merge {
    type Item = Result<Write>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.write().inspect_err(|_| (self.unread, self.heads) = Default::default()).transpose()
    }
}
