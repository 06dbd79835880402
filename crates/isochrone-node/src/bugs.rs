//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "log-truncated-unflushed" [SIM4 SIM8] "the log forgets what no flush holds";
    "cut-log-not-doubted" [SIM2 SIM7 SIM12 SIM13]
        "a replica whose log was cut votes as if nothing were missing";
    "wrong-clock-serves" [SIM19] "nobody looks at what other nodes' clocks say";
    "upgrade-finished-early" [SIM7 SIM4] "a cluster version is raised although some nodes do not speak it";
    "merge-not-flushed" [SIM31] "a merge commits before every replica holds the frozen half durably";
    "former-member-merges" [SIM31]
        "a replica that returns applies a merge from the time when it was no member";
    "old-copy-trusted" [SIM31] "a node votes with an old copy of its data directory";
    "log-behind-rows-trusted" [SIM13]
        "a log that lacks what the rows of one shard hold is trusted for the other shards";
    "lost-shard-not-missed" [SIM13]
        "a node counts as recovered without a shard whose whole log was truncated away";
    "locks-stay-behind" [SIM70] "a leader hands its shard over without the row locks";
    "merge-commits-elsewhere" [SIM70] "a merge commits under a leader that lacks its row locks";
    "locks-not-reclaimed" [SIM70] "a new leader asks no gateway for its locks";
    "grace-period-has-no-end" [LR4] "a new leader waits for a gateway that never answers";
    "unreachable-gateway-awaited" [LR4] "a new leader waits for a gateway that is down";
    "reclaim-not-repeated" [LR4] "one lost call costs a gateway its locks";
    "reclaim-reads-one-page" [LR4] "a gateway with many locks keeps only the first ones";
    "overtaken-grant-counts" [LR5] "a former leader's grant counts although it arrives after the reclaim";
    "grant-of-an-earlier-term-counts" [LR5] "an overtaken grant counts if its leader has returned";
    "new-leader-gets-no-unlock" [LR6] "a reclaimed lock is released only at its former leader";
    "released-lock-is-reclaimed" [LR6] "a lock stays whose unlock has overtaken its reclaim";
    "silent-node-counts-as-observed" [CH6] "a snapshot drops its window though a node did not answer";
    "snapshot-is-not-announced" [OB6] "a node with a slow clock commits below an earlier snapshot";
    "raised-snapshot-is-not-announced" [OB6] "the nodes hear only of the proposed snapshot";
    "follower-resolves-in-one-job" [TH10] "a follower that is behind resolves all pieces at once";
}
