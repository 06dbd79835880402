//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "noise-moves-replicas" [PL3] "replicas are exchanged for a difference within the error of their weights";
    "brief-loads-move-replicas" [PL3] "a load counts for balance before it has lasted";
    "new-controller-balances-at-once" [PL3] "a new controller takes the first weights that it sees for lasting ones";
    "non-voter-ignores-constraints" [PL20] "a replica without a vote goes to a node that its zone rules out";
    "repair-copies-a-whole-group" [PL8] "a large grouped shard is repaired in one snapshot";
    "repair-parts-tenants" [PL8] "a shard is halved for a repair without a look at the samples";
    "repair-waits-for-its-split" [PL9] "a shard whose split is refused is never repaired";
    "moves-ignore-strict-constraints" [SIM94] "a pinned shard is repaired with a node of another region";
    "replicas-stay-abroad" [SIM94] "a pinned shard keeps replicas elsewhere if its region has too few nodes";
    "entangled-shards-stay-apart" [PL6] "shards whose commits combine any rows do not become one";
    "tenants-stay-divided" [PL6] "the rows of a tenant are not brought into one shard";
    "pairs-stay-apart" [PL6] "two shards that mostly commit together merge only if all their partners can";
    "busy-shard-stays-whole" [PL6] "a grouped shard is not split when its leader lacks processor time";
    "sequences-stay-in-the-meta-range" [PL6] "busy sequences and notifications do not get their own shard";
    "sequences-ignore-their-zone" [PL12] "sequences and notifications stay in the meta range, whatever their home";
    "each-sequence-keeps-a-shard" [PL12] "the sequences of one zone are left in many shards";
    "merge-ignores-size" [PL4] "a merge makes a shard that is too large";
    "merge-ignores-load" [PL4 PL6] "a merge makes a shard with too much work for one node";
    "merge-ignores-zones" [PL5] "a merge joins two zones";
    "pinned-leaders-move-in-an-outage" [RGN1] "pinned shards change their leaders for balance while a node is silent";
    "merge-ignores-boundaries" [PL5] "a merge joins keys that SPLIT AT has parted";
    "appends-never-gathered" [PL6] "a table gets lanes although one shard could do all the work";
    "split-leaves-no-lane" [PL4] "one side of a split has no lane, and so is merged again";
    "hosts-get-no-lane" [PL6] "shards that are kept apart go on appending to the end of a table";
    "idle-lanes-are-not-reused" [PL6] "lanes run out, because shards keep them without appending";
    "lane-cut-for-nobody" [PL4] "lanes are split off for a shard that cannot merge with them";
    "old-rows-stay-in-their-lane" [PL6] "a shard that its lane has filled is split between tenants";
    "lanes-of-a-whole-table-are-used" [PL7] "a table that is not spread gets ids in a lane";
    "number-overflows-its-lane" [PL10] "a high number gives an id of the next lane";
}
