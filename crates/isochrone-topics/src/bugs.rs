//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "repeated-produce-appended-again" [TP1]
        "a partition does not recognise a batch that its producer sends again";
    "sequence-gap-accepted" [TP1]
        "a partition takes a producer's batch although the one before it is missing";
    "inbox-cursor-not-checked" [TP2]
        "what was read of an inbox is appended although somebody else has appended it";
    "inbox-in-key-order" [TP2]
        "published records are appended in the order of their keys, not of their commits";
    "change-position-not-checked" [TP3] "a second job appends the changes that the first has appended";
    "aborted-range-forgotten" [TP4] "an abort leaves no range that fetches report";
    "stable-offset-ignored" [TP4] "a fetch at read_committed goes past an open transaction";
    "late-replica-ends-the-log" [TP4] "a reader takes the end of a replica that is behind for the log's end";
    "offset-commit-ignores-generation" [TP5] "a member of an earlier generation may still commit offsets";
    "consume-does-not-take-turns" [TP5] "SQL moves a group's offsets without locking the group";
    "partition-given-before-its-release" [TP7] "a member gets a partition that another is still giving up";
    "stale-member-epoch-commits" [TP5] "a member may commit offsets under an epoch that it has left";
    "leader-epoch-stays" [TP6] "a partition gets another broker in the same leader epoch";
}
