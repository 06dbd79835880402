//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "exclusion-trusts-locks" [SIM80] "an exclusion constraint is not validated at COMMIT";
    "exclusion-takes-no-lock" [SIM70] "conflicting rows do not wait, and fail at COMMIT";
}
