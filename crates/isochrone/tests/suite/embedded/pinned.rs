//! A program for the library of commit 7fec35a, with full matches and struct literals.
//!
//! If this file or `pinned_items` stops compiling, so do the programs of users: change the library, not the
//! test (ADR 34). Types that the library reaches without naming them are pinned by their fields and methods.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use isochrone::*;

fn is<T>(_: T) {}

fn sendable<T>(future: impl Future<Output = T> + Send) -> impl Future<Output = T> {
    future
}

fn match_type(ty: Type) {
    match ty {
        Type::Bool
        | Type::Int2
        | Type::Int4
        | Type::Int8
        | Type::Float4
        | Type::Float8
        | Type::Text
        | Type::Name
        | Type::InternalChar
        | Type::Bytea
        | Type::Date
        | Type::Uuid
        | Type::Oid
        | Type::Regclass
        | Type::Regtype
        | Type::Regproc
        | Type::Regnamespace
        | Type::Regrole
        | Type::Regprocedure
        | Type::Regoper
        | Type::Regoperator
        | Type::Regcollation
        | Type::Regconfig
        | Type::Regdictionary
        | Type::Int2Vector
        | Type::OidVector
        | Type::Json
        | Type::Jsonb
        | Type::Inet
        | Type::Cidr
        | Type::Citext
        | Type::Record
        | Type::Unknown
        | Type::Void => {}
        Type::Numeric(a) => is::<Option<(u16, i16)>>(a),
        Type::Varchar(a) | Type::Char(a) | Type::Bit(a) | Type::Varbit(a) => is::<Option<u32>>(a),
        Type::Time(a) | Type::Timestamp(a) | Type::Timestamptz(a) | Type::Timetz(a) => is::<Option<u8>>(a),
        Type::Enum(a)
        | Type::Composite(a)
        | Type::Domain(a)
        | Type::Range(a)
        | Type::Multirange(a)
        | Type::UserArray(a) => is::<u32>(a),
        Type::ModifiedArray(a, b) => is::<(u32, i32)>((a, b)),
        Type::Array(a) => is::<&'static Type>(a),
        Type::Interval(modifier) => is::<Option<(bool, Option<u8>, i32)>>(
            modifier.map(|m| (m.fields().is_some(), m.digits(), m.typmod())),
        ),
        Type::Packed(kind) => is::<(u8, Datum)>((kind as u8, Datum::Packed(kind, Arc::new([])))),
    }
    is::<char>(ty.category().letter());
}

fn match_datum(value: Datum) {
    match value {
        Datum::Null => {}
        Datum::Bool(a) => is::<bool>(a),
        Datum::Int2(a) => is::<i16>(a),
        Datum::Int4(a) | Datum::Date(a) => is::<i32>(a),
        Datum::Int8(a) | Datum::Time(a) | Datum::Timestamp(a) | Datum::Timestamptz(a) => is::<i64>(a),
        Datum::Float4(a) => is::<f32>(a),
        Datum::Float8(a) => is::<f64>(a),
        Datum::Numeric(a) => is::<Numeric>(a),
        Datum::Text(a)
        | Datum::Bpchar(a)
        | Datum::Json(a)
        | Datum::Jsonb(a)
        | Datum::Citext(a)
        | Datum::Bits(a) => is::<Arc<str>>(a),
        Datum::Bytes(a) => is::<Arc<[u8]>>(a),
        Datum::Interval(a) => is::<Interval>(a),
        Datum::Uuid(a) => is::<[u8; 16]>(a),
        Datum::Oid(a) => is::<u32>(a),
        Datum::Timetz(a, b) => is::<(i64, i32)>((a, b)),
        Datum::Enum(a, b) => is::<(u32, f32)>((a, b)),
        Datum::Array(array) => {
            is::<(Type, &Vec<Datum>, bool)>((array.element, &array.items, array.is_plain()));
            is::<Vec<[i32; 3]>>(array.dimensions().iter().map(|d| [d.lower, d.length, d.upper()]).collect());
            is::<Result<Datum, Error>>(array.to_vector());
        }
        Datum::Record(record) => {
            is::<(Type, &[Datum], &Datum)>((record.ty(), record.values(), record.get(0)))
        }
        Datum::Inet(inet) => is::<(IpAddr, String)>((inet.address(), inet.to_string())),
        Datum::Packed(kind, bytes) => is::<(Type, Arc<[u8]>)>((Type::Packed(kind), bytes)),
        Datum::Ranges(ranges) => is::<Arc<dyn std::fmt::Debug>>(ranges),
    }
}

