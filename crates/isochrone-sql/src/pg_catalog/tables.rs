//! The list of computed tables: schema, name, columns as text, and what makes the rows.
//!
//! `relations.txt` has the oids and all columns of those that PostgreSQL 15 has. A column that is only there is NULL, and a
//! table that is only there is empty.
//!
//! Types PostgreSQL has and we lack are shown as their nearest kin: int2vector and oidvector as arrays, node trees,
//! access lists and xids as text.

use isochrone_types::Type;

use super::constraints as c;
use super::rows as r;
use super::views as v;
use super::{Computed, MakeRows, Rows, Source};
use crate::descriptor::ColumnDescriptor;

fn empty<'a>(_: &'a Source<'a>) -> isochrone_txn::kv::BoxFuture<'a, Rows> {
    Box::pin(async { Ok(Vec::new()) })
}

macro_rules! now {
    ($f:path) => {{
        fn make<'a>(s: &'a Source<'a>) -> isochrone_txn::kv::BoxFuture<'a, Rows> {
            Box::pin(async move { $f(s) })
        }
        make
    }};
}

macro_rules! later {
    ($f:path) => {{
        fn make<'a>(s: &'a Source<'a>) -> isochrone_txn::kv::BoxFuture<'a, Rows> {
            Box::pin($f(s))
        }
        make
    }};
}

const PG: &str = "pg_catalog";
const INFO: &str = "information_schema";
const OWN: &str = "isochrone";

const TABLE_NAMES: &str = "relid oid, schemaname name, relname name";
const INDEX_NAMES: &str = "relid oid, indexrelid oid, schemaname name, relname name, indexrelname name";
/// Tables that PostgreSQL does not have get oids from here on.
const OWN_OIDS: u32 = 15_000;

/// Every computed table.
pub(super) fn all() -> Vec<Computed> {
    let parse = |line: &'static str| {
        let mut words = line.splitn(4, ' ');
        Some((words.next()?, words.next()?, words.next()?.parse().ok()?, words.next()?))
    };
    let mut listed: Vec<_> = include_str!("relations.txt")
        .lines()
        .filter(|l| !l.starts_with('#'))
        .map(|l| parse(l).expect("a line has four parts"))
        .collect();
    for (oid, (schema, name, columns, _)) in (OWN_OIDS..).zip(TABLES) {
        if !listed.iter().any(|l| (l.0, l.1) == (*schema, *name)) {
            listed.push((schema, name, oid, columns));
        }
    }
    let table = |(schema, name, oid, text)| {
        let made = TABLES.iter().find(|t| (t.0, t.1) == (schema, name));
        let (given, mut columns) = (made.map(|t| columns(t.2)).unwrap_or_default(), columns(text));
        let places: Vec<usize> = given
            .iter()
            .map(|g| columns.iter().position(|c| c.name == g.name).expect("PostgreSQL has the column"))
            .collect();
        given.iter().zip(&places).for_each(|(g, at)| columns[*at].ty = g.ty);
        columns.push(ColumnDescriptor {
            hidden: true,
            ..ColumnDescriptor::new(0, "tableoid".to_string(), Type::Oid)
        });
        Computed { schema, name, oid, columns, places, make: made.map_or(empty, |t| t.3) }
    };
    listed.into_iter().map(table).collect()
}

