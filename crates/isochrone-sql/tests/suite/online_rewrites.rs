//! ALTER TABLE .. CONCURRENTLY beside writers and other DDL (ADR 108).

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::{KeyRange, keyspace};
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

/// The same with partitions on two levels, one of which has its columns in another order.
const PARTITIONED: &str = "
    create table $ (id int, k int, v int check (v >= 0), primary key (id, k)) partition by list (k);
    create table $_0 partition of $ for values in (0);
    create table $_1 partition of $ for values in (1) partition by hash (k);
    create table $_10 partition of $_1 for values with (modulus 1, remainder 0);
    create table $_2 (v int constraint $_v_check check (v >= 0), k int not null, id int not null);
    alter table $ attach partition $_2 for values in (2);
    create index on $ (v);
    insert into $ select g, g % 3, g from generate_series(1, 9000) g;";
const DOUBLING: &str = "alter table t alter v type bigint using v * 2 concurrently";
const JOBS: &str = "select kind, state, coalesce(error, '') from isochrone.jobs order by started_at";

fn has_copied_rows(node: &Frontend) -> bool {
    let sessions = node.sessions().list();
    sessions.iter().any(|session| session.index.as_ref().is_some_and(|copy| copy.rows.load(Relaxed) > 0))
}

/// Runs the writes in the middle of the copy. Gives the answer of ALTER, a client, and the nodes.
async fn alter_beside(actions: &str, writes: &[&str]) -> (String, Client, Vec<Arc<Frontend>>) {
    alter_after(SETUP, actions, writes).await
}

