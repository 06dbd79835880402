//! Divides the rest of a scan into parts, keeps workers busy with them, and gives their rows in key order (PQ2).
//!
//! A part ends at the end of its shard's range, so all nodes work at once. The first answer for a range brings the
//! cuts of its rest. Answers wait in memory for their turn; once they fill it, only the first parts run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Key, KeyRange, NodeId, trace};
use isochrone_gateway::database::Database;
use isochrone_kv::ReadAs;
use isochrone_plan::ParallelStats;
use isochrone_plan::batch::Batch;
use isochrone_plan::node::Node;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;
use tokio::task::{JoinError, JoinSet};

use super::dispatch::{Dispatch, Outcome};
use super::fragment::{Fragment, scans};
use super::worker::{ANSWER_BYTES, Answer, Running};
use super::{Assignment, Tables};
use crate::operators::group::fits_as_groups;
use crate::operators::ops::Op;
use crate::operators::scan::{ScanRun, columns_at, note_size};
use crate::{BATCH_WORK, Exec};

/// A part stops after so many rows, also where the engine knows no cuts.
const PART_ROWS_MAX: usize = 1 << 16;
/// With so many parts in the list, ranges are divided no further.
const PARTS_MAX: usize = 2_048;
/// Answers that wait or are expected take at most so much memory, and a quarter of a statement's share.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Half of that memory is kept for so many first parts, whose answers are needed soon.
const NEAR_PARTS: usize = 16;
/// After failures, the session reads at most so many parts itself before it tries workers again.
const BACKOFF_PARTS_MAX: usize = 64;

/// What operators hand over when their scan has stopped.
#[derive(Default)]
pub(crate) struct Rest<'n> {
    pub tables: Tables,
    /// Each with the number of its member.
    pub ranges: Vec<(usize, KeyRange)>,
    /// The members of an append that follow those.
    pub members: Vec<(usize, &'n Node)>,
    /// Only the first rows may be wanted.
    pub ends_early: bool,
    /// The rows that the scan has read.
    pub read: u64,
}

enum Progress {
    Waiting,
    /// Under this number, at this node and snapshot.
    Running(u64, NodeId, ReadAs, Running),
    Done(NodeId, ReadAs, Box<Answer>),
    /// It is left to the session.
    Failed,
}

struct Part {
    member: usize,
    range: KeyRange,
    needs_cuts: bool,
    /// Where it should run, once it is known to lie in one shard.
    node: Option<NodeId>,
    progress: Progress,
}

impl Part {
    fn new(member: usize, range: KeyRange) -> Part {
        Part { member, range, needs_cuts: true, node: None, progress: Progress::Waiting }
    }

    /// Cuts off the keys from this one on.
    fn split_off(&mut self, start: Key) -> Part {
        let end = std::mem::replace(&mut self.range.end, start.clone());
        Part { needs_cuts: self.needs_cuts, ..Part::new(self.member, KeyRange { start, end }) }
    }

    fn assignment(&self, rows_max: usize) -> Assignment {
        Assignment { member: self.member, range: self.range.clone(), needs_cuts: self.needs_cuts, rows_max }
    }
}

/// See the module.
pub(crate) struct Gather {
    db: Arc<Database>,
    tables: Tables,
    parts: VecDeque<Part>,
    /// `None`: the session reads all parts.
    dispatch: Option<Dispatch>,
    /// The workers are to stop grouping.
    wants_rows: bool,
    tasks: JoinSet<(u64, Outcome)>,
    started: u64,
    /// The answer whose batches are being given, and whether they are partial groups.
    current: Option<(Box<Answer>, bool)>,
    /// The part that the session is reading.
    own: Option<(Op, Part)>,
    /// The parts that the session reads before workers get another, and how many they were the last time.
    pause: usize,
    backoff: usize,
    ends_early: bool,
    /// Parts whose rows were given, and the rows that were read of the last member.
    taken: usize,
    read: (usize, u64),
    /// Bytes of the answers that wait, and of the last one.
    waiting_bytes: usize,
    answer_bytes: usize,
}

