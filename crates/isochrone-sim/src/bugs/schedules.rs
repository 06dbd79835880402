//! Finds a bug by playing a scripted schedule.

use isochrone_base::bank::{self, Bug};

use crate::script::{
    appends, cleanup, clock_steps, columns, commits, concurrency, edits, exclusion, index_reads, jobs,
    lost_writes, notices, past, queues, races, sequences, sessions, slots, topics, upgrades, write_skew,
};

/// A scripted run. The seed draws latencies and timeouts; an error begins with the invariant that broke.
pub type Schedule = fn(u64) -> Result<(), String>;

/// Bugs, each with a schedule that shows it whatever the seed.
pub const SCHEDULES: &[(&str, Schedule)] = &[
    ("cut-log-not-doubted", lost_writes::lost_entry),
    ("lost-vote-forgotten", lost_writes::lost_vote),
    ("log-behind-rows-trusted", lost_writes::log_behind_rows),
    ("lost-shard-not-missed", lost_writes::lost_shard),
    ("clock-steps-add-up", clock_steps::read_after_small_steps),
    ("lease-does-not-end", races::paused_leader),
    ("clock-sleeps", races::sleeping_leader),
    ("upgrade-finished-early", upgrades::finish_after_each_node),
    ("external-readers-do-not-wait", races::reads_during_commit_wait),
    ("recovery-commits-pushed", races::pushed_after_coordinator_died),
    ("sequence-lease-does-not-end", sequences::deposed_owner),
    ("deposed-owner-keeps-its-block", sequences::deposed_owner),
    ("entry-number-not-checked", appends::same_number_twice),
    ("read-index-not-confirmed", appends::read_at_a_cut_off_leader),
    ("batch-numbers-start-again", appends::first_write_after_a_restart),
    ("late-replica-ends-the-log", topics::marker_beyond_a_replica),
    ("setval-repeated", sequences::retry_after_setval),
    ("later-decision-wins", commits::late_commit_answer),
    ("one-step-commit-leaves-no-record", commits::late_commit_answer),
    ("unknown-retried-under-a-new-id", commits::late_commit_answer),
    ("gone-is-abort", commits::abort_after_the_floor),
    ("silence-is-abort", commits::silent_anchor),
    ("anchor-forgets-on-acks", commits::late_prepare_answers),
    ("closed-ignored", commits::commit_below_closed),
    ("no-record-is-abort", commits::late_anchor_prepare),
    ("probe-does-not-block", commits::prepare_after_probe),
    ("prepare-evaluated-again", commits::duplicate_while_prepared),
    ("tombstone-not-kept", commits::late_commit_answer),
    ("probe-removes-a-prepare", commits::late_decision),
    ("deadline-not-checked", commits::prepare_after_the_floor),
    ("acked-although-unresolved", commits::unresolved_past_the_floor),
    ("anchor-forgets-at-deadline", commits::unresolved_past_the_floor),
    ("floor-drops-prepares", commits::unresolved_past_the_floor),
    ("split-loses-records", commits::split_at_a_prepare),
    ("recovery-commits-at-first-p", commits::recovery_of_unequal_prepares),
    ("pushed-answered-early", commits::recovery_decides_first),
    ("recovery-trusts-its-verdict", commits::coordinator_decides_first),
    ("notice-visible-at-p", notices::snapshot_below_the_commit),
    ("commit-at-own-p", notices::snapshot_below_the_commit),
    ("scan-ignores-notices", notices::scan_of_noticed_pieces),
    ("scan-ignores-bodies", notices::scan_of_noticed_bodies),
    ("staged-notice-before-decision", notices::staged_transfer_that_fails_validation),
    ("reader-ignores-prepares", notices::read_without_a_notice),
    ("validation-ignores-notices", notices::validation_meets_a_notice),
    ("validation-ignores-prepares", notices::validation_without_a_notice),
    ("writer-ignores-notices", notices::write_meets_a_notice),
    ("resolved-before-decided", notices::undecided_past_the_floor),
    ("early-tombstone-not-kept", notices::early_resolution_past_the_floor),
    ("follow-up-assumed-done", notices::follow_up_to_a_former_leader),
    ("validated-to-candidate", write_skew::in_one_shard),
    ("one-step-pushed-after-validation", write_skew::with_one_piece),
    ("validation-not-remembered", write_skew::with_one_piece),
    ("at-max-despite-reads", write_skew::with_two_pieces),
    ("pushed-not-validated-again", write_skew::with_two_pieces),
    ("no-low-water-mark", write_skew::across_a_lease_transfer),
    ("columns-not-compared", columns::second_column_changes),
    ("later-columns-forgotten", columns::second_column_changes),
    ("compared-commit-is-pushed", columns::skew_after_a_comparison),
    ("rows-never-compared", columns::readers_of_a_hot_row),
    ("exclusion-trusts-locks", exclusion::lost_reservation),
    ("exclusion-takes-no-lock", exclusion::rival_and_neighbour),
    ("claim-takes-no-lock", concurrency::inserts_of_one_key),
    ("returning-leader-forgets-locks", concurrency::locks_of_a_returning_leader),
    ("locks-stay-behind", concurrency::locks_across_transfers),
    ("split-during-a-transfer", concurrency::split_during_a_transfer),
    ("merge-commits-elsewhere", concurrency::transfer_during_a_merge),
    ("next-holder-misses-a-pushed-commit", concurrency::waiter_behind_a_pushed_commit),
    ("split-aborts-the-commit", concurrency::commit_across_a_split),
    ("fixes-crowd-each-other-out", concurrency::large_commit_through_a_short_queue),
    ("window-cut-anew", concurrency::reader_beside_a_writer),
    ("snapshot-is-not-announced", concurrency::commit_after_a_snapshot),
    ("raised-snapshot-is-not-announced", concurrency::commit_after_a_raised_snapshot),
    ("lease-wait-taken-for-a-writer", concurrency::absent_row_without_a_lease),
    ("changes-share-a-position", slots::commits_at_close_timestamps),
    ("journals-share-positions", slots::commits_at_close_timestamps),
    ("journal-survives-a-rollback", slots::rollback_to_a_savepoint),
    ("slot-ignores-open-writers", slots::slot_beside_an_open_writer),
    ("new-gateway-keeps-no-journal", slots::writer_after_a_restart),
    ("slot-begins-during-a-leap", slots::slot_during_a_leap),
    ("past-keeps-old-privileges", past::revoked_and_dropped),
    ("past-reads-a-dropped-index", past::dropped_index),
    ("past-ignores-a-purge", past::purge_under_a_cursor),
    ("sweep-ignores-reservations", cleanup::sweep_beside_a_load),
    ("sweep-trusts-its-first-catalog", cleanup::commit_during_a_sweep),
    ("sweep-misses-a-short-lease", cleanup::lease_between_two_polls),
    ("sweep-ignores-history", cleanup::drop_without_a_record),
    ("drop-writes-no-intent", cleanup::death_after_a_drop),
    ("declined-edit-leaves-no-record", edits::copy_of_a_declined_edit),
    ("skipped-row-counts-as-validated", concurrency::snapshot_moves_after_a_lost_lock),
    ("silent-node-counts-as-observed", concurrency::reader_that_observes_nobody),
    ("wait-graph-lacks-rows", sessions::deadlock_of_three_kinds),
    ("index-read-trusts-locks", index_reads::after_a_lost_lock),
    ("refilled-key-keeps-its-entries", index_reads::after_a_refill),
    ("locker-counts-as-writer", sessions::insert_beside_a_locker),
    ("waiter-takes-a-refilled-key", sessions::key_refilled_during_a_wait),
    ("concurrent-index-queues", sessions::writer_beside_a_waiting_index),
    ("observation-never-made-up", sessions::reader_that_began_with_a_write),
    ("new-labels-not-told", sessions::label_ahead_of_its_catalog),
    ("published-ddl-not-read", sessions::catalog_read_after_ddl),
    ("jobs-overtake", jobs::commits_behind_a_held_job),
    ("finished-job-wakes-nobody", jobs::commits_behind_a_held_job),
    ("snapshot-overtakes-a-job", jobs::snapshot_beside_a_held_job),
    ("removal-overtakes-a-job", jobs::removal_beside_a_held_job),
    ("backlog-has-no-bound", jobs::writes_past_a_held_follower),
    ("bulk-ignores-compaction", jobs::bulk_writes_beside_a_slow_compaction),
    ("delay-has-no-end", jobs::large_commits_beside_a_long_merge),
    ("resolution-ignores-compaction", jobs::resolution_beside_a_long_merge),
    ("follower-resolves-in-one-job", jobs::resolution_at_a_follower_that_is_behind),
    ("birth-before-the-commit-index", jobs::split_beside_a_held_disk),
    ("removal-ignores-replays", jobs::removal_beside_a_held_replay),
    ("dead-span-not-cut", queues::job_among_deleted_rows),
    ("dead-span-hides-the-past", queues::job_among_deleted_rows),
];

/// The schedule that shows a bug, if it has one.
pub fn schedule_of(bug: &Bug) -> Option<Schedule> {
    SCHEDULES.iter().find(|(name, _)| *name == bug.name).map(|(_, schedule)| *schedule)
}

/// Plays a schedule with a bug and without it. Returns the invariant that the bug broke.
pub fn prove_by(schedule: Schedule, bug: &'static Bug, seed: u64) -> Result<&'static str, String> {
    bank::inject(Some(bug.name));
    let ended = schedule(seed);
    bank::inject(None);
    let found = ended.err().ok_or("the bug is not found")?;
    let id = bug.found_by.iter().find(|id| found.starts_with(&format!("{id}:")));
    let id = id.ok_or_else(|| format!("with the bug, something else fails: {found}"))?;
    schedule(seed).map_err(|found| format!("without the bug: {found}"))?;
    Ok(id)
}
