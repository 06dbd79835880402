//! The simulator's integration tests.

mod bank;
mod deadlocks;
mod faults;
mod placement;
mod reads;
mod round_trips;
mod seeded;
mod steps;