/// The figures of EXPLAIN ANALYZE, if they are wanted.
fn figures<'x>(node: &Node, x: &'x mut Exec<'_>) -> Option<&'x mut ParallelStats> {
    Some(x.state.stats.as_mut()?.get_mut(node.id)?.parallel.get_or_insert_default())
}

impl Gather {
    /// Goes on with the rows of a node, for this consumer.
    pub async fn begin(
        rest: Rest<'_>,
        node: &Node,
        consumer: Option<&Node>,
        x: &mut Exec<'_>,
    ) -> Result<Box<Gather>, Error> {
        let Rest { tables, ranges, members, ends_early, read } = rest;
        let mut parts =
            VecDeque::from_iter(ranges.into_iter().map(|(member, range)| Part::new(member, range)));
        let read = (parts.front().map_or(0, |part| part.member), read);
        for (member, top) in members {
            let ranges = ScanRun::ranges_of(scans(top, &tables, 0)[0], x).await?;
            parts.extend(ranges.into_iter().map(|range| Part::new(member, range)));
            for opened in std::iter::successors(Some(top), |node| node.inputs().pop()) {
                x.state
                    .stats
                    .iter_mut()
                    .filter_map(|all| all.get_mut(opened.id))
                    .for_each(|stats| stats.loops += 1);
            }
        }
        let db = Database::shared(x.catalog.names().ok_or_else(|| Error::internal("there is no session"))?);
        let dispatch =
            Fragment::of(node, consumer, &tables, x).map(|fragment| Dispatch::new(db.clone(), fragment, x));
        Ok(Box::new(Gather {
            db,
            tables,
            parts,
            dispatch,
            wants_rows: false,
            tasks: JoinSet::new(),
            started: 0,
            current: None,
            own: None,
            pause: 0,
            backoff: 0,
            ends_early,
            taken: 0,
            read,
            waiting_bytes: 0,
            answer_bytes: ANSWER_BYTES / 4,
        }))
    }

    /// Was the last batch one of partial groups?
    pub fn gave_groups(&self) -> bool {
        matches!(self.current, Some((_, true)))
    }

    /// From now on it gives no partial groups.
    pub fn give_only_rows(&mut self) {
        self.wants_rows = true;
    }

