//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "gone-is-abort" [T3 SIM3 T1] "an anchor that has forgotten is reported as ABORT";
    "piece-found-by-its-row" [SIM94] "the records of a commit store the keys of rows in other regions";
    "held-back-load-gives-up" [TH10] "a batch of a bulk write fails when its leader holds it back";
    "silence-is-abort" [T3 SIM3] "an anchor that does not answer is reported as ABORT";
    "no-record-is-abort" [T1 T2 SIM2 SIM7]
        "recovery takes an anchor without a record for aborted, before the floor";
    "recovery-trusts-its-verdict" [T1 SIM7]
        "recovery resolves by its own verdict, not by the anchor's answer";
    "resolved-before-decided" [T1 SIM2 SIM8] "the coordinator resolves pieces before the anchor has decided";
    "unknown-retried-under-a-new-id" [T3 T8 SIM3]
        "a commit without an answer is tried again as another transaction";
    "past-deadline-is-abort" [T3 SIM3 T1 T8 SIM2] "a piece that came after its deadline is reported as ABORT";
    "acked-although-unresolved" [T1 T2 SIM2]
        "the anchor is told that all acknowledged when some did not answer";
    "recovery-commits-at-first-p" [T4 T5 SIM7] "recovery commits at the first prepare timestamp that it sees";
    "recovery-commits-pushed" [T6] "recovery commits a pushed at-candidate transaction";
    "pushed-not-validated-again" [T6]
        "a pushed at-candidate transaction is not validated up to its timestamp";
    "pushed-answered-early" [T2 SIM2 SIM7 T1]
        "a pushed at-candidate transaction is reported before the anchor answers";
    "at-max-despite-reads" [T6] "a transaction that read what it does not write commits at the maximum";
    "lock-trusted" [T6 SIM1 SIM2 CH6] "a row that was locked is not compared when it is written";
    "moved-up-without-validation" [T5 T6 SIM1 SIM2]
        "a reader moves its timestamp without looking at what it read before";
    "external-readers-do-not-wait" [CH5]
        "an external reader's answer leaves before what it saw is certainly in the past";
    "reader-takes-its-own-snapshot" [SIM1] "each part of a parallel scan is read at its node's present";
    "uncertainty-ignored" [CH5 CH6] "a reader has no uncertainty window";
    "log-in-order-of-arrival" [SIM40 SIM41] "changes are handed out shard by shard";
    "backfill-overwrites" [SIM18] "an index build writes entries that were changed after it read their rows";
    "claim-takes-no-lock" [SIM70] "an insert only reads its key, and fails at COMMIT";
    "locker-counts-as-writer" [SIM70] "an insert waits for who has only locked the row in its way";
    "waiter-takes-a-refilled-key" [SIM70] "a waiter takes a commit that it waited for as earlier";
    "observation-never-made-up" [SIM70] "a block whose first write finds no row stays unobserved";
    "next-holder-misses-a-pushed-commit" [SIM70] "a lock's next holder reads only up to its window";
    "staged-notice-before-decision" [T3] "a staged transaction is noticed once it is fixed";
    "waiter-runs-out-of-attempts" [SIM70] "a wait for a lock fails after some changes of leader";
    "unserved-lock-has-no-deadline" [LR10] "a request for a lock fails only after minutes";
    "lock-timeout-starts-again" [LR10] "each new leader gives a waiter its whole timeout";
    "split-aborts-the-commit" [SIM70] "a commit that meets a split is not tried again";
    "fixes-crowd-each-other-out" [SIM70] "a large commit overloads a leader at every attempt";
    "coordinator-ignores-its-promise" [OB6] "an idle gateway commits without telling its hub";
    "window-cut-anew" [SIM70] "an observed snapshot still moves when it meets a later write";
    "skipped-row-counts-as-validated" [T6] "a moving snapshot trusts the locks of written rows";
    "index-read-trusts-locks" [X13] "an index is read without validating the written rows";
    "refilled-key-keeps-its-entries" [X13] "a deleted row's entries lead to the next row of its key";
    "postponed-locks-are-not-taken" [LA4] "the rows that a long loop has written stay unlocked";
    "shared-reads-are-not-validated" [LA6] "a loop misses what the last holder of its lock has written";
    "statement-stays-at-a-shared-snapshot" [LA6] "a statement reads on below the locks that came before it";
    "batch-keeps-later-locks" [LA1] "a batch over several shards holds rows behind one that it has to wait for";
    "compared-commit-is-pushed" [T6] "a commit is pushed above its comparison of columns";
    "rows-never-compared" [R45] "a change of any column fails the validation of a row";
    "validation-uses-up-the-deadline" [SIM8] "a commit whose validation is slow never succeeds";
}
