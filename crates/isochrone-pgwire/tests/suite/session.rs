//! The real query layer behind the protocol, over a store in memory, seen through a driver that others wrote.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{SinkExt, TryStreamExt, pin_mut};
use isochrone_env::os::TokioTimer;
use isochrone_pgwire::{Config, Server, os_secrets};
use isochrone_sql::SqlBackend;
use isochrone_sql::session::Frontend;
use isochrone_test_store::TestStore;
use tokio::net::TcpListener;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::fake::{bind, close, execute, framed, parse, query, sync};

async fn start() -> SocketAddr {
    let env = isochrone_env::os::env(0).expect("entropy");
    let database = Frontend::new(TestStore::default().kv(), env, "isochrone");
    let server = Server::new(Config::default(), SqlBackend(database), Arc::new(TokioTimer), os_secrets())
        .expect("a configuration");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = listener.local_addr().expect("a bound socket");
    tokio::spawn(async move { server.serve(listener, std::future::pending()).await });
    addr
}

async fn client(addr: SocketAddr) -> Client {
    let config =
        format!("host=127.0.0.1 port={} user=root dbname=isochrone application_name=test", addr.port());
    let (client, connection) = tokio_postgres::connect(&config, NoTls).await.expect("a login");
    tokio::spawn(connection);
    client
}

fn texts(messages: &[SimpleQueryMessage]) -> Vec<Vec<Option<&str>>> {
    let rows = messages.iter().filter_map(|m| match m {
        SimpleQueryMessage::Row(row) => Some((0..row.len()).map(|i| row.get(i)).collect()),
        _ => None,
    });
    rows.collect()
}

#[tokio::test]
async fn a_constant_and_a_table() {
    let c = client(start().await).await;
    assert_eq!(c.query_one("SELECT 1", &[]).await.unwrap().get::<_, i32>(0), 1);
    assert_eq!(texts(&c.simple_query("SELECT 1; SELECT 'a'").await.unwrap()), [[Some("1")], [Some("a")]]);
    c.batch_execute("CREATE TABLE t (id int8 PRIMARY KEY, name text, x float8, ok bool, raw bytea)")
        .await
        .unwrap();
    let insert = c.prepare("INSERT INTO t VALUES ($1, $2, $3, $4, $5)").await.unwrap();
    let (name, raw) = ("grüße", &b"\x00\xff"[..]);
    assert_eq!(c.execute(&insert, &[&1i64, &name, &1.5f64, &true, &raw]).await.unwrap(), 1);
    let none = (None::<&str>, None::<f64>, None::<bool>, None::<&[u8]>);
    assert_eq!(c.execute(&insert, &[&2i64, &none.0, &none.1, &none.2, &none.3]).await.unwrap(), 1);
    // Binary, then text.
    let row = c.query_one("SELECT * FROM t WHERE id = $1", &[&1i64]).await.unwrap();
    assert_eq!((row.get::<_, i64>(0), row.get::<_, &str>(1), row.get::<_, f64>(2)), (1, name, 1.5));
    assert_eq!((row.get::<_, bool>(3), row.get::<_, &[u8]>(4)), (true, raw));
    let all = c.simple_query("SELECT * FROM t ORDER BY id").await.unwrap();
    assert_eq!(
        texts(&all),
        [
            [Some("1"), Some("grüße"), Some("1.5"), Some("t"), Some("\\x00ff")],
            [Some("2"), None, None, None, None]
        ]
    );
    // Errors carry their SQLSTATE, and the connection goes on.
    let twice = c.execute(&insert, &[&1i64, &none.0, &none.1, &none.2, &none.3]).await.unwrap_err();
    assert_eq!(twice.code().unwrap().code(), "23505");
    assert_eq!(c.query("SELECT nothing FROM t", &[]).await.unwrap_err().code().unwrap().code(), "42703");
    assert_eq!(c.query_one("SELECT count(*) FROM t", &[]).await.unwrap().get::<_, i64>(0), 2);
}

