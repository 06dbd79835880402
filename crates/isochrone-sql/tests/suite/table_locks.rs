//! Table locks over three gateways: modes, the order of the queue, NOWAIT, savepoints.

use std::time::Duration;

use isochrone_gateway::locks::LockEntry;
use tokio::task::JoinHandle;

use super::*;

const MODES: [&str; 8] = [
    "access share",
    "row share",
    "row exclusive",
    "share update exclusive",
    "share",
    "share row exclusive",
    "exclusive",
    "access exclusive",
];

/// Three gateways, and a client of each.
pub(super) async fn cluster(setup: &str) -> (Vec<Arc<Frontend>>, [Client; 3]) {
    let stores = TestStore::cluster(3);
    let nodes: Vec<_> = stores.into_iter().map(database_on).collect();
    let mut clients =
        [Client::new(&nodes[0]).await, Client::new(&nodes[1]).await, Client::new(&nodes[2]).await];
    clients[0].ok(setup).await;
    (nodes, clients)
}

/// A statement that has been seen to wait.
pub(super) struct Waiting(JoinHandle<(Client, String)>);

impl Waiting {
    /// Time stands still while anything can run, so a statement that outlasts the pause is blocked.
    pub async fn on(mut client: Client, sql: &str) -> Waiting {
        let text = sql.to_string();
        let task = tokio::spawn(async move {
            let out = client.run(&text).await;
            (client, out)
        });
        let waiting = Waiting(task);
        assert!(waiting.still_waits().await, "{sql}: {}", waiting.end().await.1);
        waiting
    }

    pub async fn still_waits(&self) -> bool {
        tokio::time::sleep(Duration::from_millis(300)).await;
        !self.0.is_finished()
    }

    pub async fn end(self) -> (Client, String) {
        self.0.await.unwrap()
    }

    pub async fn ok(self) -> Client {
        let (client, out) = self.end().await;
        assert!(!out.contains("ERROR"), "{out}");
        client
    }
}

/// The modes in which the table can be locked at once, as a row of PostgreSQL's conflict table.
pub(super) async fn conflicts(client: &mut Client, table: &str) -> String {
    let mut row = String::new();
    for mode in MODES {
        let out = client.run(&format!("begin; lock {table} in {mode} mode nowait")).await;
        let refused = out.contains(&format!("55P03 could not obtain lock on relation \"{table}\""));
        assert_eq!(refused, out.contains("ERROR"), "{out}");
        row.push(if refused { 'X' } else { '.' });
        client.ok("rollback").await;
    }
    row
}

#[tokio::test(start_paused = true)]
async fn modes_conflict_across_gateways() {
    let (_nodes, [mut a, mut b, _]) = cluster("create table t (k int)").await;
    let table =
        [".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX", "XXXXXXXX"];
    for (mode, row) in MODES.into_iter().zip(table) {
        a.ok(&format!("begin read only; lock t in {mode} mode nowait")).await;
        assert_eq!(conflicts(&mut b, "t").await, row, "{mode}");
        a.ok("commit").await;
    }
}

