//! The rest of a long scan, computed at the shards: several parts of its range at once, taken in key order (ADR 26).
//!
//!     a page of the scan has a rest ─► first part, on this thread ─► its answer cuts the rest ─► parts as tasks, a few ahead
//!                ▲                                                                                      │ no answer
//!                └──────────── after 1, 2, 4 .. pages ◄─────────────────────────────────────────────────┘
//!
//! Failure: a part without an answer, whatever the reason, gives the range back to the scan. That waits, or meets the error.
//! Answers that are ahead take a quarter of a statement's memory at most.

pub(crate) mod translate;

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, KeyRange};
use isochrone_gateway::database::Database;
use isochrone_kv::Offer;
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::Scan;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_plan::scalar::filter::all_hold;
use isochrone_types::pushdown::{self, Bloom, Output, Program, split_answer};
use isochrone_types::row::decode_value;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};
use tokio::task::JoinHandle;

use crate::operators::scan::columns_at;
use crate::{BATCH_WORK, Exec};

/// Parts under way for each processor, and in all.
const AHEAD: (usize, usize) = (3, 24);
/// One more is under way for so many times `pushdown_after_rows` rows since the last failure. Short scans stay on their thread.
const RAMP: usize = 64;
/// Bytes of memory that a part's answer should be able to take.
const PART_BYTES: usize = 2 << 20;
/// A larger Bloom filter would cost more to send with each part than it saves.
const BLOOM_BYTES_MAX: usize = 64 << 10;
/// Pages that the scan reads between two attempts, at most.
const BACKOFF_PAGES_MAX: usize = 1_024;
/// A partial group takes about so many times its values when the grouping keeps it.
const GROUP_FACTOR: usize = 4;

/// A scan as a program.
struct Compiled {
    program: Bytes,
    width: usize,
    gives_groups: bool,
    /// The places of the filter's conjuncts that are left to the gateway.
    residual: Vec<usize>,
}

struct Answer {
    offer: Offer,
    batches: VecDeque<Batch>,
    /// Rows that passed the program's filters, and were reduced to others.
    reduced: usize,
    compiled: Arc<Compiled>,
    memory: Account,
}

/// Dropped, its request is given up.
struct Part {
    range: KeyRange,
    /// Gives also its nanoseconds on a processor.
    task: Option<JoinHandle<(Option<Answer>, u64)>>,
}

impl Drop for Part {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

/// What [`Pushdown::next`] came to.
pub(crate) enum Next {
    /// Rows, or partial groups; never none.
    Batch(Batch),
    /// The scan goes on, with this range first.
    Scan(Option<KeyRange>),
}

/// See the module.
#[derive(Default)]
pub(crate) struct Pushdown {
    /// Only the first rows of the scan may be wanted.
    ends_early: bool,
    /// What the operator above the scan would take.
    output: Output,
    /// That operator has said what it would take.
    pub has_output: bool,
    compiled: Option<Arc<Compiled>>,
    /// Together they are one range.
    parts: VecDeque<Part>,
    /// Of the last part, while its batches are given.
    current: Option<Answer>,
    /// Pages until the next attempt, and how many they were the last time.
    wait: usize,
    backoff: usize,
    /// Rows that the shards saw since the last failure.
    streak: usize,
    /// Rows that the shards saw, and how many fewer they gave for those that passed.
    pub read: u64,
    pub reduced: u64,
}

fn conjuncts(scan: &Scan) -> &[Expr] {
    match &scan.filter {
        Some(Expr { kind: Kind::And(items), .. }) => items,
        filter => filter.as_slice(),
    }
}

impl Compiled {
    /// `None`: the shards could spare the gateway nothing.
    fn of(scan: &Scan, keys: &[(usize, Bloom)], pushdown: &Pushdown, x: &Exec<'_>) -> Option<Compiled> {
        let keys = keys.iter().filter(|(_, set)| set.bytes() <= BLOOM_BYTES_MAX);
        let mut filters = Vec::from_iter(keys.map(|(slot, set)| pushdown::Expr::Among(*slot, set.clone())));
        let mut residual = Vec::new();
        for (at, conjunct) in conjuncts(scan).iter().enumerate() {
            match translate::expr(conjunct, &x.cx()) {
                Some(filter) => filters.push(filter),
                None => residual.push(at),
            }
        }
        let output = if residual.is_empty() { pushdown.output.clone() } else { Output::Rows };
        let narrows =
            !pushdown.ends_early && !scan.covering && 2 * scan.columns.len() <= scan.table.columns.len();
        if filters.is_empty() && output == Output::Rows && !narrows {
            return None;
        }
        let gives_groups = matches!(output, Output::Groups(..));
        let program = Program { columns: scan.reader.places()?, filters, output };
        x.txn.has_version(program.since()).then_some(())?;
        Some(Compiled { program: program.encode()?, width: program.width(), gives_groups, residual })
    }

