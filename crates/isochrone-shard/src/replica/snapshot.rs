//! Snapshots: a shard's replicated state on its way to a replica that the log cannot bring up to date.
//!
//!     Shards::snapshot ── next_chunk ──▶ (network) ──▶ Staged::append .. finish ──▶ Shards::install ──▶ file removed
//!
//!     chunk   version u8 | shard | index | number | last u8 | rows | (key, value)* | CRC32C of everything before
//!     file    magic | (length u32, chunk)* | 0 u32 | length u32 | version u8, shard, index, term, members | CRC32C
//!
//! Rows are the engine's own, keys and values as they lie there: descriptor and progress first, then records, newest
//! versions, history, large values, unversioned rows. All of one engine snapshot, so that a chunk may be made at any time later. Numbers are varints,
//! lengths and checksums four bytes, most significant first. A snapshot is staged in a file under a name that ends in
//! `.part`, and gets its own name when it is complete and synced.
//!
//! From cluster version 4 the sender first asks which unversioned rows the receiver has (`inventory`), and sends a
//! bounded part of the others (`selection`). Those rows then follow the progress, and a row "omitted" ends them.
//!
//! Installing: (1) one batch removes the descriptor and sets the mark "installing", which lists the keys that are
//! doomed: the replica's old range, and the new one; (2) those keys and the records are cleared, in bounded batches;
//! (3) the rows are ingested; (4) one batch removes the mark and sets descriptor and progress; (5) the engine is
//! flushed. Only then may the file go. Omitted rows stay in (2), and after a partial snapshot the mark stays in (4).
//!
//! Invariants
//!   SN1  A snapshot is installed only where no other shard, and no other installation, covers any of its keys.
//!   SN2  An engine holds a descriptor of a shard only with everything that belongs to it. (The batches above are in
//!        order, and what a crash leaves of an engine is a prefix of its batches.)
//!   SN3  Installing starts over after a crash at any point, with the same result; where it was done it does nothing.
//!        A snapshot that keeps rows is dropped instead (IC2), and the next one goes on from what is there.
//!   SN4  What is staged under its own name is complete, and is read and checked once more before anything is touched.
//!   SN6  A replica whose snapshot SN1 refuses gives its old keys up. Otherwise two shards that have swapped
//!        ranges would refuse each other's snapshots for ever. Raft has left the old state behind by then.
//!
//! Removing a replica that left its group goes the same way without (3), and leaves a mark "removed" until a snapshot brings the
//! shard back.
//!
//! How it fails: [`SnapshotError`] says what the caller does. A file that has rotted
//! touches nothing. A crash or an error in the middle leaves a shard that is not there ([`Shards::interrupted`]) until
//! the same or a newer snapshot is installed.

mod install;
pub(crate) mod inventory;
pub(crate) mod selection;
pub(crate) mod written;

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, KeyRange, LogIndex, Members, RangeSet, ShardId, Term, bank, version};
use isochrone_env::{Disk, DiskFile, OpenMode, Trickle};
use isochrone_storage::mvcc::{self, Space};
use isochrone_storage::{ScanIter, Snapshot};

use self::inventory::Encoded;
pub use self::inventory::shard_of_first_question;
use self::selection::{Omitted, Selection};
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::replica::record::{APPLIED, Replicated, SHARD};
use crate::replica::rows::Gather;
use crate::shards::Shards;

/// Version 1 of a file's description had voters in place of members.
const META_VERSION: u8 = 2;
/// A chunk's version is the cluster version in which its rows lie: in version 1 nothing lies in parts, and
/// only a shard with unversioned rows needs version 3, and only one with a set of ranges, or a
/// snapshot that may omit rows, version 4.
const CHUNK_VERSIONS: RangeInclusive<u32> = version::OLDEST..=version::RANGE_SETS;
/// Name of the row that says what a snapshot omits, among the shard's state. No engine stores it.
const OMITTED: &[u8] = b"omitted";
const VERSION: u8 = 1;
const MAGIC: &[u8] = b"isochrone snapshot 1\n";
/// Extension of a file that is complete, and of one that is not.
const COMPLETE: &str = "snap";
const PART: &str = "part";
/// Keys that one batch of an installation clears, about: commits of other shards wait while it is written.
pub const CLEAR_BATCH_KEYS: usize = 2_048;
/// Bytes of rows that one batch of an installation writes, about.
pub const FILL_BATCH_BYTES: usize = 1 << 20;
/// A chunk's smallest row: two lengths.
const ROW_BYTES_MIN: usize = 2;

