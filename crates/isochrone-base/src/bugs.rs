//! This crate's part of the bug bank ([`crate::bank`]).

crate::bugs! {
    "delay-has-no-end" [TH10] "a large commit waits for a long compaction until it fails";
}
