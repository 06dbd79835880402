//! Where replicas and leaders shall be. Plain data and pure functions: the server surveys the cluster and carries the moves out.
//!
//!     Settings (what operators said) ──▶ Policy ──┐
//!     nodes, shards, moves, sampled transactions ─┴─▶ Survey ──▶ plan ──▶ moves, splits, merges, leader transfers
//!
//! Invariants
//!   PL1  A move adds live nodes only, and never lowers the number of voters below what the shard's zone asks
//!        for, unless strict constraints admit no more nodes.
//!   PL2  Every move lowers, in this order: dead replicas, replicas on nodes that leave, broken constraints, shared failure domains,
//!        the spread of replica counts, the spread of size and load. So planning ends. A move for a merge is the exception, and is
//!        followed by one shard less.
//!   PL3  Size and load count as they were until they have changed by a quarter ([`Memory`]): noise moves nothing.
//!        Replicas move only for differences beyond that error which have lasted for a minute.
//!
//! Safety never depends on a plan: a bad one costs bandwidth or availability. Leaders check residency again.
#![forbid(unsafe_code)]

mod affinity;
mod allocator;
pub mod bugs;
mod components;
mod cuts;
mod halving;
mod homes;
mod leaders;
mod locality;
mod memory;
mod policy;
mod regroup;
pub mod removal;
mod residency;
pub mod row_ids;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod traffic;

pub use allocator::{Merge, Plan, explain, first_voters, plan};
pub use halving::{Halving, Halvings};
pub use locality::{Constraints, Locality, Residency};
pub use memory::Memory;
pub use policy::{
    CLUSTER_SETTINGS, Intent, Policy, STRICT, Settings, Spans, TableRef, Target, ZONE_SETTINGS, Zone,
};
pub use regroup::{SplitReason, explain_traffic};
pub use residency::{Coverage, Detached, Misplaced, Obstacle};
pub use status::{Status, Unavailable};
pub use survey::{
    Descriptor, Health, Node, Processor, Reason, Shard, Survey, TargetReplicas, current, leave_no_gap,
};
pub use traffic::{Access, Append, Sample, Traffic};
