//! A snapshot that also shows writes which have committed, but are not stored as versions yet.
//!
//!     overlay     b'      d'  x        x: a deletion
//!     stored    a b   c       e   f
//!     shown     a b'  c   d'  x   f
//!
//! Only the data space changes: the version that an overlaid write replaces does not appear in the history.
//! So an overlay is for reads at or above the timestamps of all its writes. Of a stored and an overlaid
//! version of one key, the newer is shown. No two pieces may write the same key.
//!
//! A piece is loaded when a read reaches its first key, and at most [`LOADED_BYTES_MAX`] of them are kept.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use isochrone_base::memory::Budget;
use isochrone_base::{Bytes, KeyRange, Timestamp, row};
use isochrone_lsm::SortedRun;

use super::columns::Replaced;
use super::read::newest_row;
use super::{FLAG_TOMBSTONE, FLAG_VALUE, HEADER_BYTES, Overflow, Space, StoredValue, put_row, user_key};
use crate::engine::Visitor;
use crate::{Reader, Result, ScanIter, Snapshot};

/// Past this, an overlay forgets the pieces that it has loaded.
const LOADED_BYTES_MAX: usize = 4 << 20;

/// Committed writes that a snapshot may lack.
pub trait OverlayPiece: Send + Sync {
    /// Its first and last key.
    fn bounds(&self) -> (&[u8], &[u8]);

    /// Its writes. It may leave them out if the snapshot has them as versions.
    fn load(&self, snapshot: &dyn Snapshot) -> Result<Versions>;
}

/// Rows of the data space, in key order.
#[derive(Default)]
pub struct Versions(SortedRun);

impl Versions {
    /// With room for so many rows, whose keys and values take so many bytes.
    pub fn with_capacity(rows: usize, bytes: usize) -> Versions {
        Versions(SortedRun::with_capacity(rows, bytes + rows * (1 + HEADER_BYTES)))
    }

    /// Adds the version of a key above all earlier ones. Without a value it is a deletion. A partial row takes
    /// what it omits from the snapshot.
    #[inline]
    pub fn push(
        &mut self,
        stored: &dyn Snapshot,
        key: &[u8],
        ts: Timestamp,
        value: Option<&Bytes>,
    ) -> Result<()> {
        if let Some(partial) = value.filter(|value| row::is_partial(key, value)) {
            return self.push_over(stored, key, ts, |replaced| Ok(replaced.by(partial, ts, false)?.0));
        }
        let (flags, value) = value.map_or((FLAG_TOMBSTONE, &[][..]), |value| (FLAG_VALUE, &value[..]));
        self.0.push([&[Space::Data.byte()], key], |out| put_row(out, ts, flags, 0, value));
        Ok(())
    }

    /// The same for a large value whose parts are stored already.
    pub fn push_parts(
        &mut self,
        stored: &dyn Snapshot,
        key: &[u8],
        ts: Timestamp,
        parts: Overflow,
    ) -> Result<()> {
        self.push_over(stored, key, ts, |replaced| Ok(replaced.by_parts(parts, true)?.0))
    }

    /// Adds a version that is made of the stored one, unless that is as new.
    fn push_over(
        &mut self,
        reader: &dyn Snapshot,
        key: &[u8],
        ts: Timestamp,
        next: impl FnOnce(Replaced<'_, dyn Snapshot + '_>) -> Result<Option<StoredValue>>,
    ) -> Result<()> {
        let (newest, value) = newest_row(reader, key)?.unzip();
        if newest < Some(ts)
            && let Some(next) = next(Replaced { reader, key, value: value.as_ref(), writer: 0 })?
        {
            self.0.push([&[Space::Data.byte()], key], |out| out.extend_from_slice(&next.row(ts)));
        }
        Ok(())
    }
}

/// See the module.
pub struct Overlay(Arc<Shared>);

struct Shared {
    stored: Arc<dyn Snapshot>,
    pieces: Vec<Arc<dyn OverlayPiece>>,
    /// By their place in `pieces`, and the bytes of them all.
    loaded: Mutex<(BTreeMap<usize, Arc<SortedRun>>, usize)>,
}

impl Overlay {
    /// The pieces may come in any order.
    pub fn new(stored: Arc<dyn Snapshot>, pieces: Vec<Arc<dyn OverlayPiece>>) -> Overlay {
        Overlay(Arc::new(Shared { stored, pieces, loaded: Mutex::default() }))
    }
}

impl Shared {
    fn load(&self, piece: usize) -> Result<Arc<SortedRun>> {
        let (loaded, bytes) = &mut *self.loaded.lock().expect("nothing panics while a piece is loaded");
        if let Some(versions) = loaded.get(&piece) {
            return Ok(versions.clone());
        }
        let versions = Arc::new(self.pieces[piece].load(&*self.stored)?.0);
        if *bytes > LOADED_BYTES_MAX {
            (*loaded, *bytes) = Default::default();
        }
        *bytes += versions.bytes();
        loaded.insert(piece, versions.clone());
        Ok(versions)
    }
}

