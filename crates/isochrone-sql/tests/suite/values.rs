//! Every value that is stored is one of its column's type, whatever way it came; and those of older versions are found.

use isochrone_catalog::rows::RowCodec;
use isochrone_kv::TxnOptions;
use isochrone_types::row::encode_row;

use super::*;

/// Runs a statement with parameters as a program gives them: of types that the statement may not expect.
async fn with(client: &mut Client, sql: &str, params: Vec<Datum>) -> Result<String, Error> {
    let s = &mut client.session;
    let prepared = s.parse(sql, &[]).await?;
    let mut printer = Printer { types: vec![Type::Text; 8], ..Printer::default() };
    let mut portal = s.bind(&prepared, params)?;
    s.execute(&mut portal, 0, true, &mut printer).await?;
    s.sync().await?;
    Ok(printer.out)
}

#[tokio::test]
async fn parameters_become_values_of_the_types_that_they_stand_for() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("CREATE TABLE t (id int PRIMARY KEY, d date, v varchar(3), n numeric(4,1), at timestamptz)").await;
    c.ok("CREATE INDEX ON t (d)").await;
    let insert = "INSERT INTO t VALUES ($1, $2, $3, $4, $5) RETURNING d";
    let row = |id: Datum, d: &str| vec![id, d.into(), Datum::Int4(12), "2.25".into(), Datum::Date(1)];
    assert_eq!(with(&mut c, insert, row("1".into(), "2024-02-03")).await.unwrap(), "2024-02-03\n");
    with(&mut c, insert, row(Datum::Int8(2), "3 Jan 2023")).await.unwrap();
    for (id, d, code) in [
        (Datum::Int4(3), "someday", "22007"),
        (Datum::Int8(1 << 40), "now", "22003"),
        ("x".into(), "now", "22P02"),
    ] {
        assert_eq!(with(&mut c, insert, row(id, d)).await.unwrap_err().sqlstate.code(), code, "{d}");
    }
    with(&mut c, "UPDATE t SET d = $1 WHERE id = $2", vec!["2022-01-01".into(), "2".into()]).await.unwrap();
    let found = with(&mut c, "SELECT id FROM t WHERE d < $1", vec!["2023-01-01".into()]).await.unwrap();
    assert_eq!(found, "2\n");
    assert_eq!(
        c.rows("SELECT * FROM t ORDER BY id").await,
        ["1|2024-02-03|12|2.3|2000-01-02 00:00:00+00", "2|2022-01-01|12|2.3|2000-01-02 00:00:00+00"]
    );
    assert!(with(&mut c, "SELECT $1", vec!["a\0b".into()]).await.unwrap_err().sqlstate.code() == "22021");
    assert_eq!(c.rows("SELECT * FROM isochrone.damaged_rows").await, [""; 0]);
}

#[tokio::test]
async fn a_statement_that_was_bound_before_its_table_changed_stores_what_the_table_holds_now() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let sql = "INSERT INTO t VALUES ($1, $2)";
    let prepared = a.session.parse(sql, &[]).await.unwrap();
    let mut portal = a.session.bind(&prepared, vec![Datum::Int4(1), Datum::Int4(5)]).unwrap();
    b.ok("ALTER TABLE t ALTER v TYPE text").await;
    // The node's cache now has the statement with a text as its second parameter.
    with(&mut b, sql, vec![Datum::Int4(2), "six".into()]).await.unwrap();
    a.session.execute(&mut portal, 0, true, &mut Printer::default()).await.unwrap();
    assert_eq!(a.rows("SELECT v || '!' FROM t WHERE v >= '5' ORDER BY id").await, ["5!", "six!"]);
    assert_eq!(a.rows("SELECT * FROM isochrone.damaged_rows").await, [""; 0]);
}

#[tokio::test]
async fn copy_and_new_columns_assign_defaults_as_an_insert_does() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("CREATE TABLE t (id serial PRIMARY KEY, name text, tag varchar(3) DEFAULT 'abcdef')").await;
    assert!(c.copy("COPY t (name) FROM STDIN", b"x\n", 9).await.starts_with("ERROR 22001"));
    c.ok("ALTER TABLE t ALTER tag SET DEFAULT 'ab'; ALTER TABLE t ALTER id TYPE numeric(5,1)").await;
    assert_eq!(c.copy("COPY t (name) FROM STDIN", b"x\n", 9).await, "COPY 1");
    assert_eq!(c.rows("SELECT id, name, tag FROM t WHERE id > 0.5").await, ["1.0|x|ab"]);
    assert!(c.run("ALTER TABLE t ADD more char(2) DEFAULT 'long'").await.contains("ERROR 22001"));
    c.ok("ALTER TABLE t ADD more char(2) DEFAULT 'a'").await;
    assert_eq!(c.rows("SELECT * FROM isochrone.damaged_rows").await, [""; 0]);
}

