//! Conditions with subqueries run as early in a join as their columns allow.
//!
//! One that reads a single inner relation filters that relation, above its security barrier if it has one.
//! Any other runs after the first join that has its columns and gives fewer rows than the whole.

use isochrone_types::Error;

use super::flatten::{Item, Origin};
use super::search::{Path, Search};
use crate::expr::{ColId, Expr, Kind};
use crate::node::Node;
use crate::physical::hoist::calls::without_constant_calls;
use crate::rel::JoinKind;

/// May it run for rows that a join will drop? A routine may not, as the join may end its recursion.
fn may_run_early(condition: &Expr) -> bool {
    let calls = |e: &Expr| matches!(&e.kind, Kind::Call(f, _) if f.needs_session());
    condition.any(&|e| matches!(e.kind, Kind::Sub(_)))
        && !condition.is_volatile()
        && !condition.any(&|e| matches!(&e.kind, Kind::Sub(sub) if !sub.rel.is_pure()))
        && !without_constant_calls(condition).any(&calls)
}

/// Takes from `late` what can run before the last join. Gives those of them that no single item gets.
/// Without `reorders`, only left joins are passed.
pub(super) fn distribute(
    late: &mut Vec<Expr>,
    items: &mut [Item],
    plain: &[Expr],
    reorders: bool,
) -> Vec<Expr> {
    let outputs: Vec<Vec<ColId>> = items.iter().map(|item| item.rel.output()).collect();
    // Left joins drop no rows, so anything runs no more often before them than after them.
    let keeps_rows = items[1..].iter().all(|item| item.kind == JoinKind::Left)
        && !outputs[1..].iter().any(|cols| plain.iter().any(|p| p.refers_to(cols)));
    // A condition that stays may be the guard of a later one on the same item.
    let (mut is_guarded, mut shared) = (vec![false; items.len()], Vec::new());
    for condition in std::mem::take(late) {
        let is_read = |n: &usize| items[*n].origin != Origin::Subquery && condition.refers_to(&outputs[*n]);
        let read = Vec::from_iter((0..items.len()).filter(is_read));
        let is_free = !read.iter().any(|n| is_guarded[*n]);
        let is_harmless = keeps_rows && read == [0] && condition.has_subquery() && !condition.is_volatile();
        let moves = is_free && (is_harmless || reorders && may_run_early(&condition));
        match read[..] {
            [n] if moves && items[n].kind == JoinKind::Inner && items[n].origin == Origin::From => {
                items[n].later.push(condition);
                continue;
            }
            [_, ..] if moves => shared.push(condition),
            _ => late.push(condition),
        }
        read.into_iter().for_each(|n| is_guarded[n] = true);
    }
    shared
}

impl Search<'_, '_, '_> {
    /// Filters the rows of a join by those of [`Search::waiting`] that are due.
    pub(super) fn filter_early(&mut self, node: Node, path: &Path) -> Result<Node, Error> {
        if self.waiting.is_empty() || path.rows >= self.graph.rows(self.graph.all()) {
            return Ok(node);
        }
        let graph = &self.graph;
        let due = self.waiting.extract_if(.., |p| graph.set_of(p) & !path.set == 0).collect();
        self.planner.filter(node, due)
    }
}
