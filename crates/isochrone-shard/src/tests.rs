//! Tests of the shard against the rules of the commit protocol, by their ids.

mod backfill;
mod between;
mod catch_up;
mod cluster;
mod dead_spans;
mod follower;
mod grace;
mod grants;
mod harness;
mod locking;
mod lookups;
mod merge;
mod mistakes;
mod notices;
mod piggyback;
mod quiet;
mod random;
mod range_sets;
mod rules;
mod snapshot;
mod staged_notices;
mod staging;
