//! `ctid` and `relpages` as DuckDB's PostgreSQL extension uses them.

use super::*;

pub(super) async fn number(c: &mut Client, sql: &str) -> i64 {
    c.rows(sql).await[0].parse().unwrap()
}

/// The rows that a query reads and then drops.
pub(super) async fn read_in_vain(c: &mut Client, query: &str) -> i64 {
    let plan = c.rows(&format!("explain analyze {query}")).await;
    let removed = plan.iter().filter_map(|line| line.split_once("Rows Removed by Filter: "));
    removed.map(|(_, rows)| rows.parse::<i64>().unwrap()).sum()
}

async fn relpages(c: &mut Client) -> i64 {
    number(c, "select relpages from pg_class where relname = 't'").await
}

/// The rows of `t` in each range between these pages. No range may read a row of another.
async fn parts(c: &mut Client, pages: &[i64]) -> Vec<i64> {
    let (pages, mut counts) = ([&[0], pages, &[u32::MAX.into()]].concat(), Vec::new());
    for two in pages.windows(2) {
        let rows = format!("from t where ctid between '({},0)'::tid and '({},0)'::tid", two[0], two[1]);
        assert_eq!(read_in_vain(c, &format!("select * {rows}")).await, 0, "{rows}");
        counts.push(number(c, &format!("select count(*) {rows}")).await);
    }
    counts
}

/// What DuckDB sends back for a `ctid`. It reads both parts as signed, and adds them up to one row id.
fn as_duckdb_writes(ctid: &str) -> String {
    let (page, item) = ctid.trim_matches(['(', ')']).split_once(',').unwrap();
    let (page, item) = (page.parse::<u32>().unwrap() as i32, item.parse::<u16>().unwrap() as i16);
    let id = (i64::from(page) << 16) + i64::from(item);
    format!("$$'({},{})'$$", id >> 16, id & 0xffff)
}

const EDGES: &str = "select distinct sign * (1::int8 << n) + by from generate_series(0, 62) n,
    generate_series(-1, 1) by, (values (1), (-1)) v (sign)
    union values (9223372036854775807), (-9223372036854775807 - 1)";
const PARTITIONS: &str = "partition by hash (k);
    create table t0 partition of t for values with (modulus 2, remainder 0);
    create table t1 partition of t for values with (modulus 2, remainder 1)";

#[tokio::test(start_paused = true)]
async fn relpages_divides_a_table_evenly() {
    for (definition, expected) in [
        ("(k int primary key)".to_owned(), [512; 4]),
        ("(k int2 primary key)".to_owned(), [512; 4]),
        ("(k int)".to_owned(), [512; 4]),
        ("(k int, s text default '', primary key (k, s))".to_owned(), [512; 4]),
        (format!("(k int primary key) {PARTITIONS}"), [512; 4]),
        ("(k text primary key)".to_owned(), [2048, 0, 0, 0]),
    ] {
        let mut c = Client::new(&database()).await;
        c.ok(&format!("create table t {definition}")).await;
        assert_eq!(relpages(&mut c).await, 0);
        c.ok("insert into t select generate_series(1, 2048)").await;
        c.ok("analyze t").await;
        assert_eq!(relpages(&mut c).await, 16, "{definition}");
        assert_eq!(parts(&mut c, &[4, 8, 12]).await, expected, "{definition}");
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_find_every_key_once() {
    let pages = [1, 256, 512, 1 << 29, 1 << 30, (1 << 30) + 1, 1 << 31, 3 << 30, 7 << 29];
    for definition in ["(k int8 primary key)".to_owned(), format!("(k int8) {PARTITIONS}")] {
        let mut c = Client::new(&database()).await;
        c.ok(&format!("create table t {definition}; insert into t {EDGES}")).await;
        let all = number(&mut c, "select count(*) from t").await;
        assert_eq!(parts(&mut c, &pages).await.iter().sum::<i64>(), all, "{definition}");
        assert_eq!(number(&mut c, "select count(distinct ctid) from t").await, all);
        c.ok("prepare later (tid) as select count(*) from t where $1 < ctid").await;
        for (n, ctid) in c.rows("select ctid from t order by 1 desc").await.iter().enumerate().step_by(7) {
            assert_eq!(number(&mut c, &format!("execute later ('{ctid}')")).await, n as i64, "{ctid}");
        }
        assert_eq!(number(&mut c, "execute later (null)").await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn relpages_follows_sparse_keys_only_so_far_and_hides_them() {
    let mut c = Client::new(&database()).await;
    c.ok("create table t (k int8 primary key); create role r;
        insert into t select 8 * generate_series(1, 1024) union values (-5), (1e15::int8); analyze t")
        .await;
    assert!((60..=64).contains(&relpages(&mut c).await));
    c.ok("set role r").await;
    assert_eq!(relpages(&mut c).await, 9);
    c.ok("reset role; grant select on t to r; alter table t enable row level security;
        create policy all_rows on t using (k is not null); set role r")
        .await;
    assert_eq!(relpages(&mut c).await, 9);
    assert_eq!(parts(&mut c, &[32]).await, [512, 514]);
}

#[tokio::test(start_paused = true)]
async fn a_ctid_that_duckdb_returns_finds_just_its_row() {
    let definitions = ["(k int8 primary key)", "(k text primary key)"].map(str::to_owned);
    for definition in definitions.into_iter().chain([format!("(k int8) {PARTITIONS}")]) {
        let mut c = Client::new(&database()).await;
        c.ok(&format!("create table t {definition}; insert into t {EDGES}")).await;
        for row in c.rows("select k, ctid from t").await {
            let (key, ctid) = row.split_once('|').unwrap();
            let delete = format!("delete from t where ctid in ({}) returning k", as_duckdb_writes(ctid));
            assert_eq!(c.rows(&delete).await, [key], "{definition}: {ctid}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_parent_and_its_members_show_the_same_ctid() {
    let mut c = Client::new(&database()).await;
    c.ok(&format!(
        "create table t (k int) {PARTITIONS}; insert into t select generate_series(1, 20);
        create table base (k int); create table heir () inherits (base);
        insert into base values (1); insert into heir values (2)"
    ))
    .await;
    for root in ["t", "base"] {
        for row in c.rows(&format!("select k, tableoid::regclass, ctid from {root}")).await {
            let [key, member, ctid] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
            for table in [root.to_owned(), format!("only {member}")] {
                assert_eq!(c.rows(&format!("select k from {table} where ctid = '{ctid}'")).await, [key]);
            }
        }
    }
}

#[tokio::test]
async fn a_transaction_keeps_its_numbering_while_the_upgrade_is_finished() {
    let store = TestStore::upgrading(1).remove(0);
    store.raise_version(3);
    let mut c = Client::new(&database_on(store.clone())).await;
    c.ok("create table t (k int primary key); insert into t values (129), (65537); analyze t").await;
    assert_eq!(relpages(&mut c).await, 0);
    let read = "select k from t where ctid = '(1,1)' union all select k from t where ctid < '(1,0)'";
    c.ok("begin").await;
    assert_eq!(c.rows(read).await, ["65537", "129"]);
    store.finish_upgrade();
    assert_eq!(c.rows(read).await, ["65537", "129"]);
    c.ok("commit").await;
    assert_eq!(c.rows(read).await, ["129"]);
}