const TABLES: &[(&str, &str, &str, MakeRows)] = &[
    (
        PG,
        "pg_class",
        "oid oid, relname name, relnamespace oid, reltype oid, reloftype oid, relowner oid, relam oid, relfilenode oid, reltablespace oid, relpages int4, reltuples float4, relallvisible int4, reltoastrelid oid, relhasindex bool, relisshared bool, relpersistence char, relkind char, relnatts int2, relchecks int2, relhasrules bool, relhastriggers bool, relhassubclass bool, relrowsecurity bool, relforcerowsecurity bool, relispopulated bool, relreplident char, relispartition bool, relrewrite oid, relfrozenxid text, relminmxid text, relacl text[], reloptions text[], relpartbound text",
        now!(r::pg_class),
    ),
    (PG, "pg_namespace", "oid oid, nspname name, nspowner oid, nspacl text[]", now!(r::pg_namespace)),
    (
        PG,
        "pg_type",
        "oid oid, typname name, typnamespace oid, typowner oid, typlen int2, typbyval bool, typtype char, typcategory char, typispreferred bool, typisdefined bool, typdelim char, typrelid oid, typsubscript regproc, typelem oid, typarray oid, typinput regproc, typoutput regproc, typreceive regproc, typsend regproc, typmodin regproc, typmodout regproc, typanalyze regproc, typalign char, typstorage char, typnotnull bool, typbasetype oid, typtypmod int4, typndims int4, typcollation oid, typdefaultbin text, typdefault text, typacl text[]",
        now!(super::types::pg_type),
    ),
    (
        PG,
        "pg_attribute",
        "attrelid oid, attname name, atttypid oid, attstattarget int4, attlen int2, attnum int2, attndims int4, attcacheoff int4, atttypmod int4, attbyval bool, attalign char, attstorage char, attcompression char, attnotnull bool, atthasdef bool, atthasmissing bool, attidentity char, attgenerated char, attisdropped bool, attislocal bool, attinhcount int4, attcollation oid, attacl text[], attoptions text[], attfdwoptions text[], attmissingval text",
        now!(r::pg_attribute),
    ),
    (PG, "pg_views", "schemaname name, viewname name, viewowner name, definition text", now!(v::pg_views)),
    (
        PG,
        "pg_matviews",
        "schemaname name, matviewname name, matviewowner name, hasindexes bool, ispopulated bool, definition text",
        now!(v::pg_matviews),
    ),
    (
        PG,
        "pg_rewrite",
        "oid oid, rulename name, ev_class oid, ev_type char, ev_enabled char, is_instead bool",
        now!(v::pg_rewrite),
    ),
    (
        INFO,
        "views",
        "table_catalog name, table_schema name, table_name name, check_option text, is_updatable text, is_insertable_into text, is_trigger_updatable text, is_trigger_deletable text, is_trigger_insertable_into text, view_definition text",
        now!(v::info_views),
    ),
    (PG, "pg_attrdef", "oid oid, adrelid oid, adnum int2, adbin text", now!(r::pg_attrdef)),
    (
        PG,
        "pg_index",
        "indexrelid oid, indrelid oid, indnatts int2, indnkeyatts int2, indisunique bool, indnullsnotdistinct bool, indisprimary bool, indisexclusion bool, indimmediate bool, indisclustered bool, indisvalid bool, indcheckxmin bool, indisready bool, indislive bool, indisreplident bool, indkey int2vector, indcollation oidvector, indclass oidvector, indoption int2vector, indexprs text, indpred text",
        now!(r::pg_index),
    ),
    (
        PG,
        "pg_constraint",
        "oid oid, conname name, connamespace oid, contype char, condeferrable bool, condeferred bool, convalidated bool, conrelid oid, contypid oid, conindid oid, conparentid oid, confrelid oid, confupdtype char, confdeltype char, confmatchtype char, conislocal bool, coninhcount int4, connoinherit bool, conkey int2[], confkey int2[], conpfeqop oid[], conppeqop oid[], conffeqop oid[], confdelsetcols int2[], conexclop oid[], conbin text",
        now!(c::pg_constraint),
    ),
    (
        PG,
        "pg_database",
        "oid oid, datname name, datdba oid, encoding int4, datlocprovider char, datistemplate bool, datallowconn bool, datconnlimit int4, datfrozenxid text, datminmxid text, dattablespace oid, datcollate text, datctype text, daticulocale text, datcollversion text, datacl text[]",
        now!(r::pg_database),
    ),
    (
        PG,
        "pg_roles",
        "rolname name, rolsuper bool, rolinherit bool, rolcreaterole bool, rolcreatedb bool, rolcanlogin bool, rolreplication bool, rolconnlimit int4, rolpassword text, rolvaliduntil timestamptz, rolbypassrls bool, rolconfig text[], oid oid",
        now!(r::pg_roles),
    ),
    (PG, "pg_authid", "oid oid, rolname name, rolsuper bool, rolcanlogin bool", now!(r::pg_authid)),
    (
        PG,
        "pg_user",
        "usename name, usesysid oid, usecreatedb bool, usesuper bool, userepl bool, usebypassrls bool, passwd text, valuntil timestamptz, useconfig text[]",
        now!(r::pg_user),
    ),
    (PG, "pg_am", "oid oid, amname name, amhandler regproc, amtype char", now!(r::pg_am)),
    (
        PG,
        "pg_collation",
        "oid oid, collname name, collnamespace oid, collowner oid, collprovider char, collisdeterministic bool, collencoding int4, collcollate text, collctype text, colliculocale text, collversion text",
        now!(r::pg_collation),
    ),
    (
        PG,
        "pg_tables",
        "schemaname name, tablename name, tableowner name, tablespace name, hasindexes bool, hasrules bool, hastriggers bool, rowsecurity bool",
        now!(r::pg_tables),
    ),
    (
        PG,
        "pg_indexes",
        "schemaname name, tablename name, indexname name, tablespace name, indexdef text",
        now!(r::pg_indexes),
    ),
    (
        PG,
        "pg_sequences",
        "schemaname name, sequencename name, sequenceowner name, data_type regtype, start_value int8, min_value int8, max_value int8, increment_by int8, cycle bool, cache_size int8, last_value int8",
        later!(r::pg_sequences),
    ),
    (
        PG,
        "pg_sequence",
        "seqrelid oid, seqtypid oid, seqstart int8, seqincrement int8, seqmax int8, seqmin int8, seqcache int8, seqcycle bool",
        now!(r::pg_sequence),
    ),
    (
        PG,
        "pg_settings",
        "name text, setting text, unit text, category text, short_desc text, extra_desc text, context text, vartype text, source text, min_val text, max_val text, enumvals text[], boot_val text, reset_val text, sourcefile text, sourceline int4, pending_restart bool",
        now!(r::pg_settings),
    ),
    (
        PG,
        "pg_stat_activity",
        "datid oid, datname name, pid int4, leader_pid int4, usesysid oid, usename name, application_name text, client_addr text, client_hostname text, client_port int4, backend_start timestamptz, xact_start timestamptz, query_start timestamptz, state_change timestamptz, wait_event_type text, wait_event text, state text, backend_xid text, backend_xmin text, query_id int8, query text, backend_type text",
        now!(r::pg_stat_activity),
    ),
    (
        PG,
        "pg_tablespace",
        "oid oid, spcname name, spcowner oid, spcacl text[], spcoptions text[]",
        now!(r::pg_tablespace),
    ),
    (
        PG,
        "pg_proc",
        "oid oid, proname name, pronamespace oid, proowner oid, prolang oid, procost float4, prorows float4, provariadic oid, prosupport regproc, prokind char, prosecdef bool, proleakproof bool, proisstrict bool, proretset bool, provolatile char, proparallel char, pronargs int2, pronargdefaults int2, prorettype oid, proargtypes oidvector, proallargtypes oid[], proargmodes text[], proargnames text[], proargdefaults text, protrftypes oid[], prosrc text, probin text, prosqlbody text, proconfig text[], proacl text[]",
        now!(super::types::pg_proc),
    ),
    (
        PG,
        "pg_opclass",
        "oid oid, opcmethod oid, opcname name, opcnamespace oid, opcowner oid, opcfamily oid, opcintype oid, opcdefault bool, opckeytype oid",
        now!(r::pg_opclass),
    ),
    (
        PG,
        "pg_description",
        "objoid oid, classoid oid, objsubid int4, description text",
        now!(c::pg_description),
    ),
    (
        PG,
        "pg_depend",
        "classid oid, objid oid, objsubid int4, refclassid oid, refobjid oid, refobjsubid int4, deptype char",
        now!(r::pg_depend),
    ),
    (
        PG,
        "pg_enum",
        "oid oid, enumtypid oid, enumsortorder float4, enumlabel name",
        now!(super::types::pg_enum),
    ),
    (
        PG,
        "pg_extension",
        "oid oid, extname name, extowner oid, extnamespace oid, extrelocatable bool, extversion text, extconfig oid[], extcondition text[]",
        now!(r::pg_extension),
    ),
    (
        PG,
        "pg_locks",
        "locktype text, database oid, relation oid, page int4, tuple int2, virtualxid text, transactionid text, classid oid, objid oid, objsubid int2, virtualtransaction text, pid int4, mode text, granted bool, fastpath bool, waitstart timestamptz",
        later!(r::pg_locks),
    ),
    (
        PG,
        "pg_stat_user_tables",
        "relid oid, schemaname name, relname name, seq_scan int8, seq_tup_read int8, idx_scan int8, idx_tup_fetch int8, n_tup_ins int8, n_tup_upd int8, n_tup_del int8, n_live_tup int8, n_dead_tup int8",
        now!(r::pg_stat_user_tables),
    ),
    (PG, "pg_stat_all_tables", TABLE_NAMES, now!(r::table_statistics)),
    (PG, "pg_statio_all_tables", TABLE_NAMES, now!(r::table_statistics)),
    (PG, "pg_statio_user_tables", TABLE_NAMES, now!(r::table_statistics)),
    (PG, "pg_stat_all_indexes", INDEX_NAMES, now!(r::index_statistics)),
    (PG, "pg_stat_user_indexes", INDEX_NAMES, now!(r::index_statistics)),
    (PG, "pg_stat_database", "datid oid, datname name, numbackends int4", now!(r::pg_stat_database)),
    (
        INFO,
        "schemata",
        "catalog_name name, schema_name name, schema_owner name, default_character_set_catalog name, default_character_set_schema name, default_character_set_name name, sql_path text",
        now!(r::schemata),
    ),
    (
        INFO,
        "tables",
        "table_catalog name, table_schema name, table_name name, table_type text, self_referencing_column_name name, reference_generation text, user_defined_type_catalog name, user_defined_type_schema name, user_defined_type_name name, is_insertable_into text, is_typed text, commit_action text",
        now!(r::info_tables),
    ),
    (
        INFO,
        "columns",
        "table_catalog name, table_schema name, table_name name, column_name name, ordinal_position int4, column_default text, is_nullable text, data_type text, character_maximum_length int4, character_octet_length int4, numeric_precision int4, numeric_precision_radix int4, numeric_scale int4, datetime_precision int4, udt_catalog name, udt_schema name, udt_name name, dtd_identifier name, is_self_referencing text, is_identity text, identity_generation text, identity_start text, identity_increment text, identity_maximum text, identity_minimum text, identity_cycle text, is_generated text, generation_expression text, is_updatable text",
        now!(r::info_columns),
    ),
    (
        INFO,
        "table_constraints",
        "constraint_catalog name, constraint_schema name, constraint_name name, table_catalog name, table_schema name, table_name name, constraint_type text, is_deferrable text, initially_deferred text, enforced text, nulls_distinct text",
        now!(c::table_constraints),
    ),
    (
        INFO,
        "check_constraints",
        "constraint_catalog name, constraint_schema name, constraint_name name, check_clause text",
        now!(c::check_constraints),
    ),
    (
        INFO,
        "constraint_table_usage",
        "table_catalog name, table_schema name, table_name name, constraint_catalog name, constraint_schema name, constraint_name name",
        now!(c::constraint_table_usage),
    ),
    (
        INFO,
        "key_column_usage",
        "constraint_catalog name, constraint_schema name, constraint_name name, table_catalog name, table_schema name, table_name name, column_name name, ordinal_position int4, position_in_unique_constraint int4",
        now!(c::key_column_usage),
    ),
    (
        INFO,
        "referential_constraints",
        "constraint_catalog name, constraint_schema name, constraint_name name, unique_constraint_catalog name, unique_constraint_schema name, unique_constraint_name name, match_option text, update_rule text, delete_rule text",
        now!(c::referential_constraints),
    ),
    (
        INFO,
        "constraint_column_usage",
        "table_catalog name, table_schema name, table_name name, column_name name, constraint_catalog name, constraint_schema name, constraint_name name",
        now!(c::constraint_column_usage),
    ),
    (
        INFO,
        "sequences",
        "sequence_catalog name, sequence_schema name, sequence_name name, data_type text, start_value text, minimum_value text, maximum_value text, increment text, cycle_option text",
        now!(r::info_sequences),
    ),
    (
        OWN,
        "wal",
        "node int4, shard int8, log_index int8, term int8, file text, offset int8, kind text, txn text, commit_ts text, keys int4, bytes int8",
        later!(r::wal),
    ),
    (
        OWN,
        "shards",
        "shard int8, table text, start_key text, end_key text, leader int4, replicas text, first_index int8, last_index int8, bytes int8",
        later!(r::shards),
    ),
    (
        OWN,
        "transactions",
        "txn text, state text, pieces int4, anchor int8, started timestamptz, age interval",
        later!(r::transactions),
    ),
    (
        OWN,
        "sessions",
        "node int4, pid int4, usename name, application_name text, client text, state text, memory int8, processor_time interval, wait_event_type text, wait_event text, waited interval, transaction_age interval, query text",
        now!(r::sessions),
    ),
    (
        OWN,
        "locks",
        "shard int8, node int4, table text, key text, txn text, gateway int4, mode text, granted bool, waiting_since timestamptz, waited interval",
        later!(r::locks),
    ),
    (
        OWN,
        "replicas",
        "shard int8, node int4, role text, applied int8, lag int8, last_index int8",
        later!(r::replicas),
    ),
    (
        OWN,
        "nodes",
        "node int4, address text, sql_address text, live bool, epoch int8, expires timestamptz, leaders int4, replicas int4, draining bool, uptime interval",
        later!(r::nodes),
    ),
    (
        OWN,
        "clocks",
        "node int4, source text, error interval, peer int4, clock_offset interval, offset_error interval, in_service bool, reason text",
        later!(r::clocks),
    ),
    (
        OWN,
        "damaged_rows",
        "schema_name text, table_name text, key text, column_name text, problem text, value text, fix text",
        later!(super::damage::damaged_rows),
    ),
];

fn ty(name: &str) -> Type {
    if let Some(element) = name.strip_suffix("[]") {
        return ty(element).array_of().expect("the element types of the list have arrays");
    }
    match name {
        "char" => Type::InternalChar,
        other => Type::from_sql_name(other).expect("the types of the list exist"),
    }
}

/// The columns of a line of the list.
pub(super) fn columns(text: &str) -> Vec<ColumnDescriptor> {
    text.split(", ")
        .enumerate()
        .map(|(i, column)| {
            let (name, t) = column.split_once(' ').expect("each column has a name and a type");
            ColumnDescriptor::new(i as u32 + 1, name.to_string(), ty(t))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_parses() {
        for (_, name, text, _) in TABLES {
            assert!(!columns(text).is_empty(), "{name}");
        }
    }
}
