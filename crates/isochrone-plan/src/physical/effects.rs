//! Finds the nodes whose rows have side effects, such as locks. The executor computes those only on demand.

use isochrone_catalog::waiting::WaitingCall::{Size, TriggerDepth, UserName};
use isochrone_types::Volatility;

use crate::expr::{Expr, Kind};
use crate::node::{ApplyItem, Node, NodeOp};
use crate::physical::build::Planner;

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
}
