//! Finds the nodes whose rows have side effects, such as locks. The executor computes those only on demand.

use isochrone_catalog::waiting::WaitingCall::{Size, TriggerDepth, UserName};
use isochrone_types::Volatility;

use crate::expr::{Expr, Kind};
use crate::node::{ApplyItem, Intake, Node, NodeOp};
use crate::physical::build::Planner;
use crate::rel::SetOpKind;

fn is_effect(e: &Expr) -> bool {
    match &e.kind {
        Kind::Call(f, _) => matches!(f.name(), "pg_notify" | "set_config"),
        kind => matches!(kind, Kind::NextVal(_)),
    }
}

impl Planner<'_, '_> {
    /// See [`Node::has_effects`].
    pub(crate) fn has_effects(&self, node: &Node) -> bool {
        let mut found = match &node.op {
            NodeOp::Lock { .. } => true,
            NodeOp::Cte { id, .. } => self.ctes[*id].as_ref().is_some_and(|source| source.has_effects),
            _ => node.inputs().iter().any(|input| input.has_effects),
        };
        for item in node.items() {
            item.leaves(&mut |leaf| {
                found |= match leaf {
                    ApplyItem::Sub { sub, .. } => self.subs[*sub].node.has_effects,
                    ApplyItem::Routine(call, ..) => call.routine.volatility == Volatility::Volatile,
                    ApplyItem::Waiting { call, .. } => {
                        !matches!(call, Size(_) | TriggerDepth | UserName { .. })
                    }
                    ApplyItem::SetVal { .. } | ApplyItem::Branches(..) => true,
                }
            });
        }
        node.exprs(&mut |e| found = found || e.any(&is_effect));
        found
    }

    /// See [`Node::intake`].
    pub(crate) fn intake(&self, node: &Node) -> Intake {
        if !self.binder.calls.may_take_records() {
            return Intake::None;
        }
        let (takes, mut takes_all) = (|sub: usize| self.subs[sub].node.intake != Intake::None, false);
        let mut own = Intake::None;
        for item in node.items() {
            item.leaves(&mut |leaf| match leaf {
                ApplyItem::Sub { sub, .. } => takes_all |= takes(*sub),
                ApplyItem::Routine(call, ..) if call.routine.volatility == Volatility::Volatile => {
                    own = Intake::OnDemand
                }
                _ => {}
            });
        }
        node.exprs(&mut |e| takes_all |= e.any(&|e| matches!(e.kind, Kind::SubValue(n, ..) if takes(n))));
        let below = node.inputs().iter().map(|input| input.intake).fold(own, Ord::max);
        match &node.op {
            _ if takes_all => Intake::Ahead,
            NodeOp::Function { .. } if own != Intake::None => Intake::Ahead,
            NodeOp::Function { calls, .. } if calls.iter().any(|call| call.consumes) => Intake::OnDemand,
            NodeOp::Cte { id, .. } => self.ctes[*id].as_ref().map_or(Intake::None, |source| source.intake),
            NodeOp::SetOp { op: SetOpKind::Union, all: true, merge, .. } if merge.is_empty() => below,
            NodeOp::Filter { .. }
            | NodeOp::Project { .. }
            | NodeOp::Apply { .. }
            | NodeOp::Values { .. }
            | NodeOp::OneTimeFilter { .. }
            | NodeOp::Limit { .. } => below,
            _ if below == Intake::None => below,
            _ => Intake::Ahead,
        }
    }
}