/// A stored row that is too short for a timestamp stays, so that its reader reports it.
#[inline]
fn is_newer(version: &[u8], stored: &[u8]) -> bool {
    stored.first_chunk::<8>().is_some_and(|stored| version.first_chunk() > Some(stored))
}

impl Snapshot for Overlay {}

impl Reader for Overlay {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let stored = self.0.stored.get(key)?;
        let Some(mut cursor) = Cursor::open(&self.0, &KeyRange::point(key), false) else { return Ok(stored) };
        Ok(match cursor.peek(None)? {
            Some((_, version)) if stored.as_ref().is_none_or(|stored| is_newer(version, stored)) => {
                Some(Bytes::copy_from_slice(version))
            }
            _ => stored,
        })
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        let stored = self.0.stored.scan(range, reverse);
        let Some(cursor) = Cursor::open(&self.0, range, reverse) else { return stored };
        let mut left = Some((cursor, stored.fuse(), None));
        Box::new(std::iter::from_fn(move || {
            let (cursor, stored, ahead) = left.as_mut()?;
            let row = cursor.next_row(stored, ahead).transpose();
            left.take_if(|_| !matches!(row, Some(Ok(_))));
            row
        }))
    }

    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        let Some(mut cursor) = Cursor::open(&self.0, range, false) else {
            return self.0.stored.visit(range, visit);
        };
        let mut goes_on = Ok(true);
        self.0.stored.visit(range, &mut |key, version| {
            goes_on = cursor.visit_through(Some((key, version)), visit);
            matches!(goes_on, Ok(true))
        })?;
        if goes_on? {
            cursor.visit_through(None, visit)?;
        }
        Ok(())
    }

    fn budget(&self) -> Option<&Arc<Budget>> {
        self.0.stored.budget()
    }
}

/// The rows of a loaded piece that a scan has yet to pass; at least one.
struct Head {
    versions: Arc<SortedRun>,
    left: Range<usize>,
}

impl Head {
    #[inline]
    fn row(&self, reverse: bool) -> (&[u8], &[u8]) {
        self.versions.row(if reverse { self.left.end - 1 } else { self.left.start })
    }
}

/// The overlaid rows of a range, in the order of a scan.
struct Cursor {
    shared: Arc<Shared>,
    range: KeyRange,
    reverse: bool,
    /// In both lists, the last one comes first.
    unloaded: Vec<usize>,
    heads: Vec<Head>,
}

impl Cursor {
    /// `None`: no piece lies in the range.
    fn open(shared: &Arc<Shared>, range: &KeyRange, reverse: bool) -> Option<Cursor> {
        let range = range.intersect(&Space::Data.all());
        if range.is_empty() {
            return None;
        }
        let start = user_key(&range.start);
        let end = range.end.strip_prefix(&[Space::Data.byte()]);
        let bounds = |piece: &usize| shared.pieces[*piece].bounds();
        let overlaps =
            |piece: &usize| bounds(piece).1 >= start && end.is_none_or(|end| bounds(piece).0 < end);
        let mut unloaded = Vec::from_iter((0..shared.pieces.len()).filter(overlaps));
        match reverse {
            true => unloaded.sort_by_key(|piece| bounds(piece).1),
            false => unloaded.sort_by_key(|piece| std::cmp::Reverse(bounds(piece).0)),
        }
        (!unloaded.is_empty()).then(|| Cursor {
            shared: shared.clone(),
            range,
            reverse,
            unloaded,
            heads: Vec::new(),
        })
    }

    #[inline]
    fn is_after(&self, key: &[u8], other: &[u8]) -> bool {
        key.cmp(other) == if self.reverse { Ordering::Less } else { Ordering::Greater }
    }

    /// The next row, unless it comes after this physical key.
    #[inline]
    fn peek(&mut self, through: Option<&[u8]>) -> Result<Option<(&[u8], &[u8])>> {
        while let Some(&piece) = self.unloaded.last() {
            let (first, last) = self.shared.pieces[piece].bounds();
            let comes_later =
                |key: &[u8]| self.is_after(if self.reverse { last } else { first }, user_key(key));
            if self.heads.last().is_some_and(|head| comes_later(head.row(self.reverse).0))
                || through.is_some_and(comes_later)
            {
                break;
            }
            self.unloaded.pop();
            let versions = self.shared.load(piece)?;
            let left = versions.below(&self.range.start)..versions.below(&self.range.end);
            self.heads.push(Head { versions, left });
            self.place_last();
        }
        let row = self.heads.last().map(|head| head.row(self.reverse));
        Ok(row.filter(|(key, _)| through.is_none_or(|through| !self.is_after(key, through))))
    }

    /// Passes the row that [`Cursor::peek`] gave.
    #[inline]
    fn advance(&mut self) {
        let head = self.heads.last_mut().expect("a row was peeked");
        let _passed = if self.reverse { head.left.next_back() } else { head.left.next() };
        self.place_last();
    }

