//! What gives the rows of a sequence their meaning, and why a request may get no answer.

use std::time::Duration;

use isochrone_base::Bytes;
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

use crate::draft::Draft;

/// Evaluates requests at the leader. Its memory is a cache of the rows and of the draft.
///
/// `now` is the leader's monotonic clock. After an error the draft is dropped, and the machine is started again.
pub trait Machine: Send {
    /// Forgets its memory, and reads the rows. What it writes is the sequencer's first entry.
    fn start(&mut self, draft: &mut Draft, now: Duration) -> Result<(), Error>;
    /// Evaluates one request. `None`: it takes several entries, and [`Machine::resume`] gives the answer.
    fn evaluate(&mut self, draft: &mut Draft, request: Bytes, now: Duration) -> Result<Option<Bytes>, Error>;
    /// Is work under way that must end before anything else is evaluated? The rows say so too.
    fn is_unfinished(&self) -> bool;
    /// Does a bounded part of that work. `Some`: it has ended, with this answer for the request that began it.
    fn resume(&mut self, draft: &mut Draft) -> Result<Option<Bytes>, Error>;
    /// Ends an entry with a bounded part of the background work. Returns when there is more to do.
    fn finish(&mut self, draft: &mut Draft, now: Duration) -> Result<Duration, Error>;
}

/// Answers a read from the rows, for a node that has no replica. It may block.
pub type Query = Box<dyn Fn(&dyn Rows, Bytes) -> Bytes + Send + Sync>;

/// Why a request has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Too many requests wait at this node. Nothing was done.
    Overloaded,
    /// The cluster's version has no sequences. Nothing was done.
    NotUpgraded,
    /// A write may have been done, or may yet be (SEQ4).
    Timeout,
}
