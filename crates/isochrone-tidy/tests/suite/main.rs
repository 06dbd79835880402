//! Checks of the repository itself. They use none of the database's crates, so they build in seconds.

mod arrows;
mod features;
mod links;
mod repository;
mod targets;
