//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "unique-build-not-counted" [SIM18]
        "a unique index becomes public although a writer has removed another row's entry";
    "restore-counts-lanes" [PL10] "a restore moves the sequence of row ids into the lanes";
}
