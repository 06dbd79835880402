//! Reads a long scan through a program, which the shard runs over vectors of its stored rows (ADR 26).
//!
//! Failure: without an answer, whatever the reason, the scan reads the rows itself. It then waits, or meets the
//! error. The next attempt comes after 1, 2, 4 .. pages.

pub(crate) mod translate;

use std::collections::VecDeque;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::Scan;
use isochrone_plan::scalar::eval::RowRef;
use isochrone_plan::scalar::filter::all_hold;
use isochrone_types::pushdown::{self, Bloom, Output, Program, split_answer};
use isochrone_types::row::decode_value;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::operators::group::fits_as_groups;
use crate::operators::scan::columns_at;
use crate::{BATCH_WORK, Exec};

/// A larger Bloom filter would cost more to send with each request than it saves.
const BLOOM_BYTES_MAX: usize = 64 << 10;
/// Pages that the scan reads between two attempts, at most.
const BACKOFF_PAGES_MAX: usize = 1_024;

/// A scan as a program.
struct Compiled {
    program: Bytes,
    width: usize,
    gives_groups: bool,
    /// The places of the filter's conjuncts that are left to the gateway.
    residual: Vec<usize>,
}

struct Answer {
    batches: VecDeque<Batch>,
    /// Rows that passed the program's filters, and were reduced to others.
    reduced: usize,
    gives_groups: bool,
    residual: Vec<usize>,
    memory: Account,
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
    compiled: Option<Compiled>,
    /// Of the last request, while its batches are given.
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
    fn of(
        scan: &Scan,
        keys: &[(usize, Bloom)],
        pushdown: &Pushdown,
        is_remote: bool,
        x: &Exec<'_>,
    ) -> Option<Compiled> {
        let keys = keys.iter().filter(|(_, set)| !is_remote || set.bytes() <= BLOOM_BYTES_MAX);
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

    /// Decodes an answer, unless it is too large. Groups come as one batch.
    fn decode(&self, output: &[u8], x: &Exec<'_>) -> Option<Answer> {
        let (passed, mut left, mut values) = split_answer(output)?;
        let reduced = passed.checked_sub(left)?;
        let mut memory = x.activity.account().limited_to(x.state.memory.share() / 4);
        memory.grow(left * self.width.max(1) * size_of::<Datum>() + 2 * values.len()).ok()?;
        let rows_max = match self.gives_groups {
            true => left,
            false => left.div_ceil(values.len() / BATCH_BYTES + 1).min(BATCH_ROWS),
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
        Some(Answer {
            batches,
            reduced,
            gives_groups: self.gives_groups,
            residual: self.residual.clone(),
            memory,
        })
    }
}

impl Pushdown {
    pub fn new(ends_early: bool) -> Box<Pushdown> {
        Box::new(Pushdown { ends_early, ..Pushdown::default() })
    }

    /// From the next request on, the scan may give this in place of rows.
    pub fn set_output(&mut self, output: Output) {
        self.has_output = true;
        if self.output != output {
            (self.output, self.compiled, self.wait, self.backoff) = (output, None, 0, 0);
        }
    }

    /// Was the scan's last batch one of partial groups?
    pub fn gave_groups(&self) -> bool {
        self.current.as_ref().is_some_and(|answer| answer.gives_groups)
    }

    /// The next rows or partial groups of the last answer; never an empty batch.
    pub fn next(&mut self, scan: &Scan, x: &Exec<'_>) -> Result<Option<Batch>, Error> {
        while let Some(answer) = &mut self.current
            && let Some(mut batch) = answer.batches.pop_front()
        {
            if !answer.residual.is_empty() {
                let (residual, cx) = (answer.residual.iter().map(|at| &conjuncts(scan)[*at]), x.cx());
                let passes =
                    (0..batch.len()).map(|r| all_hold(residual.clone(), RowRef::Batch(&batch, r), &cx));
                let passes = passes.collect::<Result<Vec<_>, _>>()?;
                batch.retain(&passes);
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
        self.current = None;
        Ok(None)
    }

    /// Has the shard read the first keys of a range, and gives where those end. `None`: the scan is to read a page.
    /// `keys`: Bloom filters of joins, by slot.
    pub async fn read(
        &mut self,
        scan: &Scan,
        range: &KeyRange,
        keys: &[(usize, Bloom)],
        x: &mut Exec<'_>,
    ) -> Result<Option<Key>, Error> {
        self.wait = self.wait.saturating_sub(1);
        while self.wait == 0 {
            x.pause(BATCH_WORK).await?;
            if self.compiled.is_none() {
                self.compiled = Compiled::of(scan, keys, self, x.txn.is_remote(&range.start), x);
            }
            let Some(compiled) = &self.compiled else { return Ok(self.back_off()) };
            let offer = x.txn.compute(range.clone(), compiled.program.clone()).await;
            let answer = offer.and_then(|offer| Some((compiled.decode(&offer.output, x)?, offer.covered)));
            let Some((answer, covered)) = answer else { return Ok(self.back_off()) };
            if answer.gives_groups && !fits_as_groups(answer.memory.held(), x) {
                self.set_output(Output::Rows);
                continue;
            }
            let columns = columns_at(scan, &range.start, x);
            if !x.txn.accept(&covered, columns).await.map_err(kv_error)? {
                return Ok(self.back_off());
            }
            self.read += covered.rows as u64;
            self.reduced += answer.reduced as u64;
            self.streak += covered.rows;
            self.current = Some(answer);
            return Ok(Some(covered.range.end));
        }
        Ok(None)
    }

    fn back_off(&mut self) -> Option<Key> {
        let was_worth_it = std::mem::take(&mut self.streak) >= BATCH_ROWS;
        self.backoff = if was_worth_it { 1 } else { (2 * self.backoff).clamp(1, BACKOFF_PAGES_MAX) };
        self.wait = self.backoff;
        None
    }
}
