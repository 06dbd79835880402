//! Sequences: requests are evaluated in one order at the leader of a shard, and their effects are logged as
//! unversioned rows. This serves dense counters over data that transactions and versions would only slow down.
//!
//!     any node                                  the leader
//!     Sequence::write ── numbered batches ──▶ sequencer: Machine::evaluate ──▶ one entry ──▶ every replica
//!     Sequence::rows ─── "confirm" ─────────▶ read index ──▶ the head, which the reader's replica then reaches
//!
//! A [`Machine`] gives the rows their meaning. Nothing here knows a protocol, and all of it runs on an `Env`, so
//! the simulator runs it as it is.
//!
//! Invariants (SEQ1 is the shard's: an entry is applied only if it is the next one)
//!   SEQ2  No answer shows what is not applied. A request that changes nothing also waits for the entry of its
//!         batch, and so for all that it has seen.
//!   SEQ3  A sequencer starts from the rows alone, with an entry of its own. It starts again after an entry that
//!         failed, and when the head is not the last one that it wrote.
//!   SEQ4  A batch is evaluated at most once, however often it arrives: its number is written by the entry that has
//!         its first effects. A gateway repeats a batch under the same number, and gets the stored answers
//!         or a timeout. After a restart it goes on above the numbers that it has used.
//!   SEQ5  Linearizable rows hold every entry that was committed before they were asked for, whatever clocks do.
//!   SEQ6  A resident sequencer starts without a request, so that its machine's deadlines hold. The
//!         sequence's signal is raised whenever a node comes to serve its keys: when their shard begins to be
//!         served after an election, a transfer or a split, and when a merge brings them into a shard that is
//!         served already.
//!
//! How it fails: without a leader, requests wait for [`WAIT_MAX`] and then time out. One entry is in flight at a
//! time, so all that arrives meanwhile shares the next one.
#![forbid(unsafe_code)]

mod answers;
pub mod bugs;
mod calls;
mod draft;
mod machine;
mod reads;
mod sequence;
mod sequencer;
mod window;
mod writes;

pub use draft::{Draft, FIRST_ROW};
pub use machine::{Failure, Machine, Query};
pub use reads::Consistency;
pub use sequence::{Mode, Sequence};
pub use writes::{Priority, Submitted};

/// Longest wait of a request for its answer.
pub const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(7);
/// Longest answer to one request, so that the answers to a batch fit into a message between nodes.
pub const ANSWER_BYTES_MAX: usize = 48 << 20;
