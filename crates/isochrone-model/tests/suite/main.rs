//! Integration tests of the model of the commit protocol.

mod conformance;
mod mistakes;
mod protocol;
