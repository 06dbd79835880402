//! Full text search.
//!
//!     text --[parser]--> tokens --[configuration, dictionary]--> lexemes --> tsvector, tsquery
//!
//! [`Vector`] and [`Query`] read stored values in place; `docs/formats/rows.md` has their layouts. The bytes
//! of a vector compare as its value does. A query begins with its sort key.
//!
//! Lexemes are stored in rows and indexes. So the parser, the stemmers and the word lists must give the same
//! results in every release (ADR 52).
//!
//! Failure: 42601 for a malformed text form, 22P03 for a malformed binary form, 54000 past the limits.
//! Missing: dictionaries that read files, and PostgreSQL's notices about ignored words.

pub mod built_in;
mod characters;
pub mod configuration;
pub mod dictionary;
pub(crate) mod headline;
mod headline_options;
mod lexeme;
pub(crate) mod matching;
pub mod parser;
pub(crate) mod query;
pub(crate) mod query_cache;
pub(crate) mod query_forms;
pub(crate) mod query_parser;
pub(crate) mod rank;
pub mod rewrite;
pub mod statistics;
mod stemmers;
pub(crate) mod vector;
pub(crate) mod vector_forms;

pub use query::{Node, Operator, Query, Term};
pub use vector::{Entry, Position, Vector};

/// The type `tsvector`.
pub const TSVECTOR: crate::Type = crate::Type::Packed(crate::Packed::Tsvector);
/// The type `tsquery`.
pub const TSQUERY: crate::Type = crate::Type::Packed(crate::Packed::Tsquery);

#[cfg(test)]
mod tests;
