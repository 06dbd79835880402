//! A client that has vanished loses its locks, whatever its session does. A slow one keeps them.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;

use isochrone_env::tcp::Timeouts;
use tokio_postgres::Client;

use super::{query_message, raw_login, until, within};
use crate::common::Server;
use crate::common::real::in_lab;

const IMPATIENT: &str =
    "SET tcp_keepalives_idle = 1; SET tcp_keepalives_interval = 1; SET tcp_keepalives_count = 2";
/// More than the sockets' buffers hold.
const LARGE_RESULT: &str = "SELECT repeat('x', 100000) FROM generate_series(1, 500)";
const ENDLESS: &str = "DO $$ BEGIN LOOP END LOOP; END $$";

/// A client that holds this advisory lock, has sent a statement, and does not read the answer.
fn holder(server: &Server, settings: &str, lock: usize, statement: &str) -> TcpStream {
    let mut socket = raw_login(server);
    socket.write_all(&query_message(&format!("{settings}; SELECT pg_advisory_lock({lock})"))).unwrap();
    assert!(read_answer(&mut socket).ends_with(b"SELECT 1\0Z\0\0\0\x05I"));
    socket.write_all(&query_message(statement)).unwrap();
    socket
}

fn read_answer(socket: &mut TcpStream) -> Vec<u8> {
    let (mut answer, mut piece) = (Vec::new(), vec![0; 1 << 16]);
    while !answer.ends_with(b"Z\0\0\0\x05I") {
        let n = socket.read(&mut piece).unwrap();
        assert!(n > 0, "the server hung up");
        answer.extend_from_slice(&piece[..n]);
    }
    answer
}

async fn lock(client: &Client, lock: usize, after: &str) {
    within(after, client.batch_execute(&format!("SELECT pg_advisory_lock({lock})"))).await.unwrap();
}

#[test]
fn vanished_clients_lose_their_locks() {
    in_lab(1, async |lab| {
        let server = Server::start_with(&lab.disks()[0].join("data"), &["--stop-with-stdin"]);
        let client = server.connect().await;
        lock(&client, 100, "nothing").await;
        lock(&client, 101, "nothing").await;
        let mut slow = holder(&server, IMPATIENT, 99, LARGE_RESULT);
        let statements = [
            "BEGIN",
            "SELECT pg_advisory_lock(100)",
            // It is answered after its client has vanished.
            "SELECT pg_advisory_lock(101)",
            LARGE_RESULT,
            ENDLESS,
        ];
        let sockets = Vec::from_iter((0..).zip(statements).map(|(n, s)| holder(&server, IMPATIENT, n, s)));
        let stalled = "SELECT FROM pg_stat_activity WHERE wait_event IN ('ClientWrite', 'advisory')";
        until("four waits", async || client.query(stalled, &[]).await.unwrap().len() == 4).await;

        let ports =
            Vec::from_iter(sockets.iter().map(|s| s.local_addr().unwrap().port().to_string())).join(",");
        let rules = format!(
            "add table ip lost; add chain ip lost input {{ type filter hook input priority 0; }}; \
             add rule ip lost input tcp dport {{ {ports} }} drop"
        );
        assert!(Command::new("nft").arg(rules).status().unwrap().success());
        let vanished = lab.now_ns();
        client.batch_execute("SELECT pg_advisory_unlock(101)").await.unwrap();
        // `client` holds what one of them waits for, so it would be in a deadlock.
        let waiter = server.connect().await;
        for (n, statement) in statements.into_iter().enumerate() {
            lock(&waiter, n, statement).await;
            println!("{statement}: free after {:?}", lab.since(vanished));
        }
        assert!(lab.since(vanished) < Timeouts::default().idle, "the session's settings count");
        assert!(read_answer(&mut slow).len() > 50_000_000);
    });
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux's TCP options")]
async fn stricter_settings_end_live_connections_too() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let _slow = holder(&server, "SET tcp_user_timeout = '1s'", 1, LARGE_RESULT);
    lock(&client, 1, "tcp_user_timeout").await;
    // Without the setting, a client that says goodbye has its statement finished.
    let mut left = holder(&server, "SET client_connection_check_interval = 50", 2, ENDLESS);
    left.write_all(b"X\0\0\0\x04").and(left.shutdown(Shutdown::Write)).unwrap();
    lock(&client, 2, "client_connection_check_interval").await;
}

#[tokio::test]
async fn settings_show_the_value_in_effect() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let (client, default) = (server.connect().await, Timeouts::default());
    for (name, value, shown) in [
        ("tcp_keepalives_idle", "0", Ok(default.idle.as_secs())),
        ("tcp_keepalives_interval", "0", Ok(default.interval.as_secs())),
        ("tcp_keepalives_count", "0", Ok(default.count.into())),
        ("tcp_keepalives_idle", "2min", Ok(120)),
        ("tcp_keepalives_idle", "1d", Ok(32_767)),
        ("tcp_user_timeout", "50s", Ok(50_000)),
        ("tcp_keepalives_idle", "-1", Err("22023")),
        ("tcp_keepalives_count", "5s", Err("22023")),
    ] {
        let row = client.query_one("SELECT set_config($1, $2, false)::int8", &[&name, &value]).await;
        let got = row.as_ref().map(|row| row.get::<_, i64>(0) as u64).map_err(|e| e.code().unwrap().code());
        assert_eq!(got, shown, "{name} = {value}");
    }
}
