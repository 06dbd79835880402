//! The operators from a scan upward, as far as each takes one batch at a time: how they hand the rest of the
//! scan to a gather, and how they are set up again for a part of it. See [`crate::parallel`].

use isochrone_base::KeyRange;
use isochrone_kv::BoxFuture;
use isochrone_plan::batch::Batch;
use isochrone_plan::node::{Node, NodeOp};
use isochrone_types::Error;
use isochrone_types::pushdown::Output;

use super::{Op, Run};
use crate::Exec;
use crate::operators::append::AppendRun;
use crate::operators::scan::ScanRun;
use crate::parallel::fragment::is_stage;
use crate::parallel::gather::{Gather, Rest};
use crate::parallel::{Assignment, Tables};

impl Op {
    /// For one part of the scan below a node.
    pub fn for_part(node: &Node, tables: &Tables, part: &Assignment) -> Op {
        let mut op = Op::new(node);
        op.assign(node, tables, part);
        op
    }

    /// For the keys of a scan that lie in a range.
    pub fn for_window(scan: &Node, range: KeyRange) -> Op {
        let mut op = Op::new(scan);
        op.driver().into_iter().zip([range]).for_each(|(run, range)| run.limit_to(range, usize::MAX));
        op
    }

    fn assign(&mut self, node: &Node, tables: &Tables, part: &Assignment) {
        self.is_part = true;
        match (&mut self.run, &node.op) {
            (Run::Scan(run), _) => return run.limit_to(part.range.clone(), part.rows_max),
            (Run::Append(run), NodeOp::Append(append)) => {
                let member = append.members.get(part.member).map(|member| Op::for_part(member, tables, part));
                return member.into_iter().for_each(|op| **run = AppendRun::of_member(part.member, op));
            }
            (Run::Join(run), _) => run.share(tables.get(&node.id).cloned()),
            _ => {}
        }
        if let Some(input) = self.input() {
            input.assign(node.inputs()[0], tables, part);
        }
    }

    /// The operator whose batches it takes one by one.
    fn input(&mut self) -> Option<&mut Op> {
        match &mut self.run {
            _ if self.gather.is_some() => None,
            Run::Input(op) | Run::Compute(op, _) => Some(op),
            Run::Join(run) => Some(&mut run.left),
            Run::Lookup(run) => Some(&mut run.left),
            Run::Append(run) => run.source(),
            Run::Aggregate(run) => Some(&mut run.segments.input),
            Run::Distinct(run) => Some(&mut run.segments.input),
            Run::Sort(run) => Some(&mut run.segments.input),
            _ => None,
        }
    }

    /// The scan at the bottom of those, unless a gather has taken its place.
    pub fn driver(&mut self) -> Option<&mut ScanRun> {
        if !matches!(self.run, Run::Scan(_)) {
            return self.input()?.driver();
        }
        match &mut self.run {
            Run::Scan(run) if self.gather.is_none() => Some(run),
            _ => None,
        }
    }

    /// Gives up the ranges that its scan has left, and the right sides of its joins.
    pub fn hand_over<'n>(&mut self, node: &'n Node, member: usize, rest: &mut Rest<'n>) {
        match (&mut self.run, &node.op) {
            (Run::Scan(run), _) => {
                (rest.ends_early, rest.read) = (run.ends_early(), run.rows_read());
                return rest.ranges.extend(run.take_ranges().into_iter().map(|range| (member, range)));
            }
            (Run::Append(run), NodeOp::Append(append)) => {
                let Some((member, mut op, later)) = run.take_rest() else { return };
                rest.members.extend(later.map(|member| (member, &append.members[member])));
                return op.hand_over(&append.members[member], member, rest);
            }
            (Run::Join(run), _) => rest.tables.extend(run.table().map(|table| (node.id, table))),
            _ => {}
        }
        if let Some(input) = self.input() {
            input.hand_over(node.inputs()[0], member, rest);
        }
    }

    /// Its own rows have ended. Gives the next batch of its gather. The highest operator that workers can run has
    /// that (PQ1).
    pub(super) fn gather<'a>(
        &'a mut self,
        consumer: Option<&'a Node>,
        node: &'a Node,
        x: &'a mut Exec<'_>,
    ) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
        Box::pin(async move {
            if self.driver().is_some_and(|scan| scan.has_handed_over())
                && !consumer.is_some_and(|consumer| is_stage(consumer, x))
            {
                let mut rest = Rest::default();
                self.hand_over(node, 0, &mut rest);
                self.gather = Some(Gather::begin(rest, node, consumer, x).await?);
            }
            match &mut self.gather {
                Some(gather) => gather.next(node, x).await,
                None => Ok(None),
            }
        })
    }

    /// Was its last batch one of partial groups?
    pub fn gave_groups(&mut self) -> bool {
        match &self.gather {
            Some(gather) => gather.gave_groups(),
            None => self.pushdown().is_some_and(|scan| scan.gave_groups()),
        }
    }

    /// From now on it gives no partial groups.
    pub fn give_only_rows(&mut self) {
        self.gather.iter_mut().for_each(|gather| gather.give_only_rows());
        self.pushdown().into_iter().for_each(|scan| scan.set_output(Output::Rows));
    }
}
