//! This crate's part of the bug bank ([`isochrone_base::bank`]).

isochrone_base::bugs! {
    "unique-build-not-counted" [SIM18]
        "a unique index becomes public although a writer has removed another row's entry";
    "rewrite-skips-its-last-round" [OR2] "a shadow table replaces its table without the last changes";
    "rewrite-ignores-its-record" [OR4] "a rewrite commits although its job was canceled or taken over";
    "attach-leaves-the-gate-open" [HI5] "a statement begins without a partition whose ATTACH has committed";
    "restore-counts-lanes" [PL10] "a restore moves the sequence of row ids into the lanes";
}