    /// The request for a part, and the decoding of its answer. Groups come as one batch.
    fn ask(
        self: Arc<Self>,
        range: &KeyRange,
        bytes_max: usize,
        x: &Exec<'_>,
    ) -> impl Future<Output = Option<Answer>> + use<> {
        let (request, mut memory) =
            (x.txn.compute(range.clone(), self.program.clone()), x.activity.account());
        async move {
            let mut offer = request.await?;
            let output = std::mem::take(&mut offer.computed.output);
            let (passed, mut left, mut values) = split_answer(&output)?;
            let reduced = passed.checked_sub(left)?;
            memory
                .grow(
                    Some(left * self.width.max(1) * size_of::<Datum>() + 2 * values.len())
                        .filter(|bytes| *bytes <= bytes_max)?,
                )
                .ok()?;
            let rows_max = if self.gives_groups {
                left
            } else {
                left.div_ceil(values.len() / BATCH_BYTES + 1).min(BATCH_ROWS)
            };
            let mut batches = VecDeque::new();
            while let rows @ 1.. = left.min(rows_max) {
                let mut columns = Vec::from_iter((0..self.width).map(|_| Vec::with_capacity(rows)));
                for _ in 0..rows {
                    for column in &mut columns {
                        column.push(decode_value(&mut values).ok()?);
                    }
                }
                batches.push_back(Batch::from_columns(columns, rows));
                left -= rows;
            }
            Some(Answer { offer, batches, reduced, compiled: self, memory })
        }
    }
}

impl Pushdown {
    pub fn new(ends_early: bool) -> Box<Pushdown> {
        Box::new(Pushdown { ends_early, ..Pushdown::default() })
    }

    /// Takes the rest of a range, or gives it back for another page.
    pub fn take(&mut self, range: KeyRange) -> Option<KeyRange> {
        self.wait = self.wait.saturating_sub(1);
        if self.wait > 0 {
            return Some(range);
        }
        self.parts.push_back(Part { range, task: None });
        None
    }

    /// From the next part on, the scan may give this in place of rows.
    pub fn set_output(&mut self, output: Output) {
        self.has_output = true;
        if self.output != output {
            (self.output, self.compiled, self.wait, self.backoff) = (output, None, 0, 0);
            self.parts.iter_mut().filter_map(|part| part.task.take()).for_each(|task| task.abort());
        }
    }

    /// Was the scan's last batch one of partial groups?
    pub fn gave_groups(&self) -> bool {
        self.current.as_ref().is_some_and(|answer| answer.compiled.gives_groups)
    }

