//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "journals-share-positions" [SIM44] "the LSNs of a transaction run into those of the next";
}
