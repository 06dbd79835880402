//! The storage engine by itself, in [`isochrone_lsm::histories`].

use isochrone_lsm::histories::run;

/// Histories of one schedule. They differ in the sizes of their tables and in the number of their keys.
const HISTORIES: u64 = 24;

/// Short histories with a power cut at every I/O.
pub fn power_cuts(seed: u64) -> Result<(), String> {
    (0..HISTORIES).try_for_each(|n| run(seed.wrapping_mul(HISTORIES).wrapping_add(n), 70, true).map(drop))
}

/// Long ones, whose trees have several levels.
pub fn long_histories(seed: u64) -> Result<(), String> {
    (0..HISTORIES).try_for_each(|n| run(seed.wrapping_mul(HISTORIES).wrapping_add(n), 500, false).map(drop))
}