#[tokio::test]
async fn transactions_and_portals() {
    let addr = start().await;
    let mut c = client(addr).await;
    c.batch_execute("CREATE TABLE t (id int4 PRIMARY KEY)").await.unwrap();
    let txn = c.transaction().await.unwrap();
    let n = txn.execute("INSERT INTO t SELECT * FROM generate_series(1, 10)", &[]).await.unwrap();
    assert_eq!(n, 10);
    let portal = txn.bind("SELECT id FROM t ORDER BY id", &[]).await.unwrap();
    let ids = |rows: Vec<tokio_postgres::Row>| rows.iter().map(|r| r.get::<_, i32>(0)).collect::<Vec<_>>();
    assert_eq!(ids(txn.query_portal(&portal, 4).await.unwrap()), [1, 2, 3, 4]);
    assert_eq!(ids(txn.query_portal(&portal, 0).await.unwrap()), [5, 6, 7, 8, 9, 10]);
    txn.rollback().await.unwrap();
    assert_eq!(c.query("SELECT * FROM t", &[]).await.unwrap().len(), 0);
    // A failed block answers 25P02 until it ends.
    c.batch_execute("BEGIN").await.unwrap();
    assert_eq!(c.query("SELECT 1/0", &[]).await.unwrap_err().code().unwrap().code(), "22012");
    assert_eq!(c.query("SELECT 1", &[]).await.unwrap_err().code().unwrap().code(), "25P02");
    c.batch_execute("ROLLBACK").await.unwrap();
    // Pipelined single statements commit one by one.
    let insert = c.prepare("INSERT INTO t VALUES ($1)").await.unwrap();
    let all = futures_util::future::join_all((0..20).map(|_| c.execute(&insert, &[&7i32]))).await;
    assert_eq!(all.iter().filter(|r| r.is_ok()).count(), 1);
}

#[tokio::test]
async fn copy_both_ways() {
    let c = client(start().await).await;
    c.batch_execute("CREATE TABLE t (id int4 PRIMARY KEY, name text)").await.unwrap();
    let sink = c.copy_in::<_, Bytes>("COPY t FROM STDIN").await.unwrap();
    pin_mut!(sink);
    for i in 0..2000 {
        sink.send(Bytes::from(format!("{i}\tname {i}\n"))).await.unwrap();
    }
    assert_eq!(sink.finish().await.unwrap(), 2000);
    let sink = c.copy_in::<_, Bytes>("COPY t FROM STDIN").await.unwrap();
    pin_mut!(sink);
    sink.send(Bytes::from_static(b"x\ty\n")).await.unwrap();
    assert_eq!(sink.finish().await.unwrap_err().code().unwrap().code(), "22P02");
    drop(c.copy_in::<_, Bytes>("COPY t FROM STDIN").await.unwrap());
    let out: Vec<Bytes> = c.copy_out("COPY t TO STDOUT").await.unwrap().try_collect().await.unwrap();
    let text = String::from_utf8(out.concat()).unwrap();
    assert_eq!(text.lines().count(), 2000);
    assert!(text.lines().any(|l| l == "1999\tname 1999"));
}

