//! What text depends on: encodings, Unicode tables, collations and regular expressions.

pub mod collation;
pub mod encoding;
pub(crate) mod regex;
pub mod unicode;
