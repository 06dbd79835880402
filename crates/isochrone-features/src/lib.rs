//! This crate has no code. Its manifest selects the features that the workspace as a whole selects.
//!
//! Cargo unifies features among the packages of one command only, so `cargo test -p CRATE` would
//! otherwise rebuild third-party crates and everything above them. Every crate has this one as a
//! development dependency. Programs that embed Isochrone never see it.