#[tokio::test]
async fn cancel_and_notices() {
    let addr = start().await;
    let (a, b) = (client(addr).await, client(addr).await);
    a.batch_execute("CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    a.batch_execute("BEGIN; UPDATE t SET id = id WHERE id = 1").await.unwrap();
    // b waits for a's row; the cancel is repeated because it may come before the statement begins.
    let cancel = b.cancel_token();
    let waiting = b.batch_execute("SELECT * FROM t WHERE id = 1 FOR UPDATE");
    pin_mut!(waiting);
    let canceled = loop {
        let again = tokio::time::sleep(std::time::Duration::from_millis(20));
        tokio::select! {
            biased;
            r = &mut waiting => break r,
            _ = again => cancel.cancel_query(NoTls).await.unwrap(),
        }
    };
    assert_eq!(canceled.unwrap_err().code().unwrap().code(), "57014");
    a.batch_execute("COMMIT").await.unwrap();
    assert_eq!(b.query("SELECT * FROM t", &[]).await.unwrap().len(), 1);
}

async fn raw(addr: SocketAddr) -> crate::fake::Client {
    let mut client = crate::fake::Client::connect(addr).await;
    client.login("isochrone").await;
    client
}

#[tokio::test]
async fn names_are_bounded() {
    let server = start().await;
    let mut c = raw(server).await;
    let many: Vec<u8> = (0..8_192).flat_map(|i| parse(&format!("s{i}"), "select 1", &[])).collect();
    assert_eq!(c.ask(&[many, sync()].concat()).await.len(), 8_193);
    let more = [parse("one more", "select 1", &[]), sync()].concat();
    let refused = "E ERROR 54000 too many prepared statements: at most 8192 of 67108864 bytes are possible";
    assert_eq!(c.ask(&more).await, [refused, "Z I"]);
    assert_eq!(c.ask(&[close('S', "s7"), more.clone()].concat()).await, ["3", "1", "Z I"]);
    assert_eq!(c.ask(&more).await[0], "E ERROR 42P05 prepared statement \"one more\" already exists");
    let mut c = raw(server).await;
    let long = format!("select 1 /*{}*/", "x".repeat(15 << 20));
    for i in 0..4 {
        assert_eq!(c.ask(&[parse(&format!("s{i}"), &long, &[]), sync()].concat()).await, ["1", "Z I"]);
    }
    assert_eq!(c.ask(&[parse("s4", &long, &[]), sync()].concat()).await, [refused, "Z I"]);
    assert_eq!(c.ask(&[close('S', "s0"), parse("s4", &long, &[]), sync()].concat()).await, ["3", "1", "Z I"]);
}

#[tokio::test]
async fn deallocate_reaches_statements_of_the_protocol() {
    let server = start().await;
    let mut c = raw(server).await;
    let prepare = |name: &str| [parse(name, "select 1", &[]), sync()].concat();
    let run =
        |text: &str| [parse("", text, &[]), bind("", "", &[], &[], &[]), execute("", 0), sync()].concat();
    assert_eq!(c.ask(&prepare("a")).await, ["1", "Z I"]);
    assert_eq!(c.ask(&query("deallocate a;")).await, ["C DEALLOCATE", "Z I"]);
    assert_eq!(c.ask(&prepare("a")).await, ["1", "Z I"]);
    assert_eq!(c.ask(&run("deallocate \"a\"")).await, ["1", "2", "C DEALLOCATE", "Z I"]);
    let unknown = "E ERROR 26000 prepared statement \"a\" does not exist";
    assert_eq!(c.ask(&query("deallocate a")).await, [unknown, "Z I"]);
    for all in ["deallocate all", "discard all"] {
        assert_eq!(c.ask(&prepare("a")).await, ["1", "Z I"]);
        assert_eq!(c.ask(&query(all)).await, [format!("C {}", all.to_uppercase()), "Z I".to_owned()]);
    }
    assert_eq!(c.ask(&prepare("a")).await, ["1", "Z I"]);
    c.ask(&query("begin; select 1/0")).await;
    assert!(c.ask(&query("deallocate a")).await[0].starts_with("E ERROR 25P02"));
}

#[tokio::test]
async fn a_portal_is_a_cursor_and_a_cursor_is_a_portal() {
    let mut c = raw(start().await).await;
    c.ask(&query("begin; prepare s as select generate_series(1, 4); declare c cursor for select 7")).await;
    assert_eq!(
        c.ask(&[bind("p", "s", &[], &[], &[]), execute("p", 1), sync()].concat()).await,
        ["2", "D 1", "s", "Z T"]
    );
    assert_eq!(c.ask(&query("move 2 p")).await, ["C MOVE 2", "Z T"]);
    assert_eq!(
        c.ask(&[execute("p", 0), execute("p", 0), execute("c", 0), close('P', "c"), sync()].concat()).await,
        ["D 4", "C SELECT 1", "C SELECT 0", "D 7", "C SELECT 1", "3", "Z T"]
    );
    assert!(c.ask(&query("fetch c")).await[0].contains("34000"));
    c.ask(&query("rollback")).await;
    assert!(c.ask(&[execute("p", 0), sync()].concat()).await[0].contains("34000"));
}

#[tokio::test]
async fn an_idle_client_is_notified_in_its_encoding() {
    let server = start().await;
    let (mut a, mut b) = (raw(server).await, raw(server).await);
    a.ask(&query("set names 'latin9'; listen c")).await;
    b.ask(&query("set names 'win1252'")).await;
    b.ask(&framed(b'Q', b"notify c, '\x80'\0")).await;
    let (kind, body) = a.message().await.unwrap();
    assert_eq!((kind, &body[4..]), (b'A', &b"c\0\xa4\0"[..]));
    let sender = i32::from_be_bytes(body[..4].try_into().unwrap());
    assert!(b.ask(&query("select pg_backend_pid()")).await.contains(&format!("D {sender}")));
    assert!(a.ask(&query("select chr(164)")).await[1].contains("22P05"));
}

#[tokio::test]
async fn a_statement_cannot_execute_itself() {
    let mut c = raw(start().await).await;
    c.ask(&[parse("a", "execute a", &[]), parse("b", "explain analyze execute b", &[]), sync()].concat())
        .await;
    for sql in ["execute a", "execute b"] {
        assert!(c.ask(&query(sql)).await.concat().contains("0A000"));
    }
}

#[tokio::test]
async fn create_table_as_takes_parameters() {
    let c = client(start().await).await;
    assert_eq!(c.execute("create table t as select generate_series(1, $1)", &[&3]).await.unwrap(), 3);
}
