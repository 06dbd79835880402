//! The wire protocol as clients see it.

mod drivers;
mod fake;
mod garbage;
mod pipelines;
mod session;
mod transcripts;
