//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "leap-is-taken-for-wrong" [CH5 CH6]
        "a node whose monotonic clock lost time in its sleep reads with the usual window";
    "clock-steps-add-up" [CH6] "time ignores small backward steps of the clock, and runs ahead";
}
