//! The syntax tree. It says what was written, and nothing of what the names mean.
//!
//! Spellings that mean the same give the same tree: brackets and noise words are not kept, names are folded,
//! and `int` is `pg_catalog.int4`. Each node prints as SQL ([`crate::print`]).

#![expect(missing_docs, reason = "most fields and variants are named after the SQL clause that they hold")]

mod ddl;
mod dml;
mod expr;
mod json;
mod names;
mod query;
mod utility;

pub use self::ddl::*;
pub use self::dml::*;
pub use self::expr::*;
pub use self::json::*;
pub use self::names::*;
pub use self::query::*;
pub use self::utility::*;

/// One statement.
#[derive(Clone, PartialEq, Debug)]
pub enum Statement {
    /// It goes to the planner.
    Dml(Dml),
    /// It changes the catalog.
    Ddl(Box<Ddl>),
    /// The session runs it.
    Utility(Box<Utility>),
    Unsupported(Unsupported),
}
