//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "tombstone-not-kept" [T1 T3 T4 T8 T10 SIM2 SIM7] "a resolved piece that is no anchor leaves no record";
    "anchor-forgets-on-acks" [T1 T3 T9 SIM3]
        "an anchor's record goes when all have acknowledged, before the floor passed";
    "anchor-forgets-at-deadline" [T1 T2 T9 SIM7]
        "an anchor's record goes with the floor, acknowledged or not";
    "record-not-checked-again" [T1 T3 T10 SIM7] "application does not look at record, floor and bounds again";
    "refusal-leaves-no-record" [T1 T3 SIM3 T8] "a refusal is final and is not logged";
    "later-decision-wins" [T1 T9 SIM3] "a second decision at the anchor replaces the first";
    "probe-does-not-block" [T1 T2 SIM2 SIM7] "a probe reads absence as abort and logs nothing";
    "probe-removes-a-prepare" [T1 T2 SIM2 SIM7] "a probe aborts what is prepared";
    "prepare-evaluated-again" [T4 SIM7] "a repeated prepare gets a new timestamp";
    "one-step-commit-leaves-no-record" [T3 T8 SIM3 CH6] "a commit in one step leaves no record";
    "deadline-not-checked" [T1 T3 T8 T10 SIM2 SIM7]
        "a prepare is accepted although the floor has passed its deadline";
    "floor-drops-prepares" [T1 T2 SIM2 SIM7] "raising the floor drops prepares";
    "one-step-pushed-after-validation" [T6]
        "a commit in one step is pushed after other shards were validated";
    "closed-ignored" [T7 SIM20] "a write is not pushed above what is closed";
    "validated-to-candidate" [T6] "a pushed piece is validated up to its candidate only";
    "validation-ignores-prepares" [T5 T6 SIM1 SIM2] "validation passes foreign prepares";
    "validation-not-remembered" [T5 T6 SIM1 SIM2] "validation leaves nothing in the timestamp cache";
    "pushed-over-newer-version" [T6 SIM1 SIM2 CH6] "a write goes over a version that its reader has not seen";
    "commit-at-own-p" [T1 SIM7] "a piece commits at its own prepare timestamp";
    "no-low-water-mark" [T5 T6 SIM1 SIM2 CH3 CH6 SIM20]
        "a new leaseholder does not know how far others have read";
    "serves-before-its-first-entry" [T5 T6 SIM2 SIM7 SIM13]
        "a new leader serves before it applied an entry of its term";
    "reader-ignores-prepares" [T5 T6 SIM1 SIM2] "a read passes prepares below its timestamp";
    "reader-ignores-in-flight" [T5 T6 SIM1 SIM2] "a read passes proposals in flight below its timestamp";
    "read-not-remembered" [T5 T6 SIM1 SIM2] "a read leaves nothing in the timestamp cache";
    "follower-ignores-closed" [SIM1 CH3] "a replica answers at any timestamp";
    "follower-believes-early" [SIM1 SIM20]
        "a replica believes a closed timestamp before it has the entries that it is about";
    "closed-above-the-read-limit" [SIM1 SIM20 T7]
        "a leaseholder tells others a closed timestamp that binds nobody after it";
    "grant-closes-nothing" [GR1 SIM1 CH3] "a write may commit below a snapshot that a follower reads";
    "grant-ignores-the-lag" [GR2 SIM0 SIM1 SIM2 CH3 CH4 CH6]
        "a snapshot grant leaves out the entries that a follower lacks";
    "grant-ignores-proposals" [GR2 SIM1 CH3] "a snapshot grant leaves out the proposals in flight";
    "grant-forgets-old-entries" [GR2] "a follower gets a snapshot grant however far it is behind";
    "grant-overlooks-a-fix" [GR2] "a follower reads past a staged piece whose timestamp it lacks";
    "grant-passes-prepares" [GR2 SIM0 SIM1 SIM2 CH3 CH4] "a follower with a grant reads past a prepare";
    "grant-ignores-the-epoch" [GR3] "a follower that has missed a split reads the keys that have left";
    "grants-keep-pushing" [GR1] "snapshot grants go on although they make commits validate again";
    "lease-ignores-the-lag" [GR4 CH6] "a follower gets a read lease although it lacks a write";
    "lease-ignores-pending-writes" [GR4 CH6] "a read lease is given while a write is in flight";
    "lease-above-the-read-limit" [GR4] "a read lease covers timestamps at which the next leader may write";
    "holder-reads-above-its-lease" [GR4] "a follower reads at any timestamp while its lease lasts";
    "writer-ignores-read-leases" [GR5 CH6] "a write does not wait for the leases on its keys";
    "leased-reads-not-remembered" [GR5] "a write may commit below what was read under a lease";
    "silent-holder-counts-as-revoked" [GR5] "a write goes on although the holder has not answered";
    "overtaken-lease-counts" [GR6] "a follower accepts a lease that arrives after its revocation";
    "restarted-holder-renews" [GR6] "a new process takes over a lease whose reads it does not know";
    "restarted-holder-answers" [GR6] "a new process reports no reads for the lease of its predecessor";
    "late-answer-ends-a-lease" [GR6] "the answer to an earlier revocation ends a later lease";
    "holder-relies-too-long" [GR7] "a follower reads under a lease that its leader has let run out";
    "lease-outlasts-its-leader" [GR7] "a read lease lasts beyond the group's lease";
    "transfer-ignores-read-leases" [GR7 CH6] "a leadership moves while read leases are out";
    "split-ignores-read-leases" [GR7] "a shard splits while read leases are out";
    "freeze-ignores-read-leases" [GR7] "a shard is merged while read leases are out";
    "global-lease-above-the-limit" [GR8] "a global lease covers timestamps that no later leader knows of";
    "global-lease-ignores-the-window" [GR8] "a global lease serves a reader whose window ends above it";
    "successor-ignores-global-leases" [GR9 CH6] "a new leader writes while global leases may be out";
    "fix-ignores-global-leases" [GR9] "a new leader gives a staged piece a timestamp below the lease limit";
    "split-forgets-global-reads" [GR10] "the right half of a split writes below reads under global leases";
    "leased-validation-not-remembered" [GR11] "a holder does not report its validations to the next writer";
    "lease-during-a-split" [GR7] "a read lease is given while a split or a freeze is in flight";
    "uncertainty-ignores-prepares" [CH5 CH6] "the uncertainty window is looked at for versions only";
    "prepares-forgotten-at-start" [T5 T8 SIM1 SIM2 SIM7]
        "a restarted replica does not see what was prepared before";
    "applied-index-apart" [SIM4 SIM7 SIM8] "the applied index is written apart from what was applied";
    "lease-does-not-end" [SIM11] "a lease once given holds until the leader hears of another one";
    "snapshot-without-records" [SIM2 SIM6 SIM7 SIM14] "a snapshot of a shard leaves its records out";
    "split-loses-records" [T1 T2 SIM2 SIM7]
        "a split's right half begins without what was prepared on its keys";
    "log-overlooks-prepares" [SIM41] "changes are read without waiting for what is prepared";
    "log-loses-changes-at-a-split" [SIM41] "a new index of changed keys is taken for complete";
    "log-resolved-too-early" [SIM41] "an interval is resolved while commits can still land in it";
    "staged-ignores-reads" [T5 T6 SIM3 SIM5 CH5 CH6]
        "a staged piece gets its timestamp without a look at who has read its rows";
    "frozen-shard-applies" [SIM1 SIM2 SIM7 SIM14 SIM6 T1] "the right half of a merge serves and writes on";
    "frozen-follower-rests" [SIM6] "a hibernating follower stays although its shard was merged elsewhere";
    "merge-forgets-reads" [SIM30] "a merge keeps the read limit and timestamp cache of its left half only";
    "merge-loses-records" [T1 T3 T9 T10 SIM0 SIM2 SIM3 SIM7] "a merge drops the records of its right half";
    "merge-loses-prepares" [T1 T2] "a merge drops the prepared pieces of its right half";
    "logged-commit-may-fail" [SIM31] "the Commit of a merge is logged although it will be rejected";
    "merge-removes-a-boundary" [M6] "a merge joins two ranges that somebody has split";
    "validated-range-may-leave" [T6] "an entry is applied although a range that it validated has left";
    "split-parts-a-body" [T16] "a split takes keys from the middle of a staged piece";
    "lowest-key-shows-a-merge" [M5] "a replica is removed because its lowest key has changed its shard";
    "old-keys-kept" [SN6] "a replica keeps its old keys while its snapshot is refused";
    "quiet-shard-not-fenced" [SIM20] "the new leader of a quiet shard serves without a fence";
    "quiet-ends-without-limit" [SIM20]
        "the entry that wakes a quiet shard does not raise the read limit to what was closed";
    "computed-at-another-snapshot" [T5 T6 SIM1 SIM2]
        "a program runs over the newest rows instead of those of its snapshot";
    "split-during-a-transfer" [SIM70] "a shard that splits while it is handed over loses row locks";
    "notice-visible-at-p" [SIM1] "a noticed piece is visible from its prepare timestamp on";
    "scan-ignores-notices" [T2] "a scan passes a noticed piece without taking its rows";
    "scan-ignores-bodies" [T2] "a scan passes a noticed piece whose rows are in its body";
    "validation-ignores-notices" [T6] "validation passes a noticed piece that it has not seen";
    "writer-ignores-notices" [T6] "a write replaces a noticed piece that it has not seen";
    "early-tombstone-not-kept" [T1 T2] "a piece that was resolved early goes with the floor";
    "follow-up-assumed-done" [T1 T2] "a follow-up is confirmed without a look at its record";
    "returning-leader-forgets-locks" [SIM70] "a leader that returns at once drops its new locks";
    "lock-granted-during-grace" [LR1] "a new leader grants locks before it has reclaimed the old ones";
    "merge-has-no-grace-period" [SIM70] "the locks of a merge's right half are not reclaimed";
    "split-spares-later-terms" [LR1] "the node that split a shard never reclaims the right half's locks";
    "lease-outlasts-a-split" [SIM11] "a leader that applies a split late goes on serving the right half";
    "lock-granted-without-a-lease" [LR2] "a leader grants locks although it may have a successor";
    "former-leader-forgets-own-locks" [LR3] "a former leader drops the locks of its own transactions";
    "lock-of-an-edit-is-copied" [SIM70] "a new leader gets a lock that no unlock ends";
    "returning-leader-keeps-old-grants" [LR3] "a grace period begins with the holders of an earlier term";
    "first-reclaim-wins" [LR7] "a lock that was lost displaces the one that was granted since";
    "lease-wait-taken-for-a-writer" [SIM70] "under a new leader, an UPDATE waits for a row it cannot see";
    "declined-edit-leaves-no-record" [T3] "an edit is declined without an abort in the log";
    "map-locked-over-a-write" [TH7] "a merge keeps the map of shards locked while it writes";
    "prepares-starve-a-split" [L7] "a pinned shard under steady commits across regions is never split";
    "merge-overtakes-a-job" [TH8] "a merge does not wait for the job of its right half";
    "crowding-counted-by-shard" [SIM22] "each shard may keep as many tombstones as a whole node";
    "bulk-ignores-compaction" [TH10] "bulk writes are applied while compaction is behind";
    "resolution-ignores-compaction" [TH10] "staged rows are resolved while compaction is behind";
    "entry-number-not-checked" [SEQ1] "an entry of a sequence is applied whatever its number is";
    "leaving-replica-is-awaited" [SIM91] "a read of a key waits for a replica that has left its group";
    "snapshot-without-unversioned-rows" [ET1 ET2 SIM14] "a snapshot leaves out the rows of sequences";
    "drops-are-not-noted" [IC1] "a returning replica keeps rows that retention has deleted";
    "rewrites-are-not-noted" [IC1 SIM14 SIM6] "a returning replica keeps rows that were written again";
    "clearing-is-not-noted" [IC1] "a returning replica keeps the rows of a dropped topic";
    "merge-is-not-noted" [IC1] "a returning replica keeps rows that have changed in another shard meanwhile";
    "unknown-entry-counts-as-known" [IC1] "a restarted leader takes all rows for unchanged";
    "ended-stamp-counts" [IC2] "a snapshot keeps rows that another installation has replaced";
    "stamp-ignores-entries" [IC2] "a snapshot keeps rows that entries have changed since they were compared";
    "digest-omits-values" [IC3] "rows with the same keys and lengths count as equal";
    "damaged-replica-is-trusted" [IC3] "a damaged replica keeps its rows without a comparison";
    "partial-snapshot-gives-a-replica" [IC4 SIM14 SIM6] "a replica serves after a part of its rows has arrived";
    "base-names-all-keys" [IC4 SIM14 SIM6] "the keys that a snapshot has left count as copied";
    "copy-begins-again" [IC5] "each partial snapshot begins at the first row";
    "new-rows-use-up-the-allowance" [IC5] "a copy never overtakes its writers";
    "allowance-never-grows" [IC5] "a copy never ends while many rows are written again and again";
}
