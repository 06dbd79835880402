//! `inline_with`: a WITH query is put where it is read, so that conditions and limits reach its tables.
//!
//! As in PostgreSQL, it must be read once or be NOT MATERIALIZED, and have no side effects. Where it would run
//! for each row of something else, it must also give its rows without sorting or grouping them.

use super::Root;
use crate::bind::CteDef;
use crate::expr::Expr;
use crate::rel::Rel;

/// A query of more operators stays shared. This bounds the growth of a chain of WITH queries.
const OPERATORS_MAX: usize = 100;
/// So many operators on top of each other take the stack of one join.
const OPERATORS_PER_JOIN: usize = 4;

struct Inliner<'c> {
    ctes: &'c mut [CteDef],
    operators_max: usize,
}

/// Gives how much deeper the statement may have become, in joins.
pub(super) fn inline(ctes: &mut [CteDef], roots: &mut [Root]) -> usize {
    let mut inliner = Inliner { ctes, operators_max: 0 };
    for id in 0..inliner.ctes.len() {
        let mut rel = inliner.ctes[id].rel.take();
        inliner.rel(&mut rel, false);
        let cte = &mut inliner.ctes[id];
        let is_shared = cte.materialized.unwrap_or(cte.readers > 1)
            || !rel.is_pure()
            || rel.count(&|_| true) > OPERATORS_MAX
            || rel.count(&|r| matches!(r, Rel::Recursive { .. })) > 0;
        (cte.rel, cte.is_inlined) = (rel, !is_shared);
    }
    for root in roots {
        inliner.rel(root.rel, false);
        root.exprs.iter_mut().for_each(|e| inliner.expr(e));
    }
    inliner.operators_max / OPERATORS_PER_JOIN
}

/// The subqueries of its expressions do not count: they run once, or for each row in any case.
fn streams(rel: &Rel) -> bool {
    use Rel::{Filter, Join, Limit, Project, Table};
    // A security barrier is a limit without a count.
    let mut all = matches!(
        rel,
        Table { .. } | Filter { .. } | Project { .. } | Join { .. } | Limit { limit: None, offset: None, .. }
    );
    rel.inputs(&mut |input| all = all && streams(input));
    all
}

impl Inliner<'_> {
    fn expr(&mut self, e: &mut Expr) {
        e.subs_mut(&mut |sub| {
            let is_correlated = !sub.rel.free().is_empty();
            self.rel(&mut sub.rel, is_correlated)
        });
    }

    /// `repeated`: it may run many times.
    fn rel(&mut self, rel: &mut Rel, repeated: bool) {
        rel.exprs_mut(&mut |e| self.expr(e));
        match rel {
            Rel::Cte { id, cols, .. } => {
                let cte = &mut self.ctes[*id];
                cte.is_inlined = cte.is_inlined && (!repeated || streams(&cte.rel));
                if cte.is_inlined {
                    self.operators_max = self.operators_max.max(cte.rel.count(&|_| true));
                    let exprs =
                        cols.iter().zip(&cte.out).map(|(c, o)| (*c, Expr::col(o.col, o.ty))).collect();
                    *rel = Rel::Project { input: Box::new(cte.rel.clone()), exprs };
                }
            }
            Rel::Lateral { left, right, .. } | Rel::Recursive { left, right, .. } => {
                self.rel(left, repeated);
                self.rel(right, true);
            }
            _ => rel.inputs_mut(&mut |input| self.rel(input, repeated)),
        }
    }
}
