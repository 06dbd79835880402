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
//! rows or statements.
//!
//! Each record has a serial number, which rises within its node, and a copy asks for those after the last that
//! it has. Bounds count records. So a wrong clock misplaces its own records, but hides and erases no others.

mod events;
pub mod file;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use isochrone_base::NodeId;
use isochrone_base::codec::{DecodeError, Reader, put_u64};

pub use self::events::{Event, Subject};
pub use self::samples::{Measure, Point, SAMPLE_SECONDS, Sample, series};

/// The records of all nodes.
#[derive(Default, PartialEq, Debug)]
pub struct History {
    /// By the node that has made them.
    pub nodes: BTreeMap<NodeId, Records>,
}

/// Records of one node.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Records {
    /// Its measurements, in the order of their times.
    pub samples: Vec<Sample>,
    /// What it has done or observed, in the order of their serial numbers.
    pub events: Vec<Event>,
    /// The highest serial number that is known to have been used.
    pub(crate) last: u64,
}

impl History {
    /// Records a sample of this node. `now_us` is its wall clock.
    pub fn measure(&mut self, node: NodeId, now_us: u64, end_s: u64, values: [f32; Measure::ALL.len()]) {
        let own = self.nodes.entry(node).or_default();
        let sample =
            Sample { serial: own.next_serial(now_us), end_s, seconds: SAMPLE_SECONDS as u32, values };
        samples::insert(&mut own.samples, sample);
        // The records of a node that is gone last as long as this node's own of the same time.
        if let Some(oldest_s) = samples::horizon_s(&own.samples) {
            self.nodes.retain(|_, records| records.samples.last().is_none_or(|last| last.end_s >= oldest_s));
        }
    }

    /// Records an event of this node.
    pub fn record(&mut self, node: NodeId, at_us: u64, subject: Subject, text: String) {
        let own = self.nodes.entry(node).or_default();
        let event = Event { serial: own.next_serial(at_us), at_us, subject, text };
        events::push(&mut own.events, event);
    }

    /// Adds those records of a node that follow the ones that are here.
    pub fn add(&mut self, node: NodeId, more: &Records) {
        let known = self.nodes.entry(node).or_default();
        let new = more.after(known.last);
        known.last = known.last.max(new.last);
        new.samples.into_iter().for_each(|sample| samples::insert(&mut known.samples, sample));
        new.events.into_iter().for_each(|event| events::push(&mut known.events, event));
    }
}

impl Records {
    /// It follows the clock where it can, so that it also rises after a loss of the file's end.
    fn next_serial(&mut self, now_us: u64) -> u64 {
        self.last = self.last.saturating_add(1).max(now_us);
        self.last
    }

    /// Those with a higher serial number.
    pub(crate) fn after(&self, serial: u64) -> Records {
        Records {
            samples: self.samples.iter().filter(|sample| sample.serial > serial).copied().collect(),
            events: self.events.iter().filter(|event| event.serial > serial).cloned().collect(),
            last: self.last,
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_u64(out, self.last);
        put_u64(out, self.samples.len() as u64);
        self.samples.iter().for_each(|sample| sample.write(out));
        put_u64(out, self.events.len() as u64);
        self.events.iter().for_each(|event| event.write(out));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Records, DecodeError> {
        Ok(Records {
            last: r.u64()?,
            samples: (0..r.count(4)?).map(|_| Sample::read(r)).collect::<Result<_, _>>()?,
            events: (0..r.count(4)?).map(|_| Event::read(r)).collect::<Result<_, _>>()?,
        })
    }
}

/// Reads a time, which must be early enough to be shown and to be calculated with.
fn read_time(r: &mut Reader, units_a_second: u64) -> Result<u64, DecodeError> {
    const YEAR_10000_S: u64 = 253_402_300_800;
    Some(r.u64()?).filter(|time| time / units_a_second < YEAR_10000_S).ok_or(DecodeError::Invalid("time"))
}
