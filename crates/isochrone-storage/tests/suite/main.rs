//! The tests of this crate, one binary so that it is linked once.

mod columns;
mod common;
mod dead_tables;
mod engine;
mod ingestion;
mod lsm;
mod mvcc;
mod ranges;
mod value_files;