async fn alter_after(setup: &str, actions: &str, writes: &[&str]) -> (String, Client, Vec<Arc<Frontend>>) {
    let (nodes, [mut ddl, mut writer, _]) = cluster(setup).await;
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
        let message = answer.lines().next().unwrap().replace(&format!("ERROR {error} "), "");
        assert_eq!(client.rows(JOBS).await, [format!("rewrite|failed|{message}")]);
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
async fn a_repeated_conversion_is_refused_while_the_first_runs() {
    let (nodes, [mut first, mut second, _]) = cluster(SETUP).await;
    let plain = "alter table t alter u type bigint using u * 2";
    let statement = format!("{plain} concurrently");
    let mut altering = pin!(async { _ = first.ok(&statement).await });
    poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
    for repeated in [plain, &statement] {
        let answer = second.run(repeated).await;
        assert!(answer.starts_with("ERROR 55006"), "{answer}");
    }
    altering.await;
    second.ok("alter table twin alter u type bigint using u * 2").await;
    assert_eq!(second.rows(DIFFERENCES).await, ["0", "0"]);
    second.ok(plain).await;
}

#[tokio::test(start_paused = true)]
async fn the_switch_waits_for_an_open_writer_and_lets_others_pass() {
    let (nodes, [mut ddl, mut open, mut other]) = cluster(SETUP).await;
    let mut altering = pin!(ddl.ok("alter table t alter id type bigint concurrently"));
    poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
    open.ok("begin isolation level read committed; update t set v = 100 where id = 1").await;
    tokio::join!(altering, async {
        tokio::time::sleep(Duration::from_secs(5)).await;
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
    for (setup, rows) in [(SETUP.to_owned(), "5000"), (partitioned(), "9000")] {
        let (_nodes, [mut ddl, mut reader, _]) = cluster(&setup).await;
        reader.ok("begin isolation level repeatable read; select count(*) from twin").await;
        ddl.ok("alter table t alter id type bigint concurrently").await;
        assert_eq!(reader.rows("select count(*) from t").await, [rows]);
    }
}

fn partitioned() -> String {
    ["t", "twin"].map(|name| PARTITIONED.replace('$', name)).concat()
}

#[tokio::test(start_paused = true)]
async fn all_partitions_follow_their_writers_and_switch_together() {
    let writes = [
        "insert into $ values (0, 0, 0), (0, 1, 0), (0, 2, 0)",
        "update $ set k = (k + 1) % 3 where id % 100 = 1",
        "delete from $ where id % 100 = 2",
        "update $_2 set v = v + 1 where id < 100",
    ];
    let new_partition = ["create table $_3 partition of $ default", "insert into $ values (1, 3, 1)"];
    for (actions, writes) in [
        ("alter id type bigint, alter v type numeric using v * 1.5", &writes[..]),
        ("drop constraint $_pkey, add primary key (k, v, id)", &writes[..]),
        ("alter id type bigint using id * 2", &new_partition[..]),
    ] {
        let (answer, mut client, _nodes) =
            alter_after(&partitioned(), &actions.replace('$', "t"), writes).await;
        assert_eq!(answer, "ALTER TABLE\n", "{actions}");
        client.ok(&format!("alter table twin {}", actions.replace('$', "twin"))).await;
        assert_eq!(client.rows(DIFFERENCES).await, ["0", "0"], "{actions}");
    }
    let new_key = "drop constraint t_pkey, add primary key (k, v)";
    let (answer, mut client, _nodes) =
        alter_after(&partitioned(), new_key, &["insert into $ values (0, 2)"]).await;
    assert!(answer.contains("ERROR 23502"), "{answer}");
    assert_eq!(client.rows(DIFFERENCES).await, ["0", "0"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancel_ends_the_job_and_the_copy_is_freed() {
    for by_statement in [false, true] {
        let store = TestStore::default();
        let db = database_on(store.clone());
        let [mut ddl, mut other] = [Client::new(&db).await, Client::new(&db).await];
        other.ok(SETUP).await;
        other.ok("analyze t").await;
        let (cancel, mut answer) = (ddl.session.cancel_handle(), String::new());
        let used = async || store.rows(user_rows()).await.len();
        let before = used().await;
        {
            let mut altering = pin!(async { answer = ddl.run(DOUBLING).await });
            poll_until(&mut altering, || has_copied_rows(&db)).await;
            // It keeps the switch waiting.
            let mut open = Client::new(&db).await;
            open.ok("begin; lock t in access share mode").await;
            assert!(tokio::time::timeout(Duration::from_secs(3), &mut altering).await.is_err());
            assert!(used().await > before);
            let shown = other.rows("select description, state, fraction from isochrone.jobs").await;
            assert_eq!(shown, [format!("{DOUBLING}|running|0.99")]);
            if by_statement {
                let id = other.rows("select id from isochrone.jobs").await.remove(0);
                other.ok(&format!("cancel job {id}")).await;
            } else {
                cancel.cancel();
            }
            altering.await;
        }
        assert!(answer.starts_with("ERROR 57014"), "{answer}");
        db.resume_rewrites().await.unwrap();
        assert_eq!(
            other.rows("select state from isochrone.jobs where database = current_database()").await,
            ["canceled"]
        );
        assert_eq!(other.rows(DIFFERENCES).await, ["0", "0"]);
        isochrone_gateway::cleanup::sweep(&db).await.unwrap();
        assert_eq!(used().await, before);
    }
}

/// The keys of the tables that a test makes.
fn user_rows() -> KeyRange {
    KeyRange::new(keyspace::first_user_key(), keyspace::table_prefix(1 << 20))
}

#[tokio::test(start_paused = true)]
async fn a_job_is_taken_over_and_its_first_owner_only_hears_the_outcome() {
    let stores = TestStore::cluster(3);
    let nodes = Vec::from_iter(stores.iter().cloned().map(database_on));
    let [mut ddl, mut other] = [Client::new(&nodes[0]).await, Client::new(&nodes[1]).await];
    ddl.ok(SETUP).await;
    let mut altering = pin!(ddl.ok(DOUBLING));
    poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
    nodes[1].resume_rewrites().await.unwrap();
    assert_eq!(other.rows(JOBS).await, ["rewrite|running|"]);
    stores[0].set_reachable(false);
    tokio::time::sleep(Duration::from_secs(60)).await;
    nodes[1].resume_rewrites().await.unwrap();
    assert_eq!(other.rows(JOBS).await, ["rewrite|succeeded|"]);
    stores[0].set_reachable(true);
    altering.await;
    other.ok("alter table twin alter v type bigint using v * 2").await;
    assert_eq!(other.rows(DIFFERENCES).await, ["0", "0"]);
}

/// Ends a session of `alice` in the middle of its copy. After `change`, another node takes the job over.
async fn take_over_after(change: &str) -> (Client, Vec<Arc<Frontend>>) {
    let setup = "create role alice login; create role bob login; create role owners; grant owners to alice;
        create schema s authorization owners; set role owners;
        create table s.t (id int primary key, at timestamp);
        insert into s.t select g, '2001-01-01' from generate_series(1, 5000) g";
    let (nodes, [_, mut root, _]) = cluster(setup).await;
    let mut alice = Client::login(&nodes[0], "alice", "isochrone").await;
    alice.ok("set role owners; set search_path = s; set timezone = 'Asia/Tokyo'; set app.days = 2").await;
    let cancel = alice.session.cancel_handle();
    let mut altering = pin!(async {
        let using = "at + current_setting('app.days')::int * interval '1 day'";
        let answer =
            alice.run(&format!("alter table t alter at type timestamptz using {using} concurrently")).await;
        assert!(answer.starts_with("ERROR 57P01"), "{answer}");
    });
    poll_until(&mut altering, || has_copied_rows(&nodes[0])).await;
    cancel.terminate();
    altering.await;
    root.ok(change).await;
    // The claim is given back in the background.
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes[1].resume_rewrites().await.unwrap();
    (root, nodes)
}

#[tokio::test(start_paused = true)]
async fn a_job_outlives_its_session_with_its_role_and_settings() {
    let (mut root, nodes) = take_over_after("alter role alice set timezone = 'CET'").await;
    assert_eq!(root.rows("select at, count(*) from s.t group by 1").await, ["2001-01-02 15:00:00+00|5000"]);
    root.ok("grant select on isochrone.jobs to public").await;
    for (user, shown) in [("alice", "succeeded|t"), ("bob", "succeeded|f")] {
        let mut client = Client::login(&nodes[2], user, "isochrone").await;
        assert_eq!(client.rows("select state, description <> '' from isochrone.jobs").await, [shown]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_takeover_checks_the_privileges_and_the_table_again() {
    for (change, error) in [
        ("alter table s.t owner to bob", "must be owner of"),
        ("revoke owners from alice", "permission denied to set role"),
        ("revoke connect on database isochrone from public", "permission denied for database"),
        ("drop role alice", "the role of the job was dropped"),
        (
            "alter table s.t rename to u; create table s.t (like s.u); alter table s.t owner to owners",
            "renamed",
        ),
    ] {
        let (mut root, _nodes) = take_over_after(change).await;
        let jobs = root.rows(JOBS).await.concat();
        assert!(jobs.starts_with("rewrite|failed|") && jobs.contains(error), "{change}: {jobs}");
        let changed =
            "select count(*) from pg_attribute where attname = 'at' and atttypid = 'timestamptz'::regtype
            and attrelid in (select oid from pg_class where relnamespace = 's'::regnamespace)";
        assert_eq!(root.rows(changed).await, ["0"], "{change}");
    }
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
