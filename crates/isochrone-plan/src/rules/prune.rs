//! `drop_columns` and `drop_joins`: one walk from the top notes the columns that are used, and removes what
//! only makes others. Scans decode no column that it has not noted.

use std::collections::BTreeSet;

use isochrone_catalog::descriptor::IndexState;
use isochrone_types::Datum;
use isochrone_types::planner::{PlannerSettings, Rule};

use crate::expr::{ColId, Expr, Kind, SubKind};
use crate::rel::{JoinKind, LockedTable, Rel, SetOpKind};
use crate::writes::references::alike;

pub(super) struct Pruner {
    pub settings: PlannerSettings,
    pub used: BTreeSet<ColId>,
}

impl Pruner {
    pub fn expr(&mut self, e: &mut Expr) {
        match &mut e.kind {
            Kind::Col(c) => self.used.extend([*c]),
            Kind::Sub(sub) => {
                if !matches!(sub.kind, SubKind::Exists) {
                    self.used.extend(&sub.cols);
                }
                self.rel(&mut sub.rel);
            }
            _ => {}
        }
        e.children_mut(&mut |operand| self.expr(operand));
    }

    /// All that reads its rows has been walked.
    pub fn rel(&mut self, rel: &mut Rel) {
        while let Some(left) = self.without_join(rel) {
            *rel = left;
        }
        if self.settings.applies(Rule::DropColumns) {
            self.drop_columns(rel);
        }
        rel.exprs_mut(&mut |e| self.expr(e));
        match rel {
            Rel::Distinct { on, .. } => self.used.extend(&*on),
            Rel::SetOp { left_cols, right_cols, .. } => {
                self.used.extend(left_cols.iter().chain(&*right_cols))
            }
            Rel::Recursive { sides, .. } => self.used.extend(sides.iter().flatten()),
            Rel::Lock { locking, .. } => {
                for LockedTable { table, cols, .. } in &locking.tables {
                    let key = table.primary.columns.iter().filter_map(|(id, _)| table.position(*id));
                    let location = crate::hierarchy::location_columns(table).into_iter().flatten();
                    self.used.extend(key.chain(location).map(|at| cols[at]));
                }
            }
            Rel::Lateral { left, right, .. } => {
                return [right, left].into_iter().for_each(|side| self.rel(side));
            }
            _ => {}
        }
        rel.inputs_mut(&mut |input| self.rel(input));
    }

    fn drop_columns(&self, rel: &mut Rel) {
        match rel {
            Rel::Project { exprs, .. } => exprs.retain(|(c, e)| self.used.contains(c) || e.is_volatile()),
            Rel::Aggregate { keys, aggregates, .. } if !keys.is_empty() => {
                aggregates.retain(|(c, a)| self.used.contains(c) || a.exprs().any(Expr::is_volatile))
            }
            Rel::SetOp { op: SetOpKind::Union, all: true, left_cols, right_cols, cols, .. } => {
                let kept = Vec::from_iter((0..cols.len()).filter(|at| self.used.contains(&cols[*at])));
                for list in [left_cols, right_cols, cols] {
                    *list = kept.iter().map(|at| list[*at]).collect();
                }
            }
            _ => {}
        }
    }

    /// The left side of a left join that finds one row at most, of which nothing is used.
    fn without_join(&self, rel: &mut Rel) -> Option<Rel> {
        let (Rel::Join { kind: JoinKind::Left, left, right, on }
        | Rel::Lateral { kind: JoinKind::Left, left, right, on }) = rel
        else {
            return None;
        };
        let cols = right.output();
        let is_needless = self.settings.applies(Rule::DropJoins)
            && !cols.iter().any(|c| self.used.contains(c))
            && is_unique(right, fixed(on, &cols).collect())
            && !on.iter().any(Expr::is_volatile)
            && right.is_pure();
        is_needless.then(|| left.take())
    }
}

/// Those of `cols` that the conditions equate with something from elsewhere.
fn fixed(conditions: &[Expr], cols: &[ColId]) -> impl Iterator<Item = ColId> {
    let pairs = conditions.iter().filter_map(|p| p.equated(cols));
    pairs.filter(|(own, other)| alike(own.ty, other.ty)).filter_map(|(own, _)| own.as_column())
}

/// Has it one row at most for given values of these columns, none of them NULL?
fn is_unique(rel: &Rel, mut given: Vec<ColId>) -> bool {
    match rel {
        Rel::Table { table, cols, .. } if crate::hierarchy::keeps_constraints(table) => {
            let indexes = table.indexes.iter().filter(|i| i.state == IndexState::Public && i.is_plain());
            let is_given = |id: u32| table.position(id).is_some_and(|at| given.contains(&cols[at]));
            let mut keys = indexes.filter(|i| i.is_always_unique()).chain([&table.primary]);
            keys.any(|key| key.columns.iter().all(|(id, _)| is_given(*id)))
        }
        Rel::Filter { input, predicates } => {
            given.extend(fixed(predicates, &input.output()));
            is_unique(input, given)
        }
        Rel::Project { input, exprs } => {
            let sources = exprs.iter().filter(|(c, _)| given.contains(c)).filter_map(|(_, e)| e.as_column());
            is_unique(input, sources.collect())
        }
        Rel::Aggregate { keys, sets, .. } => sets.is_empty() && keys.iter().all(|(c, _)| given.contains(c)),
        Rel::Distinct { on, .. } => on.iter().all(|c| given.contains(c)),
        Rel::Limit { limit: Some(Expr { kind: Kind::Const(Datum::Int8(1)), .. }), ties, .. } => {
            ties.is_empty()
        }
        Rel::Limit { input, .. } | Rel::Sort { input, .. } => is_unique(input, given),
        _ => false,
    }
}