    /// `keys`: Bloom filters of joins, by slot.
    pub async fn next(
        &mut self,
        scan: &Scan,
        keys: &[(usize, Bloom)],
        x: &mut Exec<'_>,
    ) -> Result<Next, Error> {
        loop {
            while let Some(answer) = &mut self.current
                && let Some(mut batch) = answer.batches.pop_front()
            {
                if !answer.compiled.residual.is_empty() {
                    let (residual, cx) =
                        (answer.compiled.residual.iter().map(|at| &conjuncts(scan)[*at]), x.cx());
                    let passes =
                        (0..batch.len()).map(|r| all_hold(residual.clone(), RowRef::Batch(&batch, r), &cx));
                    let passes = passes.collect::<Result<Vec<_>, _>>()?;
                    batch.retain(&passes);
                }
                if !batch.is_empty() {
                    return Ok(Next::Batch(batch));
                }
            }
            self.current = None;
            let Some((first, last)) = self.parts.front().zip(self.parts.back()) else {
                return Ok(Next::Scan(None));
            };
            let (rest, end) = (KeyRange::new(&*first.range.start, &*last.range.end), first.range.end.clone());
            let columns = columns_at(scan, &rest.start, x);
            x.pause(BATCH_WORK).await?;
            match self.first_answer(scan, keys, x).await {
                Some(answer)
                    if answer.compiled.gives_groups
                        && answer.memory.held() * GROUP_FACTOR > x.work_bytes() =>
                {
                    self.set_output(Output::Rows)
                }
                Some(answer) if x.txn.accept(&answer.offer, columns).await.map_err(kv_error)? => {
                    self.advance(answer, end)
                }
                _ => {
                    self.parts.clear();
                    let was_worth_it = std::mem::take(&mut self.streak) >= BATCH_ROWS;
                    self.backoff =
                        if was_worth_it { 1 } else { (2 * self.backoff).clamp(1, BACKOFF_PAGES_MAX) };
                    self.wait = self.backoff;
                    return Ok(Next::Scan(Some(rest)));
                }
            }
        }
    }

    /// Starts the parts whose turn it is, and waits for the first.
    async fn first_answer(
        &mut self,
        scan: &Scan,
        keys: &[(usize, Bloom)],
        x: &mut Exec<'_>,
    ) -> Option<Answer> {
        if self.compiled.is_none() {
            self.compiled = Compiled::of(scan, keys, self, x).map(Arc::new);
        }
        let (compiled, db) = (self.compiled.clone()?, Database::shared(x.catalog.names()?));
        let bytes = x.state.memory.budget().share() / 4;
        let earned = if self.ends_early {
            0
        } else {
            self.streak / RAMP / x.eval.settings.pushdown_after_rows.max(1) as usize
        };
        let most = (db.processors().count() * AHEAD.0).min(bytes / PART_BYTES).clamp(1, AHEAD.1);
        let ahead = most.min(1 + earned);
        if ahead.min(self.parts.len()) > 1 {
            for part in self.parts.iter_mut().take(ahead).filter(|part| part.task.is_none()) {
                let (db, answer) = (db.clone(), compiled.clone().ask(&part.range, bytes / most, x));
                let answer = isochrone_base::trace::inherit(answer);
                part.task =
                    Some(tokio::spawn(async move { db.processors().help(&*db.env().clock, answer).await }));
            }
        }
        let part = self.parts.front_mut()?;
        let Some(task) = &mut part.task else { return compiled.ask(&part.range, bytes / most, x).await };
        let done = task.await;
        part.task = None;
        let (answer, ran_ns) = match done {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            done => done.ok()?,
        };
        x.activity.add_processor_time(ran_ns);
        answer
    }

    /// Replaces the first part, which ends at `end`, by what its answer has left of it.
    fn advance(&mut self, mut answer: Answer, mut end: Vec<u8>) {
        self.parts.pop_front();
        for start in answer.offer.computed.cuts.drain(..).rev() {
            let range = KeyRange { end: std::mem::replace(&mut end, start.clone()), start };
            self.parts.push_front(Part { range, task: None });
        }
        self.read += u64::from(answer.offer.computed.rows);
        self.reduced += answer.reduced as u64;
        self.streak += answer.offer.computed.rows as usize;
        self.current = Some(answer);
    }
}
