//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "dead-span-not-cut" [DD3] "scans still skip a deleted range after a row was written into it";
    "dead-span-hides-the-past" [DD3] "a scan skips rows that were deleted after its snapshot";
    "shared-column-is-collected" [LC2 SIM0 SIM6 SIM7] "a large column goes with the first version that has it";
}
