//! What others see of a session, and what they can do to it.

use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn sessions_show_what_they_do() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    let of_a =
        |columns: &str| format!("select {columns} from pg_stat_activity where pid = {}", a.session.pid());
    let state = of_a("state, wait_event_type, wait_event, xact_start is null, query");
    let times = of_a("xact_start < query_start, query_start <= state_change, backend_start <= xact_start");
    let own = of_a("state, wait_event, xact_start = now(), query_start = now(), backend_type");
    assert_eq!(b.rows(&state).await, ["idle|Client|ClientRead|t|"]);
    a.ok("set application_name = 'x'").await;
    a.ok("begin").await;
    tokio::time::advance(Duration::from_millis(3)).await;
    a.ok("create table t (a int primary key)").await;
    let query = "create table t (a int primary key)";
    assert_eq!(b.rows(&state).await, [format!("idle in transaction|Client|ClientRead|f|{query}")]);
    assert_eq!(b.rows(&times).await, ["t|t|t"]);
    assert!(a.run("select 1/0").await.contains("22012"));
    assert_eq!(b.rows(&state).await, ["idle in transaction (aborted)|Client|ClientRead|f|select 1/0"]);
    a.ok("rollback").await;
    assert_eq!(b.rows(&state).await, ["idle|Client|ClientRead|t|rollback"]);
    assert_eq!(a.rows(&own).await, ["active|∅|t|t|client backend"]);
    let own = "select state, memory >= 0, processor_time >= '0', wait_event, application_name from isochrone.sessions order by pid";
    assert_eq!(b.rows(own).await, ["idle|t|t|ClientRead|x", "active|t|t|∅|"]);
}

#[tokio::test(start_paused = true)]
async fn a_terminated_session_runs_nothing_more() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (a int primary key)").await;
    a.ok("begin; insert into t values (1)").await;
    assert!(db.sessions().terminate(a.session.pid()) && !db.sessions().terminate(77));
    assert_eq!(a.session.terminated().await.sqlstate.code(), "57P01");
    for sql in ["select 1", "insert into t values (2)", "commit"] {
        assert!(a.run(sql).await.contains("ERROR 57P01"), "{sql}");
    }
    drop(a);
    assert_eq!(b.rows("select count(*) from t").await, ["0"]);
    assert_eq!(db.sessions().list().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_branch_that_is_taken_sleeps() {
    let db = database();
    let mut c = Client::new(&db).await;
    let began = db.now();
    let case = "case g when 1 then pg_sleep(1) when 2 then pg_sleep(10) else pg_sleep(100) end";
    assert_eq!(c.rows(&format!("select length({case}::text) from generate_series(1, 4) g")).await, ["0"; 4]);
    assert_eq!((db.now() - began) / 1_000_000, 211);
}

#[tokio::test(start_paused = true)]
async fn explain_says_what_a_statement_has_waited_for() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (a int primary key, b text); insert into t values (1); select pg_sleep(5)").await;
    b.ok("begin; update t set b = 'b' where a = 1").await;
    let (plan, _) = tokio::join!(
        a.rows("explain analyze update t set b = pg_sleep(1)::text where a = 1"),
        b.ok("select pg_sleep(2); rollback")
    );
    let times = [
        "Wait tuple: 2000.000 ms",
        "Wait PgSleep: 1000.000 ms",
        "Planning Time: 0.000 ms",
        "Execution Time: 3000.000 ms",
        "Commit Time: 0.000 ms",
    ];
    assert_eq!(plan[plan.len() - times.len()..], times);
}
