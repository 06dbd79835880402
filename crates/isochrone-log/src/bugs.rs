//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "lost-region-stops-all-trimming" [RGN1] "no journal is deleted while one region is lost";
    "journals-share-positions" [SIM44] "the LSNs of a transaction run into those of the next";
}
