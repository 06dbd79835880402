//! Puts the entries of a journal with several parts back in their order (JN5).
//!
//! Windows of changes bring one part after the other. So only the parts' own keys are taken from there, and their
//! chunks are read side by side, as of the commit. That holds [`CHUNKS_MAX`] chunks, or one for each part.
//!
//! After an error of the store, or a dropped future, the next call goes on at the same place.

use std::collections::BTreeMap;

use isochrone_base::changes::Position;
use isochrone_base::{Bytes, KeyRange, Timestamp};
use isochrone_jobs::state;
use isochrone_kv::buffer::Stream;
use isochrone_kv::{KvStore, ScanOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::journals::damaged;

/// Chunks that are read ahead for all parts together.
const CHUNKS_MAX: u64 = 32;

struct Part {
    stream: Stream,
    /// The keys of the chunks that were not read yet.
    rest: Option<KeyRange>,
}

/// The parts of one journal.
pub(crate) struct Parts {
    ts: Timestamp,
    count: u64,
    missing: u64,
    /// Those whose next entry is not known yet.
    unread: Vec<Part>,
    /// The others with that entry, by its number and the order of their reading.
    ready: BTreeMap<(u64, u64), (Bytes, Part)>,
    reads: u64,
    held: usize,
}

impl Parts {
    pub fn new(ts: Timestamp, count: u64) -> Parts {
        Parts { ts, count, missing: count, unread: Vec::new(), ready: BTreeMap::new(), reads: 0, held: 0 }
    }

    /// Takes a part, with the beginning of its stream.
    pub fn add(&mut self, at: &Position, bytes: &[u8]) {
        let rest = KeyRange { start: KeyRange::point(&at.key).end, ..KeyRange::prefix(&at.key) };
        let mut stream = Stream::default();
        stream.extend(bytes);
        self.unread.push(Part { stream, rest: Some(rest) });
        (self.missing, self.held) = (self.missing.saturating_sub(1), self.held + bytes.len());
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// The bytes that were read and not handed out, about.
    pub fn held(&self) -> usize {
        self.held
    }

    /// The next entry. The last one is empty.
    pub async fn next(&mut self, store: &dyn KvStore) -> Result<Bytes, Error> {
        while let Some(part) = self.unread.last_mut() {
            let Some((number, entry)) = part.stream.next_entry()? else {
                let range = part.rest.as_ref().ok_or_else(|| damaged("has a part without an end"))?;
                let options =
                    ScanOptions { reverse: false, rows_max: CHUNKS_MAX.div_ceil(self.count) as usize };
                let page = state::at(store, self.ts).scan(range, options).await.map_err(kv_error)?;
                for (_, chunk) in &page.rows {
                    part.stream.extend(chunk);
                    self.held += chunk.len();
                }
                part.rest = page.rest;
                continue;
            };
            if let Some(part) = self.unread.pop().filter(|_| !entry.is_empty()) {
                self.reads += 1;
                self.ready.insert((number, self.reads), (entry, part));
            }
        }
        let Some((_, (entry, part))) = self.ready.pop_first() else { return Ok(Bytes::new()) };
        self.unread.push(part);
        // Lengths and numbers are not handed out, and must not add up.
        self.held = match self.reads % 1_024 {
            0 => {
                let ready = self.ready.values().map(|(entry, part)| entry.len() + part.stream.held());
                ready.chain(self.unread.iter().map(|part| part.stream.held())).sum()
            }
            _ => self.held.saturating_sub(entry.len()),
        };
        Ok(entry)
    }
}
