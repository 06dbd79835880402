//! Scans of vector indexes, which give rows in about the order of their distance from a value.

use isochrone_catalog::vector_index::VectorIndex;
use isochrone_types::Error;
use isochrone_types::planner::Method;

use super::spans::Keys;
use super::{Access, Index, TableRef};
use crate::costs::cost::{self, Cost};
use crate::expr::Expr;
use crate::node::{Nearest, Node, NodeOp};
use crate::physical::build::Planner;
use crate::physical::goal::Goal;

/// The value that a distance is taken from, if the index orders by that distance.
fn origin<'e>(t: &TableRef, index: &Index, distance: &'e Expr) -> Option<&'e Expr> {
    let stored = VectorIndex::of(&t.table, &t.table.indexes[index.number.checked_sub(1)?])?;
    let [a, b] = distance.distance_operands().filter(|(metric, _)| *metric == stored.space.metric)?.1;
    let mut sides = [(a, b), (b, a)].into_iter();
    sides.find(|(key, to)| key.is_same(&index.keys[0].expr) && to.is_row_constant()).map(|(_, to)| to)
}

impl Planner<'_, '_> {
    /// `None`: the goal needs an exact order, or no index gives its first key.
    pub(super) fn plan_nearest(
        &mut self,
        t: &TableRef,
        conditions: &[&Expr],
        goal: &Goal,
    ) -> Result<Option<Node>, Error> {
        let Some(key) = goal.order.first().filter(|_| goal.is_approximate) else { return Ok(None) };
        let usable = t.indexes.iter().filter_map(|index| {
            let to = origin(t, index, &key.expr)?;
            let has_rows = index.predicate.as_ref().is_none_or(|p| self.estimates.implies(conditions, p));
            has_rows.then(|| (index, to, self.estimates.all(index.predicate.iter(), &t.cols)))
        });
        let Some((index, to, part)) = super::cheapest(usable, |way| way.2) else { return Ok(None) };
        self.estimates.has_choice.set(true);
        let (total, prices) = (self.estimates.rows(&t.table), self.estimates.prices);
        let found = (total * part).max(1.0);
        let mut access = Access::new(index, Keys { found, ..Keys::default() });
        access.rows = (total * self.estimates.all(conditions.iter().copied(), &t.cols)).min(found).max(1.0);
        access.order = self.order(&goal.order[..1], access.rows);
        access.latency = 2.0 * prices.round_trip;
        // Both the number of lists and their length grow with the square root of the rows.
        let first_lists = Cost::of(prices.point + prices.range + found.sqrt()).blocking();
        access.work =
            first_lists.plus(found * (cost::ENTRY + prices.fetch)).penalized(self.penalty(Method::IndexScan));
        let (mut scan, cols, _) = self.scan(t, &access, conditions, &[])?;
        scan.nearest =
            Some(Box::new(Nearest { to: self.physical(to.clone(), &[])?, distance: key.expr.clone() }));
        let id = scan.id;
        let node = self.node(NodeOp::Scan(Box::new(scan)), cols, access.rows, access.cost());
        Ok(Some(Node { id, order: access.order, ..node }))
    }
}
