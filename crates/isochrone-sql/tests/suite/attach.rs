//! Tables that gain a partition or a child beside transactions at other gateways (HI4 to HI6).

use isochrone_gateway::locks::{Mode, Relation, TxnLocks};

use super::table_locks::{Waiting, cluster};

const SETUP: &str = "create table t (k int primary key, v int) partition by list (k);
    create table one partition of t for values in (1, 5); insert into t values (1, 0);
    create table base (k int, v int); create table kid () inherits (base); insert into base values (1, 0);
    create table spare (k int primary key, v int); insert into spare values (2, 0);
    create table other (k int primary key, v int); insert into other values (1, 0)";
const ATTACH: &str = "alter table t attach partition spare for values in (2, 3)";
const CHANGES: [(&str, &str); 2] = [("t", ATTACH), ("base", "alter table spare inherit base")];

#[tokio::test(start_paused = true)]
async fn the_parent_stays_in_use() {
    for level in ["read committed", "repeatable read", "serializable"] {
        for (parent, change) in CHANGES {
            let (_nodes, [mut a, mut b, mut c]) = cluster(SETUP).await;
            for client in [&mut a, &mut b, &mut c] {
                client.ok("set lock_timeout = '1s'").await;
            }
            let keys = format!("select k from {parent} order by 1");
            a.ok(&format!("begin isolation level {level}; update {parent} set v = 1")).await;
            b.ok(&format!("begin; {change}")).await;
            assert_eq!(c.rows(&keys).await, ["1"]);
            a.ok(&format!("insert into {parent} values (5, 0)")).await;
            b.ok("commit").await;
            assert_eq!(c.rows(&keys).await, ["1", "2"]);
            assert_eq!(a.rows(&keys).await, ["1", "2", "5"]);
            a.ok("commit").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_child_waits_at_its_commit_while_others_pass() {
    let (_nodes, [mut a, mut b, mut c]) = cluster(SETUP).await;
    a.ok("begin; table other").await;
    b.ok("begin; alter table spare inherit other").await;
    let commit = Waiting::on(b, "commit").await;
    c.ok("set lock_timeout = '1s'; insert into other values (5, 0)").await;
    a.ok("commit").await;
    commit.ok().await;
    assert_eq!(c.rows("select k from other order by 1").await, ["1", "2", "5"]);
}

#[tokio::test(start_paused = true)]
async fn a_child_leaves_beside_those_who_do_not_use_it() {
    let (_nodes, [mut a, mut b, _]) = cluster(SETUP).await;
    a.ok("insert into kid values (7, 0)").await;
    a.ok("begin isolation level read committed; table only base").await;
    b.ok("set lock_timeout = '1s'; begin; alter table kid no inherit base").await;
    let read = Waiting::on(a, "select k from base").await;
    b.ok("commit").await;
    assert!(read.end().await.1.contains("SELECT 1"));
}

/// HI4: the writer has routed its row with the old bounds.
#[tokio::test(start_paused = true)]
async fn the_default_partition_takes_no_row_of_a_new_sibling() {
    let nested = "default partition by hash (k);
        create table leaf partition of rest for values with (modulus 1, remainder 0)";
    for default in ["default", nested] {
        for (write, answer) in [
            ("insert into t values (4, 0)", "INSERT 0 1"),
            ("insert into t values (3, 0)", "INSERT 0 1"),
            ("insert into t values (2, 0) on conflict do nothing", "INSERT 0 0"),
            ("update t set k = 3 where k = 1", "UPDATE 1"),
            ("merge into t using other on false when not matched then insert values (3, 0)", "MERGE 1"),
        ] {
            let setup = format!("{SETUP}; create table rest partition of t {default}");
            let (_nodes, [mut a, b, _]) = cluster(&setup).await;
            a.ok(&format!("begin; {ATTACH}")).await;
            let writer = Waiting::on(b, write).await;
            a.ok("commit").await;
            let (_, out) = writer.end().await;
            assert!(out.contains(answer), "{write}: {out}");
            assert_eq!(a.rows("select count(*) from rest where k in (2, 3)").await, ["0"], "{write}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn in_a_transaction_only_a_row_of_the_new_partition_fails() {
    for (key, answer) in [(4, "INSERT 0 1"), (3, "40001")] {
        let (_nodes, [mut a, mut b, _]) =
            cluster(&format!("{SETUP}; create table rest partition of t default")).await;
        a.ok(&format!("begin; {ATTACH}")).await;
        b.ok("begin; insert into t values (5, 0)").await;
        let writer = Waiting::on(b, &format!("insert into t values ({key}, 0)")).await;
        a.ok("commit").await;
        let (_, out) = writer.end().await;
        assert!(out.contains(answer), "{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_key_finds_its_parent_in_the_new_partition() {
    let setup = format!("{SETUP}; create table r (k int references t deferrable initially deferred)");
    for (key, is_found) in [(2, true), (3, false)] {
        let (_nodes, [mut a, mut b, _]) = cluster(&setup).await;
        b.ok(&format!("begin; insert into r values ({key})")).await;
        a.ok(ATTACH).await;
        assert_eq!(b.run("commit").await.contains("23503"), !is_found);
        assert_eq!(a.run("delete from spare").await.contains("23503"), is_found);
    }
}

#[tokio::test(start_paused = true)]
async fn the_foreign_keys_of_the_parent_hold_for_the_new_partition() {
    let setup = format!(
        "{SETUP}; insert into other values (0, 0), (9, 0); update spare set v = 9;
         alter table t add foreign key (v) references other"
    );
    let delete = "delete from other where k = 9";
    for (first, second) in [(ATTACH, delete), (delete, ATTACH)] {
        let (_nodes, [mut a, b, _]) = cluster(&setup).await;
        a.ok(&format!("begin; {first}")).await;
        let waiter = Waiting::on(b, second).await;
        a.ok("commit").await;
        assert!(waiter.end().await.1.contains("23503"), "{second}");
    }
}

/// HI5. Locks of the test's own stand for the two kinds of commits.
#[tokio::test(start_paused = true)]
async fn statements_and_commits_meet_at_the_gate() {
    for (parent, change) in CHANGES {
        let (_nodes, [mut a, b, mut c]) = cluster(SETUP).await;
        let (db, mut locks) = (a.session.database().clone(), TxnLocks::new(0));
        let oid = a.rows(&format!("select '{parent}'::regclass::oid")).await[0].parse().unwrap();
        let gate = Relation { database: db.catalog().current().database, oid }.gate();
        let (keys, wait_max) = (format!("select k from {parent}"), std::time::Duration::from_secs(1));

        locks.acquire(&db, gate, Mode::AccessExclusive, wait_max).await.unwrap();
        let read = Waiting::on(b, &keys).await;
        c.ok("table other").await;
        locks.release(&db);
        let b = read.ok().await;

        locks.acquire(&db, gate, Mode::AccessShare, wait_max).await.unwrap();
        let attach = Waiting::on(b, change).await;
        assert_eq!(c.rows(&keys).await, ["1"]);
        locks.release(&db);
        attach.ok().await;
        assert_eq!(c.rows(&keys).await.len(), 2);
    }
}

/// HI6: each transaction would miss the other's write.
#[tokio::test(start_paused = true)]
async fn a_write_to_a_new_child_conflicts_with_an_earlier_scan() {
    for (parent, change) in CHANGES {
        let (_nodes, [mut a, mut b, mut c]) = cluster(SETUP).await;
        a.ok(&format!("begin isolation level serializable; select count(*) from {parent}")).await;
        b.ok(change).await;
        c.ok("begin isolation level serializable; table other; insert into spare values (3, 0); commit")
            .await;
        let out = a.run("update other set v = 1; commit").await;
        assert!(out.contains("40001"), "{out}");
    }
}

/// HI6: the reader would see the second write of a transaction, but not its first.
#[tokio::test(start_paused = true)]
async fn a_snapshot_does_not_move_past_a_write_to_a_new_child() {
    for (parent, change) in CHANGES {
        let (_nodes, [mut a, mut b, mut c]) = cluster(SETUP).await;
        a.ok(&format!("begin isolation level serializable; select count(*) from {parent}")).await;
        b.ok(change).await;
        c.ok("insert into spare values (3, 0); update other set v = 1").await;
        let out = a.run("update other set v = 2 where k = 1 and v = 0; commit").await;
        assert!(out.contains("40001"), "{out}");
    }
}
