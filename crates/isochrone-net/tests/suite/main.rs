//! Integration tests of the transport between nodes.

mod common;
mod faults;
mod talk;
mod threads;
