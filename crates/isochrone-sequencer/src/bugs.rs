//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "batch-numbers-start-again" [SEQ4] "a gateway that restarts uses its batch numbers again";
    "answered-before-applied" [ET1 ET2] "a sequencer answers before its entry is applied";
    "sequencer-keeps-its-memory" [ET1 ET2]
        "a sequencer goes on from its memory after another one wrote entries";
    "repeated-batch-runs-again" [ET1 ET2] "a sequencer evaluates a batch that it has evaluated before";
    "unanswered-batch-renumbered" [ET1 ET2]
        "a gateway sends a batch without an answer again under a new number";
    "resting-sequencer-ignores-its-signal" [SEQ6] "a new leader's sequencer starts only with the next write";
    "answers-not-stored" [SIM90] "a write times out because its first answer was lost";
    "lagging-replica-is-awaited" [SIM91] "each linearizable read waits for a replica that stays behind";
    "read-before-its-head" [ET1] "a follower reads before it has applied what the leader confirmed";
}
