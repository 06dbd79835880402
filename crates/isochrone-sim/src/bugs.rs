//! Tests the checkers. A bug of the bank ([`isochrone_base::bank`]) is injected and must be found by a
//! checker named for it, and the same run without the bug must be clean.
//!
//! A bug has a scripted schedule ([`SCHEDULES`]), a scenario to search ([`SCENARIOS`]), or both. No seed is
//! recorded, because any change of the product gives a seed a different run.

mod scenario;
mod schedules;
mod search;

use std::time::Duration;

use isochrone_base::bank::Bug;
use isochrone_env::os::thread_cpu_ns;

pub use scenario::Scenario;
pub use schedules::{SCHEDULES, Schedule, find_by, prove_by, schedule_of};
pub use search::{SCENARIOS, Verdict, prove, scenario_of};

isochrone_base::bugs! {
    "flush-overtakes-the-log" [C1] "rows are flushed before the log holds their entries";
    "clock-sleeps" [SIM11 SIM20 CH5 CH6]
        "leases are measured by a clock that stands still while the machine sleeps";
}

/// The bugs of all crates, from the lowest crate up.
pub fn all() -> impl Iterator<Item = &'static Bug> {
    let lists = [
        isochrone_base::bugs::BUGS,
        isochrone_placement::bugs::BUGS,
        isochrone_clock::bugs::BUGS,
        isochrone_wal::bugs::BUGS,
        isochrone_lsm::bugs::BUGS,
        isochrone_storage::bugs::BUGS,
        isochrone_consensus::bugs::BUGS,
        isochrone_kv::bugs::BUGS,
        isochrone_sequencer::bugs::BUGS,
        isochrone_etcd::bugs::BUGS,
        isochrone_topics::bugs::BUGS,
        isochrone_shard::bugs::BUGS,
        isochrone_txn::bugs::BUGS,
        isochrone_log::bugs::BUGS,
        isochrone_gateway::bugs::BUGS,
        isochrone_changes::bugs::BUGS,
        isochrone_exec::bugs::BUGS,
        isochrone_ddl::bugs::BUGS,
        isochrone_node::bugs::BUGS,
        BUGS,
    ];
    lists.into_iter().flatten()
}

/// The bug of that name.
pub fn find(name: &str) -> Option<&'static Bug> {
    all().find(|bug| bug.name == name)
}

/// Does the simulator have a way to find this bug?
pub fn is_known(bug: &Bug) -> bool {
    schedule_of(bug).is_some() || scenario_of(bug).is_some()
}

/// CPU time of this thread.
pub(crate) fn cpu_time() -> Duration {
    Duration::from_nanos(thread_cpu_ns())
}
