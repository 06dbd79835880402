//! SQL text to a syntax tree, within bounds on stack, memory and time.
//!
//! [`parse`] has the lexer and adapts the grammar of `sqlparser` to PostgreSQL's. [`stack`] gives deep
//! statements a stack that holds them, and [`compile`] lets parsing, binding and planning be cancelled.
//!
//! This crate knows no catalog and starts no task.
#![forbid(unsafe_code)]

pub mod compile;
mod identifier;
pub mod lexer;
pub mod moment;
pub mod name;
pub mod parse;
pub mod script;
pub mod stack;

pub use identifier::{IDENTIFIER_BYTES_MAX, fold, quote_ident, quoted};