/// Implements the library's traits, which therefore get no new required item.
#[derive(Debug, PartialEq)]
struct Own(i64);

impl FromDatum for Own {
    fn from_datum(datum: &Datum) -> Option<Own> {
        datum.as_i64().map(Own)
    }
}

impl IntoDatum<Converted> for Own {
    fn into_datum(self) -> Datum {
        Datum::Int8(self.0)
    }
}

impl ColumnIndex for Own {
    fn find(&self, columns: &[OutputColumn]) -> Option<usize> {
        columns.iter().position(|column| i64::from(column.attnum) == self.0)
    }
}

#[test]
fn types_keep_their_oids_and_names() {
    assert!(Type::all_scalar().count() >= 73);
    for ty in Type::all_scalar().flat_map(|ty| [Some(ty), ty.array_of()]).flatten() {
        match_type(ty);
        assert_eq!(Type::from_oid(ty.oid()), Some(ty));
    }
    assert_eq!(Type::Array(&Type::Varchar(None)).with_typmod(7).to_string(), "character varying(3)[]");
    assert!(matches!(Type::from_sql_name("int[]"), Some(Type::Array(&Type::Int4))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_of_every_variant_go_there_and_back() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let db = sendable(Database::open(dir.path())).await?;
    db.execute("CREATE TYPE mood AS ENUM ('ok')", &[]).await?;
    db.execute("CREATE TYPE pair AS (a int, b text[])", &[]).await?;
    let literals = "NULL::int; true; 1::int2; 1; 1::int8; 1.5::float4; 1.5::float8; 1.50; 'a'; 'a'::char(2);
        bytea 'a'; date '2020-01-02'; time '1:02'; timestamp '2020-01-02'; timestamptz '2020-01-02';
        interval '1 day'; md5('')::uuid; 1::oid; '[0:1][1:1]={{1},{NULL}}'::int[]; '{}'::text[]; json '[ ]';
        jsonb '[]'; 'A'::citext; timetz '1:02+03'; inet '::1'; 'ok'::mood; '{ok}'::mood[]; '(1,{x})'::pair;
        B'10'; point '(1,2)'; '{1}'::money[]; int4range(1, 3); '{a}'::varchar(3)[]";
    db.execute("CREATE EXTENSION citext", &[]).await?;
    for literal in literals.split(';') {
        let row = db.query(&format!("SELECT {literal}"), &[]).await?.remove(0);
        match_type(row.columns()[0].ty);
        match_datum(row.get(0)?);
        let same = format!("SELECT coalesce($1, {literal})::text IS NOT DISTINCT FROM ({literal})::text");
        assert!(db.query(&same, row.values()).await?[0].get::<bool>(0)?, "{literal}");
    }

    let sql = "SELECT '{{1,2},{3,4}}'::int[], (1, 'a'::text), pg_lsn '0/7', interval '1 day', bytea 'a'";
    let row = db.query(sql, &[]).await?.remove(0);
    let [Datum::Array(array), Datum::Record(record), lsn @ Datum::Packed(kind, _), rest @ ..] = row.values()
    else {
        panic!("{row:?}");
    };
    assert_eq!(array.get(params![2, 1]), Some(&Datum::Int4(3)));
    assert_eq!(array.part(1, 1, &Default::default())?, Some(vec![3, 4].into_datum()));
    assert_eq!(record.fields(&Default::default())?[1], ("f2".into(), Type::Text));
    assert_eq!(record.values(), [Datum::Int8(1), Datum::text("a")]);
    assert_eq!(kind.numbered(7), *lsn);
    assert_eq!(
        rest,
        [Datum::Interval(Interval { months: 0i32, days: 1i32, micros: 0i64 }), Datum::bytes("a")]
    );
    sendable(db.close()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_statements_errors_and_changes() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let config = NodeConfig {
        data_dir: PathBuf::from(dir.path()),
        storage: match NodeConfig::new("data").storage {
            Storage::Lsm => Storage::Memory,
            Storage::Memory => panic!("the default keeps rows on disk"),
        },
        wal_segment_bytes: 4u64 << 20,
        wal_bytes_max: 64u64 << 20,
        memory_bytes: 1u64 << 30,
        cache_bytes: 0u64,
        gc_ttl: Duration::from_secs(3_600),
        trust_cut_log: false,
        tick: Duration::from_millis(100),
        clock_error_max: Duration::from_millis(125),
    };
    assert!(NodeConfig { memory_bytes: 1, ..config.clone() }.validate().unwrap_err().contains("at least"));
    let db = sendable(Database::open_with(config)).await?;
    is::<u64>(sendable(db.execute("CREATE TABLE t (id int8 PRIMARY KEY)", &[])).await?);
    let mut changes: ChangeStream = sendable(db.changes("now")).await?;

    let insert = "INSERT INTO t VALUES ($1)";
    let mut tx: Transaction = sendable(db.begin()).await?;
    assert_eq!(sendable(tx.execute(insert, params![Own(7)])).await?, 1u64);
    let row: Row = sendable(tx.stream("TABLE t", &[])).await?.next().await.unwrap()?;
    assert_eq!((row.get::<Own>(Own(1))?, row.get::<i64>("id")?), (Own(7), 7));
    sendable(tx.commit()).await?;
    sendable(db.begin().await?.rollback()).await?;
    let mut rows: RowStream<'static> = sendable(db.stream("SELECT 1 AS n", &[])).await?;
    let column = OutputColumn { name: String::from("n"), ty: Type::Int4, table_oid: 0u32, attnum: 0i16 };
    assert_eq!(sendable(rows.next()).await.unwrap()?.columns(), [column]);

    let e: Error = sendable(db.transaction(async |tx| tx.query(insert, params![7]).await)).await.unwrap_err();
    assert!(matches!(e.sqlstate, SqlState::UNIQUE_VIOLATION));
    is::<(&String, Option<u32>, Option<&'static str>)>((&e.message, e.position, e.routine));
    is::<[&Option<String>; 7]>([&e.detail, &e.hint, &e.context, &e.datatype, &e.schema, &e.table, &e.column]);
    assert_eq!(e.constraint.as_deref(), Some("t_pkey"));

    let Change { commit_ts: Timestamp(ts), txn, table, op, old, new } = loop {
        match sendable(changes.next()).await.unwrap()? {
            LogEvent::Change(change) => break change,
            LogEvent::Resolved(ts) => is::<Timestamp>(ts),
        }
    };
    is::<(u64, u64, &String, &Option<Row>)>((ts, txn, &table, &old));
    let change = Change { commit_ts: Timestamp(ts), txn, table, op, old, new };
    match change.op {
        Op::Insert => assert_eq!((op.name(), change.new.unwrap().get::<i64>(0)?), ("insert", 7)),
        Op::Update | Op::Delete | Op::Truncate | Op::Lost => panic!("{change:?}"),
    }
    // It is never polled, so nothing connects.
    drop(sendable::<Result<ChangeStream, Error>>(ChangeStream::connect("", "now")));
    Ok(())
}
