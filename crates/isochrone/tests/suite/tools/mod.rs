//! The commands of the binary other than the server.

mod bank;
mod demo;
mod inspection;
mod shell;
mod version;
