//! Proves the checkers: each bug of the bank ([`isochrone_base::bank`]) is put back and must be found by a checker named for
//! it, and the same run without the bug must be clean.

mod scenario;

use std::time::Duration;

use isochrone_base::bank::{self, Bug};
use isochrone_env::os::ThreadClock;

use crate::script::{clock_steps, lost_writes, races};
use crate::{Failure, run};
pub use scenario::Scenario;

/// CPU time for which a bug is looked for at most, if nobody says otherwise.
pub const CPU_MAX: Duration = Duration::from_secs(60);

/// Where bugs were found when somebody last looked: the first place to look again. See also [`SCHEDULES`].
pub const SEEDS: &[(&str, Scenario, u64)] = &[
    ("acked-before-fsync", Scenario::Cluster, 1),
    ("anchor-forgets-on-acks", Scenario::Cluster, 3),
    ("append-acked-before-fsync", Scenario::Cluster, 5),
    ("applied-index-apart", Scenario::Contention, 2),
    ("at-max-despite-reads", Scenario::Contention, 6),
    ("batch-checksum-ignored", Scenario::Cluster, 1),
    ("follower-ignores-closed", Scenario::Cluster, 1),
    ("leap-is-taken-for-wrong", Scenario::Sleeps, 1),
    ("log-in-order-of-arrival", Scenario::Log, 1),
    ("log-loses-changes-at-a-split", Scenario::Log, 1),
    ("log-overlooks-prepares", Scenario::Log, 1),
    ("log-resolved-too-early", Scenario::Log, 1),
    ("commit-at-own-p", Scenario::Cluster, 1),
    ("leader-counts-unsynced", Scenario::OneNode, 1),
    ("lock-trusted", Scenario::Cluster, 1),
    ("log-truncated-unflushed", Scenario::Swarm, 1),
    ("moved-up-without-validation", Scenario::Cluster, 1),
    ("no-record-is-abort", Scenario::EagerRecovery, 1),
    ("one-step-commit-leaves-no-record", Scenario::Registers, 1),
    ("one-step-pushed-after-validation", Scenario::Contention, 5),
    ("prepare-evaluated-again", Scenario::Cluster, 4),
    ("prepares-forgotten-at-start", Scenario::Swarm, 3),
    ("probe-does-not-block", Scenario::Swarm, 1),
    ("probe-removes-a-prepare", Scenario::Cluster, 1),
    ("pushed-not-validated-again", Scenario::Contention, 3),
    ("pushed-over-newer-version", Scenario::Cluster, 1),
    ("read-not-remembered", Scenario::Cluster, 1),
    ("reader-ignores-in-flight", Scenario::Cluster, 1),
    ("reader-ignores-prepares", Scenario::Cluster, 1),
    ("record-not-checked-again", Scenario::Swarm, 1),
    ("recovery-commits-at-first-p", Scenario::Swarm, 15),
    ("rename-without-directory-sync", Scenario::Swarm, 12),
    ("resolved-before-decided", Scenario::Contention, 1),
    ("serves-before-its-first-entry", Scenario::Cluster, 4),
    ("snapshot-without-records", Scenario::Cluster, 2),
    ("split-loses-records", Scenario::Merges, 5),
    ("tombstone-not-kept", Scenario::Cluster, 1),
    ("uncertainty-ignored", Scenario::Registers, 3),
    ("unknown-retried-under-a-new-id", Scenario::LateRetries, 2),
    ("validation-ignores-prepares", Scenario::Swarm, 1),
    ("validation-not-remembered", Scenario::Swarm, 11),
    ("vote-not-durable", Scenario::Cluster, 1),
    ("wrong-clock-serves", Scenario::Clocks, 1),
    ("silence-is-abort", Scenario::ShortDeadlines, 2),
    ("later-decision-wins", Scenario::DuplicateCalls, 20),
    ("deadline-not-checked", Scenario::ShortDeadlines, 7),
    ("acked-although-unresolved", Scenario::ShortDeadlines, 7),
    ("validated-to-candidate", Scenario::External, 2),
    ("follower-believes-early", Scenario::Cluster, 2),
    ("fsync-retried", Scenario::Disks, 1),
    ("inbox-has-no-bound", Scenario::Swarm, 6),
    ("anchor-forgets-at-deadline", Scenario::EagerRecovery, 11),
    ("gone-is-abort", Scenario::EagerRecovery, 17),
    ("recovery-trusts-its-verdict", Scenario::EagerRecovery, 13),
    ("floor-drops-prepares", Scenario::EagerRecovery, 6),
    ("pushed-answered-early", Scenario::EagerRecovery, 7),
    ("closed-ignored", Scenario::Leases, 98),
    ("no-low-water-mark", Scenario::Leases, 2),
    ("uncertainty-ignores-prepares", Scenario::Registers, 1),
    ("past-deadline-is-abort", Scenario::LateRetries, 2),
    ("torn-middle-is-a-tail", Scenario::Disks, 3),
    ("sole-voter-keeps-its-lease", Scenario::Resizes, 1),
    ("frozen-shard-applies", Scenario::Merges, 5),
    ("merge-forgets-reads", Scenario::Merges, 1),
    ("merge-loses-records", Scenario::Merges, 1),
    ("merge-not-flushed", Scenario::Merges, 1),
    ("former-member-merges", Scenario::Merges, 2),
    ("old-copy-trusted", Scenario::OldCopies, 1),
    ("quiet-shard-not-fenced", Scenario::Quiet, 1),
    ("quiet-ends-without-limit", Scenario::Quiet, 1),
    ("computed-at-another-snapshot", Scenario::Sums, 1),
    ("backfill-overwrites", Scenario::IndexBuilds, 9),
    ("unique-build-not-counted", Scenario::IndexBuilds, 3),
    ("appends-merged-across-shards", Scenario::Cluster, 1),
];

