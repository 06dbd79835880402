//! ALTER TABLE .. CONCURRENTLY beside writers and other DDL (ADR 108).

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_catalog::rows::index_range;

use super::definitions::replay;
use super::online_ddl::poll_until;
use super::table_locks::{Waiting, cluster};
use super::*;

/// `twin` gets the same writes as `t`, and is altered afterwards by the plain statement.
const SETUP: &str = "
    create table t (id int primary key, u int unique, v int check (v >= 0), note text);
    create index on t (v, u);
    create index on t using gin ((array[u, v]));
    insert into t select g, g, g % 7, 'x' from generate_series(1, 5000) g;
    create table twin (like t including all);
    insert into twin table t";
const DIFFERENCES: &str = "select count(*) from ((table t except all table twin)
    union all (table twin except all table t)) rows union all select count(*) from isochrone.index_faults";

fn has_copied_rows(node: &Frontend) -> bool {
    let sessions = node.sessions().list();
    sessions.iter().any(|session| session.index.as_ref().is_some_and(|copy| copy.rows.load(Relaxed) > 0))
}

/// Runs the writes in the middle of the copy. Gives the answer of ALTER, a client, and the nodes.
async fn alter_beside(actions: &str, writes: &[&str]) -> (String, Client, Vec<Arc<Frontend>>) {
    let (nodes, [mut ddl, mut writer, _]) = cluster(SETUP).await;
    let statement = format!("alter table t {actions} concurrently");
    let mut answer = String::new();
    {
        let mut altering = pin!(async { answer = ddl.run(&statement).await });
        poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
        for (write, table) in writes.iter().flat_map(|write| [(write, "t"), (write, "twin")]) {
            writer.ok(&write.replace('$', table)).await;
        }
        altering.await;
    }
    (answer, writer, nodes)
}

#[tokio::test(start_paused = true)]
async fn forms_and_refusals() {
    for level in ["serializable", "repeatable read", "read committed"] {
        replay("definitions/online_rewrites", level).await;
    }
}

