//! Tables that have lost their primary key without a rewrite, and so have opaque row ids (ADR 112).

use super::definitions::replay;
use super::table_locks::cluster;
use super::*;

#[tokio::test(start_paused = true)]
async fn as_in_postgresql() {
    replay("definitions/dropped_keys", "read committed").await;
}

const SETUP: &str = "create table t (k int primary key, v int); create index on t (v);
    insert into t select g, g % 2 from generate_series(1, 4) g";
const DROP: &str = "alter table t drop constraint t_pkey";
const ROWS: &str = "select k, v from t order by k, v";

async fn now(c: &mut Client) -> String {
    c.rows("select cluster_timestamp()").await.remove(0)
}

/// Runs a transaction, and gives the statement that reverts it.
async fn mistake(c: &mut Client, sql: &str) -> String {
    let before = now(c).await;
    c.ok(sql).await;
    let txn = c.rows(&format!("select distinct txn from isochrone.changes('{before}')")).await.remove(0);
    format!("select isochrone.revert('{txn}', '{before}')")
}

#[tokio::test]
async fn the_table_is_rewritten_until_the_upgrade_is_finished() {
    let mut c = Client::new(&database_on(TestStore::upgrading(1).remove(0))).await;
    c.ok(SETUP).await;
    let before = c.rows("select pg_relation_filenode('t')").await;
    c.ok(DROP).await;
    assert_ne!(c.rows("select pg_relation_filenode('t')").await, before);
    assert_eq!(c.rows("select max(_rowid) from t").await, ["4"]);
}

/// OID1 and OID2.
#[tokio::test]
async fn loads_and_programs_at_shards_mix_old_and_new_rows() {
    let mut c = Client::new(&database()).await;
    c.ok(&format!("{SETUP}; {DROP}; update t set k = 1 where k = 2; insert into t values (1, 5)")).await;
    assert_eq!(c.copy("copy t from stdin", b"1\t6\n4\t7\n", 99).await.trim(), "COPY 2");
    c.ok("insert into t values (3, 8); analyze t; set pushdown_after_rows = 1").await;
    let sums = c.rows("select k, count(*), sum(v) from t where k <> 3 group by k order by k").await;
    assert_eq!(sums, ["1|4|12", "4|2|7"]);
    assert_eq!(c.rows("select count(distinct _rowid) from t").await, ["8"]);
    assert_eq!(c.rows("select count(*) from isochrone.index_faults").await, ["0"]);
}

#[tokio::test]
async fn the_start_of_a_row_id_is_not_taken_for_a_whole_one() {
    let mut c = Client::new(&database()).await;
    c.ok(&format!("{SETUP}; {DROP}; insert into t values (5, 1); set enable_seqscan = off")).await;
    for (condition, count) in [
        (r"_rowid = '\x0180000003'", "1"),
        (r"_rowid in ('\x01', '\x', '\x0180000003')", "1"),
        (r"_rowid = '\x01' or _rowid = '\x03'", "0"),
        (r"v = 1 and _rowid = '\x01'", "0"),
        (r"_rowid > '\x01'", "5"),
        (r"_rowid <= '\x03'", "4"),
    ] {
        assert_eq!(
            c.rows(&format!("select count(*) from t where {condition}")).await,
            [count],
            "{condition}"
        );
    }
}

#[tokio::test]
async fn a_cursor_from_before_the_drop_names_no_row() {
    let mut c = Client::new(&database()).await;
    c.ok(SETUP).await;
    c.ok(&format!("begin; declare c cursor for select k from t for update; fetch c; {DROP}")).await;
    assert!(c.run("delete from t where current of c").await.contains("ERROR 24000"));
}

#[tokio::test(start_paused = true)]
async fn an_older_snapshot_keeps_its_rows() {
    let (_nodes, [mut a, mut b, _c]) = cluster(&format!("{SETUP}; create table other (k int)")).await;
    a.ok("begin isolation level repeatable read; table other").await;
    b.ok(&format!("{DROP}; insert into other values (1); update t set k = 1 where k = 4")).await;
    a.ok("update t set v = 9 where k = 1").await;
    assert_eq!(a.rows(ROWS).await, ["1|9", "2|0", "3|1", "4|0"]);
    a.ok("commit").await;
    assert_eq!(b.rows(ROWS).await, ["1|0", "1|9", "2|0", "3|1"]);
}

#[tokio::test]
async fn the_log_and_the_past_have_the_former_key() {
    let mut c = Client::new(&database()).await;
    c.ok(SETUP).await;
    let before = now(&mut c).await;
    c.ok(&format!("update t set v = 7 where k = 1; {DROP}")).await;
    c.ok("update t set k = 1 where k = 2").await;
    c.ok("delete from t where k = 3").await;
    let changes = format!("select op, old ->> 'k', new ->> 'k' from isochrone.changes('{before}')");
    assert_eq!(c.rows(&changes).await, ["update|1|1", "update|2|1", "delete|3|∅"]);
    let past = format!("select v from t as of system time '{before}' where k = 1");
    assert_eq!(c.rows(&past).await, ["1"]);
}

#[tokio::test]
async fn only_what_came_after_the_key_can_be_undone() {
    let mut c = Client::new(&database()).await;
    c.ok(SETUP).await;
    let earlier = mistake(&mut c, "delete from t where k = 4").await;
    let along = mistake(&mut c, &format!("update t set v = 5 where k = 3; {DROP}")).await;
    let later = "delete from t where k = 1; update t set k = 3 where k = 2; insert into t values (3, 9)";
    let later = mistake(&mut c, later).await;
    c.ok(&later).await;
    assert!(c.run(&along).await.contains("0A000 undoing a transaction that dropped the primary key of"));
    assert!(c.run(&earlier).await.contains("was left without its primary key since"));
    assert_eq!(c.rows(ROWS).await, ["1|1", "2|0", "3|5"]);
}
