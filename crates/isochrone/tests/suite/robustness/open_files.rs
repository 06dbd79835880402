//! Clients cannot take the file descriptors that storage needs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use super::{PATIENCE, until};
use crate::common::{self, Server};

fn start(dir: &Path, soft: u32, hard: u32, more: &[&str]) -> Result<Server, String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!(r#"ulimit -Sn {soft} && ulimit -Hn {hard} && exec "$0" "$@""#)]);
    shell.arg(common::executable());
    Server::launch(shell, dir, more)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn the_soft_limit_is_raised() {
    let dir = tempfile::tempdir().unwrap();
    let refused = start(dir.path(), 100, 100, &[]).err().expect("too few files");
    assert!(refused.contains("(ulimit -n) is 100"), "{refused}");
    let server = start(dir.path(), 100, 1_000, &[]).unwrap();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", server.pid())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    assert_eq!(files.split_whitespace().next(), Some("1000"));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn storage_works_while_both_client_ports_are_full() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), 1_024, 1_024, &["--wal-bytes-max", "100000"]).unwrap();
    let mut sessions = Vec::new();
    let refused = loop {
        match common::connect(&server.config()).await {
            Ok(client) => sessions.push(client),
            Err(error) => break error,
        }
    };
    assert_eq!((sessions.len(), refused.code().map(|c| c.code())), (320, Some("53300")));
    let stream = || {
        let mut socket = TcpStream::connect(server.http).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n").ok()?;
        socket.read_exact(&mut [0; 12]).ok().map(|()| socket)
    };
    let streams = Vec::from_iter(std::iter::from_fn(stream));
    assert_eq!(streams.len(), 64);
    let _silent = Vec::from_iter((0..100).map(|_| TcpStream::connect(server.sql).unwrap()));
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap().count();
    assert!(open <= 512, "{open} descriptors");

    let fill = "CREATE TABLE t AS SELECT repeat(md5(g::text), 30) FROM generate_series(1, 2000) g";
    sessions[0].batch_execute(fill).await.unwrap();
    sessions.pop();
    until("a free place", async || common::connect(&server.config()).await.is_ok()).await;
    // A clean end includes a flush.
    assert!(server.terminate_within(PATIENCE).success());
}

#[test]
fn temporary_files_are_counted() {
    let (dir, env) = (tempfile::tempdir().unwrap(), isochrone_env::os::env(0).unwrap());
    let space = isochrone_kv::TempSpace::for_node(&env, dir.path().into(), 2);
    let (first, _second) = (space.create().unwrap(), space.create().unwrap());
    assert!(matches!(space.create(), Err(isochrone_kv::Error::TempFile { full: true, .. })));
    drop(first);
    assert!(space.create().is_ok());
}
