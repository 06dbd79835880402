//! What drivers count on beyond plain statements, on a real node.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::Server;

#[tokio::test]
async fn declare_and_explain_take_parameters_and_stale_plans_name_their_routine() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    client.batch_execute("CREATE TABLE t (a int); INSERT INTO t VALUES (1), (2), (3)").await.unwrap();
    let query = "SELECT a FROM t WHERE a > $1 AND a NOT IN ((SELECT 3), (SELECT 4))";
    client.execute(&format!("DECLARE c CURSOR WITH HOLD FOR {query}"), &[&1]).await.unwrap();
    assert_eq!(client.query_one("FETCH ALL c", &[]).await.unwrap().get::<_, i32>(0), 2);
    client.query("EXPLAIN ANALYZE DELETE FROM t WHERE a > $1", &[&1]).await.unwrap();
    let all = client.prepare("SELECT * FROM t").await.unwrap();
    assert_eq!(client.query(&all, &[]).await.unwrap().len(), 1);
    client.batch_execute("ALTER TABLE t ADD b int").await.unwrap();
    let stale = client.query(&all, &[]).await.unwrap_err();
    assert_eq!(stale.as_db_error().unwrap().routine(), Some("RevalidateCachedQuery"));
}

#[tokio::test]
async fn a_declared_cursor_is_described_as_a_portal() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut socket = tokio::net::TcpStream::connect(server.sql).await.unwrap();
    for (tag, body) in [
        ("", "\0\x03\0\0user\0root\0database\0isochrone\0\0"),
        ("Q", "BEGIN; DECLARE c CURSOR FOR SELECT 1 AS its_column\0"),
        ("D", "Pc\0"),
        ("S", ""),
    ] {
        let length = (body.len() as u32 + 4).to_be_bytes();
        socket.write_all(&[tag.as_bytes(), &length, body.as_bytes()].concat()).await.unwrap();
    }
    loop {
        let tag = socket.read_u8().await.unwrap();
        let mut body = vec![0; socket.read_u32().await.unwrap() as usize - 4];
        socket.read_exact(&mut body).await.unwrap();
        if matches!(tag, b'T' | b'E') {
            return assert!(body.starts_with(b"\0\x01its_column\0"), "{}", String::from_utf8_lossy(&body));
        }
    }
}
