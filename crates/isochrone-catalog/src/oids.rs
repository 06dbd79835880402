//! Fixed oids. Comments and dependencies name the kind of an object by the oid of its system catalog.

/// The schema `public`, as in PostgreSQL.
pub const PUBLIC_OID: u32 = 2_200;

/// First oid of user objects, as in PostgreSQL.
pub const FIRST_USER_OID: u32 = 16_384;

/// The oids that each gateway gives to temporary objects. They are the highest that a relation's row type can
/// name, and the oids of their indexes and defaults are the last that those of stored tables reach.
pub const TEMPORARY_OIDS: std::ops::Range<u32> = (1 << 27) - (1 << 18)..1 << 27;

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
/// `pg_authid`.
pub const PG_AUTHID: u32 = 1260;

/// `pg_proc`.
pub const PG_PROC: u32 = 1255;
/// `pg_operator`.
pub const PG_OPERATOR: u32 = 2617;
/// `pg_cast`.
pub const PG_CAST: u32 = 2605;
/// `pg_statistic_ext`.
pub const PG_STATISTIC_EXT: u32 = 3381;
/// `pg_collation`.
pub const PG_COLLATION: u32 = 3456;
/// `pg_ts_dict`.
pub const PG_TS_DICT: u32 = 3600;
/// `pg_ts_config`.
pub const PG_TS_CONFIG: u32 = 3602;
/// `pg_largeobject`.
pub const PG_LARGEOBJECT: u32 = 2613;
/// `pg_largeobject_metadata`.
pub const PG_LARGEOBJECT_METADATA: u32 = 2995;
/// `pg_description`.
pub const PG_DESCRIPTION: u32 = 2609;