#[tokio::test(start_paused = true)]
async fn writes_during_the_copy_reach_the_new_table() {
    let writes = [
        "insert into $ values (0, 0, 0, 'new'), (6000, 6000, 1, null)",
        "delete from $ where id % 100 = 1",
        "update $ set v = v + 1 where id % 50 = 2",
        "update $ set id = -id where id in (3, 4999)",
        "update $ set u = -1 where id = 10; update $ set u = 10 where id = 11; update $ set u = 11 where id = 10",
        "update $ set note = repeat(md5(note), 900) where id in (20, 21)",
        "update $ set v = 3 where id = 20",
        "insert into $ values (7000, 7000, 0, ''); delete from $ where id = 6000",
        "delete from $ where id = 7000",
        // One commit that fills several windows, and hands each unique value to another row.
        "create temp table old as table $; delete from $;
         insert into $ select id, 5000 - u, v, note from old; drop table old",
        "update $ set note = 'last' where id = 30",
    ];
    for actions in [
        "alter id type bigint",
        "alter u type numeric using u * 1.5, alter v type bigint",
        "drop constraint $_pkey, add primary key (v, u)",
    ] {
        let (answer, mut client, _nodes) = alter_beside(&actions.replace('$', "t"), &writes).await;
        assert_eq!(answer, "ALTER TABLE\n", "{actions}");
        client.ok(&format!("alter table twin {}", actions.replace('$', "twin"))).await;
        assert_eq!(client.rows(DIFFERENCES).await, ["0", "0"], "{actions}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_does_not_fit_fails_the_statement_and_not_its_writer() {
    let new_key = "drop constraint t_pkey, add primary key (u)";
    for (actions, write, error) in [
        ("alter u type smallint", "update $ set u = 40000 where id = 1", "22003"),
        ("alter u type bigint using abs(u)", "update $ set u = -2 where id = 1", "23505"),
        ("alter id type bigint using abs(id)", "insert into $ values (-2, null, 0, '')", "23505"),
        ("alter id type bigint using abs(id)", "insert into $ (id) values (-9000), (9000)", "23505"),
        ("alter v type bigint using 10 - v", "update $ set v = 11 where id = 1", "23514"),
        (new_key, "update $ set u = null where id = 1", "23502"),
    ] {
        let (answer, mut client, _nodes) = alter_beside(actions, &[write]).await;
        assert!(answer.contains(&format!("ERROR {error}")), "{actions}: {answer}");
        assert_eq!(client.rows(DIFFERENCES).await, ["0", "0"], "{actions}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_ddl_makes_the_copy_begin_again() {
    for change in ["truncate $", "alter table $ add w int default 5", "create index on $ (note)"] {
        let (answer, mut client, _nodes) =
            alter_beside("alter u type bigint using u * 2", &[change, "insert into $ values (0, -1)"]).await;
        assert_eq!(answer, "ALTER TABLE\n", "{change}");
        client.ok("alter table twin alter u type bigint using u * 2").await;
        assert_eq!(client.rows(DIFFERENCES).await, ["0", "0"], "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_switch_waits_for_an_open_writer_and_lets_others_pass() {
    let (nodes, [mut ddl, mut open, mut other]) = cluster(SETUP).await;
    let mut altering = pin!(ddl.ok("alter table t alter id type bigint concurrently"));
    poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
    open.ok("begin isolation level read committed; update t set v = 100 where id = 1").await;
    tokio::join!(altering, async {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        other.ok("update t set v = 100 where id = 2").await;
        assert_eq!(other.rows("select pg_typeof(id) from t limit 1").await, ["integer"]);
        open.ok("update t set v = 100 where id > 2; commit").await;
    });
    let kinds = other.rows("select pg_typeof(id), v, count(*) from t group by 1, 2").await;
    assert_eq!(kinds, ["bigint|100|5000"]);
}

#[tokio::test(start_paused = true)]
async fn a_writer_of_a_child_is_no_victim_of_a_deadlock() {
    let setup = "create table t (id int primary key); insert into t values (1), (2);
        create table child (id int references t on delete cascade)";
    for [first, second] in [
        ["insert into child values (null)", "insert into child values (1)"],
        ["insert into t values (3)", "delete from t where id = 2"],
    ] {
        let (_nodes, [ddl, mut writer, _]) = cluster(setup).await;
        writer.ok(&format!("begin isolation level read committed; {first}")).await;
        let altering = Waiting::on(ddl, "alter table t alter id type bigint concurrently").await;
        writer.ok(&format!("{second}; commit")).await;
        altering.ok().await.ok("insert into t values (5000000000)").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_snapshot_does_not_find_the_table_empty() {
    let (_nodes, [mut ddl, mut reader, _]) = cluster(SETUP).await;
    reader.ok("begin isolation level repeatable read; select count(*) from twin").await;
    ddl.ok("alter table t alter id type bigint concurrently").await;
    assert_eq!(reader.rows("select count(*) from t").await, ["5000"]);
}

#[tokio::test(start_paused = true)]
async fn loads_and_rewrites_store_jsonb_as_an_insert_does() {
    let store = TestStore::default();
    let db = database_on(store.clone());
    let mut client = Client::new(&db).await;
    let stored = async || {
        let table_id = db.catalog().current().table("public", "t").unwrap().table.table_id;
        Vec::from_iter(store.rows(index_range(table_id, 0)).await.into_iter().map(|(_, value)| value))
    };
    let document = format!("{{{}}}", Vec::from_iter((0..50).map(|n| format!("\"k{n}\": {n}"))).join(", "));
    client.ok("create table t (id int primary key, j jsonb)").await;
    client.ok(&format!("insert into t values (1, '{document}')")).await;
    let inserted = stored().await;
    client.ok("truncate t").await;
    assert_eq!(client.copy("copy t from stdin", format!("1\t{document}\n").as_bytes(), 99).await, "COPY 1");
    assert_eq!(stored().await, inserted);
    for change in ["bigint", "int concurrently"] {
        client.ok(&format!("alter table t alter id type {change}")).await;
        assert_eq!(stored().await, inserted, "{change}");
    }
}