/// What a snapshot is of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotMeta {
    /// The shard.
    pub shard: ShardId,
    /// It holds what the entries up to this index did.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The members of the group then.
    pub members: Members,
}

/// Why a snapshot could not be made, staged or installed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Nothing was touched; it may be tried again when the obstacle is gone.
    #[error("{0}")]
    Refused(String),
    /// The snapshot is used up, and the replica needs another one (IC2, IC4).
    #[error("{0}")]
    Incomplete(&'static str),
    /// The bytes are not what was sent: throw the snapshot away, another one is needed.
    #[error("damaged snapshot: {0}")]
    Damaged(String),
    /// The disk refused to keep the file.
    #[error("snapshot file {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
    /// The engine failed: the node stops.
    #[error(transparent)]
    Storage(#[from] isochrone_storage::Error),
}

impl From<DecodeError> for SnapshotError {
    fn from(e: DecodeError) -> SnapshotError {
        SnapshotError::Damaged(e.to_string())
    }
}

fn damaged<T>(why: impl Into<String>) -> Result<T, SnapshotError> {
    Err(SnapshotError::Damaged(why.into()))
}

/// A shard's state at one moment, as a source of chunks. Holds an engine snapshot: seconds, not hours.
pub struct ShardSnapshot {
    meta: SnapshotMeta,
    snapshot: Arc<dyn Snapshot>,
    /// Rows that come first.
    first: VecDeque<(Bytes, Bytes)>,
    /// Chooses among the unversioned rows, if the receiver is asked.
    selection: Option<Selection>,
    /// What is still to be scanned.
    parts: VecDeque<KeyRange>,
    rows: Option<ScanIter>,
    number: u64,
    done: bool,
    version: u32,
}

impl ShardSnapshot {
    /// What it is of.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// The next question for the receiver's [`Shards::answer_sender`], given its answer to the last one. `None`:
    /// the chunks may be taken. A snapshot that was never asked for a question is whole. Blocks.
    ///
    /// # Errors
    /// The engine failed, or the answer is none; the snapshot is worth nothing then.
    pub fn question(&mut self, answer: Option<Bytes>) -> Result<Option<Bytes>, SnapshotError> {
        let Some(selection) = &mut self.selection else { return Ok(None) };
        let question = selection.question(answer)?;
        if selection.is_made() {
            self.parts.retain(|part| part.start.first() != Some(&Space::Unversioned.byte()));
            self.version = self.version.max(version::PARTIAL_SNAPSHOTS);
        }
        Ok(question)
    }

    /// Does the last chunk count against the sender's rate (IC5)?
    pub fn is_paced(&self) -> bool {
        self.selection.as_ref().is_none_or(Selection::is_paced)
    }

    fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, isochrone_storage::Error> {
        if let Some(row) = self.first.pop_front() {
            return Ok(Some(row));
        }
        if let Some(row) = self.selection.as_mut().map(Selection::next_row).transpose()?.flatten() {
            return Ok(Some(row));
        }
        if let Some(omitted) = self.selection.take().map(Selection::finish).filter(|o| !o.keys().is_empty()) {
            if !omitted.left.is_empty() {
                self.parts.clear();
            }
            return Ok(Some((mvcc::state_key(self.meta.shard, OMITTED).into(), omitted.encode())));
        }
        loop {
            if let Some(row) = self.rows.as_mut().and_then(Iterator::next) {
                return row.map(Some);
            }
            let Some(part) = self.parts.pop_front() else { return Ok(None) };
            self.rows = Some(self.snapshot.scan(&part, false));
        }
    }

    /// The next chunk; `None`: that was all. It holds at least one row, and ends with the row that passes `bytes_max`.
    ///
    /// # Errors
    /// The engine failed; the snapshot is worth nothing then.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Result<Option<Bytes>, String> {
        if self.done {
            return Ok(None);
        }
        let mut rows = Vec::new();
        let mut count = 0;
        while rows.len() < bytes_max.max(1) {
            let Some((key, value)) = self.next_row().map_err(|e| e.to_string())? else {
                self.done = true;
                break;
            };
            put_bytes(&mut rows, &key);
            put_bytes(&mut rows, &value);
            count += 1;
        }
        let chunk = encode_chunk(self.version, &self.meta, self.number, self.done, count, &rows);
        self.number += 1;
        Ok(Some(chunk))
    }
}

