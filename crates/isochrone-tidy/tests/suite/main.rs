//! Checks of the repository itself.

mod arrows;
mod citations;
mod invariants;
mod terms;
mod text;
