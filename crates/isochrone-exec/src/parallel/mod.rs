//! Parallel queries (ADR 126). The operators above a long scan run for each part of it, on all cores and at the
//! nodes that have its rows.
//!
//!     the scan stops ─► its operators end ─► the highest of them begins a gather ─► parts, taken in key order
//!                                                                                     │
//!              a worker at the leader ◄── fails ──► a worker here ◄── fails ──► the session itself
//!
//! * `fragment` copies the operators, so that they need no session; `codec` encodes them for another node
//! * `gather` divides the scan and takes the answers; `dispatch` starts a part somewhere
//! * `worker` runs one part; `server` does so for other gateways, and `messages` has what those say
//!
//! Invariants
//!   PQ1  A scan that has stopped is continued by exactly one gather. An operator lets the end of its input pass
//!        only if it is a stage, and then it ends too.
//!   PQ2  The parts of a gather cover the rest of the scan once, and their rows are given in key order.
//!   PQ3  A worker's answer is used only if the transaction accepts all that it has read (PD3, PD4). No error of a
//!        worker reaches the client: the session then reads the part itself, and waits or fails as it would alone.
//!   PQ4  A fragment computes the same at every node. It has no volatile call, carries the session's settings, and
//!        fails where it would need the catalog.

mod codec;
mod dispatch;
pub(crate) mod fragment;
pub(crate) mod gather;
mod messages;
pub(crate) mod server;
#[cfg(test)]
mod tests;
mod wire;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::KeyRange;

use crate::operators::join::JoinTable;

/// The right sides of joins, by the ids of their nodes.
pub(crate) type Tables = BTreeMap<usize, Arc<JoinTable>>;

/// What is to be read as one part.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    /// The member of the append, if the operators have one.
    pub member: usize,
    /// It lies within one range of the scan.
    pub range: KeyRange,
    /// The range may be large. A worker cuts it, and reads only the first piece.
    pub needs_cuts: bool,
    /// The scan stops after about so many rows.
    pub rows_max: usize,
}
