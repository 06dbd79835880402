//! Routines and triggers: against what PostgreSQL 15 answers, and their bounds, retries and stored form.

use super::queries::as_recorded;
use super::*;

#[tokio::test(start_paused = true)]
async fn functions_and_procedures() {
    as_recorded("routines").await;
}

#[tokio::test(start_paused = true)]
async fn triggers() {
    as_recorded("triggers").await;
}

#[tokio::test(start_paused = true)]
async fn triggers_take_turns_with_foreign_keys() {
    as_recorded("trigger_order").await;
}

#[tokio::test(start_paused = true)]
async fn deferred_triggers_take_turns_with_deferred_keys() {
    as_recorded("deferred_order").await;
}

#[tokio::test(start_paused = true)]
async fn immutable_routines_and_records_follow_collations() {
    as_recorded("routine_collations").await;
}

/// PostgreSQL refuses the first call, but released versions accept it (ADR 67).
#[tokio::test]
async fn a_variadic_routine_loses_a_tie() {
    let mut c = Client::new(&database()).await;
    c.ok("CREATE FUNCTION f(numeric) RETURNS text RETURN 'plain'").await;
    c.ok("CREATE FUNCTION f(VARIADIC bigint[]) RETURNS text RETURN 'variadic'").await;
    assert_eq!(c.rows("SELECT f(1), f(1::bigint)").await, ["plain|variadic"]);
    c.ok("CREATE FUNCTION f(real) RETURNS text RETURN 'rival'").await;
    assert!(c.run("SELECT f(1)").await.contains("ERROR 42725"));
}

const COUNTED: &str = "CREATE TABLE t (a int); CREATE TABLE total (id int PRIMARY KEY, n int);
    INSERT INTO total VALUES (1, 0);
    CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
        was int := n FROM total;
    BEGIN
        RAISE NOTICE '% % %', TG_WHEN, TG_LEVEL, (SELECT count(*) FROM t);
        PERFORM pg_sleep(0.001);
        UPDATE total SET n = was + 1;
        RETURN NULL;
    EXCEPTION WHEN OTHERS THEN
        RETURN NULL;
    END $$;
    CREATE TRIGGER a AFTER INSERT ON t FOR EACH ROW WHEN (NEW.a > 0) EXECUTE FUNCTION add()";

#[tokio::test]
async fn conflicts_pass_handlers_and_are_retried() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok(COUNTED).await;
    let mut tasks = tokio::task::JoinSet::new();
    for sql in ["INSERT INTO t VALUES (1)", "DO 'BEGIN INSERT INTO t VALUES (1); END'"].repeat(2) {
        let mut c = Client::new(&db).await;
        tasks.spawn(async move {
            for _ in 0..5 {
                let out = c.run(sql).await;
                assert!(out.matches("NOTICE").count() == 1 && !out.contains("ERROR"), "{out}");
            }
        });
    }
    tasks.join_all().await;
    assert_eq!(c.rows("SELECT n, (SELECT count(*) FROM t) FROM total").await, ["20|20"]);
}

#[tokio::test]
async fn what_has_committed_is_not_retried() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok(COUNTED).await;
    b.ok("SELECT pg_advisory_lock(1)").await;
    let block = "DO 'BEGIN INSERT INTO t VALUES (0); COMMIT;
        PERFORM n FROM total; PERFORM pg_advisory_xact_lock(1); UPDATE total SET n = 1; END'";
    let (out, _) = tokio::join!(a.run(block), async {
        while b.rows("SELECT 1 FROM pg_stat_activity WHERE wait_event ILIKE 'advisory'").await.is_empty() {
            tokio::task::yield_now().await;
        }
        b.ok("UPDATE total SET n = 2").await;
        b.ok("SELECT pg_advisory_unlock(1)").await
    });
    assert!(out.contains("40001"), "{out}");
    assert_eq!(a.rows("TABLE t").await, ["0"]);
}

