//! Reads the members of a hierarchy, one after the other or merged in an order.
//!
//! Each opening prunes anew, with the values of parameters, stable functions, subqueries and outer rows. It
//! makes operators only for the members that remain.

use std::collections::VecDeque;

use isochrone_base::memory::Account;
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::hierarchy::Append;
use isochrone_plan::node::Node;
use isochrone_plan::scalar::eval::{RowRef, eval, eval_batch};
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::ops::Op;
use crate::operators::sorter::{SortKey, compare_rows};

/// The rows that the first batches of all members of a merge have together, about.
const FIRST_ROWS_MAX: usize = 16 * BATCH_ROWS;

/// A member that is being read.
struct Input {
    member: usize,
    op: Op,
    /// In a merge: its last batch, with the keys as further columns, and its next row.
    batch: Batch,
    row: usize,
    memory: Option<Account>,
}

impl Input {
    fn new(member: usize, op: Op) -> Box<Input> {
        Box::new(Input { member, op, batch: Batch::default(), row: 0, memory: None })
    }
}

/// An append in progress.
#[derive(Default)]
pub(crate) struct AppendRun {
    /// The members that are yet to be opened, the next one last.
    unopened: Option<Vec<usize>>,
    /// The member whose next batch is needed.
    current: Option<Box<Input>>,
    /// In a merge: the other members, in the order of their next rows.
    waiting: VecDeque<Box<Input>>,
}

impl AppendRun {
    /// One that reads only this member, with this operator.
    pub fn of_member(member: usize, op: Op) -> AppendRun {
        AppendRun {
            unopened: Some(Vec::new()),
            current: Some(Input::new(member, op)),
            waiting: VecDeque::new(),
        }
    }

    /// Gives up the member that it is reading, and the numbers of those that would follow.
    pub fn take_rest(&mut self) -> Option<(usize, Op, impl Iterator<Item = usize> + use<>)> {
        let current = self.current.take()?;
        Some((current.member, current.op, self.unopened.replace(Vec::new())?.into_iter().rev()))
    }

    /// The operator that has given the last batch, unless the members are merged.
    pub fn source(&mut self) -> Option<&mut Op> {
        self.current.as_mut().filter(|input| input.batch.is_empty()).map(|input| &mut input.op)
    }

    /// `wanted`: so many rows may be enough.
    pub async fn next(
        &mut self,
        node: &Node,
        append: &Append,
        wanted: Option<usize>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let unopened = self.unopened.get_or_insert_with(|| {
            // An operand that fails rules out nothing, and fails again where a row needs it.
            let mut kept = append.selection.select(&|e| eval(e, RowRef::NONE, &x.cx()).ok(), x.eval.settings);
            if !append.reverse {
                kept.reverse();
            }
            kept
        });
        let share = if append.merge.is_empty() { usize::MAX } else { FIRST_ROWS_MAX / unopened.len().max(1) };
        let width = append.members[0].cols.len();
        let keys = append.merge.iter().zip(width..);
        let keys =
            Vec::from_iter(keys.map(|(k, slot)| SortKey { slot, desc: k.desc, nulls_first: k.nulls_first }));
        while let Some(mut input) = self.next_input(append, wanted.map(|rows| rows.min(share))) {
            let Some(mut batch) = input.op.next_for(Some(node), &append.members[input.member], x).await?
            else {
                if input.op.driver().is_some_and(|scan| scan.is_stopped()) {
                    self.current = Some(input);
                    return Ok(None);
                }
                continue;
            };
            if keys.is_empty() {
                self.current = Some(input);
                return Ok(Some(batch));
            }
            for key in &append.merge {
                batch.push_column(eval_batch(&key.expr, &batch, &x.cx())?);
            }
            input.memory.get_or_insert_with(|| x.activity.account()).set(batch.memory_bytes())?;
            (input.batch, input.row) = (batch, 0);
            self.enqueue(input, &keys);
        }
        Ok(Some(self.merged(width, &keys)).filter(|batch| !batch.is_empty()))
    }

    fn next_input(&mut self, append: &Append, wanted: Option<usize>) -> Option<Box<Input>> {
        self.current.take().or_else(|| {
            let member = self.unopened.as_mut()?.pop()?;
            let mut op = Op::new(&append.members[member]);
            wanted.into_iter().for_each(|rows| op.want(&append.members[member], rows));
            Some(Input::new(member, op))
        })
    }

    fn enqueue(&mut self, input: Box<Input>, keys: &[SortKey]) {
        let at = self.waiting.partition_point(|other| {
            let order = compare_rows(keys, (&other.batch, other.row), (&input.batch, input.row));
            order.then(other.member.cmp(&input.member)).is_lt()
        });
        self.waiting.insert(at, input);
    }

    /// The next rows of a merge, up to the end of one member's batch.
    fn merged(&mut self, width: usize, keys: &[SortKey]) -> Batch {
        let (mut out, mut bytes) = (Batch::empty(width), 0);
        while out.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(mut input) = self.waiting.pop_front()
        {
            out.push_row(input.batch.take_row(input.row).inspect(|value| bytes += Datum::extent(value)));
            input.row += 1;
            if input.row == input.batch.len() {
                self.current = Some(input);
                break;
            }
            self.enqueue(input, keys);
        }
        out
    }
}