pub(crate) fn encode_chunk(
    version: u32,
    meta: &SnapshotMeta,
    number: u64,
    last: bool,
    count: u64,
    rows: &[u8],
) -> Bytes {
    let mut out = Vec::with_capacity(rows.len() + 64);
    out.push(version as u8);
    put_u64(&mut out, meta.shard.0);
    put_u64(&mut out, meta.index);
    put_u64(&mut out, number);
    out.push(u8::from(last));
    put_u64(&mut out, count);
    out.extend_from_slice(rows);
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out.into()
}

struct Chunk {
    version: u32,
    shard: ShardId,
    index: LogIndex,
    number: u64,
    last: bool,
    rows: Vec<(Bytes, Bytes)>,
}

/// Cuts the checksum off, if it fits.
fn checked(bytes: &Bytes) -> Result<Bytes, SnapshotError> {
    let Some((body, crc)) = bytes.split_last_chunk::<4>() else { return damaged("no checksum") };
    if crc32c::crc32c(body) != u32::from_be_bytes(*crc) {
        return damaged("its checksum does not fit");
    }
    Ok(bytes.slice(..body.len()))
}

fn decode_chunk(bytes: &Bytes) -> Result<Chunk, SnapshotError> {
    let mut r = Reader::new(checked(bytes)?);
    let version = u32::from(r.u8()?);
    if !CHUNK_VERSIONS.contains(&version) {
        return damaged("version of a chunk");
    }
    let (shard, index, number) = (ShardId(r.u64()?), r.u64()?, r.u64()?);
    let last = match r.u8()? {
        0 => false,
        1 => true,
        _ => return damaged("flag of a chunk"),
    };
    let count = r.count(ROW_BYTES_MIN)?;
    let rows = (0..count).map(|_| Ok((r.bytes()?, r.bytes()?))).collect::<Result<_, DecodeError>>()?;
    r.finish()?;
    Ok(Chunk { version, shard, index, number, last, rows })
}

