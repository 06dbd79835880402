//! A transaction's own writes, wherever they are: in memory, in temporary files, or staged at the shards.

use isochrone_base::{KeyRange, Value, version};
use isochrone_kv::buffer::WriteBuffer;
use isochrone_kv::{BoxFuture, Error, Page, Savepoint, ScanOptions};

use super::context::Context;
use crate::readset::ReadSet;
use crate::spill::Spilled;
use crate::stage::Staged;

#[derive(Default)]
pub(super) struct Writes {
    pub buffer: WriteBuffer,
    pub spilled: Spilled,
    /// Its writes, if they went ahead of the commit.
    pub staged: Option<Staged>,
    /// Bytes of keys and values in them.
    pub staged_bytes: usize,
    /// Its first write is an edit (R46).
    pub has_edit: bool,
    /// Some have omitted large columns.
    pub has_partial_rows: bool,
    /// Their log entries are to carry no reads.
    pub validates_apart: bool,
    /// Some are of temporary tables.
    pub has_temporary: bool,
    /// The table and the lane of the last row id.
    pub last_lane: Option<(u32, i64)>,
}

impl Writes {
    /// The visible write of a key; `Some(None)` is a deletion.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Option<Value>>, Error> {
        match self.buffer.get(key) {
            Some(own) => Ok(Some(own.clone())),
            None => self.spilled.get(key, self.buffer.visible()),
        }
    }

    /// R7: lays the visible writes over a page of committed rows of this range.
    pub fn overlay(&mut self, range: &KeyRange, page: Page, options: ScanOptions) -> Result<Page, Error> {
        let page = self.spilled.overlay(range, page, options, self.buffer.visible())?;
        Ok(self.buffer.overlay(range, page, options))
    }

    pub fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error> {
        match self.buffer.last_write(key) {
            Some(number) => Ok(number > since.writes),
            None => self.spilled.has_written(key, since.writes),
        }
    }

    pub fn bytes(&self) -> usize {
        if self.buffer.is_empty() { self.staged_bytes } else { self.buffer.bytes() + self.spilled.bytes }
    }

    pub fn memory_bytes(&self) -> usize {
        self.buffer.memory_bytes() + self.spilled.memory_bytes()
    }

    /// Are they so many that they are staged?
    pub fn is_large(&self, cx: &Context) -> bool {
        let staging = &cx.coordinator.config.staging;
        let exceeds = self.buffer.bytes() > staging.bytes_min || self.buffer.rows() > staging.rows_min;
        !self.has_edit && (exceeds && cx.has(version::STAGING) || !self.spilled.is_empty())
    }

    /// See [`isochrone_kv::Gateway::place`]. Spilled writes are placed piece by piece.
    pub fn place(&self, cx: &Context) -> Option<BoxFuture<'static, Result<(), Error>>> {
        cx.coordinator.place(self.buffer.history().map(|(key, _)| key))
    }

    pub fn spill_is_due(&self, cx: &Context) -> bool {
        let config = &cx.coordinator.config;
        self.buffer.memory_bytes() > config.staging.spill_bytes.min(config.memory.share() / 8)
    }

    /// Moves the buffer to a temporary file, if there can be one and the commit can be staged.
    /// After an error, writes are lost.
    pub fn spill(&mut self, cx: &Context, reads: &mut ReadSet) -> Result<(), Error> {
        let Some(space) = cx.coordinator.config.temp.as_ref().filter(|_| cx.has(version::STAGING)) else {
            return Ok(());
        };
        self.spilled.spill(space, &mut self.buffer, reads).inspect_err(|_| self.spilled = Spilled::default())
    }

    pub fn seal_journal(&mut self) {
        self.buffer.seal_journal(!self.spilled.is_empty());
    }

    pub fn rollback_to(&mut self, savepoint: Savepoint) {
        self.buffer.rollback_to(savepoint);
        self.spilled.rollback_to(savepoint.writes);
    }

    pub fn restart(&mut self) {
        (self.buffer, self.spilled, self.last_lane, self.has_temporary) = Default::default();
    }
}
