//! The oids of system catalogs. Comments and dependencies name the kind of an object by them.

/// `pg_type`.
pub const PG_TYPE: u32 = 1247;
/// `pg_attrdef`.
pub const PG_ATTRDEF: u32 = 2604;
/// `pg_constraint`.
pub const PG_CONSTRAINT: u32 = 2606;
/// `pg_language`.
pub const PG_LANGUAGE: u32 = 2612;
/// `pg_rewrite`.
pub const PG_REWRITE: u32 = 2618;
/// `pg_class`.
pub const PG_CLASS: u32 = 1259;
/// `pg_namespace`.
pub const PG_NAMESPACE: u32 = 2615;
/// `pg_extension`.
pub const PG_EXTENSION: u32 = 3079;
/// `pg_database`.
pub const PG_DATABASE: u32 = 1262;

/// `pg_proc`.
pub const PG_PROC: u32 = 1255;
