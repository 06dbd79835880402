//! The names of the schemas that the system provides.

/// The schema of what is built in.
pub const SYSTEM: &str = "pg_catalog";

/// What every session calls its own temporary schema.
pub const ALIAS: &str = "pg_temp";

/// Is this the name of a temporary schema?
pub fn is_temporary(schema: &str) -> bool {
    schema.starts_with(ALIAS)
}
