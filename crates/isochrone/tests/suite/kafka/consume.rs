//! `isochrone.consume` skips no record without an error, and a group's lag counts all that it has to read.

use tokio_postgres::Client;

use crate::common::Server;
use crate::common::queries::{answer, check, run, until};

/// The topic `t` with the values from 1 to 20, the table `done`, and the view `next` of a group's records.
async fn filled(server: &Server) -> Client {
    let sql = server.connect().await;
    let script = "CREATE TOPIC t; CREATE TABLE done (n int PRIMARY KEY)
        SELECT isochrone.publish('t', n % 2, n) FROM generate_series(1, 20) n
        CREATE VIEW next AS SELECT value_text::int AS n FROM isochrone.consume('t', 'g', 10)";
    run(&sql, script).await;
    sql
}

/// Runs a statement for a group at the first record. Gives its answer, and the group's offset after it.
async fn outcome(sql: &Client, statement: &str) -> String {
    run(sql, "TRUNCATE done; SELECT isochrone.commit_offset('t', 'g', 0, 0)").await;
    let said = answer(sql, statement).await.replace('\n', ";");
    run(sql, "ROLLBACK").await;
    format!("{said} @{}", answer(sql, "SELECT next_offset FROM isochrone.consumer_offsets").await)
}

async fn check_outcomes(sql: &Client, lines: &str) {
    for (statement, expected) in lines.lines().map(|line| line.rsplit_once(" => ").unwrap()) {
        assert_eq!(outcome(sql, statement).await, expected, "{statement}");
    }
}

#[tokio::test]
async fn a_query_that_runs_many_times_consumes_once() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let script = "SELECT (SELECT count(*) FROM next WHERE n % 2 = k) FROM generate_series(0, 1) k => 5;5 @10
        SELECT c FROM generate_series(0, 1) k, LATERAL (SELECT sum(n) c FROM next WHERE n % 2 = k) s => 30;25 @10
        SELECT count(*) FROM generate_series(1, 30) k WHERE EXISTS (SELECT FROM next WHERE n = k) => 10 @10
        SELECT count(*) FROM generate_series(1, 3) k, isochrone.consume('t', 'g', k) => 6 @6
        SELECT count(DISTINCT n) FROM (TABLE next UNION ALL TABLE next) s => 20 @20
        WITH RECURSIVE r(k) AS (SELECT 0 UNION SELECT n FROM r JOIN next ON n = k + 1) SELECT max(k) FROM r => 10 @10";
    check_outcomes(&filled(&server).await, script).await;
}

#[tokio::test]
async fn the_records_that_a_routine_returns_are_not_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let sql = filled(&server).await;
    let routines = "CREATE FUNCTION batch() RETURNS SETOF int LANGUAGE sql AS 'TABLE next'
        CREATE FUNCTION wrapped() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY SELECT batch(); END'
        CREATE FUNCTION one() RETURNS int LANGUAGE sql AS $$SELECT value_text::int FROM isochrone.consume('t', 'g', 1)$$
        CREATE FUNCTION packed() RETURNS int[] LANGUAGE sql AS 'SELECT array_agg(n) FROM next'
        CREATE FUNCTION plain() RETURNS SETOF int LANGUAGE sql AS 'INSERT INTO done VALUES (1), (2) RETURNING n'";
    run(&sql, routines).await;
    let script = "SELECT * FROM batch() LIMIT 2 => 55000 @0
        SELECT batch() LIMIT 2 => 55000 @0
        SELECT * FROM wrapped() n ORDER BY n DESC LIMIT 2 => 55000 @0
        SELECT * FROM wrapped() OFFSET 1 => 55000 @0
        DO $$DECLARE k int; BEGIN SELECT * INTO k FROM batch(); END$$ => 55000 @0
        SELECT count(*) FROM (SELECT * FROM wrapped() LIMIT 10) s => 10 @10
        SELECT * FROM plain() LIMIT 1 => 1 @0
        SELECT * FROM (SELECT * FROM batch() UNION ALL SELECT 0) s ORDER BY 1 DESC LIMIT 2 => 55000 @0
        SELECT one() FROM generate_series(1, 9) LIMIT 2 => 1;2 @2
        SELECT one() FROM generate_series(1, 9) ORDER BY 1 LIMIT 2 => 55000 @0
        SELECT one() FROM generate_series(1, 9) OFFSET 3 => 55000 @0
        SELECT unnest(packed()) LIMIT 2 => 55000 @0
        SELECT * FROM unnest(packed()) LIMIT 2 => 55000 @0
        DECLARE c CURSOR WITH HOLD FOR SELECT * FROM batch() => 0A000 @0
        BEGIN; DECLARE c CURSOR WITH HOLD FOR SELECT * FROM batch(); FETCH c; COMMIT => 55000 @0
        DO $$DECLARE k int; BEGIN FOR k IN SELECT * FROM batch() LOOP EXIT; END LOOP; END$$ => 55000 @0
        DO $$DECLARE k int; BEGIN FOR k IN SELECT * FROM batch() LOOP COMMIT; END LOOP; END$$ => 55000 @0
        DO $$DECLARE k int; BEGIN FOR k IN SELECT * FROM batch() LOOP EXECUTE 'SELECT'; END LOOP; END$$ =>  @10";
    check_outcomes(&sql, script).await;
}

