//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "watch-skips-a-revision" [ET2] "a watcher that catches up from the rows goes on one revision too late";
    "index-misses-a-change" [ET2] "a watcher that catches up looks for its keys one place too far";
    "watchers-scan-alone" [ET4] "the history is scanned again for each watcher that resumes";
    "outage-ends-a-watch" [ET5] "a watch ends when its node has lost the majority";
    "renewal-not-logged" [ET3] "the renewal of a lease changes only the sequencer's memory";
    "deletion-shown-early" [ET1 ET2] "a deletion in several entries raises the revision with the first";
}
