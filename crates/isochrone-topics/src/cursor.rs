//! Reads the committed records of a partition one by one, as of a timestamp.

use std::ops::Range;
use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_base::memory::Account;

use crate::batch::{Placed, Records};
use crate::error::{Code, Result};
use crate::log::{Isolation, Log, Page, Read, Start};
use crate::partition::Partition;

/// See the module. It ends at the first batch that was committed later, so it never skips an offset.
pub struct Cursor {
    skips_later: bool,
    partition: Arc<Partition>,
    ts: Timestamp,
    /// What is left to read.
    offsets: Range<i64>,
    page: Page,
    /// How many batches of the page were begun, and the rest of the last one.
    begun: usize,
    records: Option<Records>,
    memory: Account,
}

impl Partition {
    /// A cursor over the offsets that `choose` takes from the state of the log at this timestamp.
    pub async fn cursor(
        self: &Arc<Self>,
        ts: Timestamp,
        choose: impl FnOnce(&Log) -> Range<i64>,
    ) -> Result<Cursor> {
        let log = self.log_at(ts).await?;
        let Range { start, end } = choose(&log);
        let mut end = end.min(Isolation::Committed.end(&log));
        if log.appended > ts {
            end = self.stable_at(ts, end, &log).await?;
        }
        let (offsets, memory) = (start..end, self.env.memory.account());
        Ok(Cursor {
            skips_later: false,
            partition: self.clone(),
            ts,
            offsets,
            page: Page::default(),
            begun: 0,
            records: None,
            memory,
        })
    }

    /// Lowers `end` to the first offset of the Kafka transactions that were open at this timestamp.
    ///
    /// A transaction ends with the commit of its marker, which may be appended much later: when a reader
    /// drains the inbox, or imports a restored log. Markers lie in the order of their commits.
    async fn stable_at(&self, ts: Timestamp, end: i64, log: &Log) -> Result<i64> {
        let mut read =
            Read { from: Start::After { ts }, bytes_max: 1, ..Read::page(0, Isolation::Uncommitted) };
        // No transaction that had begun by the timestamp has its first offset here or later.
        let mut limit = end;
        loop {
            let page = self.read_reaching(read, log.end).await?;
            for entry in &page.entries {
                if entry.committed > ts {
                    limit = limit.min(entry.batch.base_offset());
                }
                let stable = entry.first_open.unwrap_or(entry.batch.base_offset());
                if stable >= limit {
                    return Ok(end);
                } else if entry.committed > ts && entry.batch.marks_commit().is_some() {
                    return Ok(stable);
                }
            }
            let Some(next) = page.next_offset() else { return Ok(end) };
            read = Read::page(next, Isolation::Uncommitted);
        }
    }
}

impl Cursor {
    /// Makes it go on behind such batches, where published records may lie that were committed earlier.
    pub fn skipping_later(self) -> Cursor {
        Cursor { skips_later: true, ..self }
    }

    /// The offset at which it goes on.
    pub fn position(&self) -> i64 {
        self.offsets.start
    }

    /// The next record. It fails with [`Code::OFFSET_OUT_OF_RANGE`] if retention has deleted that.
    pub async fn next(&mut self) -> Result<Option<Placed>> {
        while !self.offsets.is_empty() {
            if let Some(records) = &mut self.records {
                match records.next().transpose()? {
                    Some(placed) if placed.offset < self.offsets.start => {}
                    Some(placed) if placed.offset >= self.offsets.end => break,
                    Some(placed) => {
                        self.offsets.start = placed.offset + 1;
                        return Ok(Some(placed));
                    }
                    None => {
                        (self.records, self.offsets.start) =
                            (None, self.page.entries[self.begun - 1].batch.end_offset())
                    }
                }
            } else if let Some(entry) = self.page.entries.get(self.begun) {
                if entry.committed > self.ts && !self.skips_later {
                    break;
                } else if entry.committed <= self.ts && self.page.shows(entry) {
                    self.records = Some(entry.batch.records(&mut self.memory)?);
                } else {
                    self.offsets.start = entry.batch.end_offset();
                }
                self.begun += 1;
            } else {
                tokio::task::coop::consume_budget().await;
                let read = Read::page(self.offsets.start, Isolation::Committed);
                (self.page, self.begun) = (self.partition.read_reaching(read, self.offsets.end).await?, 0);
                if self.offsets.start < self.page.log.start {
                    let why = format!(
                        "the records from offset {} to {} have been deleted",
                        self.offsets.start,
                        self.page.log.start - 1
                    );
                    return Err(Code::OFFSET_OUT_OF_RANGE.because(why));
                } else if self.page.entries.is_empty() {
                    break;
                }
            }
        }
        self.offsets.end = self.offsets.start;
        Ok(None)
    }
}
