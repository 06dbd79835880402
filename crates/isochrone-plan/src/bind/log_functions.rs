//! The signatures of the SQL functions that read the global log, and of Isochrone's other ones.

use isochrone_catalog::waiting::WaitingCall;
use isochrone_types::Type::{Bool, Bytea, Int4, Int8, Jsonb, Name, Oid, Text, Void};
use isochrone_types::{Packed, Type};

const LSN: Type = Type::Packed(Packed::PgLsn);

const XID: Type = Type::Packed(Packed::Xid);

/// A function of this module.
#[derive(Clone, Copy)]
pub struct Function {
    /// Its name in SQL.
    pub name: &'static str,
    /// How many arguments it takes.
    pub arity: (usize, usize),
    /// Their types; further ones are text.
    pub args: &'static [Type],
    /// The columns of its rows; one without a name: it gives a value.
    pub columns: &'static [(&'static str, Type)],
}

const fn function(
    name: &'static str,
    arity: (usize, usize),
    args: &'static [Type],
    columns: &'static [(&'static str, Type)],
) -> Function {
    Function { name, arity, args, columns }
}

/// Undoes a transaction.
pub const REVERT: &str = "isochrone.revert";
/// Adds a record to the transaction.
pub const PUBLISH: &str = "isochrone.publish";
/// Gives a group's next records, and moves its offsets.
pub const CONSUME: &str = "isochrone.consume";
/// Sets an offset of a group.
pub const COMMIT_OFFSET: &str = "isochrone.commit_offset";
/// Names the node that leads a key.
pub const LEADER_OF: &str = "isochrone.leader_of";
/// Divides a table for parallel readers.
const KEY_RANGES: &str = "isochrone.key_ranges";
/// [`LEADER_OF`] takes a table, and a value for each column that a key may have.
const LEADER_OF_ARGS: [Type; 33] = {
    let mut args = [Text; 33];
    args[0] = Type::Regclass;
    args
};

impl Function {
    /// How the executor calls it.
    pub(super) fn call(&self) -> WaitingCall {
        match self.name {
            PUBLISH | CONSUME | COMMIT_OFFSET => WaitingCall::Topic(self.name),
            LEADER_OF => WaitingCall::LeaderOf,
            KEY_RANGES => WaitingCall::KeyRanges,
            name => WaitingCall::Log(name),
        }
    }
}

const DECODE: Function =
    function("", (3, 100), &[Name, LSN, Int4], &[("lsn", LSN), ("xid", XID), ("data", Text)]);

const DECODE_BINARY: Function =
    Function { columns: &[("lsn", LSN), ("xid", XID), ("data", Bytea)], ..DECODE };

const CHANGES: Function = function(
    "isochrone.changes",
    (1, 100),
    &[Text, Text, Int8],
    &[
        ("commit_ts", Text),
        ("txn", Text),
        ("seq", Int8),
        ("table", Text),
        ("op", Text),
        ("key", Jsonb),
        ("old", Jsonb),
        ("new", Jsonb),
        ("shard", Int8),
    ],
);

/// Lists the tables of a publication.
pub const PUBLICATION_TABLES: &str = "pg_get_publication_tables";

/// Its variadic form of PostgreSQL 16 and later, which their subscribers call. No identifier can spell this name.
pub const TABLES_OF_PUBLICATIONS: Function = function(
    "pg_get_publication_tables\0",
    (1, 1),
    &[Type::Array(&Text)],
    &[("pubid", Oid), ("relid", Oid), ("attrs", Type::Int2Vector), ("qual", Text)],
);

const FUNCTIONS: &[Function] = &[
    TABLES_OF_PUBLICATIONS,
    CHANGES,
    Function { name: "isochrone.change_history", ..CHANGES },
    function(
        "isochrone.undo",
        (2, 2),
        &[Text, Text],
        &[("statement", Text), ("table", Text), ("key", Jsonb), ("changed_by", Text)],
    ),
    function(REVERT, (2, 3), &[Text, Text, Text], &[("", Void)]),
    function(PUBLISH, (3, 5), &[Text, Bytea, Bytea, Jsonb, Int4], &[("", Void)]),
    function(CONSUME, (3, 3), &[Text, Text, Int8], isochrone_catalog::topics::COLUMNS),
    function(COMMIT_OFFSET, (4, 4), &[Text, Text, Int4, Int8], &[("", Void)]),
    function(LEADER_OF, (1, LEADER_OF_ARGS.len()), &LEADER_OF_ARGS, &[("", Int4)]),
    function(
        KEY_RANGES,
        (2, 2),
        &[Type::Regclass, Int4],
        &[
            ("part", Int4),
            ("predicate", Text),
            ("estimated_rows", Int8),
            ("node", Int4),
            ("sql_address", Text),
        ],
    ),
    function("pg_logical_emit_message", (3, 3), &[Bool, Text, Text], &[("", LSN)]),
    function("pg_replication_origin_create", (1, 1), &[Text], &[("", Oid)]),
    function("pg_replication_origin_drop", (1, 1), &[Text], &[("", Void)]),
    function("pg_replication_origin_oid", (1, 1), &[Text], &[("", Oid)]),
    function("pg_replication_origin_advance", (2, 2), &[Text, LSN], &[("", Void)]),
    function("pg_replication_origin_progress", (2, 2), &[Text, Bool], &[("", LSN)]),
    function("pg_replication_origin_session_setup", (1, 1), &[Text], &[("", Void)]),
    function("pg_replication_origin_session_reset", (0, 0), &[], &[("", Void)]),
    function("pg_replication_origin_session_is_setup", (0, 0), &[], &[("", Bool)]),
    function("pg_replication_origin_session_progress", (1, 1), &[Bool], &[("", LSN)]),
    function("pg_replication_origin_xact_setup", (2, 2), &[LSN, Type::Timestamptz(None)], &[("", Void)]),
    function("pg_replication_origin_xact_reset", (0, 0), &[], &[("", Void)]),
    function(
        "pg_create_logical_replication_slot",
        (2, 5),
        &[Name, Name, Bool, Bool, Bool],
        &[("slot_name", Name), ("lsn", LSN)],
    ),
    function("pg_drop_replication_slot", (1, 1), &[Name], &[("", Void)]),
    function("pg_replication_slot_advance", (2, 2), &[Name, LSN], &[("slot_name", Name), ("end_lsn", LSN)]),
    Function { name: "pg_logical_slot_get_changes", ..DECODE },
    Function { name: "pg_logical_slot_peek_changes", ..DECODE },
    Function { name: "pg_logical_slot_get_binary_changes", ..DECODE_BINARY },
    Function { name: "pg_logical_slot_peek_binary_changes", ..DECODE_BINARY },
    function("pg_current_wal_lsn", (0, 0), &[], &[("", LSN)]),
    function("pg_current_wal_flush_lsn", (0, 0), &[], &[("", LSN)]),
    function("pg_current_wal_insert_lsn", (0, 0), &[], &[("", LSN)]),
    function(
        PUBLICATION_TABLES,
        (1, 1),
        &[Text],
        &[("relid", Oid), ("attrs", Type::Int2Vector), ("qual", Text)],
    ),
];

/// The function of this name.
pub fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|f| f.name == name)
}

/// Is it one that gives rows?
pub(crate) fn gives_rows(name: &str) -> bool {
    find(name).is_some_and(|f| f.columns.len() > 1)
}