    /// The next batch, never an empty one.
    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let mut has_news = false;
        loop {
            if self.wants_rows
                && self.dispatch.as_ref().is_some_and(|dispatch| dispatch.fragment.gives_groups())
            {
                self.begin_again(node, x);
            }
            while let Some(ended) = self.tasks.try_join_next() {
                self.record(ended, x);
                has_news = true;
            }
            if std::mem::take(&mut has_news) {
                self.start(node, x);
            }
            if let Some(batch) = self.current.as_mut().and_then(|(answer, _)| answer.batches.pop_front()) {
                return Ok(Some(batch));
            }
            self.current = None;
            if let Some(batch) = self.read_own(node, x).await? {
                return Ok(Some(batch));
            }
            x.pause(BATCH_WORK).await?;
            if self.tasks.is_empty() {
                self.start(node, x);
            }
            has_news = true;
            match self.parts.front().map(|part| &part.progress) {
                None => {
                    self.dispatch = None;
                    return Ok(None);
                }
                Some(Progress::Done(..)) => self.take_answer(node, x).await?,
                Some(Progress::Running(..) | Progress::Waiting) if !self.tasks.is_empty() => {
                    let ended = self.tasks.join_next().await;
                    ended.into_iter().for_each(|ended| self.record(ended, x));
                }
                Some(_) => self.begin_own(node, x),
            }
        }
    }

    /// Drops the partial groups that are under way, and has the workers give rows.
    fn begin_again(&mut self, node: &Node, x: &Exec<'_>) {
        (self.tasks, self.waiting_bytes) = (JoinSet::new(), 0);
        self.parts.iter_mut().for_each(|part| part.progress = Progress::Waiting);
        let fragment = Fragment::of(node, None, &self.tables, x);
        self.dispatch = fragment.map(|fragment| Dispatch::new(self.db.clone(), fragment, x));
    }

    fn rows_max(&self, x: &Exec<'_>) -> usize {
        let forced = 2 << self.taken.min(PART_ROWS_MAX.ilog2() as usize - 1);
        if x.eval.settings.parallel.is_forced { forced } else { PART_ROWS_MAX }
    }

    /// Gives the first parts that wait to workers, as far as their nodes and the memory allow.
    fn start(&mut self, node: &Node, x: &mut Exec<'_>) {
        let (settings, rows_max) = (x.eval.settings.parallel, self.rows_max(x));
        let Some((dispatch, who)) =
            self.dispatch.as_mut().zip(x.txn.lend_snapshot()).filter(|_| self.pause == 0)
        else {
            return;
        };
        // What may not be wanted is read ahead only as far again as was taken.
        let ahead_max = if self.ends_early { 1 + self.taken } else { usize::MAX };
        // The session may have further gathers, and cursors that have some.
        let (share, held) = (x.state.memory.share(), x.activity.memory().load(Relaxed));
        let bytes_max = WAITING_BYTES_MAX
            .min(share / 4)
            .min(share.saturating_add(self.waiting_bytes).saturating_sub(held));
        for at in 0..ahead_max {
            let is_crowded = self.parts.len() >= PARTS_MAX;
            let Some(part) = self.parts.get_mut(at) else { break };
            if !matches!(part.progress, Progress::Waiting) {
                continue;
            }
            let expected = self.waiting_bytes + (self.tasks.len() + 1) * self.answer_bytes;
            let has_room = at == 0 || expected <= if at < NEAR_PARTS { bytes_max } else { bytes_max / 2 };
            if !has_room || self.tasks.len() >= settings.workers_per_scan as usize {
                break;
            }
            if part.node.is_none() {
                if is_crowded && at >= NEAR_PARTS {
                    continue;
                }
                let (wanted, KeyRange { end, .. }) = self.db.store().best_reader(&who, &part.range.start);
                part.node = Some(wanted);
                if end > part.range.start && part.range.contains(&end) {
                    let rest = part.split_off(end);
                    self.parts.insert(at + 1, rest);
                }
            }
            let part = &mut self.parts[at];
            let Some(runner) = part.node.and_then(|wanted| dispatch.free_node(wanted, x)) else { continue };
            let Some(slot) = self.db.fragments.add_worker(settings.workers) else { break };
            let (running, work) = dispatch.start(runner, who, part.assignment(rows_max), x);
            self.started += 1;
            let (number, work) = (self.started, trace::inherit(work));
            part.progress = Progress::Running(number, runner, who, running);
            self.tasks.spawn(async move {
                let _slot = slot;
                (number, work.await)
            });
        }
        if let Some(figures) = figures(node, x) {
            figures.workers = figures.workers.max(self.tasks.len() as u64);
            figures.partial = figures.partial.or(dispatch.fragment.partial_step());
        }
    }

    /// Notes how a task has ended.
    fn record(&mut self, ended: Result<(u64, Outcome), JoinError>, x: &Exec<'_>) {
        let (number, outcome) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is going down. The session is left with the part.
            Err(_) => return,
        };
        let is_it = |part: &Part| matches!(part.progress, Progress::Running(own, ..) if own == number);
        let Some((at, dispatch)) = self.parts.iter().position(is_it).zip(self.dispatch.as_mut()) else {
            return;
        };
        let is_crowded = self.parts.len() >= PARTS_MAX;
        let part = &mut self.parts[at];
        let Progress::Running(_, runner, who, running) =
            std::mem::replace(&mut part.progress, Progress::Waiting)
        else {
            return;
        };
        x.activity.add_processor_time(running.0.ran_ns());
        dispatch.ended(runner, &outcome);
        let mut answer = match outcome {
            Outcome::Done(answer) => answer,
            _ if runner == dispatch.here() => return part.progress = Progress::Failed,
            Outcome::Failed => return part.node = Some(dispatch.here()),
            Outcome::Lost => return part.node = None,
        };
        answer.cuts.truncate(if is_crowded && at >= NEAR_PARTS { 1 } else { usize::MAX });
        let mut later = Vec::new();
        while let Some(start) = answer.cuts.pop() {
            // Only the last one may still be large.
            let rest = part.split_off(start);
            later.push(Part { node: part.node.filter(|_| !rest.needs_cuts), ..rest });
            part.needs_cuts = false;
        }
        self.answer_bytes = answer.memory.held();
        self.waiting_bytes += self.answer_bytes;
        part.progress = Progress::Done(runner, who, answer);
        later.into_iter().for_each(|rest| self.parts.insert(at + 1, rest));
    }

    /// Makes the answer of the first part the current one, or has the part run again (PQ3).
    async fn take_answer(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<(), Error> {
        let (part, fragment) =
            (&mut self.parts[0], self.dispatch.as_ref().map(|dispatch| &dispatch.fragment));
        let Progress::Done(runner, who, answer) = std::mem::replace(&mut part.progress, Progress::Waiting)
        else {
            return Ok(());
        };
        self.waiting_bytes -= answer.memory.held();
        let has_groups = fragment.is_some_and(|fragment| fragment.gives_groups());
        if has_groups && !fits_as_groups(answer.memory.held(), x) {
            self.wants_rows = true;
            return Ok(());
        } else if x.txn.lend_snapshot() != Some(who) {
            return Ok(());
        }
        let (member, scans) = (part.member, scans(node, &self.tables, part.member));
        for covered in &answer.covered {
            let key = &covered.range.start;
            let mut readers = scans.iter().filter(|scan| key.starts_with(&scan.reader.primary_prefix));
            let columns =
                readers.next().filter(|_| readers.next().is_none()).and_then(|scan| columns_at(scan, key, x));
            if !x.txn.accept(covered, columns).await.map_err(kv_error)? {
                part.progress = Progress::Failed;
                return Ok(());
            }
        }
        let partial =
            fragment.filter(|fragment| fragment.partial_step().is_some()).map(|fragment| fragment.root().id);
        for (id, own) in answer.stats.iter().filter(|(id, _)| Some(*id) != partial) {
            scans
                .iter()
                .filter(|scan| scan.id == *id)
                .for_each(|scan| x.count_read(scan, own.loops, own.read));
            x.state.stats.iter_mut().filter_map(|all| all.get_mut(*id)).for_each(|stats| stats.add(own));
            if *id == scans[0].id {
                self.read = (member, own.read + if self.read.0 == member { self.read.1 } else { 0 });
                note_size(scans[0], self.read.1, x);
            }
        }
        figures(node, x).into_iter().for_each(|figures| *figures.parts.entry(runner).or_default() += 1);
        self.parts.pop_front();
        (self.current, self.backoff, self.taken) = (Some((answer, has_groups)), 0, self.taken + 1);
        Ok(())
    }

    /// The session begins to read the first part. The more parts fail, the longer the workers pause.
    fn begin_own(&mut self, node: &Node, x: &mut Exec<'_>) {
        let Some(part) = self.parts.pop_front() else { return };
        self.pause = self.pause.saturating_sub(1);
        if matches!(part.progress, Progress::Failed) {
            self.pause = self.backoff;
            self.backoff = (2 * self.backoff).clamp(1, BACKOFF_PARTS_MAX);
        }
        figures(node, x).into_iter().for_each(|figures| figures.in_session += 1);
        self.own = Some((Op::for_part(node, &self.tables, &part.assignment(self.rows_max(x))), part));
        self.taken += 1;
    }

    /// The next rows of that part. What it leaves becomes the first part.
    async fn read_own(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let Some((op, part)) = &mut self.own else { return Ok(None) };
        let batch = op.next(node, x).await?;
        if batch.is_none() {
            let rest =
                op.driver().filter(|scan| scan.is_stopped()).map(ScanRun::take_ranges).unwrap_or_default();
            rest.into_iter().take(1).for_each(|rest| self.parts.push_front(part.split_off(rest.start)));
            self.own = None;
        }
        Ok(batch)
    }
}
