//! The kinds of conditions that a written row must meet.

/// Where a condition comes from. This decides the error for a row that fails it.
#[derive(Clone, Debug)]
pub enum CheckKind {
    /// The CHECK constraint of this name (23514).
    Constraint(String),
    /// The table's row-level security policies (42501).
    Policy,
    /// The CHECK OPTION of the view of this name (44000).
    View(String),
}
