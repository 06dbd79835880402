//! Finds a bug by running consecutive seeds of a scenario.

use std::time::Duration;

use isochrone_base::bank::{self, Bug};

use super::{Scenario, cpu_time};
use crate::{Failure, run};

/// A search gives up after this many runs. It misses a bug that one seed in twenty shows with a probability
/// of 2 in 10 million.
const RUNS_MAX: usize = 300;

/// Bugs, each with a scenario whose faults are chosen to show it. Some have a schedule too: a search
/// also tests the workloads' checkers, which schedules do not use.
pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("wrong-clock-serves", Scenario::Clocks),
    ("acked-before-fsync", Scenario::Cluster),
    ("columns-not-compared", Scenario::Columns),
    ("shared-column-is-collected", Scenario::Documents),
    ("anchor-forgets-on-acks", Scenario::Cluster),
    ("append-acked-before-fsync", Scenario::Cluster),
    ("appends-merged-across-shards", Scenario::Cluster),
    ("batch-checksum-ignored", Scenario::Cluster),
    ("commit-at-own-p", Scenario::Cluster),
    ("follower-believes-early", Scenario::Cluster),
    ("follower-ignores-closed", Scenario::Cluster),
    ("grant-passes-prepares", Scenario::Cluster),
    ("lock-trusted", Scenario::Cluster),
    ("moved-up-without-validation", Scenario::Cluster),
    ("prepare-evaluated-again", Scenario::Cluster),
    ("probe-removes-a-prepare", Scenario::Cluster),
    ("pushed-over-newer-version", Scenario::Cluster),
    ("read-not-remembered", Scenario::Cluster),
    ("reader-ignores-in-flight", Scenario::Cluster),
    ("reader-ignores-prepares", Scenario::Cluster),
    ("serves-before-its-first-entry", Scenario::Cluster),
    ("snapshot-without-records", Scenario::Cluster),
    ("tombstone-not-kept", Scenario::Cluster),
    ("vote-not-durable", Scenario::Cluster),
    ("applied-index-apart", Scenario::Contention),
    ("at-max-despite-reads", Scenario::Contention),
    ("one-step-pushed-after-validation", Scenario::Contention),
    ("pushed-not-validated-again", Scenario::Contention),
    ("fsync-retried", Scenario::Disks),
    ("torn-middle-is-a-tail", Scenario::Disks),
    ("floor-drops-prepares", Scenario::EagerRecovery),
    ("no-record-is-abort", Scenario::EagerRecovery),
    ("pushed-answered-early", Scenario::EagerRecovery),
    ("backfill-overwrites", Scenario::IndexBuilds),
    ("unique-build-not-counted", Scenario::IndexBuilds),
    ("rewrite-skips-its-last-round", Scenario::Rewrites),
    ("answered-before-applied", Scenario::Keys),
    ("deletion-shown-early", Scenario::Keys),
    ("read-before-its-head", Scenario::Keys),
    ("renewal-not-logged", Scenario::Keys),
    ("repeated-batch-runs-again", Scenario::Keys),
    ("sequencer-keeps-its-memory", Scenario::Keys),
    ("snapshot-without-unversioned-rows", Scenario::Keys),
    ("unanswered-batch-renumbered", Scenario::Keys),
    ("watch-skips-a-revision", Scenario::Keys),
    ("past-deadline-is-abort", Scenario::LateRetries),
    ("unknown-retried-under-a-new-id", Scenario::LateRetries),
    ("log-in-order-of-arrival", Scenario::Log),
    ("log-loses-changes-at-a-split", Scenario::Log),
    ("log-overlooks-prepares", Scenario::Log),
    ("log-resolved-too-early", Scenario::Log),
    ("former-member-merges", Scenario::Merges),
    ("frozen-shard-applies", Scenario::Merges),
    ("merge-forgets-reads", Scenario::Merges),
    ("merge-loses-records", Scenario::Merges),
    ("merge-not-flushed", Scenario::Merges),
    ("split-loses-records", Scenario::Merges),
    ("old-copy-trusted", Scenario::OldCopies),
    ("leader-counts-unsynced", Scenario::OneNode),
    ("quiet-ends-without-limit", Scenario::Quiet),
    ("quiet-shard-not-fenced", Scenario::Quiet),
    ("one-step-commit-leaves-no-record", Scenario::Registers),
    ("uncertainty-ignored", Scenario::Registers),
    ("uncertainty-ignores-prepares", Scenario::Registers),
    ("sole-voter-keeps-its-lease", Scenario::Resizes),
    ("prepares-forgotten-at-start", Scenario::Restarts),
    ("deadline-not-checked", Scenario::ShortDeadlines),
    ("silence-is-abort", Scenario::ShortDeadlines),
    ("leap-is-taken-for-wrong", Scenario::Sleeps),
    ("inbox-has-no-bound", Scenario::SmallLimits),
    ("log-truncated-unflushed", Scenario::SmallLimits),
    ("rename-without-directory-sync", Scenario::SmallLimits),
    ("grant-ignores-the-lag", Scenario::Snapshots),
    ("computed-at-another-snapshot", Scenario::Sums),
    ("reader-takes-its-own-snapshot", Scenario::Sums),
    ("probe-does-not-block", Scenario::Swarm),
    ("record-not-checked-again", Scenario::Swarm),
    ("recovery-commits-at-first-p", Scenario::Swarm),
    ("validation-ignores-prepares", Scenario::Swarm),
    ("aborted-range-forgotten", Scenario::Topics),
    ("change-position-not-checked", Scenario::Topics),
    ("consume-does-not-take-turns", Scenario::Topics),
    ("inbox-cursor-not-checked", Scenario::Topics),
    ("inbox-in-key-order", Scenario::Topics),
    ("leader-epoch-stays", Scenario::Topics),
    ("offset-commit-ignores-generation", Scenario::Topics),
    ("partition-given-before-its-release", Scenario::Topics),
    ("repeated-produce-appended-again", Scenario::Topics),
    ("sequence-gap-accepted", Scenario::Topics),
    ("stable-offset-ignored", Scenario::Topics),
    ("stale-member-epoch-commits", Scenario::Topics),
];

