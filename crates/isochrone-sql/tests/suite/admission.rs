//! Admission as sessions see it. Nothing ticks here, so a full lane stays full.

use super::*;

#[tokio::test(start_paused = true)]
async fn ad3_new_transactions_wait_or_are_refused_and_those_that_have_begun_go_on() {
    let db = database();
    db.processors().share_without_monitor();
    let (mut late, mut blocks) = (Client::new(&db).await, Vec::new());
    late.ok("create table t (id serial primary key)").await;
    let refusal = loop {
        let mut block = Client::new(&db).await;
        let out = block.run("begin; select * from t where id = 0").await;
        if out.contains("ERROR") {
            break out;
        }
        blocks.push(block);
        assert!(blocks.len() < 1_000, "the lane has no bound");
    };
    assert!(refusal.contains("ERROR 53000"), "{refusal}");
    assert!(late.run("insert into t default values").await.contains("ERROR 53000"));
    for sql in ["select 1; table t", "prepare p as table t; execute p", "copy t to stdout"] {
        assert!(late.run(sql).await.contains("ERROR 53000"), "{sql}");
    }
    late.ok("select 1; set admission_timeout = 0; set statement_timeout = '1min'").await;
    assert!(late.run("insert into t default values").await.contains("ERROR 57014"));

    // A block that is tried again and again is slowed as much as a statement.
    let (mut eager, before) = (Client::new(&db).await, db.sessions().statement_times()["ConflictRetry"]);
    eager.ok("set admission_timeout = 1").await;
    for _ in 0..5 {
        assert!(eager.run("begin; table t").await.contains("ERROR 53000"));
        eager.ok("rollback").await;
    }
    assert!(db.sessions().statement_times()["ConflictRetry"] - before >= (4 + 32 + 256 + 500) * 1_000);

    let ends = async {
        while !db
            .sessions()
            .list()
            .iter()
            .any(|s| matches!(s.wait, Some((isochrone_sched::Wait::Admission, _))))
        {
            tokio::task::yield_now().await;
        }
        blocks[0].ok("insert into t default values; commit").await;
    };
    assert_eq!(
        tokio::join!(late.rows("select id from t"), ends).0,
        ["1"],
        "its snapshot is from after the wait"
    );
    assert!(db.sessions().statement_times()["Admission"] >= 80_000_000);
}