#[tokio::test]
async fn copy_is_one_statement_to_stored_triggers() {
    let store = TestStore::default();
    let mut c = Client::new(&database_on(store.clone())).await;
    c.ok(COUNTED).await;
    c.ok("CREATE TRIGGER b BEFORE INSERT ON t EXECUTE FUNCTION add()").await;
    c.ok("CREATE TRIGGER c BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.a < 0) EXECUTE FUNCTION add()").await;
    // It reads the catalog from the store.
    let mut c = Client::new(&database_on(store)).await;
    assert_eq!(c.copy("COPY t FROM STDIN", b"1\n-1\n0\n", 2).await, "COPY 2");
    let mut notices = c.session.take_notices();
    assert_eq!(c.copy("COPY t FROM STDIN", b"", 2).await, "COPY 0");
    notices.extend(c.session.take_notices());
    let notices: Vec<_> = notices.into_iter().map(|n| n.message).collect();
    assert_eq!(notices, ["BEFORE STATEMENT 0", "BEFORE ROW 1", "AFTER ROW 2", "BEFORE STATEMENT 2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_work_is_cancelled_past_any_handler() {
    let mut c = Client::new(&database()).await;
    let body =
        "BEGIN LOOP BEGIN LOOP END LOOP; EXCEPTION WHEN query_canceled OR OTHERS THEN END; END LOOP; END";
    c.ok(&format!("CREATE FUNCTION spin() RETURNS int IMMUTABLE LANGUAGE plpgsql AS '{body}'")).await;
    for sql in ["SELECT spin()", &format!("DO '{body}'")] {
        let out = c.run(&format!("SET statement_timeout = 100; {sql}")).await;
        assert!(out.contains("ERROR 57014"), "{out}");
        c.ok("DO 'BEGIN COMMIT; END'").await;
    }
}

#[tokio::test]
async fn a_routine_that_is_cancelled_while_it_waits_leaves_nothing_to_the_next_statement() {
    let db = database();
    let (mut holder, mut c) = (Client::new(&db).await, Client::new(&db).await);
    holder.ok("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    holder.ok("BEGIN; SELECT * FROM t FOR UPDATE").await;
    for wait in ["pg_sleep(60)", "* FROM t FOR UPDATE"] {
        let out = c.run(&format!("SET statement_timeout = 100; DO 'BEGIN PERFORM {wait}; END'")).await;
        assert!(out.contains("ERROR 57014"), "{out}");
        c.ok("DO 'BEGIN COMMIT; END'").await;
    }
}

#[tokio::test]
async fn what_a_routine_keeps_is_charged() {
    let mut c = Client::new(&database_with(TestStore::default().kv(), Budget::new(1 << 30, 1 << 20))).await;
    let large = "repeat('x', 10000 + length(s))";
    for (step, want) in [
        ("RETURN NEXT @", "53200"),
        ("s := @", "53200"),
        ("FOR s IN SELECT @ FROM generate_series(1, 999) LOOP END LOOP", "53200"),
        ("RAISE NOTICE '%', @", "are dropped"),
    ] {
        let body = format!(
            "DECLARE s text := ''; BEGIN FOR i IN 1..999 LOOP {}; END LOOP; END",
            step.replace('@', large)
        );
        c.ok(&format!("CREATE OR REPLACE FUNCTION f() RETURNS SETOF text LANGUAGE plpgsql AS $${body}$$"))
            .await;
        assert!(c.run("SELECT f()").await.contains(want), "{step}");
    }
}

#[tokio::test]
async fn a_stable_function_gives_a_key() {
    let mut c = Client::new(&database()).await;
    c.ok(COUNTED).await;
    c.ok("CREATE FUNCTION one() RETURNS int STABLE RETURN (SELECT count(*) FROM total)").await;
    assert_eq!(c.rows("SELECT n FROM total WHERE id = one()").await, ["0"]);
    let plan = c.run("EXPLAIN UPDATE total SET n = 1 WHERE id = one()").await;
    assert!(plan.contains("total_pkey"), "{plan}");
}
