//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "acked-before-fsync" [T2 SIM2 SIM4] "the log reports what it has not synced";
    "fsync-retried" [T2 SIM2 SIM4] "a failed sync is tried again and believed";
    "torn-middle-is-a-tail" [T2 SIM2 SIM4 SIM17] "damage in the middle of the log is cut off like a torn end";
    "batch-checksum-ignored" [SIM4 SIM7] "a batch is believed without its checksum";
    "rename-without-directory-sync" [SIM4 SIM8] "a new segment's name is not durable before it is used";
}
