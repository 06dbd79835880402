//! The forms of ALTER TABLE that change only the catalog, and the readers of the values that they leave.

use super::definitions::replay;
use super::*;

#[tokio::test(start_paused = true)]
async fn as_in_postgresql() {
    replay("definitions/instant", "read committed").await;
}

/// Each form of ALTER TABLE with its locks, and the tables that it rewrites.
#[tokio::test(start_paused = true)]
async fn locks_as_in_postgresql() {
    replay("definitions/lock_modes", "read committed").await;
}

const TABLES: &str = "set timezone = 'UTC'; create extension citext; create domain label as text;
    create table shop (id int primary key);
    create table t (k int primary key, price numeric(8, 2) unique check (price > 0), at timestamp(3),
        net cidr, name varchar(9), n int check (n is not null and k >= 0 and k < 9000),
        kind text check (kind in ('a', 'b')), code varchar(9), note text, ref int);
    create table base (k int);
    create index on t (at) where net is not null; create index on t (lower(name));
    create table ranges (like t) partition by range (k); create table lists (like t) partition by list (kind);
    create table pairs (like t) partition by range (k, n);
    create table log (k int, shop int) partition by range (k);
    create table rest partition of log (check (k >= 0)) default";

#[tokio::test(start_paused = true)]
async fn the_requests_do_not_grow_with_the_rows() {
    let changes = [
        ("alter table t alter price type numeric(12, 2)", false),
        ("alter table t alter at type timestamptz", false),
        ("alter table t alter net type inet", false),
        ("alter table t alter name type label", false),
        ("alter table t alter n set not null", false),
        ("alter table t alter k set not null", false),
        ("alter table t drop constraint t_pkey", false),
        ("alter table t drop k", false),
        ("alter table t add shop int references shop", false),
        ("alter table t add shop int, add foreign key (shop) references shop", false),
        ("alter table t add made date not null default current_date", false),
        ("alter table log add other int references shop", false),
        ("alter table ranges attach partition t for values from (0) to (9000)", false),
        ("alter table ranges attach partition t default", false),
        ("alter table lists attach partition t for values in ('a', 'b', null)", false),
        ("alter table pairs attach partition t for values from (-1, 5) to (9000, 5)", false),
        ("create table early partition of log for values from (-9) to (0)", false),
        ("alter table t alter code type citext, alter note type bpchar, alter ref type oid", false),
        ("alter table t inherit base", false),
        ("alter table t add check (k > 0) not valid, add foreign key (ref) references shop not valid", false),
        ("alter table t drop note, drop constraint t_price_key, alter n set default 1", false),
        ("alter table t alter k add generated always as identity, replica identity full", false),
        ("alter table t set (fillfactor = 50), alter note set storage main, cluster on t_pkey", false),
        ("alter table t enable row level security, disable trigger all, set logged", false),
        ("alter table t rename note to remark", false),
        ("alter table log detach partition rest", false),
        ("alter table t alter note type citext", true),
        ("alter table t add check (k > 0)", true),
        ("alter table t alter name set not null", true),
        ("alter table lists attach partition t for values in ('a', 'b')", true),
    ];
    let mut counts = Vec::new();
    for rows in [10, 4_500] {
        let store = TestStore::cluster(1).remove(0);
        let mut c = Client::new(&database_on(store.clone())).await;
        c.ok(TABLES).await;
        c.ok(&format!(
            "insert into t select g, g, '2026-01-01', '10.0.0.0/8', 'x', 1, 'a'
                 from generate_series(1, {rows}) g;
             insert into log select k from t"
        ))
        .await;
        for (change, _) in changes {
            c.ok("begin").await;
            let before = store.requests();
            c.ok(change).await;
            counts.push(store.requests() - before);
            c.ok("rollback").await;
        }
    }
    let (small, large) = counts.split_at(changes.len());
    for (n, (change, reads_rows)) in changes.into_iter().enumerate() {
        assert_eq!(large[n] > small[n], reads_rows, "{change}: {} and {}", small[n], large[n]);
    }
}

const STAMPS: &str = "set timezone = 'UTC'; create table t (k timestamp primary key, at timestamp, net cidr);
    create index on t (at); create index on t using brin (at); create index on t using gist (net inet_ops);
    insert into t select '2026-01-01'::timestamp + g * interval '1 s', '2026-01-01', '10.0.0.1'
        from generate_series(0, 99) g";
const RELABEL: &str =
    "alter table t alter k type timestamptz, alter at type timestamptz, alter net type inet";

#[tokio::test]
async fn every_reader_converts_relabeled_values() {
    let mut c = Client::new(&database()).await;
    c.ok(STAMPS).await;
    c.ok("analyze t").await;
    let before = c.rows("select cluster_timestamp()").await.remove(0);
    c.ok("delete from t where k = '2026-01-01'").await;
    let txn = c.rows(&format!("select distinct txn from isochrone.changes('{before}')")).await.remove(0);
    c.ok(RELABEL).await;
    c.ok(&format!("select isochrone.revert('{txn}', '{before}')")).await;
    let first = "order by k limit 1";
    assert_eq!(
        c.rows(&format!("select * from t {first}")).await,
        ["2026-01-01 00:00:00+00|2026-01-01 00:00:00+00|10.0.0.1"]
    );
    assert_eq!(
        c.rows(&format!("select * from t as of system time '{before}' {first}")).await,
        ["2026-01-01 00:00:00|2026-01-01 00:00:00|10.0.0.1/32"]
    );
    let common = "select most_common_vals from pg_stats where attname = 'at'";
    assert_eq!(c.rows(common).await, ["{\"2026-01-01 00:00:00+00\"}"]);
    assert_eq!(c.rows("select count(*) from isochrone.index_faults").await, ["0"]);
    c.ok("set pushdown_after_rows = 1").await;
    assert_eq!(
        c.rows("select at, net, count(*) from t where at < now() + '100 years' group by 1, 2").await,
        ["2026-01-01 00:00:00+00|10.0.0.1|100"]
    );
}

#[tokio::test]
async fn relabeling_waits_for_the_end_of_an_upgrade() {
    let mut c = Client::new(&database_on(TestStore::upgrading(1).remove(0))).await;
    c.ok("set timezone = 'UTC'; create table t (at timestamp); insert into t values ('2026-01-01')").await;
    let before = c.rows("select pg_relation_filenode('t')").await;
    c.ok("alter table t alter at type timestamptz").await;
    assert_ne!(c.rows("select pg_relation_filenode('t')").await, before);
}

#[tokio::test]
async fn a_text_that_is_too_long_for_citext_stays_a_text() {
    let mut c = Client::new(&database()).await;
    c.ok("create extension citext; create table t as select repeat('x', 1100000) x").await;
    assert!(c.run("alter table t alter x type citext").await.contains("54000"));
}

#[tokio::test]
async fn a_new_primary_key_of_a_large_table_names_the_online_form() {
    let mut c = Client::new(&database()).await;
    for (name, rows, is_named) in [("small", 100, false), ("large", 50_000, true)] {
        c.ok(&format!("create table {name} as select generate_series(1, {rows}) k")).await;
        let said = c.run(&format!("alter table {name} add primary key (k)")).await;
        assert_eq!(said.contains("ADD PRIMARY KEY (..) CONCURRENTLY"), is_named, "{said}");
    }
}
