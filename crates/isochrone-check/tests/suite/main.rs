//! Integration tests of the history checkers.

mod append_agrees;
mod append_by_hand;
mod append_long;
mod common;
mod register_agrees;