fn encode_meta(meta: &SnapshotMeta) -> Vec<u8> {
    let mut out = vec![META_VERSION];
    put_u64(&mut out, meta.shard.0);
    put_u64(&mut out, meta.index);
    put_u64(&mut out, meta.term);
    meta.members.encode(&mut out);
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

fn decode_meta(bytes: &Bytes) -> Result<SnapshotMeta, SnapshotError> {
    let mut r = Reader::new(checked(bytes)?);
    if r.u8()? != META_VERSION {
        return damaged("version of its description");
    }
    let (shard, index, term) = (ShardId(r.u64()?), r.u64()?, r.u64()?);
    let members = Members::decode(&mut r)?;
    r.finish()?;
    Ok(SnapshotMeta { shard, index, term, members })
}

/// The mark "installing": the keys that are doomed.
fn encode_mark(ranges: &RangeSet) -> Vec<u8> {
    let mut out = vec![VERSION];
    ranges.encode(&mut out);
    out
}

pub(crate) fn decode_mark(bytes: Bytes) -> Result<RangeSet, DecodeError> {
    let mut r = Reader::new(bytes);
    if r.u8()? != VERSION {
        return Err(DecodeError::Invalid("version of the mark of an installation"));
    }
    let ranges = RangeSet::decode(&mut r)?;
    r.finish()?;
    Ok(ranges)
}

/// A snapshot that is being received.
pub struct Staged {
    disk: Arc<dyn Disk>,
    part: PathBuf,
    file: Trickle,
    shard: ShardId,
    index: LogIndex,
    next: u64,
    complete: bool,
}

impl Staged {
    /// Begins the file `<shard>-<index>` in a directory. What was received of the same snapshot before is dropped.
    ///
    /// # Errors
    /// The disk refused.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        shard: ShardId,
        index: LogIndex,
    ) -> Result<Staged, SnapshotError> {
        let part = dir.join(format!("{shard}-{index}.{PART}"));
        let open = || {
            disk.create_dir_all(dir)?;
            disk.sync_dir(dir.parent().unwrap_or(Path::new(".")))?;
            if disk.exists(&part)? {
                disk.remove(&part)?;
            }
            let mut file = Trickle::new(disk.open(&part, OpenMode::CreateNew)?);
            file.append(MAGIC)?;
            Ok(file)
        };
        let file = open().map_err(|source| SnapshotError::Io { path: part.clone(), source })?;
        Ok(Staged { disk, part, file, shard, index, next: 0, complete: false })
    }

    fn io(&self, result: io::Result<()>) -> Result<(), SnapshotError> {
        result.map_err(|source| SnapshotError::Io { path: self.part.clone(), source })
    }

    /// Takes the next chunk. One that is there already is passed over: whoever sends may repeat itself.
    ///
    /// # Errors
    /// `Damaged`: not a chunk of this snapshot, or one is missing before it. `Io`: the disk refused.
    pub fn append(&mut self, chunk: &Bytes) -> Result<(), SnapshotError> {
        let found = decode_chunk(chunk)?;
        if (found.shard, found.index) != (self.shard, self.index) {
            return damaged(format!(
                "a chunk of shard {} at {} among those of {} at {}",
                found.shard, found.index, self.shard, self.index
            ));
        }
        if found.number < self.next {
            return Ok(());
        }
        if found.number > self.next || self.complete {
            return damaged(format!("chunk {} where {} was due", found.number, self.next));
        }
        let Ok(length) = u32::try_from(chunk.len()) else { return damaged("a chunk of over 4 GiB") };
        let mut out = Vec::with_capacity(chunk.len() + 4);
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(chunk);
        let appended = self.file.append(&out);
        self.io(appended)?;
        self.next += 1;
        self.complete = found.last;
        Ok(())
    }

    /// Makes the file durable under its own name, which it answers.
    ///
    /// # Errors
    /// `Damaged`: chunks are missing, or `meta` is of another snapshot. `Io`: the disk refused.
    pub fn finish(mut self, meta: &SnapshotMeta) -> Result<PathBuf, SnapshotError> {
        if !self.complete {
            return damaged(format!("it ends after {} chunks", self.next));
        }
        if (meta.shard, meta.index) != (self.shard, self.index) {
            return damaged("its description is of another snapshot");
        }
        let encoded = encode_meta(meta);
        let mut out = 0u32.to_be_bytes().to_vec();
        out.extend_from_slice(&(encoded.len() as u32).to_be_bytes());
        out.extend_from_slice(&encoded);
        let path = self.part.with_extension(COMPLETE);
        let mut close = || {
            self.file.append(&out)?;
            self.file.sync()?;
            self.disk.rename(&self.part, &path)?;
            self.disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
        };
        let closed = close();
        self.io(closed)?;
        Ok(path)
    }

    /// Gives up: the sender is gone, or the snapshot is not wanted any more.
    ///
    /// # Errors
    /// The disk refused; the next start removes the file.
    pub fn discard(self) -> Result<(), SnapshotError> {
        self.io(self.disk.remove(&self.part))
    }
}

/// Where a complete snapshot is staged.
pub fn staged_path(dir: &Path, shard: ShardId, index: LogIndex) -> PathBuf {
    dir.join(format!("{shard}-{index}.{COMPLETE}"))
}

/// The complete files of a directory, by name. What is not complete is removed: nobody goes on with it.
///
/// # Errors
/// The disk refused.
pub fn staged_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, SnapshotError> {
    let list = || match disk.list(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    };
    let io = |source| SnapshotError::Io { path: dir.to_path_buf(), source };
    let (mut complete, mut removed) = (Vec::new(), false);
    for path in list().map_err(io)? {
        match path.extension().and_then(|e| e.to_str()) {
            Some(COMPLETE) => complete.push(path),
            Some(PART) => {
                disk.remove(&path).map_err(io)?;
                removed = true;
            }
            _ => {} // not ours
        }
    }
    if removed {
        disk.sync_dir(dir).map_err(io)?;
    }
    Ok(complete)
}

/// Removes a file whose snapshot is installed, or not wanted.
///
/// # Errors
/// The disk refused.
pub fn remove_staged(disk: &dyn Disk, path: &Path) -> Result<(), SnapshotError> {
    let remove = || {
        disk.remove(path)?;
        disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
    };
    remove().map_err(|source| SnapshotError::Io { path: path.to_path_buf(), source })
}

/// A complete snapshot in a file, read and checked (SN4).
pub struct StagedReader {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    meta: SnapshotMeta,
    chunks: Vec<(u64, u32)>,
    ranges: RangeSet,
    epoch: u64,
    merge: Option<(MergeStep, MergeId)>,
    omitted: Omitted,
}

