//! The bug bank: mistakes that were made, here or elsewhere, and can be injected to see that the simulator's
//! checkers find them (`isochrone sim --bug NAME`).
//!
//! A site asks [`has`]. In a build without debug assertions, so in every release, that is `false` at compile
//! time and there is nothing to switch on ([`IN_THIS_BUILD`]); one development build serves all bugs. The
//! switch belongs to a thread: a simulated world runs on one.
//!
//! Each bug names the invariant whose checker must find it; those of the commit protocol are T1 to T13, those
//! of the simulator stand in the opening comment of `isochrone-sim`.

use std::cell::Cell;

/// Can bugs be injected in this build?
pub const IN_THIS_BUILD: bool = cfg!(debug_assertions);

/// A bug of the bank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bug {
    /// What `--bug` is given.
    pub name: &'static str,
    /// What the code does wrong.
    pub what: &'static str,
    /// Ids of the invariants, one of which must be found broken.
    pub found_by: &'static [&'static str],
}

const fn bug(name: &'static str, what: &'static str, found_by: &'static [&'static str]) -> Bug {
    Bug { name, what, found_by }
}

/// All bugs, in the order in which they were added.
pub const BUGS: &[Bug] = &[
    bug(
        "tombstone-not-kept",
        "a resolved piece that is no anchor leaves no record",
        &["T1", "T3", "T4", "T8", "T10", "SIM2", "SIM7"],
    ),
    bug(
        "anchor-forgets-on-acks",
        "an anchor's record goes when all have acknowledged, before the floor passed",
        &["T1", "T3", "T9", "SIM3"],
    ),
    bug(
        "anchor-forgets-at-deadline",
        "an anchor's record goes with the floor, acknowledged or not",
        &["T1", "T2", "T9", "SIM7"],
    ),
    bug(
        "record-not-checked-again",
        "application does not look at record, floor and bounds again",
        &["T1", "T3", "T10", "SIM7"],
    ),
    bug("gone-is-abort", "an anchor that has forgotten is reported as ABORT", &["T3", "SIM3", "T1"]),
    bug("silence-is-abort", "an anchor that does not answer is reported as ABORT", &["T3", "SIM3"]),
    bug(
        "no-record-is-abort",
        "recovery takes an anchor without a record for aborted, before the floor",
        &["T1", "T2", "SIM2", "SIM7"],
    ),
    bug("refusal-leaves-no-record", "a refusal is final and is not logged", &["T1", "T3", "SIM3", "T8"]),
    bug(
        "recovery-trusts-its-verdict",
        "recovery resolves by its own verdict, not by the anchor's answer",
        &["T1", "SIM7"],
    ),
    bug("later-decision-wins", "a second decision at the anchor replaces the first", &["T1", "T9", "SIM3"]),
    bug(
        "resolved-before-decided",
        "the coordinator resolves pieces before the anchor has decided",
        &["T1", "SIM2", "SIM8"],
    ),
    bug(
        "probe-does-not-block",
        "a probe reads absence as abort and logs nothing",
        &["T1", "T2", "SIM2", "SIM7"],
    ),
    bug("probe-removes-a-prepare", "a probe aborts what is prepared", &["T1", "T2", "SIM2", "SIM7"]),
    bug("prepare-evaluated-again", "a repeated prepare gets a new timestamp", &["T4", "SIM7"]),
    bug(
        "one-step-commit-leaves-no-record",
        "a commit in one step leaves no record",
        &["T3", "T8", "SIM3", "CH6"],
    ),
    bug(
        "unknown-retried-under-a-new-id",
        "a commit without an answer is tried again as another transaction",
        &["T3", "T8", "SIM3"],
    ),
    bug(
        "past-deadline-is-abort",
        "a piece that came after its deadline is reported as ABORT",
        &["T3", "SIM3", "T1", "T8", "SIM2"],
    ),
    bug(
        "deadline-not-checked",
        "a prepare is accepted although the floor has passed its deadline",
        &["T1", "T3", "T8", "T10", "SIM2", "SIM7"],
    ),
    bug("floor-drops-prepares", "raising the floor drops prepares", &["T1", "T2", "SIM2", "SIM7"]),
    bug(
        "acked-although-unresolved",
        "the anchor is told that all acknowledged when some did not answer",
        &["T1", "T2", "SIM2"],
    ),
    bug(
        "one-step-pushed-after-validation",
        "a commit in one step is pushed after other shards were validated",
        &["T6"],
    ),
    bug(
        "recovery-commits-at-first-p",
        "recovery commits at the first prepare timestamp that it sees",
        &["T4", "T5", "SIM7"],
    ),
    bug("closed-ignored", "a write is not pushed above what is closed", &["T7", "SIM20"]),
    bug("recovery-commits-pushed", "recovery commits a pushed at-candidate transaction", &["T6"]),
    bug(
        "pushed-not-validated-again",
        "a pushed at-candidate transaction is not validated up to its timestamp",
        &["T6"],
    ),
    bug(
        "pushed-answered-early",
        "a pushed at-candidate transaction is reported before the anchor answers",
        &["T2", "SIM2", "SIM7", "T1"],
    ),
    bug(
        "at-max-despite-reads",
        "a transaction that read what it does not write commits at the maximum",
        &["T6"],
    ),
    bug("validated-to-candidate", "a pushed piece is validated up to its candidate only", &["T6"]),
    bug("validation-ignores-prepares", "validation passes foreign prepares", &["T5", "T6", "SIM1", "SIM2"]),
    bug(
        "validation-not-remembered",
        "validation leaves nothing in the timestamp cache",
        &["T5", "T6", "SIM1", "SIM2"],
    ),
    bug(
        "pushed-over-newer-version",
        "a write goes over a version that its reader has not seen",
        &["T6", "SIM1", "SIM2", "CH6"],
    ),
    bug(
        "lock-trusted",
        "a row that was locked is not compared when it is written",
        &["T6", "SIM1", "SIM2", "CH6"],
    ),
    bug("commit-at-own-p", "a piece commits at its own prepare timestamp", &["T1", "SIM7"]),
    bug(
        "no-low-water-mark",
        "a new leaseholder does not know how far others have read",
        &["T5", "T6", "SIM1", "SIM2", "CH3", "CH6", "SIM20"],
    ),
    bug(
        "serves-before-its-first-entry",
        "a new leader serves before it applied an entry of its term",
        &["T5", "T6", "SIM2", "SIM7", "SIM13"],
    ),
    bug(
        "reader-ignores-prepares",
        "a read passes prepares below its timestamp",
        &["T5", "T6", "SIM1", "SIM2"],
    ),
    bug(
        "reader-ignores-in-flight",
        "a read passes proposals in flight below its timestamp",
        &["T5", "T6", "SIM1", "SIM2"],
    ),
    bug("read-not-remembered", "a read leaves nothing in the timestamp cache", &["T5", "T6", "SIM1", "SIM2"]),
    bug(
        "moved-up-without-validation",
        "a reader moves its timestamp without looking at what it read before",
        &["T5", "T6", "SIM1", "SIM2"],
    ),
    bug(
        "external-readers-do-not-wait",
        "an external reader's answer leaves before what it saw is certainly in the past",
        &["CH5"],
    ),
    bug("follower-ignores-closed", "a replica answers at any timestamp", &["SIM1", "CH3"]),
    bug(
        "follower-believes-early",
        "a replica believes a closed timestamp before it has the entries that it is about",
        &["SIM1", "SIM20"],
    ),
    bug(
        "closed-above-the-read-limit",
        "a leaseholder tells others a closed timestamp that binds nobody after it",
        &["SIM1", "SIM20", "T7"],
    ),
    bug("uncertainty-ignored", "a reader has no uncertainty window", &["CH5", "CH6"]),
    bug(
        "uncertainty-ignores-prepares",
        "the uncertainty window is looked at for versions only",
        &["CH5", "CH6"],
    ),
    bug(
        "prepares-forgotten-at-start",
        "a restarted replica does not see what was prepared before",
        &["T5", "T8", "SIM1", "SIM2", "SIM7"],
    ),
    bug("acked-before-fsync", "the log reports what it has not synced", &["T2", "SIM2", "SIM4"]),
    bug("fsync-retried", "a failed sync is tried again and believed", &["T2", "SIM2", "SIM4"]),
    bug(
        "torn-middle-is-a-tail",
        "damage in the middle of the log is cut off like a torn end",
        &["T2", "SIM2", "SIM4", "SIM17"],
    ),
    bug("batch-checksum-ignored", "a batch is believed without its checksum", &["SIM4", "SIM7"]),
    bug(
        "rename-without-directory-sync",
        "a new segment's name is not durable before it is used",
        &["SIM4", "SIM8"],
    ),
    bug(
        "applied-index-apart",
        "the applied index is written apart from what was applied",
        &["SIM4", "SIM7", "SIM8"],
    ),
    bug("log-truncated-unflushed", "the log forgets what no flush holds", &["SIM4", "SIM8"]),
    bug(
        "append-acked-before-fsync",
        "a follower acknowledges entries before they are durable",
        &["SIM2", "SIM7", "SIM12", "SIM13"],
    ),
    bug(
        "leader-counts-unsynced",
        "a leader counts its own entries before they are durable",
        &["SIM2", "SIM7", "SIM12", "SIM13"],
    ),
    bug(
        "vote-not-durable",
        "term and vote are not written before the answer",
        &["SIM4", "SIM7", "SIM8", "SIM10", "SIM12"],
    ),
    bug("lease-does-not-end", "a lease once given holds until the leader hears of another one", &["SIM11"]),
    bug(
        "blank-replica-votes",
        "a replica that lost its log votes as if it had been empty",
        &["SIM2", "SIM7", "SIM12", "SIM13"],
    ),
    bug(
        "cut-log-not-doubted",
        "a replica whose log was cut votes as if nothing were missing",
        &["SIM2", "SIM7", "SIM12", "SIM13"],
    ),
    bug(
        "snapshot-without-records",
        "a snapshot of a shard leaves its records out",
        &["SIM2", "SIM6", "SIM7", "SIM14"],
    ),
    bug(
        "split-loses-records",
        "a split's right half begins without what was prepared on its keys",
        &["T1", "T2", "SIM2", "SIM7"],
    ),
    bug(
        "clock-sleeps",
        "leases are measured by a clock that stands still while the machine sleeps",
        &["SIM11", "SIM20", "CH5", "CH6"],
    ),
    bug(
        "leap-is-taken-for-wrong",
        "a node whose monotonic clock lost time in its sleep reads with the usual window",
        &["CH5", "CH6"],
    ),
    bug("log-overlooks-prepares", "changes are read without waiting for what is prepared", &["SIM41"]),
    bug("log-loses-changes-at-a-split", "a new index of changed keys is taken for complete", &["SIM41"]),
    bug("log-in-order-of-arrival", "changes are handed out shard by shard", &["SIM40", "SIM41"]),
    bug("log-resolved-too-early", "an interval is resolved while commits can still land in it", &["SIM41"]),
    bug("wrong-clock-serves", "nobody looks at what other nodes' clocks say", &["SIM19"]),
    bug("inbox-has-no-bound", "the store loop's inbox takes every proposal, however many wait", &["SIM21"]),
    bug(
        "joint-left-with-an-old-lease",
        "old and new voters part while a lease of the old ones is left",
        &["SIM11", "T6", "SIM3", "SIM5", "CH5", "CH6"],
    ),
    bug(
        "staged-ignores-reads",
        "a staged piece gets its timestamp without a look at who has read its rows",
        &["T5", "T6", "SIM3", "SIM5", "CH5", "CH6"],
    ),
    bug(
        "upgrade-finished-early",
        "a cluster version is raised although some nodes do not speak it",
        &["SIM7", "SIM4"],
    ),
    bug(
        "sole-voter-keeps-its-lease",
        "the endless lease of a group of one outlasts the arrival of other voters",
        &["SIM11", "CH5", "CH6"],
    ),
    bug("followers-not-woken", "followers go on hibernating when their leader's node is silent", &["SIM8"]),
    bug(
        "frozen-shard-applies",
        "the right half of a merge serves and writes on",
        &["SIM1", "SIM2", "SIM7", "SIM14", "SIM6", "T1"],
    ),
    bug(
        "merge-forgets-reads",
        "a merge keeps the read limit and timestamp cache of its left half only",
        &["SIM30"],
    ),
    bug(
        "merge-loses-records",
        "a merge drops the records of its right half",
        &["T1", "T3", "T9", "T10", "SIM0", "SIM2", "SIM3", "SIM7"],
    ),
    bug(
        "merge-not-flushed",
        "a merge commits before every replica holds the frozen half durably",
        &["SIM31"],
    ),
    bug(
        "former-member-merges",
        "a replica that returns applies a merge from the time when it was no member",
        &["SIM31"],
    ),
    bug("old-copy-trusted", "a node votes with an old copy of its data directory", &["SIM31"]),
    bug("quiet-shard-not-fenced", "the new leader of a quiet shard serves without a fence", &["SIM20"]),
    bug(
        "quiet-ends-without-limit",
        "the entry that wakes a quiet shard does not raise the read limit to what was closed",
        &["SIM20"],
    ),
    bug(
        "computed-at-another-snapshot",
        "a program runs over the newest rows instead of those of its snapshot",
        &["T5", "T6", "SIM1", "SIM2"],
    ),
    bug(
        "appends-merged-across-shards",
        "an append is merged into that of another shard whose log ends at the same place",
        &["SIM12", "SIM14", "SIM7"],
    ),
    bug(
        "backfill-overwrites",
        "an index build writes entries that were changed after it read their rows",
        &["SIM18"],
    ),
    bug(
        "unique-build-not-counted",
        "a unique index becomes public although a writer has removed another row's entry",
        &["SIM18"],
    ),
    bug("lost-vote-forgotten", "a restart forgets that a truncated log may have held a vote", &["SIM10"]),
    bug(
        "log-behind-rows-trusted",
        "a log that lacks what the rows of one shard hold is trusted for the other shards",
        &["SIM13"],
    ),
    bug(
        "lost-shard-not-missed",
        "a node counts as recovered without a shard whose whole log was truncated away",
        &["SIM13"],
    ),
    bug("clock-steps-add-up", "time ignores small backward steps of the clock, and runs ahead", &["CH6"]),
    bug(
        "sequence-lease-does-not-end",
        "the owner of a sequence hands out values after its lease",
        &["SIM61"],
    ),
    bug(
        "deposed-owner-keeps-its-block",
        "a sequence's owner goes on in its old block after another has drawn",
        &["SIM60", "SIM61"],
    ),
    bug("exclusion-trusts-locks", "an exclusion constraint is not validated at COMMIT", &["SIM80"]),
    bug("exclusion-takes-no-lock", "conflicting rows do not wait, and fail at COMMIT", &["SIM70"]),
    bug("claim-takes-no-lock", "an insert only reads its key, and fails at COMMIT", &["SIM70"]),
    bug("locker-counts-as-writer", "an insert waits for who has only locked the row in its way", &["SIM70"]),
    bug("waiter-takes-a-refilled-key", "a waiter takes a commit that it waited for as earlier", &["SIM70"]),
    bug("wait-graph-lacks-rows", "a deadlock of row and table locks is not found", &["SIM70"]),
    bug("concurrent-index-queues", "writers queue behind CREATE INDEX CONCURRENTLY", &["SIM70"]),
    bug("published-ddl-not-read", "a gateway keeps its catalog when it is told of a change", &["SIM71"]),
    bug("observation-never-made-up", "a block whose first write finds no row stays unobserved", &["SIM70"]),
    bug("new-labels-not-told", "a gateway meets an enum label before it has heard of it", &["SIM71"]),
    bug("locks-stay-behind", "a leader hands its shard over without the row locks", &["SIM70"]),
    bug("split-during-a-transfer", "a shard that splits while it is handed over loses row locks", &["SIM70"]),
    bug("next-holder-misses-a-pushed-commit", "a lock's next holder reads only up to its window", &["SIM70"]),
    bug("merge-commits-elsewhere", "a merge commits under a leader that lacks its row locks", &["SIM70"]),
    bug("notice-visible-at-p", "a noticed piece is visible from its prepare timestamp on", &["SIM1"]),
    bug("scan-ignores-notices", "a scan passes a noticed piece without taking its rows", &["T2"]),
    bug("scan-ignores-bodies", "a scan passes a noticed piece whose rows are in its body", &["T2"]),
    bug("staged-notice-before-decision", "a staged transaction is noticed once it is fixed", &["T3"]),
    bug("validation-ignores-notices", "validation passes a noticed piece that it has not seen", &["T6"]),
    bug("writer-ignores-notices", "a write replaces a noticed piece that it has not seen", &["T6"]),
    bug("early-tombstone-not-kept", "a piece that was resolved early goes with the floor", &["T1", "T2"]),
    bug("follow-up-assumed-done", "a follow-up is confirmed without a look at its record", &["T1", "T2"]),
    bug("returning-leader-forgets-locks", "a leader that returns at once drops its new locks", &["SIM70"]),
    bug("split-aborts-the-commit", "a commit that meets a split is not tried again", &["SIM70"]),
    bug("fixes-crowd-each-other-out", "a large commit overloads a leader at every attempt", &["SIM70"]),
    bug("window-cut-anew", "an observed snapshot still moves when it meets a later write", &["SIM70"]),
    bug(
        "silent-node-counts-as-observed",
        "a snapshot drops its window though a node did not answer",
        &["CH6"],
    ),
    bug("snapshot-is-not-announced", "a node with a slow clock commits below an earlier snapshot", &["OB6"]),
    bug("raised-snapshot-is-not-announced", "the nodes hear only of the proposed snapshot", &["OB6"]),
    bug(
        "lease-wait-taken-for-a-writer",
        "under a new leader, an UPDATE waits for a row it cannot see",
        &["SIM70"],
    ),
    bug("changes-share-a-position", "all changes of a transaction have one LSN", &["SIM44"]),
    bug("journals-share-positions", "the LSNs of a transaction run into those of the next", &["SIM44"]),
    bug("journal-survives-a-rollback", "changes that were rolled back reach a slot", &["SIM45"]),
    bug("slot-ignores-open-writers", "a slot begins before a transaction that has no journal", &["SIM45"]),
    bug("new-gateway-keeps-no-journal", "a gateway that starts does not look for slots", &["SIM45"]),
    bug("slot-begins-during-a-leap", "a slot's journals begin only after a leap of the clock", &["SIM45"]),
    bug(
        "past-keeps-old-privileges",
        "a dropped table is read with the privileges that it once had",
        &["PT1"],
    ),
    bug("past-reads-a-dropped-index", "a read of the past uses an index whose entries are cleared", &["PT2"]),
    bug("past-ignores-a-purge", "a read of the past does not look whether its rows were cleared", &["PT2"]),
    bug("sweep-ignores-reservations", "a sweep clears what an open transaction has loaded", &["SW1"]),
    bug("sweep-trusts-its-first-catalog", "a sweep clears a table that was committed meanwhile", &["SW1"]),
    bug("sweep-ignores-history", "a sweep clears a table that an earlier catalog still has", &["SW1"]),
    bug("drop-writes-no-intent", "only its gateway knows which tables a commit has dropped", &["SW4"]),
    bug("declined-edit-leaves-no-record", "an edit is declined without an abort in the log", &["T3"]),
    bug("skipped-row-counts-as-validated", "a moving snapshot trusts the locks of written rows", &["T6"]),
    bug("index-read-trusts-locks", "an index is read without validating the written rows", &["X13"]),
    bug(
        "refilled-key-keeps-its-entries",
        "a deleted row's entries lead to the next row of its key",
        &["X13"],
    ),
    bug("jobs-overtake", "a shard's next entries go to a worker before the last ones are applied", &["SIM7"]),
    bug("snapshot-overtakes-a-job", "a replica takes a snapshot while its entries are applied", &["SIM7"]),
    bug("removal-overtakes-a-job", "a replica is removed while its entries are applied", &["TH2"]),
    bug("finished-job-wakes-nobody", "committed entries wait for a tick behind a finished job", &["TH3"]),
    bug("backlog-has-no-bound", "a follower takes entries however far behind it applies", &["TH4"]),
    bug("birth-before-the-commit-index", "a split's group starts before a restart can repeat it", &["TH5"]),
    bug("removal-ignores-replays", "a replica is removed while another group replays its log", &["TH6"]),
    bug("columns-not-compared", "a row that still exists counts as unchanged", &["T6", "SIM18"]),
    bug("later-columns-forgotten", "only the columns of a row's first read are compared", &["T6"]),
    bug("compared-commit-is-pushed", "a commit is pushed above its comparison of columns", &["T6"]),
    bug("rows-never-compared", "a change of any column fails the validation of a row", &["R45"]),
    bug("dead-span-not-cut", "scans still skip a deleted range after a row was written into it", &["DD3"]),
    bug("dead-span-hides-the-past", "a scan skips rows that were deleted after its snapshot", &["DD3"]),
    bug("setval-repeated", "a statement that is retried sets its sequence again", &["SIM60"]),
    bug("map-locked-over-a-write", "a merge keeps the map of shards locked while it writes", &["TH7"]),
    bug("merge-overtakes-a-job", "a merge does not wait for the job of its right half", &["TH8"]),
    bug("crowding-counted-by-shard", "each shard may keep as many tombstones as a whole node", &["SIM22"]),
    bug("validation-uses-up-the-deadline", "a commit whose validation is slow never succeeds", &["SIM8"]),
    bug("round-stays-open", "a compaction is chosen after another has changed the levels", &["TH9"]),
    bug("bulk-ignores-compaction", "bulk writes are applied while compaction is behind", &["TH10"]),
    bug("point-read-ignores-ranges", "a read by key finds a row of a deleted range", &["RG1"]),
    bug("rewritten-range-not-marked", "a range still counts as empty after a key was put into it", &["RG2"]),
    bug("purge-before-the-flush", "rows leave the files before their deletion is durable", &["RG3"]),
    bug("range-tombstone-removed-early", "a range tombstone goes while it still hides rows", &["RG4"]),
    bug("ingestion-skips-the-flush", "files are ingested before earlier batches are durable", &["IG1"]),
    bug("ingestion-ignores-tombstones", "rows are ingested into a range that counts as empty", &["IG2"]),
    bug(
        "table-removed-before-the-flush",
        "a table goes while it has the only durable copy of a row",
        &["DT1"],
    ),
    bug("table-hidden-by-its-memtable", "a new table looks dead until its flush has ended", &["DT1"]),
    bug("table-removed-with-others", "a newer table goes with the one whose range it lies in", &["DT2"]),
    bug("value-file-removed-before-the-flush", "a value file goes while durable rows refer to it", &["VF2"]),
    bug("relocation-overwrites", "a value that leaves its file takes the place of a newer one", &["VF3"]),
    bug("delay-has-no-end", "a large commit waits for a long compaction until it fails", &["TH10"]),
    bug("resolution-ignores-compaction", "staged rows are resolved while compaction is behind", &["TH10"]),
    bug("follower-resolves-in-one-job", "a follower that is behind resolves all pieces at once", &["TH10"]),
    bug("entry-number-not-checked", "an entry of a sequence is applied whatever its number is", &["SEQ1"]),
    bug("batch-numbers-start-again", "a gateway that restarts uses its batch numbers again", &["SEQ4"]),
    bug("answered-before-applied", "a sequencer answers before its entry is applied", &["ET1", "ET2"]),
    bug(
        "sequencer-keeps-its-memory",
        "a sequencer goes on from its memory after another one wrote entries",
        &["ET1", "ET2"],
    ),
    bug(
        "repeated-batch-runs-again",
        "a sequencer evaluates a batch that it has evaluated before",
        &["ET1", "ET2"],
    ),
    bug(
        "unanswered-batch-renumbered",
        "a gateway sends a batch without an answer again under a new number",
        &["ET1", "ET2"],
    ),
    bug("read-index-not-confirmed", "a leader gives a read index without asking a quorum", &["C17"]),
    bug("read-before-its-head", "a follower reads before it has applied what the leader confirmed", &["ET1"]),
    bug(
        "snapshot-without-unversioned-rows",
        "a snapshot leaves out the rows of sequences",
        &["ET1", "ET2", "SIM14"],
    ),
    bug(
        "watch-skips-a-revision",
        "a watcher that catches up from the rows goes on one revision too late",
        &["ET2"],
    ),
    bug("renewal-not-logged", "the renewal of a lease changes only the sequencer's memory", &["ET3"]),
    bug(
        "deletion-shown-early",
        "a deletion in several entries raises the revision with the first",
        &["ET1", "ET2"],
    ),
    bug(
        "repeated-produce-appended-again",
        "a partition does not recognise a batch that its producer sends again",
        &["TP1"],
    ),
    bug(
        "sequence-gap-accepted",
        "a partition takes a producer's batch although the one before it is missing",
        &["TP1"],
    ),
    bug(
        "inbox-cursor-not-checked",
        "what was read of an inbox is appended although somebody else has appended it",
        &["TP2"],
    ),
    bug(
        "inbox-in-key-order",
        "published records are appended in the order of their keys, not of their commits",
        &["TP2"],
    ),
    bug(
        "change-position-not-checked",
        "a second job appends the changes that the first has appended",
        &["TP3"],
    ),
    bug("aborted-range-forgotten", "an abort leaves no range that fetches report", &["TP4"]),
    bug("stable-offset-ignored", "a fetch at read_committed goes past an open transaction", &["TP4"]),
    bug(
        "offset-commit-ignores-generation",
        "a member of an earlier generation may still commit offsets",
        &["TP5"],
    ),
    bug("consume-does-not-take-turns", "SQL moves a group's offsets without locking the group", &["TP5"]),
    bug("leader-epoch-stays", "a partition gets another broker in the same leader epoch", &["TP6"]),
];

