//! The global log, through real processes. Tests that need PostgreSQL 15 skip where none is installed.

mod backup;
mod journals;
mod reading;
mod replication;
mod restore_access;
mod retention;
mod s3;
mod subscriber;

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::common;
use crate::common::Server;
use crate::common::cluster::PATIENCE;
use crate::common::postgres;
use crate::common::postgres::Postgres;
use crate::common::skip::skip;

async fn start() -> (TempDir, Server, Client) {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let client = server.connect().await;
    (dir, server, client)
}

async fn start_postgres() -> Option<(Postgres, Client)> {
    let Some(postgres) = Postgres::start() else {
        skip("PostgreSQL 15 is not installed");
        return None;
    };
    let client = common::connect(&postgres.config).await.unwrap();
    Some((postgres, client))
}

fn url(address: SocketAddr) -> String {
    format!("postgresql://root@{address}/isochrone")
}

/// The rows as lines, or the SQLSTATE.
async fn answer(client: &Client, sql: &str) -> String {
    let line = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or(""))).join("|"))
        }
        _ => None,
    };
    match client.simple_query(sql).await {
        Ok(messages) => Vec::from_iter(messages.iter().filter_map(line)).join("\n"),
        Err(e) => {
            eprintln!("{sql}: {}", e.as_db_error().map_or("closed", |e| e.message()));
            e.code().map_or("closed", |code| code.code()).to_owned()
        }
    }
}

/// The message of a statement that fails.
async fn refusal(client: &Client, sql: &str) -> String {
    client.batch_execute(sql).await.expect_err(sql).as_db_error().unwrap().message().to_owned()
}

/// Runs each line by itself.
async fn run(client: &Client, lines: &str) {
    for sql in lines.lines() {
        client.batch_execute(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
}

/// Waits for an answer.
async fn until(client: &Client, sql: &str, expected: &str) {
    let asking = async {
        while answer(client, sql).await != expected {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    if tokio::time::timeout(PATIENCE, asking).await.is_err() {
        assert_eq!(answer(client, sql).await, expected, "{sql}");
    }
}

/// A query for a digest of a table.
fn digest(table: &str) -> String {
    format!("SELECT count(*), md5(string_agg(x::text, ',' ORDER BY x::text)) FROM {table} x")
}