impl StagedReader {
    /// Opens a file and reads all of it once.
    ///
    /// # Errors
    /// `Damaged`: it is not a complete snapshot. `Io`: the disk refused.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<StagedReader, SnapshotError> {
        let io = |source| SnapshotError::Io { path: path.to_path_buf(), source };
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        let length = file.len().map_err(io)?;
        let read = |at: u64, n: u64| read_at(&*file, path, length, at, n);
        let word = |at: u64| {
            let bytes = read(at, 4)?;
            Ok::<u32, SnapshotError>(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
        };
        if read(0, MAGIC.len() as u64)? != MAGIC {
            return damaged("it does not begin like a snapshot");
        }
        let mut at = MAGIC.len() as u64;
        let mut chunks = Vec::new();
        let mut rows = Checked::default();
        let mut last = false;
        loop {
            let n = word(at)?;
            at += 4;
            if n == 0 {
                break;
            }
            let chunk = decode_chunk(&read(at, u64::from(n))?)?;
            if last || chunk.number != chunks.len() as u64 {
                return damaged(format!("chunk {} in place {}", chunk.number, chunks.len()));
            }
            for (key, value) in &chunk.rows {
                rows.take(chunk.shard, key, value)?;
            }
            last = chunk.last;
            chunks.push((at, n));
            at += u64::from(n);
        }
        let n = u64::from(word(at)?);
        let meta = decode_meta(&read(at + 4, n)?)?;
        if at + 4 + n != length || !last {
            return damaged("it is not complete");
        }
        let (repl, omitted) = rows.finish()?;
        let described = (repl.shard, repl.applied, repl.applied_term, &repl.members);
        if described != (meta.shard, meta.index, meta.term, &meta.members) {
            return damaged(format!("it holds {described:?} and is described as {meta:?}"));
        }
        Ok(StagedReader {
            path: path.to_path_buf(),
            file,
            meta,
            chunks,
            ranges: repl.ranges,
            epoch: repl.epoch,
            merge: repl.merge,
            omitted,
        })
    }

    /// What it is of.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// The keys of the shard then.
    pub fn ranges(&self) -> &RangeSet {
        &self.ranges
    }

    /// Does it rely on rows that the receiver has?
    pub fn keeps_rows(&self) -> bool {
        !self.omitted.kept.is_empty()
    }

    fn chunk(&self, (at, n): (u64, u32)) -> Result<Chunk, SnapshotError> {
        decode_chunk(&read_at(&*self.file, &self.path, at + u64::from(n), at, u64::from(n))?)
    }
}

/// Reads no more than a file of this length holds.
fn read_at(file: &dyn DiskFile, path: &Path, length: u64, at: u64, n: u64) -> Result<Bytes, SnapshotError> {
    if at.checked_add(n).is_none_or(|end| end > length) {
        return damaged("it ends too early");
    }
    let mut out = vec![0; usize::try_from(n).map_err(|_| SnapshotError::Damaged("length".into()))?];
    file.read_exact_at(&mut out, at)
        .map_err(|source| SnapshotError::Io { path: path.to_path_buf(), source })?;
    Ok(out.into())
}

/// Looks at every row before any is installed.
#[derive(Default)]
struct Checked {
    descriptor: Option<Bytes>,
    repl: Option<Replicated>,
    records: Gather,
    omitted: Option<Omitted>,
}

