//! The work of a tree on its files. Each job runs in steps of bounded size, and ends with an edit of the version.
//! A job that is dropped before its edit leaves no file.

mod flush;
mod merge;
mod output;
mod survey;

pub(crate) use flush::Flush;
pub(crate) use merge::Compaction;
pub(crate) use output::Output;
pub(crate) use survey::{Findings, KEPT_TOMBSTONES_MAX, Survey};
