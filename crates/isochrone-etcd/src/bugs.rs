//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "watch-skips-a-revision" [ET2] "a watcher that catches up from the rows goes on one revision too late";
    "renewal-not-logged" [ET3] "the renewal of a lease changes only the sequencer's memory";
    "deletion-shown-early" [ET1 ET2] "a deletion in several entries raises the revision with the first";
}
