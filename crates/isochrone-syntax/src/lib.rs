//! SQL text to a syntax tree and back, within bounds on stack, memory and time.
//!
//!     text --[lexer]--> tokens --[parser]--> tree ([`ast`]) --[print]--> text
//!
//! The grammar is that of PostgreSQL 18 with the keywords of 15, and of our own statements. [`stack`] gives deep statements a stack
//! that holds them, and [`compile`] lets parsing, binding and planning be cancelled.
//!
//! This crate knows no catalog and starts no task.

#![forbid(unsafe_code)]

pub mod ast;
pub mod builder;
pub mod compile;
pub mod fingerprint;
mod identifier;
pub mod keywords;
pub mod lexer;
pub mod moment;
pub mod name;
pub mod parser;
pub mod print;
pub mod script;
mod span;
mod spellings;
pub mod stack;
pub mod visit;

pub use identifier::{IDENTIFIER_BYTES_MAX, fold, quote_ident, quote_literal, quoted, truncated};
pub use span::Span;
