//! The global log, through real processes. Tests that need PostgreSQL 15 skip where none is installed.

mod backup;
mod export;
mod journals;
mod migrate;
mod reading;
mod replication;
mod restore_access;
mod restore_regions;
mod restore_table;
mod retention;
mod revert;
mod s3;
mod schedules;
mod subscriber;
mod undo;

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use tokio_postgres::Client;

use crate::common;
use crate::common::Server;
use crate::common::cluster::PATIENCE;
use crate::common::postgres;
use crate::common::postgres::Postgres;
use crate::common::queries::{answer, check, refusal, run, until};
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

/// A query for a digest of a table.
fn digest(table: &str) -> String {
    format!("SELECT count(*), md5(string_agg(x::text, ',' ORDER BY x::text)) FROM {table} x")
}
