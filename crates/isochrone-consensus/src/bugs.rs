//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "append-acked-before-fsync" [SIM2 SIM7 SIM12 SIM13]
        "a follower acknowledges entries before they are durable";
    "leader-counts-unsynced" [SIM2 SIM7 SIM12 SIM13]
        "a leader counts its own entries before they are durable";
    "vote-not-durable" [SIM4 SIM7 SIM8 SIM10 SIM12] "term and vote are not written before the answer";
    "blank-replica-votes" [SIM2 SIM7 SIM12 SIM13] "a replica that lost its log votes as if it had been empty";
    "inbox-has-no-bound" [SIM21] "the store loop's inbox takes every proposal, however many wait";
    "joint-left-with-an-old-lease" [SIM11 T6 SIM3 SIM5 CH5 CH6]
        "old and new voters part while a lease of the old ones is left";
    "sole-voter-keeps-its-lease" [SIM11 CH5 CH6]
        "the endless lease of a group of one outlasts the arrival of other voters";
    "deposed-leader-votes" [L1] "a leader that has stepped down votes while its lease lasts";
    "followers-not-woken" [SIM8] "followers go on hibernating when their leader's node is silent";
    "appends-merged-across-shards" [SIM12 SIM14 SIM7]
        "an append is merged into that of another shard whose log ends at the same place";
    "lost-vote-forgotten" [SIM10] "a restart forgets that a truncated log may have held a vote";
    "jobs-overtake" [SIM7] "a shard's next entries go to a worker before the last ones are applied";
    "snapshot-overtakes-a-job" [SIM7] "a replica takes a snapshot while its entries are applied";
    "removal-overtakes-a-job" [TH2] "a replica is removed while its entries are applied";
    "finished-job-wakes-nobody" [TH3] "committed entries wait for a tick behind a finished job";
    "backlog-has-no-bound" [TH4] "a follower takes entries however far behind it applies";
    "birth-before-the-commit-index" [TH5] "a split's group starts before a restart can repeat it";
    "removal-ignores-replays" [TH6] "a replica is removed while another group replays its log";
    "leader-waits-for-its-sync" [SIM90] "a leader applies only what its own disk has stored";
    "change-waits-for-the-sync" [SIM90] "a change of the members holds up all commits until the leader's disk has it";
    "late-disk-stops-the-loop" [SIM90] "a Raft loop sends nothing while a few batches wait for a slow disk";
    "deposed-leader-waits" [SIM90] "a leader that has lost its quorum waits a whole election timeout";
    "split-vote-waits" [SIM90] "two candidates that have split the vote wait a whole election timeout";
    "rival-ends-an-election" [SIM90] "a candidate with a rival campaigns again before distant votes arrive";
    "overtaken-candidate-waits" [SIM90] "after a failed election, the longest log waits a whole timeout";
    "old-leader-interrupts-an-election" [SIM90] "a leader that runs for a moment puts its successor's election off";
    "right-half-awaits-a-slow-node" [SIM90] "a split's right half is elected over slow links";
    "followers-seem-absent" [SIM90] "once a second, a leader finds no follower that could take over";
    "transfer-ordered-once" [SIM90] "a shard pauses if its next leader misses the order to take over";
    "read-index-not-confirmed" [C17] "a leader gives a read index without asking a quorum";
}
