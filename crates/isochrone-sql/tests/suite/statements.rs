//! Statements that are broken off, whatever they are doing. Time is the runtime's, and stands still while anybody works.

use std::time::Duration;

use super::*;

/// Runs a script, whose last statement is to be broken off by a timeout of one second, and says what came.
async fn within_a_second(db: &Arc<Frontend>, c: &mut Client, sql: &str) -> String {
    c.ok("set statement_timeout = '1s'").await;
    let began = db.now();
    let out = c.run(sql).await;
    let waited = db.now() - began;
    assert!((1_000_000..1_400_000).contains(&waited), "{sql}: {waited} us\n{out}");
    c.ok("rollback; set statement_timeout = 0").await;
    out
}

#[tokio::test(start_paused = true)]
async fn a_timeout_counts_in_every_phase() {
    let db = database();
    let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
    a.ok("create table t (id int primary key, n int); insert into t values (1, 1), (2, 2)").await;
    let timed_out = "ERROR 57014 canceling statement due to statement timeout";
    // A row, an advisory lock.
    a.ok("begin; update t set n = 5 where id = 1; select pg_advisory_xact_lock(1)").await;
    for sql in ["update t set n = 6 where id = 1", "select pg_advisory_lock(1)", "drop table t"] {
        assert!(within_a_second(&db, &mut b, sql).await.contains(timed_out), "{sql}");
    }
    a.ok("rollback").await;
    // A table that is being changed, for statements of every kind.
    a.ok("begin; alter table t add column m int").await;
    for sql in [
        "select * from t",
        "begin; select * from t",
        "insert into t values (3, 3)",
        "copy t from stdin",
        "copy t to stdout",
        "create index tn on t (n)",
        "begin; create index tn on t (n)",
        "alter table t add column k int",
        "explain analyze select * from t",
        "begin; declare c cursor with hold for select * from t",
    ] {
        assert!(within_a_second(&db, &mut b, sql).await.contains(timed_out), "{sql}");
    }
    a.ok("rollback").await;
    // Nothing of all that stays in anybody's way.
    for sql in ["alter table t add column m int", "create index tn on t (n)", "drop index tn"] {
        b.ok(sql).await;
    }
    assert_eq!(b.rows("select id, n from t order by id").await, ["1|1", "2|2"]);
}

#[tokio::test(start_paused = true)]
async fn copy_is_one_statement_from_its_first_byte_to_its_last() {
    let db = database();
    let mut c = Client::new(&db).await;
    c.ok("create table t (id int primary key); set statement_timeout = '1s'").await;
    for finish in [false, true] {
        let began = db.now();
        assert!(c.run("copy t from stdin").await.contains("CopyIn"));
        c.session.copy_data(b"1\n2\n").await.unwrap();
        // The client says nothing more.
        let why = c.session.copy_end().await;
        assert_eq!(why.sqlstate.code(), "57014");
        assert!((1_000_000..1_010_000).contains(&(db.now() - began)));
        assert!(why.message.ends_with("statement timeout"), "{}", why.message);
        // Or it does, just then.
        let late = match finish {
            true => c.session.copy_done().await.map(|_| ()),
            false => c.session.copy_data(b"3\n").await,
        };
        assert_eq!(late.unwrap_err().message, why.message);
        assert_eq!(c.rows("select count(*) from t").await, ["0"]);
    }
    // The next statement has a second of its own, and a cancel that comes between two concerns neither.
    c.session.cancel_handle().cancel();
    assert_eq!(c.copy("copy t from stdin", b"1\n2\n", 3).await, "COPY 2");
}

#[tokio::test(start_paused = true)]
async fn a_commit_under_way_is_never_called_cancelled() {
    let store = TestStore::default().slowed();
    let db = database_on(store.clone());
    let mut c = Client::new(&db).await;
    c.ok("create table t (id int primary key)").await;
    for (id, ms, sql) in [
        (1, 5_000, "insert into t values (1)"),
        (2, 5_000, "begin; insert into t values (2); commit"),
        // Its outcome comes soon enough.
        (3, 1_100, "insert into t values (3)"),
    ] {
        store.delay_commits(ms);
        let out = within_a_second(&db, &mut c, sql).await;
        match ms {
            5_000 => {
                assert!(out.contains("ERROR 40003 canceling statement due to statement timeout"), "{out}")
            }
            _ => assert!(out.contains("INSERT 0 1") && !out.contains("ERROR"), "{out}"),
        }
        store.delay_commits(0);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(c.rows(&format!("select id from t where id = {id}")).await, [id.to_string()]);
    }
}

/// Cancels after so many turns of the runtime.
fn cancel_after(c: &Client, turns: usize) -> tokio::task::JoinHandle<()> {
    let cancel = c.session.cancel_handle();
    tokio::spawn(async move {
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        cancel.cancel();
    })
}

#[tokio::test(start_paused = true)]
async fn an_index_that_is_cancelled_anywhere_leaves_nothing() {
    let db = database_on(TestStore::default().slowed());
    let mut c = Client::new(&db).await;
    c.ok("create table t (id int primary key, n int)").await;
    c.ok("insert into t select i, i % 7 from generate_series(1, 16000) i").await;
    let (mut cancelled, mut built) = (0, 0);
    for turns in (0..80).chain((100..12_000).step_by(1_500)) {
        let canceller = cancel_after(&c, turns);
        let out = c.run("create unique index tn on t (n, id)").await;
        canceller.await.unwrap();
        if out.contains("57014") {
            cancelled += 1;
            assert_eq!(
                c.rows("select count(*) from pg_indexes where indexname = 'tn'").await,
                ["0"],
                "{turns}"
            );
        } else {
            built += 1;
            assert_eq!(out, "CREATE INDEX\n", "{turns}");
            c.ok("drop index tn").await;
        }
        c.ok(&format!("alter table t add column c{turns} int")).await;
    }
    assert!(cancelled > 20 && built > 0, "{cancelled} cancelled, {built} built");
    assert_eq!(db.sessions().list().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_index_whose_builder_has_died_is_removed_by_anybody() {
    let stores = TestStore::cluster(2);
    let slow = stores[0].clone().slowed();
    let (first, second) = (database_on(slow), database_on(stores[1].clone()));
    let (mut a, mut b) = (Client::new(&first).await, Client::new(&second).await);
    a.ok("create table t (id int primary key, n int)").await;
    a.ok("insert into t select i, i from generate_series(1, 5000) i").await;
    let has_index = |db: &Arc<Frontend>| db.catalog().current().tables().any(|t| !t.indexes.is_empty());
    for dies in [false, true] {
        {
            let mut builder = Client::new(&first).await;
            let mut build = std::pin::pin!(builder.run("create index tn on t (n)"));
            loop {
                tokio::select! {
                    biased;
                    out = &mut build => panic!("nobody saw it being built: {out}"),
                    () = tokio::task::yield_now() => {}
                }
                // It was told of it.
                if has_index(&second) {
                    break;
                }
            }
            // Its builder lives: nobody touches it.
            second.clean_up().await.unwrap();
            assert!(has_index(&second));
        }
        if dies {
            stores[0].set_reachable(false);
            tokio::time::sleep(Duration::from_secs(20)).await;
            second.clean_up().await.unwrap();
        } else {
            // The client has left, the gateway goes on.
            first.clean_up().await.unwrap();
        }
        assert_eq!(b.rows("select count(*) from pg_indexes where indexname = 'tn'").await, ["0"]);
        b.ok(&format!("alter table t add column m{dies} int")).await;
    }
}
