//! The replicated state machine of a shard: versions, records, floor, closed, timestamp cache, locks.
//!
//!     LocalShards (service)  routes by key, waits for what stands in the way, proposes, answers: api::ShardClient
//!        │ evaluate, read                                   ▲ outcome
//!     Shard (shard, read, evaluate) ── Entry (command) ──▶ Proposer ──▶ log ──▶ Shards::apply (apply) ──▶ engine
//!
//! The specification is the commit protocol; its rule ids R.. and invariant ids T.. are cited where they are kept. This
//! crate keeps the shard's side: R1 to R6, R10 to R13, R16 to R18, R20, R21. The invariants of the code itself are S..
//! in [`mod@shard`], RD.. in `read`, F.. in [`follower`], TC.. in [`tscache`], RW.. in [`locks`], EN.. in [`command`], HO.. in `handover`, SN.. in
//! [`snapshot`].
//!
//! Between nodes: [`wire`] carries requests and answers of [`api::ShardClient`], [`snapshot`] a replica's whole state.
//! Merges have their own invariants, M.. in [`merge`], and so have quiet shards, QS.. in [`quiet`].
//! Rows without versions are in [`sequence`].
#![forbid(unsafe_code)]

mod activity;
mod admin;
pub mod api;
mod apply;
mod background;
mod backpressure;
mod body;
pub mod bugs;
pub mod changes;
pub mod command;
mod compute;
mod config;
mod edits;
mod evaluate;
pub mod follower;
mod handover;
mod heartbeat;
mod locking;
pub mod locks;
mod lookups;
mod memory_usage;
pub mod merge;
mod notices;
mod outcome;
mod overtaken;
mod pending_writes;
mod piggyback;
pub mod proposer;
pub mod quiet;
mod read;
mod record;
mod rows;
pub mod sequence;
mod service;
pub mod shard;
mod shards;
pub mod snapshot;
mod split;
mod state;
#[cfg(test)]
mod tests;
pub mod tscache;
mod usage;
mod view;
mod waiting;
pub mod wire;

pub use activity::Activity;
pub use admin::Admin;
pub use apply::CLEAR_KEYS_MAX;
pub use body::{BODY_KEY_BYTES, BODY_KEYS_BYTES_MAX};
pub use config::Config;
pub use follower::{Closed, ClosedNews};
pub use handover::{HAND_OVER_MAX, IDLE_WAIT_MAX};
pub use outcome::{ApplyError, ApplyResult, OpenError, Outcome};
pub use proposer::{Applied, ProposeError, Proposer};
pub use service::{LocalShards, Routing};
pub use shard::{Shard, ShardState};
pub use shards::{NewShard, RecordInfo, ShardMeta, Shards};
pub use snapshot::{ShardSnapshot, SnapshotError, SnapshotMeta, Staged, StagedReader};
pub use usage::Usage;