/// A scripted run. The seed draws latencies and timeouts; an error begins with the invariant that broke.
pub type Schedule = fn(u64) -> Result<(), String>;

/// Bugs that random faults seldom reach, each with a schedule that shows it under any seed.
pub const SCHEDULES: &[(&str, Schedule)] = &[
    ("cut-log-not-doubted", lost_writes::lost_entry),
    ("lost-vote-forgotten", lost_writes::lost_vote),
    ("log-behind-rows-trusted", lost_writes::log_behind_rows),
    ("lost-shard-not-missed", lost_writes::lost_shard),
    ("clock-steps-add-up", clock_steps::read_after_small_steps),
    ("lease-does-not-end", races::paused_leader),
    ("external-readers-do-not-wait", races::reads_during_commit_wait),
    ("recovery-commits-pushed", races::pushed_after_coordinator_died),
];

/// The schedule that shows a bug, if it has one.
pub fn schedule_of(bug: &Bug) -> Option<Schedule> {
    SCHEDULES.iter().find(|(name, _)| *name == bug.name).map(|(_, schedule)| *schedule)
}

/// Plays a schedule with a bug and without it. Returns the invariant that the bug broke.
pub fn prove_by(schedule: Schedule, bug: &'static Bug, seed: u64) -> Result<&'static str, String> {
    bank::put_back(Some(bug));
    let ended = schedule(seed);
    bank::put_back(None);
    let found = ended.err().ok_or("the bug is not found")?;
    let id = bug.found_by.iter().find(|id| found.starts_with(&format!("{id}:")));
    let id = id.ok_or_else(|| format!("with the bug, something else fails: {found}"))?;
    schedule(seed).map_err(|found| format!("without the bug: {found}"))?;
    Ok(id)
}

/// Was it ever found?
pub fn is_known(bug: &Bug) -> bool {
    SEEDS.iter().any(|(name, ..)| *name == bug.name) || schedule_of(bug).is_some()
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
    pub tries: u64,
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

/// CPU time of this thread; zero where the system does not tell.
pub(crate) fn cpu_time() -> Duration {
    Duration::from_nanos(ThreadClock::current().and_then(ThreadClock::used_ns).unwrap_or(0))
}

/// Seeds of the kind of run in which a bug was found before that are tried before other kinds: with each change of the
/// product seeds mean other runs, and the kind still suits the bug.
const NEAR: u64 = 120;

/// Looks for a bug on this thread, for as much CPU time at most: where it was found before, then near there, then elsewhere.
pub fn prove(bug: &'static Bug, cpu_max: Duration) -> Verdict {
    let known =
        SEEDS.iter().find(|(name, ..)| *name == bug.name).map(|(_, scenario, seed)| (*scenario, *seed));
    let others = (1..).flat_map(|seed| Scenario::ALL.map(|scenario| (scenario, seed)));
    let began = cpu_time();
    let mut verdict = Verdict {
        bug,
        place: (Scenario::Cluster, 0),
        found: None,
        not_clean: None,
        tries: 0,
        cpu: Duration::ZERO,
    };
    let near = known.into_iter().flat_map(|(scenario, _)| (1..=NEAR).map(move |seed| (scenario, seed)));
    for place in known.into_iter().chain(near).chain(others) {
        verdict.place = place;
        verdict.tries += 1;
        bank::put_back(Some(bug));
        let ended = run(place.0.options(place.1));
        bank::put_back(None);
        verdict.cpu = cpu_time().saturating_sub(began);
        if let Err(failure) = ended {
            // A run may also break something that no checker named for the bug guards: another run shows it better.
            let named = bug.found_by.contains(&failure.found.id);
            verdict.found = Some(failure);
            if named {
                break;
            }
        }
        if verdict.cpu > cpu_max {
            break;
        }
    }
    verdict.not_clean = run(verdict.place.0.options(verdict.place.1)).err();
    verdict
}