#[tokio::test]
async fn what_older_versions_damaged_is_found_named_and_mended() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("CREATE TABLE t (id int PRIMARY KEY, d date, n int); INSERT INTO t VALUES (1, NULL, 1), (2, NULL, 1), (3, now(), 1)").await;
    // What they wrote: a text under the id of the date column.
    let table = db.catalog().current().table("public", "t").unwrap().table.clone();
    let codec = RowCodec::new(&table).unwrap();
    let mut txn = db.store().begin(TxnOptions::default());
    for (id, text) in [(1, "2024-01-02"), (2, "it's soon")] {
        let mut value = Vec::new();
        encode_row(&[(2, &text.into()), (3, &Datum::Int4(1))], &mut value);
        let key = codec.key(&[Datum::Int4(id), Datum::Null, Datum::Null]).unwrap();
        txn.put(key, Some(value.into())).unwrap();
    }
    txn.commit().await.unwrap();

    let found = c.rows("SELECT table_name, key, column_name, problem, fix FROM isochrone.damaged_rows").await;
    let what = "a value of type text in a column of type date";
    assert_eq!(
        found,
        [
            format!("t|/t/primary/1|d|{what}|UPDATE public.t SET d = '2024-01-02' WHERE id = '1';"),
            format!(
                "t|/t/primary/2|d|{what}|UPDATE public.t SET d = NULL WHERE id = '2'; -- or the value that was meant"
            ),
        ]
    );
    // It is neither indexed nor written again.
    for sql in ["CREATE INDEX ON t (d)", "UPDATE t SET n = 2", "ALTER TABLE t ALTER n TYPE text"] {
        let out = c.run(sql).await;
        assert!(out.contains(&format!("ERROR 42804 column \"d\" of table \"t\": {what}")), "{sql}: {out}");
    }
    for line in found {
        c.ok(line.rsplit('|').next().unwrap()).await;
    }
    c.ok("CREATE INDEX ON t (d); UPDATE t SET n = 2").await;
    assert_eq!(c.rows("SELECT id FROM t WHERE d = '2024-01-02'").await, ["1"]);
    assert_eq!(c.rows("SELECT * FROM isochrone.damaged_rows").await, [""; 0]);
}

#[tokio::test]
async fn an_index_that_differs_from_its_table_is_found() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE, b int[]); INSERT INTO t VALUES (1, 1, NULL), (2, 2, NULL), (3, NULL, '{1,2}')").await;
    c.ok("CREATE INDEX ON t USING gin (b); CREATE INDEX ON t ((-id)) WHERE a IS NULL").await;
    let faults = "SELECT index_name, problem, row_key FROM isochrone.index_faults";
    assert_eq!(c.rows(faults).await, [""; 0]);
    let codec = RowCodec::new(&db.catalog().current().table("public", "t").unwrap().table).unwrap();
    let row = |id| [Datum::Int4(id), Datum::Int4(9), Datum::Null];
    let mut txn = db.store().begin(TxnOptions::default());
    txn.put(codec.key(&row(1)).unwrap(), None).unwrap();
    txn.put(codec.key(&row(2)).unwrap(), codec.value(&row(2)).ok()).unwrap();
    txn.commit().await.unwrap();
    assert_eq!(
        c.rows(faults).await,
        [
            "t_a_key|row without its entry|/t/primary/2",
            "t_a_key|entry without a row|/t/primary/1",
            "t_a_key|entry that differs from its row|/t/primary/2"
        ]
    );
    c.ok("REINDEX TABLE t").await;
    assert_eq!(c.rows(faults).await, [""; 0]);
    let forms = [
        "TABLE CONCURRENTLY t",
        "(CONCURRENTLY) INDEX t_a_key",
        "SCHEMA public",
        "DATABASE CONCURRENTLY isochrone",
    ];
    for (form, id) in forms.into_iter().zip(100..) {
        let codec = RowCodec::new(&db.catalog().current().table("public", "t").unwrap().table).unwrap();
        let (mut txn, row) =
            (db.store().begin(TxnOptions::default()), [Datum::Int4(id), Datum::Int4(id), Datum::Null]);
        txn.put(codec.key(&row).unwrap(), codec.value(&row).ok()).unwrap();
        txn.commit().await.unwrap();
        assert_ne!(c.rows(faults).await, [""; 0]);
        assert_eq!(c.run(&format!("REINDEX {form}")).await, "REINDEX\n");
        assert_eq!(c.rows(faults).await, [""; 0], "{form}");
    }
}

#[tokio::test]
async fn reindex_concurrently_leaves_sound_tables_to_their_writers() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE); CREATE ROLE other; INSERT INTO t VALUES (1, 1)")
        .await;
    a.ok("BEGIN; UPDATE t SET a = 2").await;
    b.ok("SET lock_timeout = 1").await;
    b.ok("REINDEX SCHEMA CONCURRENTLY public").await;
    assert!(b.run("REINDEX SCHEMA public").await.contains("ERROR 55P03"));
    assert!(a.run("REINDEX TABLE CONCURRENTLY t").await.contains("ERROR 25001"));
    b.ok("SET ROLE other").await;
    for (form, code) in [
        ("TABLE CONCURRENTLY t", "42501"),
        ("SCHEMA CONCURRENTLY public", "42501"),
        ("INDEX CONCURRENTLY t", "42809"),
        ("SCHEMA missing", "3F000"),
        ("DATABASE postgres", "0A000"),
    ] {
        let out = b.run(&format!("REINDEX {form}")).await;
        assert!(out.contains(&format!("ERROR {code}")), "{form}: {out}");
    }
}

#[tokio::test]
async fn array_constructors_are_cast_to_vectors() {
    let db = database();
    let mut c = Client::new(&db).await;
    assert_eq!(c.rows("select array[0, 1, 2]::int2vector, array[3]::oidvector").await, ["0 1 2|3"]);
    for items in ["", "1, null", "[1], [2]"] {
        let out = c.run(&format!("select array[{items}]::int2vector")).await;
        assert!(out.contains("ERROR 42804"), "{items}: {out}");
    }
}
