//! Statements of more rows than a round or an early check takes, which are few in tests.

use super::*;

const TABLE: &str = "create table t (id int primary key, v int); create index on t (v);
    insert into t select g, g from generate_series(1, 3000) g";

#[tokio::test]
async fn rounds_do_not_meet_their_own_writes() {
    let trigger =
        "create function f() returns trigger language plpgsql as $$ begin return coalesce(new, old); end $$;
        create trigger f before update or delete on t for each row execute function f()";
    for more in ["select", trigger] {
        let mut c = Client::new(&database()).await;
        c.ok(TABLE).await;
        c.ok(more).await;
        for (sql, after) in [
            ("insert into t select id + 3000, v from t", "6000|6000|9003000"),
            ("update t set id = id + 10000", "6000|16000|9003000"),
            ("update t set v = v + 3000 where v between 1 and 100000", "6000|16000|27003000"),
            ("update t set v = (select p.v from t p where p.id = t.id - 1)", "6000|16000|26997000"),
            ("delete from t where exists (select from t p where p.id = t.id - 1)", "1|10001|∅"),
        ] {
            c.ok(sql).await;
            assert_eq!(c.rows("select count(*), max(id), sum(v) from t").await, [after], "{sql}");
        }
    }
}

#[tokio::test]
async fn parents_may_come_after_an_early_check() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (id int primary key, up int references t)").await;
    for (lost, copied, inserted) in [(0, "COPY 3000", "INSERT 0 3000"), (7, "23503", "23503")] {
        let data: String =
            (1..=3000).filter(|n| *n != lost).map(|n| format!("{n}\t{}\n", 3001 - n)).collect();
        assert!(c.copy("copy t from stdin", data.as_bytes(), 999).await.contains(copied));
        c.ok("truncate t").await;
        let insert =
            format!("insert into t select g, 3001 - g from generate_series(1, 3000) g where g <> {lost}");
        assert!(c.run(&insert).await.contains(inserted));
        c.ok("truncate t").await;
    }
}

#[tokio::test]
async fn an_index_build_shows_its_progress() {
    let db = database();
    let (mut c, mut watcher) = (Client::new(&db).await, Client::new(&db).await);
    c.ok("create table t (v int); insert into t select generate_series(1, 12000)").await;
    let ask = "select relid::regclass from pg_stat_progress_create_index where tuples_done > 0";
    for sql in ["create index on t (v)", "alter table t add unique (v)"] {
        let mut seen = Vec::new();
        let watch = async {
            loop {
                seen.extend(watcher.rows(ask).await);
                tokio::task::yield_now().await;
            }
        };
        tokio::select! { _ = c.ok(sql) => {}, _ = watch => {} }
        assert_eq!(seen.first().map(String::as_str), Some("t"), "{sql}");
        assert!(c.rows(ask).await.is_empty());
    }
}
