//! The replicated state machine of a shard: versions, records, floor, closed, timestamp cache, locks.
//!
//!     LocalShards (service)  routes by key, waits for what stands in the way, proposes, answers: api::ShardClient
//!        │ evaluate, read                                   ▲ outcome
//!     Shard (shard, read, evaluate) ── Entry (command) ──▶ Proposer ──▶ log ──▶ Shards::apply (apply) ──▶ engine
//!
//! The specification is the commit protocol; its rule ids R.. and invariant ids T.. are cited where they are kept. This
//! crate keeps the shard's side: R1 to R6, R10 to R13, R16 to R18, R20, R21. The invariants of the code itself are S..
//! in [`mod@shard`], RD.. in `read`, F.. in [`reads::follower`], TC.. in [`reads::tscache`], RW.. in
//! [`locks`], EN.. in [`replica::command`], HO.. in `handover`, SN.. in [`replica::snapshot`].
//!
//! Between nodes: [`wire`] carries requests and answers of [`api::ShardClient`], [`replica::snapshot`] a
//! replica's whole state. Merges have their own invariants, M.. in [`lifecycle::merge`], and so have quiet
//! shards, QS.. in [`reads::quiet`], and read grants, GR.. in [`reads::grants`]. Rows without versions are in
//! [`sequence`].
#![forbid(unsafe_code)]

mod activity;
pub mod api;
mod background;
pub mod bugs;
mod config;
pub mod lifecycle;
pub mod locks;
mod memory_usage;
pub mod reads;
pub mod replica;
pub mod sequence;
mod service;
pub mod shard;
mod shards;
mod state;
#[cfg(test)]
mod tests;
mod waiting;
pub mod wire;
pub mod writes;

pub use activity::Activity;
pub use config::Config;
pub use lifecycle::admin::Admin;
pub use lifecycle::handover::{HAND_OVER_MAX, IDLE_WAIT_MAX};
pub use lifecycle::split::Cut;
pub use lifecycle::usage::Usage;
pub use reads::follower::{Closed, ClosedNews};
pub use replica::apply::CLEAR_KEYS_MAX;
pub use replica::body::{BODY_KEY_BYTES, BODY_KEYS_BYTES_MAX};
pub use replica::command::is_bulk_entry;
pub use replica::outcome::{ApplyError, ApplyResult, OpenError, Outcome};
pub use replica::snapshot::{ShardSnapshot, SnapshotError, SnapshotMeta, Staged, StagedReader};
pub use service::{LocalShards, Routing};
pub use shard::{Shard, ShardState};
pub use shards::{NewShard, RecordInfo, ShardMeta, Shards};
pub use writes::proposer::{Applied, ProposeError, Proposer};
