//! Checks of the repository itself. They use none of the database's crates, so they build in seconds.

mod arrows;
mod bugs;
mod citations;
mod features;
mod ignored;
mod invariants;
mod links;
mod monitoring;
mod pgo;
mod repository;
mod targets;
mod terms;
mod text;
mod unicode;
