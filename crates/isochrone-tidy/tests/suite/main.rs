//! Checks of the repository itself.

mod arrows;
