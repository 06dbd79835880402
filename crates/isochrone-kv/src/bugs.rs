//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "journal-survives-a-rollback" [SIM45] "changes that were rolled back reach a slot";
    "journal-parts-lose-their-order" [JN5] "a slot gets the changes of a transaction zone by zone";
    "columns-not-compared" [T6 SIM18] "a row that still exists counts as unchanged";
    "later-columns-forgotten" [T6] "only the columns of a row's first read are compared";
}