#[tokio::test]
async fn a_reader_that_stops_early_leaves_the_other_records_or_fails() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut sql = filled(&server).await;
    let script = "SELECT n FROM next LIMIT 2 => 1;2 @2
        SELECT n FROM next WHERE n % 3 = 0 LIMIT 2 => 3;6 @6
        SELECT (isochrone.consume('t', 'g', 10)).value_text LIMIT 1 => 1 @1
        WITH c AS (TABLE next) INSERT INTO done SELECT n FROM c LIMIT 3 RETURNING n => 1;2;3 @3
        SELECT n FROM next ORDER BY n DESC LIMIT 2 => 55000 @0
        SELECT n FROM next ORDER BY n FETCH FIRST 9 ROWS WITH TIES => 55000 @0
        SELECT count(*) FROM (SELECT n FROM next ORDER BY n LIMIT 10) s => 10 @10
        SELECT count(*) FROM next LIMIT 1 => 10 @10
        SELECT n % 2 FROM next GROUP BY 1 LIMIT 1 => 55000 @0
        SELECT k FROM generate_series(1, 5) k WHERE k IN (TABLE next) LIMIT 1 => 55000 @0
        SELECT n FROM next OFFSET 1 => 55000 @0
        SELECT EXISTS (TABLE next) => 55000 @0
        WITH c AS (TABLE next), i AS (INSERT INTO done TABLE c) SELECT n FROM c ORDER BY n DESC LIMIT 1 => 10 @10
        BEGIN; DECLARE c CURSOR FOR TABLE next; FETCH 2 c; COMMIT => 1;2 @2
        BEGIN; DECLARE c CURSOR FOR TABLE next; FETCH c; TABLE next LIMIT 1; FETCH c; COMMIT => 1;2;3 @3
        BEGIN; DECLARE c CURSOR FOR TABLE next; FETCH c; SAVEPOINT s; FETCH c; ROLLBACK TO s; FETCH c; COMMIT => 1;2;2 @2
        BEGIN; DECLARE c CURSOR FOR TABLE next ORDER BY n; FETCH 2 c; CLOSE c; COMMIT => 55000 @0
        BEGIN; DECLARE c CURSOR FOR TABLE next ORDER BY n; MOVE 9 c; FETCH c; COMMIT => 10 @10
        BEGIN; SAVEPOINT s; DECLARE c CURSOR FOR TABLE next ORDER BY n; FETCH c; ROLLBACK TO s; COMMIT => 1 @0
        DECLARE c CURSOR WITH HOLD FOR TABLE next => 0A000 @0
        DO $$DECLARE k int; BEGIN SELECT n INTO k FROM next; INSERT INTO done VALUES (k); END$$; TABLE done => 1 @1
        DO $$DECLARE k int; BEGIN SELECT count(*) INTO k FROM next; INSERT INTO done VALUES (k); END$$; TABLE done => 10 @10
        DO $$DECLARE k int; BEGIN SELECT n INTO k FROM next ORDER BY n; END$$ => 55000 @0
        DO $$DECLARE k int; BEGIN FOR k IN TABLE next LOOP EXIT WHEN k = 3; END LOOP; END$$; TABLE done =>  @3
        DO $$DECLARE k int; BEGIN FOR k IN TABLE next ORDER BY n LOOP END LOOP; END$$ =>  @10
        DO $$DECLARE k int; BEGIN FOR k IN TABLE next ORDER BY n LOOP EXIT; END LOOP; END$$ => 55000 @0
        DO $$DECLARE k int; BEGIN FOR k IN TABLE next LOOP COMMIT; END LOOP; END$$ => 24000 @1";
    check_outcomes(&sql, script).await;

    run(&sql, "SELECT isochrone.commit_offset('t', 'g', 0, 0)").await;
    let transaction = sql.transaction().await.unwrap();
    let portal = transaction.bind("TABLE next", &[]).await.unwrap();
    assert_eq!(transaction.query_portal(&portal, 4).await.unwrap().len(), 4);
    transaction.commit().await.unwrap();
    check(&sql, "SELECT min(n) FROM next => 5").await;
}

#[tokio::test]
async fn a_group_answers_for_the_partitions_that_it_has_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let sql = server.connect().await;
    let script = "CREATE TOPIC t WITH (partitions = 2)
        SELECT count(*) FROM isochrone.consume('t', 'g', 1) => 0
        ALTER TOPIC t SET (partitions = 3)
        SELECT isochrone.publish('t', NULL, n, NULL, n % 2 + 1) FROM generate_series(1, 5) n
        SELECT partition, lag FROM isochrone.consumer_offsets ORDER BY 1 => 0|0;1|2;2|3
        TABLE isochrone.consumer_lags => g|t|5
        ALTER TOPIC t SET (retention_ms = 1)";
    check(&sql, script).await;
    until(&sql, "SELECT sum(start_offset) FROM isochrone.topic_partitions", "5").await;
    let script = "SELECT count(*) FROM isochrone.consume('t', 'g', 9) => 72000
        SELECT isochrone.commit_offset('t', 'g', 1, 2)
        SELECT count(*) FROM isochrone.consume('t', 'g', 9) => 72000
        SELECT isochrone.commit_offset('t', 'g', 2, 3)
        SELECT count(*) FROM isochrone.consume('t', 'g', 9) => 0
        SELECT count(*) FROM isochrone.consume('t', 'new', 9) => 0
        SELECT isochrone.commit_offset('t', 'placed', 0, 0)
        SELECT count(*) FROM isochrone.consume('t', 'placed', 9) => 0";
    check(&sql, script).await;
}
