//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "changes-share-a-position" [SIM44] "all changes of a transaction have one LSN";
}
