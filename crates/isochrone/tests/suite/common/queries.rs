//! Statements and their answers as text.

use std::time::Duration;

use tokio_postgres::{Client, SimpleQueryMessage};

use super::cluster::PATIENCE;

/// The rows as lines, or the SQLSTATE.
pub async fn answer(client: &Client, sql: &str) -> String {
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
pub async fn refusal(client: &Client, sql: &str) -> String {
    client.batch_execute(sql).await.expect_err(sql).as_db_error().unwrap().message().to_owned()
}

/// Runs each line by itself.
pub async fn run(client: &Client, lines: &str) {
    for sql in lines.lines() {
        client.batch_execute(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
}

/// Waits for an answer.
pub async fn until(client: &Client, sql: &str, expected: &str) {
    let asking = async {
        while answer(client, sql).await != expected {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    if tokio::time::timeout(PATIENCE, asking).await.is_err() {
        assert_eq!(answer(client, sql).await, expected, "{sql}");
    }
}

/// Runs each line by itself. After ` => ` it has its [`answer`], with `;` between rows.
pub async fn check(client: &Client, lines: &str) {
    for line in lines.lines() {
        match line.rsplit_once(" => ") {
            Some((sql, expected)) => {
                assert_eq!(answer(client, sql).await.replace('\n', ";"), expected, "{sql}")
            }
            None => run(client, line).await,
        }
    }
}