    #[inline]
    fn place_last(&mut self) {
        if self.heads.pop_if(|head| head.left.is_empty()).is_some() {
            return;
        }
        for at in (1..self.heads.len()).rev() {
            if !self.is_after(self.heads[at].row(self.reverse).0, self.heads[at - 1].row(self.reverse).0) {
                break;
            }
            self.heads.swap(at, at - 1);
        }
    }

    /// Visits the rows before a stored one, and then that or what replaces it. False: `visit` has had enough.
    #[inline]
    fn visit_through(&mut self, stored: Option<(&[u8], &[u8])>, visit: &mut Visitor<'_>) -> Result<bool> {
        while let Some((key, version)) = self.peek(stored.map(|(key, _)| key))? {
            let same = stored.filter(|(stored, _)| *stored == key).map(|(_, version)| version);
            let goes_on = visit(key, same.filter(|same| !is_newer(version, same)).unwrap_or(version));
            self.advance();
            if !goes_on || same.is_some() {
                return Ok(goes_on);
            }
        }
        Ok(stored.is_none_or(|(key, version)| visit(key, version)))
    }

    /// The next row of a scan. `ahead` holds a stored row that was read too early.
    fn next_row(
        &mut self,
        stored: &mut impl Iterator<Item = Result<(Bytes, Bytes)>>,
        ahead: &mut Option<(Bytes, Bytes)>,
    ) -> Result<Option<(Bytes, Bytes)>> {
        if ahead.is_none() {
            *ahead = stored.next().transpose()?;
        }
        let Some((key, version)) = self.peek(ahead.as_ref().map(|(key, _)| &key[..]))? else {
            return Ok(ahead.take());
        };
        let same = ahead.take_if(|(stored, _)| **stored == *key);
        // Copies, so that one row does not keep its whole piece in memory.
        let row = same
            .filter(|(_, stored)| !is_newer(version, stored))
            .unwrap_or_else(|| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(version)));
        self.advance();
        Ok(Some(row))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::{CopiedRows, get_at, put_version, scan_at};
    use crate::{Engine, MemEngine, WriteBatch};

    const COMMITTED: Timestamp = Timestamp(5);

    struct Piece(Vec<(Vec<u8>, Option<Vec<u8>>)>);

    impl OverlayPiece for Piece {
        fn bounds(&self) -> (&[u8], &[u8]) {
            (&self.0[0].0, &self.0[self.0.len() - 1].0)
        }

        fn load(&self, stored: &dyn Snapshot) -> Result<Versions> {
            let mut versions = Versions::default();
            for (key, value) in &self.0 {
                versions.push(stored, key, COMMITTED, value.clone().map(Bytes::from).as_ref())?;
            }
            Ok(versions)
        }
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(0..5u8, 0..3)
    }

    proptest! {
        /// Each key may have an older version, a write in one of four pieces, and a later version.
        #[test]
        fn it_reads_as_if_the_pieces_were_stored(
            keys in btree_map(key(), (any::<[Option<bool>; 3]>(), 0..4usize), 0..20),
            (start, end, ts) in (key(), key(), 5..9u64),
        ) {
            let (partial, whole, mut pieces) = (MemEngine::new(), MemEngine::new(), vec![Vec::new(); 4]);
            for (key, (writes, piece)) in &keys {
                for (at, write) in [3, COMMITTED.0, 7].into_iter().zip(writes) {
                    let Some(value) = write.map(|is_value| is_value.then(|| vec![at as u8])) else { continue };
                    let is_stored = at != COMMITTED.0 || writes[2].is_some();
                    for engine in std::iter::once(&whole).chain(is_stored.then_some(&partial)) {
                        let mut batch = WriteBatch::new();
                        put_version(&mut batch, engine, key, Timestamp(at), value.as_deref()).unwrap();
                        engine.write(batch).unwrap();
                    }
                    pieces[*piece].extend((at == COMMITTED.0).then(|| (key.clone(), value)));
                }
            }
            let pieces = pieces.into_iter().filter(|rows| !rows.is_empty());
            let pieces = pieces.map(|rows| Arc::new(Piece(rows)) as _).collect();
            let overlay: Arc<dyn Snapshot> = Arc::new(Overlay::new(partial.snapshot(), pieces));
            let (whole, ts) = (whole.snapshot(), Timestamp(ts));
            for key in keys.keys().chain([&start]) {
                prop_assert_eq!(get_at(&*overlay, key, ts).unwrap(), get_at(&*whole, key, ts).unwrap());
            }
            for range in [KeyRange::all(), KeyRange { start, end }].iter().filter(|range| !range.is_empty()) {
                for reverse in [false, true] {
                    let rows = |of| Vec::from_iter(scan_at(of, range, ts, reverse).map(Result::unwrap));
                    prop_assert_eq!(rows(&overlay), rows(&whole));
                }
                let [shown, stored] = [&overlay, &whole].map(|of| CopiedRows::read(&**of, range, ts, isochrone_base::row::ColumnSet::ALL).unwrap());
                prop_assert!(shown.iter().eq(stored.iter()) && shown.newest_seen == stored.newest_seen);
            }
        }
    }
}
