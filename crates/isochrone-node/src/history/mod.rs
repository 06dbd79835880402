//! The recent past of the cluster as operators see it: samples for graphs, and events (ADR 129).
//!
//! Each node appends to its own records, and keeps a copy of those of every other node. So any node can show
//! what led to a failure, also of a node that is gone, and without a majority.
//!
//!     samples  measurements, and how old ones are merged
//!     events   what has happened
//!     file     the records of all nodes in the data directory
//!
//! Nothing depends on these records, so they are not synced, and a damaged one is dropped. They hold no keys,
//! rows or statements. A node's own clock orders its records. If that is set back, the later samples are
//! dropped and the later events are moved back.

mod events;
pub mod file;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use isochrone_base::NodeId;
use isochrone_base::codec::{DecodeError, Reader, put_u64};

pub use self::events::{Event, Subject};
pub use self::samples::{Measure, SAMPLE_SECONDS, Sample, series};

/// For how long the samples of a node are kept, and the records of one that is gone.
pub const RETENTION_SECONDS: u64 = 14 * 86_400;

/// The records of all nodes.
#[derive(Default, PartialEq, Debug)]
pub struct History {
    /// By the node that has made them.
    pub nodes: BTreeMap<NodeId, Records>,
}

/// Records of one node, each kind in the order of time.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Records {
    /// Its measurements.
    pub samples: Vec<Sample>,
    /// What it has done or observed.
    pub events: Vec<Event>,
}

/// A position in the records of one node.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The end of a sample, in seconds since 1970.
    pub sample_s: u64,
    /// The time of an event, in microseconds since 1970.
    pub event_us: u64,
}

impl History {
    /// Appends to the records of a node, and keeps them within their bounds.
    pub fn add(&mut self, node: NodeId, more: Records) {
        let records = self.nodes.entry(node).or_default();
        more.samples.into_iter().for_each(|sample| samples::push(&mut records.samples, sample));
        more.events.into_iter().for_each(|event| events::push(&mut records.events, event));
    }

    /// Drops the nodes that have recorded nothing for [`RETENTION_SECONDS`], except this one.
    pub fn expire(&mut self, own: NodeId, now_s: u64) {
        let oldest_s = now_s.saturating_sub(RETENTION_SECONDS);
        self.nodes.retain(|node, records| {
            let last = records.cursor(u64::MAX);
            *node == own || last.sample_s.max(last.event_us / 1_000_000) >= oldest_s
        });
    }
}

impl Records {
    /// The position of the last records that are not later than this time.
    pub fn cursor(&self, until_us: u64) -> Cursor {
        let mut ends = self.samples.iter().map(|sample| sample.end_s);
        let mut times = self.events.iter().map(|event| event.at_us);
        Cursor {
            sample_s: ends.rfind(|end_s| *end_s <= until_us / 1_000_000).unwrap_or(0),
            event_us: times.rfind(|at_us| *at_us <= until_us).unwrap_or(0),
        }
    }

    /// Those after the cursor that are not later than this time.
    pub fn after(&self, cursor: Cursor, until_us: u64) -> Records {
        let samples = &self.samples[self.samples.partition_point(|sample| sample.end_s <= cursor.sample_s)..];
        let events = &self.events[self.events.partition_point(|event| event.at_us <= cursor.event_us)..];
        Records {
            samples: samples.iter().take_while(|s| s.end_s <= until_us / 1_000_000).copied().collect(),
            events: events.iter().take_while(|event| event.at_us <= until_us).cloned().collect(),
        }
    }

    /// Has it neither samples nor events?
    pub fn is_empty(&self) -> bool {
        self.samples.is_empty() && self.events.is_empty()
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_u64(out, self.samples.len() as u64);
        self.samples.iter().for_each(|sample| sample.write(out));
        put_u64(out, self.events.len() as u64);
        self.events.iter().for_each(|event| event.write(out));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Records, DecodeError> {
        Ok(Records {
            samples: (0..r.count(3)?).map(|_| Sample::read(r)).collect::<Result<_, _>>()?,
            events: (0..r.count(3)?).map(|_| Event::read(r)).collect::<Result<_, _>>()?,
        })
    }
}

/// Reads a time, which must be early enough to be shown and to be calculated with.
fn read_time(r: &mut Reader, units_a_second: u64) -> Result<u64, DecodeError> {
    const YEAR_10000_S: u64 = 253_402_300_800;
    Some(r.u64()?).filter(|time| time / units_a_second < YEAR_10000_S).ok_or(DecodeError::Invalid("time"))
}
