//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "exclusion-trusts-locks" [SIM80] "an exclusion constraint is not validated at COMMIT";
    "exclusion-takes-no-lock" [SIM70] "conflicting rows do not wait, and fail at COMMIT";
    "region-check-trusts-locks" [UK3] "a key is not validated at COMMIT as absent in the other regions";
    "region-check-keeps-its-claim" [UK3] "writers of one key in two regions wait for each other";
    "region-check-is-logged" [SIM94] "a commit logs the keys that it has looked for in another region";
    "moved-parent-keeps-its-guard" [FK1] "a parent that moves to another region leaves its guard as it is";
}
