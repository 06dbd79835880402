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
pub use schedules::{SCHEDULES, Schedule, prove_by, schedule_of};
pub use search::{SCENARIOS, Verdict, prove, scenario_of};

/// Does the simulator have a way to find this bug?
pub fn is_known(bug: &Bug) -> bool {
    schedule_of(bug).is_some() || scenario_of(bug).is_some()
}

/// CPU time of this thread.
pub(crate) fn cpu_time() -> Duration {
    Duration::from_nanos(thread_cpu_ns())
}
