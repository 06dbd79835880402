//! What gateways say to each other about fragments.
//!
//!     message = head, release, clock, body
//!     request = 0 fragment, snapshot, part, the fragment's bytes if they may be missing | 1 fragment
//!     reply   = 0 answer | 1 | 2 | 3
//!
//! A node declines a message that names another release than its own.

use std::time::Duration;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};
use isochrone_gateway::fragments::HEAD;
use isochrone_kv::{Covered, ReadAs};
use isochrone_plan::NodeStats;
use isochrone_plan::batch::Batch;

use super::Assignment;
use super::wire::{Reader, Wire, Writer, forms, records};
use super::worker::Answer;

/// The number after the slash rises with each change of these messages or of `codec` within a release.
const RELEASE: &str = concat!(env!("CARGO_PKG_VERSION"), "/1");
/// A part that takes longer at another node runs again at the gateway.
pub(super) const PART_WAIT_MAX: Duration = Duration::from_secs(10);

/// A part for another node.
#[derive(Clone)]
pub(super) struct Job {
    pub fragment: u64,
    pub who: ReadAs,
    pub part: Assignment,
    pub body: Option<Bytes>,
}

pub(super) enum Request {
    Run(Job),
    /// No more parts of it come, and those that run are not wanted.
    Release {
        fragment: u64,
    },
}

pub(super) enum Reply {
    /// See [`encode_answer`].
    Done(Bytes),
    /// The node does not have the fragment.
    Unknown,
    /// It cannot run the fragment.
    Declined,
    /// The part has met an error.
    Failed,
}

records! {
    Assignment { member, range, needs_cuts, rows_max }
    Job { fragment, who, part, body }
}

forms! {
    // Only the gateway knows whose clocks it has observed, so a worker elsewhere has the whole window.
    ReadAs: |v, w| w.put(&v.txn)?.put(&v.ts)?.put(&v.uncertain_to), |r| {
        let who = ReadAs::exactly(r.get()?, r.get()?);
        Some(ReadAs { uncertain_to: r.get()?, ..who })
    };
    NodeStats: |v, w| w.put(&[v.rows, v.loops, v.read, v.examined, v.at_shards].map(|n| n.min(u32::MAX.into()) as u32)), |r| {
        let [rows, loops, read, examined, at_shards] = r.get::<[u32; 5]>()?.map(u64::from);
        Some(NodeStats { rows, loops, read, examined, at_shards, ..NodeStats::default() })
    };
    Request: |v, w| match v {
        Request::Run(job) => w.tag(0).put(job),
        Request::Release { fragment } => w.tag(1).put(fragment),
    }, |r| match r.tag()? {
        0 => r.get().map(Request::Run),
        1 => r.get().map(|fragment| Request::Release { fragment }),
        _ => None,
    };
    Reply: |v, w| match v {
        Reply::Done(answer) => w.tag(0).put(answer),
        Reply::Unknown => Some(w.tag(1)),
        Reply::Declined => Some(w.tag(2)),
        Reply::Failed => Some(w.tag(3)),
    }, |r| match r.tag()? {
        0 => r.get().map(Reply::Done),
        1 => Some(Reply::Unknown),
        2 => Some(Reply::Declined),
        3 => Some(Reply::Failed),
        _ => None,
    };
}

pub(super) fn encode(clock: Timestamp, body: &impl Wire) -> Option<Bytes> {
    let mut w = Writer::default();
    w.out.extend(HEAD);
    w.put(&RELEASE.to_owned())?.put(&clock)?.put(body)?;
    Some(w.out.into())
}

/// The sender's clock, and the body.
pub(super) fn decode<T: Wire>(message: Bytes) -> Option<(Timestamp, T)> {
    let mut r = Reader::new(message.starts_with(&HEAD).then(|| message.slice(HEAD.len()..))?);
    r.get::<String>().filter(|release| release == RELEASE)?;
    r.last()
}

pub(super) fn encode_answer(answer: &Answer) -> Option<Bytes> {
    let mut w = Writer::default();
    let covered = Vec::from_iter(answer.covered.iter().map(|covered| (covered.range.clone(), covered.rows)));
    w.put(&answer.cuts)?
        .put(&covered)?
        .put(&answer.stats)?
        .put(&answer.processors)?
        .list(answer.batches.iter())?;
    Some(w.out.into())
}

/// The answer to a job, whose rows have so many values. `None` also if it does not fit in memory.
pub(super) fn decode_answer(bytes: Bytes, job: &Job, width: usize, mut memory: Account) -> Option<Answer> {
    let (mut r, who, range) = (Reader::new(bytes), job.who, &job.part.range);
    let (cuts, covered): (Vec<Key>, Vec<(KeyRange, usize)>) = r.get()?;
    let (stats, processors) = r.get()?;
    let batches: Vec<Batch> = r.last()?;
    let is_inside = cuts.iter().all(|key| *key > range.start && range.contains(key));
    let fits = batches.iter().all(|batch| batch.width() == width && !batch.is_empty());
    (is_inside && cuts.is_sorted_by(|a, b| a < b) && fits).then_some(())?;
    memory.grow(batches.iter().map(Batch::memory_bytes).sum()).ok()?;
    let covered =
        covered.into_iter().map(|(range, rows)| Covered { who, range, rows, newest: who.ts }).collect();
    Some(Answer { batches: batches.into(), cuts, covered, stats, processors, memory })
}
