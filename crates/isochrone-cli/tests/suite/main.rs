//! Integration tests of the command-line tools.

mod admin;
mod ports;