#[tokio::test(start_paused = true)]
async fn queries_take_the_weak_modes() {
    let setup = "create table p (k int primary key); create table t (k int references p);
        create view v as table t; insert into p values (1)";
    let (_nodes, [mut a, mut b, _]) = cluster(setup).await;
    for (sql, on_t, on_p) in [
        ("table t", ".......X", "........"),
        ("select from t, p for share of t", "......XX", ".......X"),
        ("insert into t values (1)", "....XXXX", "......XX"),
        ("with gone as (delete from t) table p", "....XXXX", ".......X"),
        ("lock v in share mode", "..XX.XXX", "........"),
    ] {
        a.ok(&format!("begin; {sql}")).await;
        assert_eq!([conflicts(&mut b, "t").await, conflicts(&mut b, "p").await], [on_t, on_p], "{sql}");
        a.ok("rollback").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_goes_ahead_of_those_who_wait_for_it() {
    let (_nodes, [mut a, b, c]) = cluster("create table t (k int)").await;
    a.ok("begin; table t").await;
    let exclusive = Waiting::on(b, "begin; lock t").await;
    let reader = Waiting::on(c, "table t").await;
    a.ok("insert into t values (1); lock t; commit").await;
    let mut b = exclusive.ok().await;
    assert!(reader.still_waits().await);
    // LOCK has taken no snapshot.
    b.ok("set transaction isolation level repeatable read").await;
    assert_eq!(b.rows("table t").await, ["1"]);
    b.ok("commit").await;
    reader.ok().await;
}

#[tokio::test(start_paused = true)]
async fn two_readers_who_both_want_the_table_deadlock_at_once() {
    let (_nodes, [mut a, mut b, _]) = cluster("create table t (k int)").await;
    a.ok("begin; table t").await;
    b.ok("begin; table t").await;
    let first = Waiting::on(a, "lock t").await;
    assert!(b.run("lock t").await.contains("40P01"));
    first.ok().await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_at_another_gateway_is_listed_there_and_can_be_aborted() {
    let (nodes, [mut a, b, mut c]) = cluster("create table t (k int)").await;
    a.ok("begin; table t").await;
    let pids = (b.session.pid(), vec![a.session.pid()]);
    let waiter = Waiting::on(b, "begin; select 1; lock t").await;
    let locks = nodes[0].database().locks();
    let [LockEntry { pid, holders, ticket, .. }] = &locks.waits()[..] else { panic!("{:?}", locks.list()) };
    assert_eq!((*pid, holders.clone()), pids);
    assert!(locks.abort_wait(*ticket));
    assert!(waiter.end().await.1.contains("40P01"));
    c.ok("table t").await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_to_a_savepoint_releases_the_later_locks_everywhere() {
    let (_nodes, [mut a, mut b, _]) = cluster("create table t (k int); create table u (k int)").await;
    a.ok("begin; lock t in share mode; savepoint s; lock t, u; rollback to s").await;
    assert_eq!([conflicts(&mut b, "t").await, conflicts(&mut b, "u").await], ["..XX.XXX", "........"]);
    a.ok("lock u; insert into u values (1); commit").await;
    assert_eq!(b.rows("table u").await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn lock_follows_a_name_that_was_given_to_another_table() {
    let (_nodes, [mut a, b, mut c]) = cluster("create table t (k int); create table u (k int)").await;
    a.ok("begin; alter table t rename to old; alter table u rename to t").await;
    let waiter = Waiting::on(b, "begin; lock t").await;
    a.ok("commit").await;
    let _b = waiter.ok().await;
    assert_eq!([conflicts(&mut c, "t").await, conflicts(&mut c, "old").await], ["XXXXXXXX", "........"]);
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_takes_no_snapshot_and_ends_read_only_mode() {
    let (_nodes, [mut a, mut b, _]) = cluster("create table t (k int)").await;
    for (rows, end) in ["rollback to s", "release s"].into_iter().enumerate() {
        a.ok("begin isolation level repeatable read; savepoint s; set transaction read only").await;
        b.ok("insert into t values (1)").await;
        assert_eq!(a.rows("table t").await.len(), rows + 1);
        a.ok(end).await;
        assert_eq!(a.rows("show transaction_read_only").await, ["off"]);
        a.ok("savepoint s; insert into t values (2); rollback to s; commit").await;
    }
    a.ok("begin; savepoint s; create table u (); rollback to s; create table u ()").await;
    a.ok("rollback; begin; savepoint s").await;
    assert!(a.run("set transaction isolation level read committed").await.contains("25001"));
    a.ok("rollback to s; commit").await;
}

#[tokio::test(start_paused = true)]
async fn parse_describes_the_columns_that_a_running_migration_leaves() {
    let (_nodes, [mut a, mut b, _]) = cluster("create table t (k int)").await;
    a.ok("begin; alter table t add v int").await;
    let parse = b.session.parse("select * from t", &[]);
    let (prepared, ()) = tokio::join!(biased; parse, a.ok("commit"));
    assert_eq!(prepared.unwrap().columns().map(<[_]>::len), Some(2));
    assert!(a.run("begin; lock t nowait").await.contains("55P03"));
    b.session.sync().await.unwrap();
    a.ok("rollback; begin; lock t nowait; commit").await;
}
