//! All layers together, in tests that are quick in an unoptimised build and need no other program.

use isochrone_cli::bank::{self, Load};
use isochrone_sim::{Options, run};

use crate::common::Server;
use crate::common::cluster::{Cluster, progress};
use crate::common::queries::{answer, check};

#[tokio::test]
async fn a_node_answers_sql_and_keeps_its_commits_over_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let script = "CREATE TABLE owners (id int PRIMARY KEY, name text UNIQUE)
        CREATE TABLE accounts (id int PRIMARY KEY, owner int REFERENCES owners, balance int CHECK (balance >= 0))
        INSERT INTO owners VALUES (1, 'ada'), (2, 'grace')
        INSERT INTO accounts SELECT n, 1 + n % 2, 100 FROM generate_series(1, 4) n
        ALTER TABLE accounts SPLIT AT VALUES (2)
        UPDATE accounts SET balance = balance + CASE id WHEN 1 THEN -30 ELSE 30 END WHERE id <= 2
        UPDATE accounts SET balance = balance - 80 => 23514
        INSERT INTO owners VALUES (3, 'ada') => 23505
        DELETE FROM owners => 23503
        BEGIN; DELETE FROM accounts; ROLLBACK
        CREATE INDEX ON accounts (balance)
        SELECT count(DISTINCT shard) FROM isochrone.changes('-1h') WHERE op = 'update' => 2";
    check(&server.connect().await, script).await;
    server.kill();

    let server = Server::start(dir.path());
    let script = "SELECT id FROM accounts WHERE balance > 100 => 2
        SELECT name, sum(balance) FROM owners o JOIN accounts ON owner = o.id GROUP BY 1 ORDER BY 1 => ada|230;grace|170";
    check(&server.connect().await, script).await;
}

/// Unoptimised code has the largest stack frames.
#[tokio::test]
async fn deep_statements_leave_the_node_running() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let client = server.connect().await;
    let nested = |open: &str, close: &str, n| format!("SELECT {}1{}", open.repeat(n), close.repeat(n));
    for n in [10, 30, 100] {
        for sql in
            [nested("abs(", ")", n), nested("(SELECT ", ")", n), nested("* FROM (SELECT ", " LIMIT 1) s", n)]
        {
            assert_eq!(answer(&client, &sql).await, "1", "{sql}");
        }
    }
    assert_eq!(answer(&client, &nested("(", ")", 100_000)).await, "54001");
    let script = "CREATE FUNCTION endless() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN endless(); END'
        SELECT endless() => 54001
        SELECT 1 => 1";
    check(&client, script).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_lose_no_transfer_when_one_is_killed() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.open_bank().await;
    let load = Load::start(&cluster.gateways(), 3, 1, 0);
    progress(&load, 30, "before the kill").await;
    cluster.kill(2);
    progress(&load, 30, "after the kill").await;
    cluster.restart(2).await;
    let acknowledged = cluster.expect(load.stop().await);
    cluster.caught_up(2, 0).await;
    let found = cluster.expect(bank::verify(&cluster.gateways(), &acknowledged, &[]).await);
    assert!(found.ledger_rows >= 60, "{} transfers", found.ledger_rows);
}

#[test]
fn simulated_clusters_keep_their_invariants_and_replay_from_their_seed() {
    let simulate = |seed| {
        run(Options { seconds: 5, ..Options::cluster(seed) }).unwrap_or_else(|failure| panic!("{failure}"))
    };
    let reports = [1, 2, 3].map(simulate);
    assert!(reports.iter().all(|report| report.committed > 0 && report.faults > 0), "{reports:?}");
    assert_eq!(reports[0], simulate(1));
}
