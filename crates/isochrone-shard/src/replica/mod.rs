//! The replicated state machine: log entries, their application, and what they store.

pub(crate) mod apply;
pub(crate) mod body;
pub mod command;
pub(crate) mod outcome;
pub(crate) mod record;
pub(crate) mod rows;
pub mod snapshot;
