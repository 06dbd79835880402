//! Reads a page of a partition from its rows, at any replica.

use isochrone_base::codec::Reader;
use isochrone_base::{Bytes, Timestamp, bank};
use isochrone_kv::Error;
use isochrone_kv::sequence::{Rows, head};

use super::{ABORTED, Aborted, Entry, Log, entries, scan, search};
use crate::error::damaged;
use crate::stored::{Decoded, Stored, stored_enum, stored_struct};

/// Which records a reader may get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// All.
    Uncommitted,
    /// Those below the last stable offset, with the aborted transactions among them (TP4).
    Committed,
}

impl Stored for Isolation {
    fn put(&self, out: &mut Vec<u8>) {
        (*self == Isolation::Committed).put(out);
    }

    fn take(r: &mut Reader) -> Decoded<Isolation> {
        Ok(if bool::take(r)? { Isolation::Committed } else { Isolation::Uncommitted })
    }
}

impl Isolation {
    /// Where such a reader's log ends.
    pub fn end(self, log: &Log) -> i64 {
        if self == Isolation::Committed && !bank::has("stable-offset-ignored") {
            log.stable()
        } else {
            log.end
        }
    }
}

/// Where a page begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// With the batch that has this offset, or the next one. Outside the log, the page has no batches.
    Offset {
        /// The offset.
        offset: i64,
    },
    /// With a batch before which no record has such a timestamp or a later one.
    Time {
        /// In milliseconds since 1970.
        ms: i64,
    },
    /// With the first batch that was appended after this.
    After {
        /// The timestamp.
        ts: Timestamp,
    },
    /// With the first batch of a later leader epoch than this.
    AfterEpoch {
        /// The epoch.
        epoch: i32,
    },
}

stored_enum!(Start {
    1 => Offset { offset },
    2 => Time { ms },
    3 => After { ts },
    4 => AfterEpoch { epoch },
});

/// Asks for a [`Page`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// Where it begins.
    pub from: Start,
    /// Where it ends at the latest.
    pub isolation: Isolation,
    /// Bytes of its batches together. With 0, nothing but the state of the log is read.
    pub bytes_max: u32,
    /// A first batch that is larger comes whole.
    pub exceeds: bool,
}

stored_struct!(Read { from, isolation, bytes_max, exceeds });

impl Read {
    /// A page for a reader that goes through a log by itself.
    pub fn page(offset: i64, isolation: Isolation) -> Read {
        Read { from: Start::Offset { offset }, isolation, bytes_max: 1 << 20, exceeds: true }
    }
}

/// Some batches of a partition, and its state at the same moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// The state.
    pub log: Log,
    /// The batches.
    pub entries: Vec<Entry>,
    /// At [`Isolation::Committed`], the aborted transactions that reach into them.
    pub aborted: Vec<Aborted>,
    /// The number of the sequence's last entry.
    pub(crate) head: u64,
}

stored_struct!(Page { log, entries, aborted, head });

impl Page {
    /// Where the next page begins, unless this one is empty.
    pub fn next_offset(&self) -> Option<i64> {
        self.entries.last().map(|entry| entry.batch.end_offset())
    }

    /// Does one of its batches hold records for applications: no marker, and nothing that is known as aborted?
    pub fn shows(&self, Entry { batch, .. }: &Entry) -> bool {
        let producer = batch.producer().filter(|_| batch.is_transactional()).map(|producer| producer.id);
        let covers = |aborted: &Aborted| {
            Some(aborted.producer) == producer
                && (aborted.first_offset..aborted.last_offset).contains(&batch.base_offset())
        };
        batch.marks_commit().is_none() && !self.aborted.iter().any(covers)
    }
}

pub(crate) fn read(rows: &dyn Rows, read: Read) -> Result<Page, Error> {
    let mut page = Page { log: Log::of(rows)?, head: head(rows)?, ..Page::default() };
    let (log, end, mut bytes) = (&page.log, read.isolation.end(&page.log), 0);
    let first = |holds: &dyn Fn(&Entry) -> bool| {
        search(rows, log, log.start, holds)
            .map(|found| found.map_or(end, |entry| entry.batch.base_offset().max(log.start)))
    };
    let from = match read.from {
        _ if read.bytes_max == 0 => end,
        Start::Offset { offset } => offset,
        Start::Time { ms } => first(&|entry| entry.highest_timestamp >= ms)?,
        Start::After { ts } => first(&|entry| entry.appended > ts)?,
        Start::AfterEpoch { epoch } => first(&|entry| entry.batch.leader_epoch() > epoch)?,
    };
    if !(log.start..end).contains(&from) {
        return Ok(page);
    }
    for entry in entries(rows, from) {
        let entry = entry?;
        bytes += entry.bytes();
        let fits = bytes <= read.bytes_max.into() || read.exceeds && page.entries.is_empty();
        if !fits || entry.batch.base_offset() >= end {
            break;
        }
        let is_last = entry.batch.end_offset() >= end || bytes >= read.bytes_max.into();
        page.entries.push(entry);
        if is_last {
            break;
        }
    }
    if let Some(to) = page.next_offset().filter(|_| read.isolation == Isolation::Committed) {
        for aborted in scan::<Aborted>(rows, ABORTED, from) {
            let aborted = aborted?;
            page.aborted.extend((aborted.first_offset < to).then_some(aborted));
            if aborted.stable >= to {
                break;
            }
        }
    }
    Ok(page)
}

/// The same, for a node without a replica.
pub(crate) fn answer_query(rows: &dyn Rows, query: Bytes) -> Bytes {
    let page = Read::decode(query).map_err(damaged).and_then(|query| read(rows, query));
    page.map_err(|error| error.to_string()).encode()
}
