//! The names of the schemas that the system provides.

/// What every session calls its own temporary schema.
pub const ALIAS: &str = "pg_temp";

/// Is this the name of a temporary schema?
pub fn is_temporary(schema: &str) -> bool {
    schema.starts_with(ALIAS)
}
