//! Row-level security of a table, as the catalog has it.

use std::sync::Arc;

use super::ViewDescriptor;

/// Whether policies hold, and which.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RowSecurity {
    /// ENABLE ROW LEVEL SECURITY.
    pub enabled: bool,
    /// For the owner too.
    pub forced: bool,
    /// By name.
    pub policies: Vec<Policy>,
}

/// CREATE POLICY.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Policy {
    /// Its oid.
    pub oid: u32,
    /// Its name in the table.
    pub name: String,
    /// The letter of the command's privilege, or `*`.
    pub command: char,
    /// AS RESTRICTIVE.
    pub restrictive: bool,
    /// Whom it is for.
    pub roles: Vec<u32>,
    /// USING and WITH CHECK. Each keeps its names as a view does, with an expression for its query. The first source is the table.
    pub conditions: [Option<Arc<ViewDescriptor>>; 2],
}