/// The scenario that shows a bug, if it has one.
pub fn scenario_of(bug: &Bug) -> Option<Scenario> {
    SCENARIOS.iter().find(|(name, _)| *name == bug.name).map(|(_, scenario)| *scenario)
}

/// What became of a bug.
pub struct Verdict {
    /// The bug.
    pub bug: &'static Bug,
    /// The run in which it was found, or the last one tried.
    pub place: (Scenario, u64),
    /// How; `None`: not at all.
    pub found: Option<Box<Failure>>,
    /// The same run without the bug, if that fails.
    pub not_clean: Option<Box<Failure>>,
    /// Runs that it took.
    pub tries: usize,
    /// CPU time that it took to find it.
    pub cpu: Duration,
}

impl Verdict {
    /// Found by a checker named for it, in a run that is clean without it.
    pub fn holds(&self) -> bool {
        let by = self.found.as_ref().map_or("", |f| f.found.id);
        self.bug.found_by.contains(&by) && self.not_clean.is_none()
    }
}

/// Searches for a bug on this thread, in its scenario from seed 1 on. A bug without a scenario is tried once
/// in each. The number of runs bounds the search, unless `cpu_max` is given instead.
pub fn prove(bug: &'static Bug, cpu_max: Option<Duration>) -> Verdict {
    let (scenarios, runs_max) = match scenario_of(bug) {
        Some(scenario) => (vec![scenario], RUNS_MAX),
        None => (Scenario::ALL.to_vec(), Scenario::ALL.len()),
    };
    let began = cpu_time();
    let mut verdict = Verdict {
        bug,
        place: (Scenario::Cluster, 0),
        found: None,
        not_clean: None,
        tries: 0,
        cpu: Duration::ZERO,
    };
    for place in (1..).flat_map(|seed| scenarios.iter().map(move |scenario| (*scenario, seed))) {
        verdict.place = place;
        verdict.tries += 1;
        bank::inject(Some(bug.name));
        let ended = run(place.0.options(place.1));
        bank::inject(None);
        verdict.cpu = cpu_time().saturating_sub(began);
        if let Err(failure) = ended {
            // A run may also break something that no checker named for the bug guards: another run shows it
            // better.
            let named = bug.found_by.contains(&failure.found.id);
            verdict.found = Some(failure);
            if named {
                break;
            }
        }
        if cpu_max.map_or(verdict.tries >= runs_max, |max| verdict.cpu > max) {
            break;
        }
    }
    verdict.not_clean = run(verdict.place.0.options(verdict.place.1)).err();
    verdict
}
