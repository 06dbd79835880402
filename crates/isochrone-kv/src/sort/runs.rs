//! Sorted runs in temporary files, and the choice of which to merge next.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::Bytes;

use crate::{Error, Extent, TempFile, TempSpace};

/// The most runs that [`Runs::next_group`] leaves for one merge; more take several passes.
pub(super) const FAN_IN_MAX: usize = 256;

/// Blocks of sorted rows, written once and read once. Each has a header `H`, which stays in memory.
pub struct Run<H = ()> {
    file: Arc<TempFile>,
    blocks: VecDeque<(Extent, H)>,
    merge_bytes: usize,
}

impl<H> Run<H> {
    /// The memory that a run keeps for each block, without what the header owns.
    pub const BLOCK_OVERHEAD_BYTES: usize = size_of::<(Extent, H)>();

    /// Appends a block that will take `decoded_bytes` of memory when it is read.
    pub fn append(&mut self, block: &[u8], header: H, decoded_bytes: usize) -> Result<(), Error> {
        self.blocks.push_back((self.file.append(block)?, header));
        self.merge_bytes = self.merge_bytes.max(decoded_bytes);
        Ok(())
    }

    /// Takes the next block.
    pub fn next_block(&mut self) -> Result<Option<(Bytes, H)>, Error> {
        let Some((extent, header)) = self.blocks.pop_front() else { return Ok(None) };
        Ok(Some((self.file.read(extent)?, header)))
    }

    /// The headers of the blocks that are left.
    pub fn headers(&self) -> impl Iterator<Item = &H> {
        self.blocks.iter().map(|(_, header)| header)
    }

    /// The memory that a merge needs for this run: that of its largest block.
    pub fn merge_bytes(&self) -> usize {
        self.merge_bytes
    }
}

/// The runs of one sort, oldest first. Those of one pass share a file, which is freed with the last of them.
pub struct Runs<H = ()> {
    written: Vec<Run<H>>,
    merge_bytes: usize,
    /// The input that the current pass has not merged yet.
    unmerged: Vec<Run<H>>,
}

impl<H> Default for Runs<H> {
    fn default() -> Runs<H> {
        Runs { written: Vec::new(), merge_bytes: 0, unmerged: Vec::new() }
    }
}

impl<H> Runs<H> {
    /// Whether there is no run.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.unmerged.is_empty()
    }

    /// The memory that is needed to merge all runs written in this pass at once.
    pub fn merge_bytes(&self) -> usize {
        self.merge_bytes
    }

    /// Starts an empty run, to be filled and given to [`Runs::push`].
    pub fn start(&self, space: &Arc<TempSpace>) -> Result<Run<H>, Error> {
        let file = self.written.last().map_or_else(|| space.create(), |run| Ok(run.file.clone()))?;
        Ok(Run { file, blocks: VecDeque::new(), merge_bytes: 0 })
    }

    /// Adds a finished run.
    pub fn push(&mut self, run: Run<H>) {
        self.merge_bytes += run.merge_bytes;
        self.written.push(run);
    }

    /// Takes adjacent runs, which the caller must merge into one and push. Returns `None` once all runs can
    /// be merged within `bytes_max` of memory. Two runs are always merged, whatever they need.
    pub fn next_group(&mut self, bytes_max: usize) -> Option<Vec<Run<H>>> {
        if self.unmerged.is_empty() {
            if fan_in(&self.written, bytes_max) == self.written.len() {
                return None;
            }
            (self.unmerged, self.merge_bytes) = (std::mem::take(&mut self.written), 0);
        }
        Some(self.unmerged.drain(..fan_in(&self.unmerged, bytes_max)).collect())
    }

    /// The runs for the final merge.
    pub fn finish(self) -> Vec<Run<H>> {
        assert!(self.unmerged.is_empty(), "a merge pass is unfinished");
        self.written
    }
}

/// How many of the first runs can be merged at once.
fn fan_in<H>(runs: &[Run<H>], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |run: &&Run<H>| {
        bytes += run.merge_bytes;
        bytes <= bytes_max
    };
    runs.iter().take_while(fits).count().clamp(2, FAN_IN_MAX).min(runs.len())
}
