//! The oids of system catalogs. Comments and dependencies name the kind of an object by them.

/// `pg_type`.
pub(crate) const PG_TYPE: u32 = 1247;
/// `pg_attrdef`.
pub(crate) const PG_ATTRDEF: u32 = 2604;
/// `pg_constraint`.
pub(crate) const PG_CONSTRAINT: u32 = 2606;
/// `pg_language`.
pub(crate) const PG_LANGUAGE: u32 = 2612;
/// `pg_rewrite`.
pub(crate) const PG_REWRITE: u32 = 2618;
/// `pg_class`.
pub(crate) const PG_CLASS: u32 = 1259;
/// `pg_namespace`.
pub(crate) const PG_NAMESPACE: u32 = 2615;
/// `pg_extension`.
pub(crate) const PG_EXTENSION: u32 = 3079;
/// `pg_database`.
pub(crate) const PG_DATABASE: u32 = 1262;

/// `pg_proc`.
pub(crate) const PG_PROC: u32 = 1255;