thread_local! {
    static ON: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Is this bug injected on this thread?
#[inline]
pub fn has(name: &'static str) -> bool {
    if !IN_THIS_BUILD {
        return false;
    }
    let Some(on) = ON.get() else { return false };
    debug_assert!(find(name).is_some(), "bug {name} is not in the bank");
    on == name
}

/// The bug of that name.
pub fn find(name: &str) -> Option<&'static Bug> {
    BUGS.iter().find(|b| b.name == name)
}

/// The bug of this thread, for one that it starts.
pub fn injected() -> Option<&'static Bug> {
    ON.get().and_then(find)
}

/// For the tests of what the simulator cannot run: `test` must pass, and must panic with this bug injected.
/// A build that cannot inject bugs runs only the first half.
pub fn assert_finds(name: &str, test: impl Fn() + std::panic::RefUnwindSafe) {
    test();
    inject(Some(find(name).expect("the bug is in the bank")));
    let is_found = !IN_THIS_BUILD || std::panic::catch_unwind(&test).is_err();
    inject(None);
    assert!(is_found, "the bug {name} is not found");
}

/// Injects a bug on this thread, or none. No effect in a build without debug assertions.
pub fn inject(bug: Option<&'static Bug>) {
    if IN_THIS_BUILD {
        ON.set(bug.map(|b| b.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_every_bug_has_its_checker() {
        let names: std::collections::BTreeSet<_> = BUGS.iter().map(|b| b.name).collect();
        assert_eq!(names.len(), BUGS.len());
        assert!(BUGS.iter().all(|b| !b.found_by.is_empty() && !b.what.is_empty()));
    }

    #[test]
    fn a_bug_is_of_one_thread() {
        let Some(bug) = BUGS.first() else { return };
        assert!(!has(bug.name));
        inject(Some(bug));
        assert_eq!(has(bug.name), IN_THIS_BUILD);
        std::thread::scope(|s| s.spawn(|| assert!(!has(bug.name))).join().expect("no panic"));
        inject(None);
        assert!(!has(bug.name));
    }
}
