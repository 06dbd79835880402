//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "log-truncated-unflushed" [SIM4 SIM8] "the log forgets what no flush holds";
    "cut-log-not-doubted" [SIM2 SIM7 SIM12 SIM13]
        "a replica whose log was cut votes as if nothing were missing";
    "refused-snapshot-installed" [SN5] "an interrupted install goes on with any staged file of its shard";
    "slow-follower-pins-the-log" [LT2] "an overfull log is kept for a slow follower that stays behind";
    "lagging-follower-fills-the-disk" [LT2] "all logs grow for as long as one follower stays behind";
    "cut-link-not-relayed" [SIM90 SIM92] "messages do not go round a cut link";
    "slow-link-not-relayed" [SIM91] "messages do not go round a slow link";
    "calls-outlast-their-link" [SIM90] "a call over a silent link waits until its stream ends";
    "probes-are-small" [SIM90] "probes pass a link that loses large packets";
    "flapping-link-trusted" [SIM91] "a link is used again as soon as it answers";
    "stalling-link-trusted" [SIM91] "a link is used although it stalls again and again";
    "stall-hides-in-small-steps" [SIM91] "a stall is missed if its answers come with the newest first";
    "slow-links-need-more-evidence" [SIM90] "a node whose links all take 300 ms is not slow at once";
    "reports-not-passed-on" [SIM90 SIM92] "a node knows only the links of its neighbours";
    "leaders-stay-at-a-cut" [SIM93] "leaders stay where some nodes reach them only through relays";
    "copy-admitted-at-a-cut" [B5] "a copy takes the place of a node that is reached through a relay";
    "cut-off-node-is-ready" [SIM90] "a node that reaches nobody is ready until its lease ends";
    "unreachable-leader-is-followed" [SIM90] "followers take heartbeats that they cannot answer";
    "slow-node-ranks-as-recovering" [SIM93] "leaders move to a slow node while the others are on probation";
    "slow-node-succeeds-a-leader" [SIM93] "a leader that leaves its group hands over to a slow node";
    "long-stops-need-more-evidence" [SIM90] "a node that runs once a second is ready until its third stop";
    "slow-node-is-ready" [SIM90 SIM91] "a slow node asks for clients";
    "slow-node-keeps-its-leaders" [SIM90 SIM91 SIM93] "a slow node goes on leading";
    "transfers-go-in-rounds" [SIM93] "one transfer that hangs keeps a slow node's next leadership there";
    "delayed-node-is-guessed" [SIM91] "a search for a leader asks a delayed node that nobody has named";
    "delayed-node-is-observed" [SIM91] "snapshots wait for the clock of a delayed node";
    "unsteady-peer-is-awaited" [SIM91] "snapshots wait for a node whose links work only for moments";
    "leaders-balance-beside-a-delayed-node" [SIM93]
        "leaders move for balance while each new one has to wait for a delayed gateway";
    "last-probation-is-blamed" [HF4] "after an outage of all links, the node that trusts them last is slow";
    "old-reports-hide-an-outage" [HF4] "after an outage of all links, reports from before it make a node unsteady";
    "outage-counts-as-delay" [HF4] "the probes that an outage of all links has held make a node slow";
    "slowness-is-absolute" [HF4] "a node counts as slow although its peers are as slow";
    "leaders-return-at-once" [SIM93] "a node leads again as soon as it is quick";
    "wrong-clock-serves" [SIM19] "nobody looks at what other nodes' clocks say";
    "lease-is-never-extended" [LV9] "all gateways stop when the meta range stalls";
    "minority-extends-a-lease" [LV4] "a node extends its lease by its own promise";
    "reader-ignores-extensions" [LV5] "a lease counts as over when its record has expired";
    "promise-after-withdrawal" [LV6] "a supporter extends a lease that it has called over";
    "forgotten-promises-ignored" [LV7] "a restarted supporter counts as having promised nothing";
    "starting-node-promises" [LV7] "a restarted supporter promises before its own lease has begun";
    "restart-ignores-extensions" [LV3] "the lease of an earlier process ends with its record";
    "proposed-supporters-ignored" [LV8] "supporters that the record no longer names extend a lease";
    "end-of-lease-not-recorded" [LV10] "a lease that has ended needs its supporters for ever";
    "lease-outlives-recovery" [LV11] "gateways keep their leases when the meta range loses commits";
    "removed-node-keeps-its-lease" [LV11] "DDL waits for the supporters of a removed node";
    "dead-supporters-listed" [LV12] "dead nodes count as gateways while the meta range is out";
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
    "delayed-gateway-awaited" [LR4] "a new leader waits for a starved gateway as long as for any other";
    "reclaim-not-repeated" [LR4] "one lost call costs a gateway its locks";
    "reclaim-reads-one-page" [LR4] "a gateway with many locks keeps only the first ones";
    "overtaken-grant-counts" [LR5] "a former leader's grant counts although it arrives after the reclaim";
    "grant-of-an-earlier-term-counts" [LR5] "an overtaken grant counts if its leader has returned";
    "new-leader-gets-no-unlock" [LR6] "a reclaimed lock is released only at its former leader";
    "released-lock-is-reclaimed" [LR6] "a lock stays whose unlock has overtaken its reclaim";
    "grace-period-ends-before-a-detour" [LR4] "a link that is cut under a reclaim costs locks";
    "late-unlock-counts" [LR8] "an unlock releases a lock that was requested after it";
    "late-downgrade-counts" [LR8] "a downgrade lowers a lock that was requested after it";
    "reclaim-has-no-stamp" [LR8] "an unlock releases a lock that was reclaimed after it";
    "late-list-of-orphans-counts" [LR8] "an orphan is released although it was requested again";
    "same-locks-checked-again" [LR9] "orphans stay behind the locks of a long transaction";
    "orphans-go-page-by-page" [LR9] "only one small page of orphans is released each second";
    "broken-path-leaves-orphans" [LR9] "unlocks that a cut has lost wait for the periodic check";
    "silent-node-counts-as-observed" [CH6] "a snapshot drops its window though a node did not answer";
    "snapshot-is-not-announced" [OB6] "a node with a slow clock commits below an earlier snapshot";
    "raised-snapshot-is-not-announced" [OB6] "the nodes hear only of the proposed snapshot";
    "leader-ignores-its-promise" [CH6] "an idle leader serves a commit without telling its hub";
    "writing-node-promises" [CH6] "a node counts as idle during a long commit";
    "promise-hides-a-waiting-commit" [OB7] "a node counts as idle while its write lies ahead of its clock";
    "overtaken-promise-counts" [CH6] "a hub relies on a promise that arrives after its revocation";
    "promise-never-expires" [CH6] "a hub relies on a promise until it is revoked";
    "promise-outlasts-a-suspension" [OB7] "a hub does not count the time that its machine was suspended";
    "restart-forgets-the-promise" [OB7] "a node writes while its hub relies on its earlier process";
    "second-hub-takes-the-promise" [OB7] "a node forgets its promise when another hub polls it";
    "failed-revocation-counts" [OB6] "a node writes although its hub has not answered";
    "revocation-brings-no-clock" [OB6] "an idle node commits below the snapshots that have skipped it";
    "revoker-misses-a-raised-snapshot" [OB6] "a round skips a node to its end, although that has revoked";
    "hub-answers-for-everybody" [CH6] "a gateway counts nodes that have not answered its hub";
    "hub-lowers-the-snapshot" [OB6] "a gateway accepts a round that announced less than it proposed";
    "follower-resolves-in-one-job" [TH10] "a follower that is behind resolves all pieces at once";
}
