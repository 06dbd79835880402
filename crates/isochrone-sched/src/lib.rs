//! Shares the processors of a node among the clients of any front end.
//!
//! A client has a [`CancelHandle`] that interrupts its work, an [`Activity`] that shows what it waits for, and
//! a [`SchedulerEntry`] that runs it in time slices. [`Admitted`] delays new transactions under overload.
//!
//! This crate knows neither SQL sessions nor the catalog.
#![forbid(unsafe_code)]

mod activity;
mod admission;
mod cancel;
mod latency;
mod permits;
mod scheduler;
pub mod tally;

pub use activity::{
    Activity, CopyProgress, IndexProgress, NO_ROLE, QUERY_BYTES_MAX, SessionEntry, State, StreamProgress,
    Wait, Waiting,
};
pub use cancel::{CancelHandle, Shield};
pub use latency::{LATENCY_BOUNDS_US, Latencies};
pub use scheduler::{Admitted, Processors, SchedulerEntry, TICK};
