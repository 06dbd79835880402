//! How large the levels should be, and how far compaction is behind.
//!
//! The targets follow the largest level, so most of a tree lies in its last level at any size. A small tree
//! uses only its last levels.

use isochrone_base::Backpressure;
use isochrone_base::backpressure::DELAY_MAX;

use crate::Config;
use crate::version::{LAST_LEVEL, LEVELS, Version, bytes_of};

/// Level 0 is merged when it has so many runs, or the bytes of so many. The base level holds at least as much.
pub(super) const LEVEL_0_RUNS: usize = 4;
/// It is also merged when it has so many tables, which need not overlap.
const LEVEL_0_TABLES: usize = 64;
/// Between these debts, counted in full runs, the delay of bulk writes rises from nothing to [`DELAY_MAX`].
const DELAYED_DEBTS: [f64; 2] = [8.0, 22.0];
/// Runs in level 0 at which bulk writes stop, so that small ones do not have to.
const LEVEL_0_RUNS_STOP: usize = 26;
/// Runs in level 0 at which all writes wait.
pub(crate) const LEVEL_0_RUNS_MAX: usize = 32;

/// The bytes that each level should have at most. With 0 it should be empty.
pub(super) struct Targets(pub [u64; LEVELS]);

/// The size of a full run of level 0.
fn run_bytes(config: &Config) -> u64 {
    config.table_bytes.max(config.memtable_bytes)
}

fn base_bytes(config: &Config) -> u64 {
    LEVEL_0_RUNS as u64 * run_bytes(config)
}

impl Targets {
    pub fn of(version: &Version, config: &Config) -> Targets {
        let mut bytes = version.levels[1..].iter().map(|level| bytes_of(level)).max().unwrap_or(0);
        let mut targets = [0; LEVELS];
        targets[LAST_LEVEL] = u64::MAX;
        for target in targets[1..LAST_LEVEL].iter_mut().rev() {
            if bytes > base_bytes(config) {
                bytes /= config.level_factor;
                *target = bytes.max(base_bytes(config));
            }
        }
        Targets(targets)
    }

    /// How many times its target a level is. From 1 on it is merged.
    pub fn urgency(&self, version: &Version, config: &Config, level: usize) -> f64 {
        let tables = &version.levels[level];
        let in_base_levels = bytes_of(tables) as f64 / base_bytes(config) as f64;
        match self.0[level] {
            _ if level == 0 => in_base_levels
                .max(version.depth as f64 / LEVEL_0_RUNS as f64)
                .max(tables.len() as f64 / LEVEL_0_TABLES as f64),
            0 if tables.is_empty() => 0.0,
            0 => 2.0 + in_base_levels,
            target => bytes_of(tables) as f64 / target as f64,
        }
    }
}

/// The bytes that await compaction: level 0, where each run counts as full, and what other levels have beyond
/// twice their targets.
pub(crate) fn debt_bytes(version: &Version, config: &Config) -> u64 {
    let Targets(targets) = Targets::of(version, config);
    let excess = |level: usize| {
        bytes_of(&version.levels[level]).saturating_sub(2 * targets[level].max(base_bytes(config)))
    };
    let level_0 = bytes_of(&version.levels[0]).max(version.depth as u64 * run_bytes(config));
    level_0 + (1..LAST_LEVEL).map(excess).sum::<u64>()
}

/// The delay rises with the square of the debt, so that writers settle at the rate which compaction sustains.
pub(crate) fn backpressure(version: &Version, config: &Config) -> Backpressure {
    let [least, most] = DELAYED_DEBTS;
    let debt = debt_bytes(version, config) as f64 / run_bytes(config) as f64;
    match (debt - least) / (most - least) {
        _ if version.depth >= LEVEL_0_RUNS_STOP => Backpressure::Stop,
        ..=0.0 => Backpressure::None,
        share => Backpressure::Delay(DELAY_MAX.mul_f64(share.min(1.0).powi(2))),
    }
}
