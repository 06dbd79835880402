//! DDL beside DDL, at different gateways: who waits, and what the waiter is told.

use std::time::Duration;

use isochrone_catalog::snapshot::delta::Delta;
use isochrone_catalog::store;
use isochrone_gateway::gateways::FREEZE_FOR;

use super::table_locks::{Waiting, cluster, conflicts};
use super::*;

const SETUP: &str = "create schema s; create role r; create role g; create type mood as enum ('sad', 'ok');
    create table plain (); create domain small as int; create sequence q;
    create function f() returns int language sql as 'select 1';
    create function tf() returns trigger language plpgsql as 'begin return new; end';
    create table t (k int primary key, v int); create table u (k int, m mood); insert into t values (1, 1)";

/// Every gateway has the catalog that is stored (DDL2).
async fn assert_caches_are_right(nodes: &[Arc<Frontend>]) {
    for db in nodes.iter().map(|node| node.database()) {
        db.settle().await.unwrap();
        let stored = Arc::new(store::load(&mut *db.store().begin(Default::default())).await.unwrap());
        let cached = db.catalog().current();
        assert_eq!(cached.version, stored.version);
        let differences = Delta::between(&stored, &cached).0;
        assert!(differences.is_empty(), "{differences:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_different_objects_neither_wait_nor_fail() {
    let changes = [
        "create table s.a (k serial primary key, m mood, n int default f())",
        "alter table t add w int default 5; create index on t (w)",
        "truncate plain; grant select on plain to r",
        "create table s.b (); create table s.c (); alter table s.b rename to d; alter table s.c rename to b",
        "alter role r login; create role other",
        "create or replace function f() returns int language sql as 'select 2'",
        "alter type mood add value 'glad'",
        "comment on schema s is 'x'; grant usage on schema s to g",
        "alter sequence q restart with 7; drop domain small",
    ];
    for level in ["read committed", "repeatable read", "serializable"] {
        let (nodes, [mut reader, ..]) = cluster(SETUP).await;
        let mut open = Vec::new();
        for (n, change) in changes.iter().enumerate() {
            let mut client = Client::new(&nodes[n % 3]).await;
            client.ok(&format!("set lock_timeout = 1; begin isolation level {level}; {change}")).await;
            open.push(client);
        }
        for mut client in open {
            client.ok("commit").await;
            assert_caches_are_right(&nodes).await;
        }
        assert_eq!(reader.rows("select w, f(), nextval('q'), 'glad'::mood from t").await, ["5|2|7|glad"]);
        reader.ok("table s.a; table s.b; table s.d").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_change_of_an_object_waits_and_sees_the_first() {
    for (first, second, answer) in [
        ("create table n ()", "create table n (k int)", "42P07"),
        ("create table n ()", "create table if not exists n (k int)", "skipping"),
        ("create table n ()", "create type n as enum ()", "42710"),
        ("create index n on t (v)", "alter table u rename to n", "42P07"),
        ("create schema n", "create schema n", "42P06"),
        ("create role n", "create role n", "42710"),
        ("alter table t add w int", "alter table t add w int", "42701"),
        ("alter table t add w int", "alter table t add x int; select w, x from t", "SELECT 1"),
        ("create index on t (v)", "create index on t (v); drop index t_v_idx, t_v_idx1", "DROP INDEX"),
        ("drop table t", "drop table if exists t", "skipping"),
        ("drop table t; create table t (n int)", "alter table t drop n", "ALTER TABLE"),
        ("grant select on t to r", "grant insert on t to r; set role r; table t", "SELECT 1"),
        ("create table n (c small)", "drop domain small", "2BP01"),
        ("drop domain small", "create table n (c small)", "42704"),
        ("create table s.n ()", "drop schema s", "2BP01"),
        ("create table s.n ()", "alter schema s rename to z; table z.n", "SELECT 0"),
        ("drop schema s", "create function s.n() returns int return 1", "3F000"),
        ("grant select on t to r", "drop role r", "2BP01"),
        ("drop role r", "grant select on t to r", "42704"),
        ("drop role g", "grant g to r", "42704"),
        ("create view n as select v from t", "alter table t drop v", "2BP01"),
        ("drop table t", "create view n as select v from t", "42P01"),
        ("create table n (k int references t)", "truncate t", "0A000"),
        ("create table n (k int references t)", "drop table t", "2BP01"),
        ("create table n (k int default f())", "drop function f", "2BP01"),
        ("create table n (k int default nextval('q'))", "drop sequence q", "2BP01"),
        ("create trigger n before insert on t execute function tf()", "drop function tf", "2BP01"),
        ("alter type mood rename value 'sad' to 'blue'", "alter table u add check (m <> 'sad')", "22P02"),
        (
            "create table n (c small); insert into n values (9)",
            "alter domain small add check (value < 5)",
            "23514",
        ),
    ] {
        for level in ["read committed", "serializable"] {
            let (nodes, [mut a, mut b, _]) = cluster(SETUP).await;
            a.ok(&format!("begin; {first}")).await;
            // Not the first statement, which the session could run again.
            b.ok(&format!("begin isolation level {level}; create table earlier (); savepoint s")).await;
            let waiter = Waiting::on(b, second).await;
            a.ok("commit").await;
            let (mut b, out) = waiter.end().await;
            assert!(out.contains(answer), "{first} | {second} | {level}\n{out}");
            b.ok(if out.contains("ERROR") { "rollback to s; commit" } else { "commit" }).await;
            a.ok("table earlier").await;
            assert_caches_are_right(&nodes).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_is_free_again_after_a_rollback_to_a_savepoint() {
    let (_nodes, [mut a, b, _]) = cluster(SETUP).await;
    a.ok("begin; create table kept (); savepoint s; create table n (a int)").await;
    let waiter = Waiting::on(b, "create table n (b int)").await;
    a.ok("rollback to s").await;
    waiter.ok().await;
    a.ok("select b from n; table kept; commit").await;
}

#[tokio::test(start_paused = true)]
async fn an_open_change_sees_what_others_commit_and_keeps_its_snapshot() {
    let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
    b.ok("grant select on t to r; grant create on schema public to r").await;
    a.ok("set role r; begin isolation level repeatable read; create table mine (); table t").await;
    b.ok("create table theirs (); grant all on theirs to r; update t set v = 2").await;
    a.ok("table theirs; create view both_ as select from mine, theirs").await;
    assert_eq!(a.rows("select v from t").await, ["1"]);
    b.ok("revoke select on t from r").await;
    assert!(a.run("savepoint s; table t").await.contains("42501"));
    a.ok("rollback to s; commit").await;
    b.ok("table both_").await;
}

#[tokio::test(start_paused = true)]
async fn ddl_takes_the_modes_of_postgresql() {
    let setup = format!("{SETUP}; alter table u add constraint later foreign key (k) references t not valid");
    let (_nodes, [mut a, mut b, _]) = cluster(&setup).await;
    for (sql, on_t, on_u) in [
        ("create index on t (v)", "..XX.XXX", "........"),
        ("comment on column t.v is 'x'", "...XXXXX", "........"),
        ("alter table u add foreign key (k) references t", "..XXXXXX", "..XXXXXX"),
        ("alter table u validate constraint later", "......XX", "...XXXXX"),
        ("create trigger n before insert on t execute function tf()", "..XXXXXX", "........"),
        ("create view n as table t", ".......X", "........"),
        ("grant select on t to r", "........", "........"),
        ("analyze t", "...XXXXX", "........"),
        ("truncate u", "........", "XXXXXXXX"),
    ] {
        a.ok(&format!("begin; {sql}")).await;
        assert_eq!([conflicts(&mut b, "t").await, conflicts(&mut b, "u").await], [on_t, on_u], "{sql}");
        a.ok("rollback").await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_memberships_cannot_close_a_circle() {
    let (nodes, [mut a, mut b, _]) = cluster(SETUP).await;
    a.ok("begin; grant g to r").await;
    b.ok("grant r to g").await;
    assert!(a.run("commit").await.contains("40001"));
    assert_caches_are_right(&nodes).await;
}

/// OV1 does not rest on the locks.
#[tokio::test(start_paused = true)]
async fn a_conflict_is_noticed_although_its_locks_were_lost() {
    for (first, second) in
        [("create table n ()", "create table n ()"), ("create table s.n ()", "drop schema s")]
    {
        let store = TestStore::default();
        let db = database_on(store.clone());
        let (mut a, mut b) = (Client::new(&db).await, Client::new(&db).await);
        a.ok(SETUP).await;
        a.ok(&format!("begin; {first}")).await;
        store.lose_locks();
        b.ok(second).await;
        assert!(a.run("commit").await.contains("40001"), "{first}");
        assert_caches_are_right(&[db]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn at_cluster_version_2_the_catalog_lock_orders_all_changes() {
    let stores = TestStore::upgrading(2);
    let nodes: Vec<_> = stores.iter().cloned().map(database_on).collect();
    let (mut a, b, mut c) =
        (Client::new(&nodes[0]).await, Client::new(&nodes[1]).await, Client::new(&nodes[1]).await);
    a.ok("create table t (k int)").await;
    a.ok("begin; lock t in share mode; alter table t add v int").await;
    c.ok("set lock_timeout = 10").await;
    assert!(c.run("table t").await.contains("55P03"));
    let waiter = Waiting::on(b, "create table u (k int)").await;
    stores[0].finish_upgrade();
    a.ok("create index on t (v); commit").await;
    waiter.ok().await;
    c.ok("select v from t, u").await;
    assert_caches_are_right(&nodes).await;
}

/// GW7.
#[tokio::test(start_paused = true)]
async fn a_change_that_is_never_published_is_seen_all_the_same() {
    for is_repeated in [false, true] {
        let stores = TestStore::cluster(2);
        let slow = database_on(stores[0].clone());
        let far = database_on(stores[1].clone());
        let (mut a, mut b) = (Client::new(&slow).await, Client::new(&far).await);
        a.ok("begin; create table t (k int primary key)").await;
        stores[0].delay_commits(200);
        let (out, ()) = tokio::join!(a.run("commit"), async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            stores[0].fail_tells(usize::MAX);
        });
        assert!(out.contains("not every node has heard"), "{out}");
        if is_repeated {
            stores[0].fail_tells(0);
            a.ok("create table if not exists t (k int primary key)").await;
        } else {
            tokio::time::sleep(FREEZE_FOR).await;
        }
        assert_eq!(
            b.rows("select column_name from information_schema.columns where table_name = 't'").await,
            ["k"]
        );
    }
}