impl Checked {
    fn take(&mut self, shard: ShardId, key: &Bytes, value: &Bytes) -> Result<(), SnapshotError> {
        let Some(repl) = &mut self.repl else {
            match self.descriptor.take() {
                None if *key == mvcc::state_key(shard, SHARD) => self.descriptor = Some(value.clone()),
                Some(descriptor) if *key == mvcc::state_key(shard, APPLIED) => {
                    self.repl = Some(Replicated::decode(shard, descriptor, value.clone())?);
                }
                _ => return damaged("it does not begin with the shard's descriptor"),
            }
            return Ok(());
        };
        if repl.shard != shard {
            return damaged("it holds two shards");
        }
        if key.len() > isochrone_storage::ENGINE_KEY_BYTES_MAX {
            return damaged(format!("a key of {} bytes", key.len()));
        }
        let prefix = mvcc::record_prefix(shard);
        let inside = match key.first() {
            Some(b) if *b == Space::Unversioned.byte() && self.omitted.is_some() => false,
            Some(b) if *b == Space::Data.byte() || *b == Space::Unversioned.byte() => {
                repl.ranges.contains(mvcc::user_key(key))
            }
            Some(b) if *b == Space::History.byte() => repl.ranges.contains(&mvcc::parse_history_key(key)?.0),
            Some(b) if *b == Space::Overflow.byte() => repl.ranges.contains(&mvcc::parse_overflow_key(key)?),
            Some(_) if key.starts_with(&prefix) => {
                if let Some((key, record)) = self.records.row(key.slice(prefix.len()..), value)? {
                    repl.load_record(key, record)?;
                }
                true
            }
            Some(_) if *key == mvcc::state_key(shard, OMITTED) && self.omitted.is_none() => {
                let omitted = self.omitted.insert(Omitted::decode(value.clone())?);
                repl.ranges.contains_set(&omitted.keys()) && !omitted.kept.overlaps_set(&omitted.left)
            }
            _ => false,
        };
        match inside {
            true => Ok(()),
            false => damaged(format!("key {key:02x?} does not belong to shard {shard}")),
        }
    }

    fn finish(self) -> Result<(Replicated, Omitted), SnapshotError> {
        self.records.finish()?;
        let repl = self.repl.ok_or_else(|| SnapshotError::Damaged("it is empty".into()))?;
        Ok((repl, self.omitted.unwrap_or_default()))
    }
}

impl Shards {
    /// The state of a shard after everything applied so far. To be called between applications of its entries: then
    /// its index is the group's applied index.
    ///
    /// # Errors
    /// `Refused`: there is no such replica. `Storage`: the engine failed.
    pub fn snapshot(&self, shard: ShardId) -> Result<ShardSnapshot, SnapshotError> {
        let s = self.get(shard);
        let s = s.ok_or_else(|| SnapshotError::Refused(format!("shard {shard} is not on this node")))?;
        let (snapshot, written) = {
            let _between = s.applying.lock().expect("nothing panics while entries are applied");
            let written = s.lock().written_keys.clone();
            (self.engine.snapshot(), written)
        };
        // Looked at afterwards: what lies in parts there was written in this version, or before.
        let mut version = self.engine.version().now().min(version::STAGING);
        let state = |name| {
            let value = snapshot.get(&mvcc::state_key(shard, name))?;
            value.ok_or_else(|| SnapshotError::Refused(format!("shard {shard} is not complete here")))
        };
        let mut repl = Replicated::decode(shard, state(SHARD)?, state(APPLIED)?)?;
        if repl.members.is_empty() {
            repl.members = vec![self.node].into();
        }
        let first = [(SHARD, repl.encode_shard()), (APPLIED, repl.encode_applied())]
            .map(|(name, value)| (mvcc::state_key(shard, name).into(), value.into()));
        let mut parts = VecDeque::from([KeyRange::prefix(&mvcc::record_prefix(shard))]);
        parts.extend(repl.ranges.iter().map(|range| Space::Data.range(range)));
        parts.extend(repl.ranges.iter().map(mvcc::history_range));
        parts.extend(repl.ranges.iter().map(mvcc::overflow_range));
        if bank::has("snapshot-without-records") {
            parts.pop_front();
        }
        for unversioned in repl.ranges.iter().map(|range| Space::Unversioned.range(range)) {
            if snapshot.scan(&unversioned, false).next().transpose()?.is_some()
                && !bank::has("snapshot-without-unversioned-rows")
            {
                version = version::SEQUENCES;
                parts.push_back(unversioned);
            }
        }
        let selects = version == version::SEQUENCES && self.version().has(version::PARTIAL_SNAPSHOTS);
        let selection = selects.then(|| {
            let (at, ranges) = ((shard, repl.applied), repl.ranges.clone());
            Selection::new(at, ranges, snapshot.clone(), written, self.config.clone())
        });
        if repl.needs_range_sets() {
            version = version::RANGE_SETS;
        }
        Ok(ShardSnapshot {
            meta: SnapshotMeta { shard, index: repl.applied, term: repl.applied_term, members: repl.members },
            snapshot,
            first: first.into(),
            selection,
            parts,
            rows: None,
            number: 0,
            done: false,
            version,
        })
    }
}
