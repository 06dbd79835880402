//! PL/pgSQL knows every condition that an installed PostgreSQL lists.

use std::collections::BTreeSet;
use std::process::Command;

use crate::common::queries::answer;
use crate::common::skip::skip;
use crate::common::{Server, postgres};

#[tokio::test]
async fn every_condition_of_postgresql_can_be_raised_and_caught() {
    let Some(tools) = postgres::tools() else { return skip("PostgreSQL 15 is not installed") };
    let share = Command::new(tools.join("pg_config")).arg("--sharedir").output().unwrap().stdout;
    let list = format!("{}/errcodes.txt", String::from_utf8(share).unwrap().trim());
    let list = std::fs::read_to_string(list).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let (client, mut names) = (server.connect().await, BTreeSet::new());
    for line in list.lines() {
        let [code, "E", _, name] = Vec::from_iter(line.split_whitespace())[..] else { continue };
        let caught = format!("DO $$ BEGIN RAISE SQLSTATE '{code}'; EXCEPTION WHEN {name} THEN NULL; END $$");
        assert!(client.batch_execute(&caught).await.is_ok(), "{name}");
        // Of two codes with one name, RAISE takes the first.
        if names.insert(name) {
            assert_eq!(answer(&client, &format!("DO $$ BEGIN RAISE {name}; END $$")).await, code);
        }
    }
    assert!(names.len() > 240, "{}", names.len());
}
