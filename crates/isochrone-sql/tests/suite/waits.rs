//! The wait graph over several gateways: who blocks whom, deadlocks of all kinds of locks, and the order of
//! waiters.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::cluster_sessions::{Cluster, start};

/// A row, a table and an advisory lock, as statements that lock the one numbered `#`.
const KINDS: [&str; 3] =
    ["update r set v = 1 where id = #", "lock table t#", "select pg_advisory_xact_lock(#)"];

fn lock(kind: &str, number: usize) -> String {
    kind.replace('#', &number.to_string())
}

async fn cluster() -> Cluster {
    let cluster = Cluster::new();
    let tables = "create table r (id int primary key, v int); insert into r values (0), (1), (2);
        create table t0 (a int); create table t1 (a int); create table t2 (a int)";
    cluster.client(0).await.ok(tables).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn blockers_are_found_at_other_gateways() {
    for (kind, locktype) in KINDS.into_iter().zip(["tuple", "relation", "advisory"]) {
        let cluster = cluster().await;
        let (mut holder, waiter, mut monitor) =
            (cluster.client(0).await, cluster.client(1).await, cluster.client(2).await);
        let (h, w) = (holder.session.pid(), waiter.session.pid());
        holder.ok(&format!("begin; {}", lock(kind, 1))).await;
        let waiting = start(waiter, &format!("begin; {}", lock(kind, 1))).await;

        let pair = [format!("{w}|{h}")];
        for sql in [
            "select pid, unnest(pg_blocking_pids(pid)) from pg_stat_activity",
            "select pid, (pg_blocking_pids(pid))[1] from pg_stat_activity
                where cardinality(pg_blocking_pids(pid)) > 0",
            "select a.pid, b.pid from pg_stat_activity a join pg_stat_activity b
                on b.pid = any (pg_blocking_pids(a.pid))",
            "select a.pid, b from pg_stat_activity a, unnest(pg_blocking_pids(a.pid)) b",
            "select a.pid, b.pid from pg_locks a, pg_locks b where not a.granted and b.granted
                and a.pid <> b.pid
                and (a.locktype, a.database, a.relation, a.page, a.tuple, a.classid, a.objid, a.objsubid)
                is not distinct from
                (b.locktype, b.database, b.relation, b.page, b.tuple, b.classid, b.objid, b.objsubid)",
        ] {
            assert_eq!(monitor.rows(sql).await, pair, "{kind}: {sql}");
        }
        let waits = "select locktype, wait_event, waitstart is not null from pg_locks
            join pg_stat_activity using (pid) where not granted";
        assert_eq!(monitor.rows(waits).await, [format!("{locktype}|{locktype}|t")]);
        let is_blocked = format!(
            "select pg_isolation_test_session_is_blocked({w}, '{{1, {h}}}'),
                pg_isolation_test_session_is_blocked({w}, '{{1}}'),
                pg_isolation_test_session_is_blocked({h}, '{{{w}}}'), pg_safe_snapshot_blocking_pids({w})"
        );
        assert_eq!(monitor.rows(&is_blocked).await, ["t|f|f|{}"], "{kind}");
        holder.ok("commit").await;
        assert_eq!(monitor.rows(&is_blocked).await, ["f|f|f|{}"], "{kind}");
        assert!(!waiting.await.unwrap().1.contains("ERROR"));
    }
}

#[tokio::test(start_paused = true)]
async fn locks_are_listed_with_their_sessions() {
    let cluster = cluster().await;
    let (mut holder, mut monitor) = (cluster.client(1).await, cluster.client(2).await);
    holder
        .ok("select pg_advisory_lock(-2), pg_advisory_lock_shared(3, 4), pg_advisory_lock_shared(3, 4)")
        .await;
    holder.ok("begin; lock t0 in share mode; select from t1; update r set v = 1 where id = 2").await;
    let locks = format!(
        "select locktype, relation::regclass, classid, objid, objsubid, mode, granted from pg_locks
            where pid = {} and database = (select oid from pg_database where datname = 'isochrone')
            order by 1, 2, 3",
        holder.session.pid()
    );
    let expected = [
        "advisory|∅|3|4|2|ShareLock|t",
        "advisory|∅|4294967295|4294967294|1|ExclusiveLock|t",
        "relation|r|∅|∅|∅|RowExclusiveLock|t",
        "relation|t0|∅|∅|∅|ShareLock|t",
        "relation|t1|∅|∅|∅|AccessShareLock|t",
        "tuple|r|∅|∅|∅|FOR NO KEY UPDATE|t",
    ];
    assert_eq!(monitor.rows(&locks).await, expected);
    let joined = "select s.node, l.key from isochrone.locks l join isochrone.sessions s using (txn, pid)";
    assert_eq!(monitor.rows(joined).await, ["2|/r/primary/2"]);
}

/// Each session holds one lock and then asks for that of the next.
async fn ring(kinds: &[&str], gateways: usize) {
    let cluster = cluster().await;
    let mut clients = Vec::new();
    for (n, kind) in kinds.iter().enumerate() {
        clients.push(cluster.client(n % gateways).await);
        clients[n].ok(&format!("begin; {}", lock(kind, n))).await;
    }
    let mut tasks = tokio::task::JoinSet::new();
    for (n, mut client) in clients.into_iter().enumerate() {
        let next = (n + 1) % kinds.len();
        let sql = lock(kinds[next], next);
        tasks.spawn(async move {
            let out = client.run(&sql).await;
            client.ok("commit").await;
            out
        });
    }
    let outs = timeout(Duration::from_millis(1_800), tasks.join_all()).await;
    let outs = outs.unwrap_or_else(|_| panic!("{kinds:?} at {gateways} gateways still wait")).concat();
    assert_eq!(
        (outs.matches("ERROR").count(), outs.matches("ERROR 40P01").count()),
        (1, 1),
        "{kinds:?}\n{outs}"
    );
}

#[tokio::test(start_paused = true)]
async fn any_cycle_has_one_victim_in_about_a_second() {
    for gateways in [1, 3] {
        for first in KINDS {
            for second in KINDS {
                ring(&[first, second], gateways).await;
            }
        }
        ring(&KINDS, gateways).await;
        ring(&[KINDS[0], KINDS[0], KINDS[1]], gateways).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_chain_has_no_victim_until_it_is_closed() {
    let cluster = cluster().await;
    let (mut a, mut b, mut c) = (cluster.client(0).await, cluster.client(1).await, cluster.client(2).await);
    a.ok("begin; select from t0").await;
    b.ok("begin; select pg_advisory_xact_lock(1)").await;
    c.ok("begin; update r set v = 1 where id = 2").await;
    let c = start(c, "select pg_advisory_xact_lock(1)").await;
    let b = start(b, "alter table t0 add b int").await;
    sleep(Duration::from_secs(60)).await;
    assert!(!b.is_finished() && !c.is_finished());
    let a = start(a, "update r set v = 2 where id = 2").await;
    let (_, out) = timeout(Duration::from_millis(1_500), c).await.unwrap().unwrap();
    assert!(out.contains("ERROR 40P01") && out.contains("waits for a row lock; blocked by process"), "{out}");
    a.await.unwrap().0.ok("commit").await;
    assert!(b.await.unwrap().1.contains("ALTER TABLE"));
}

#[tokio::test(start_paused = true)]
async fn a_single_statement_is_not_retried_into_the_same_deadlock() {
    for wait in ["select pg_advisory_lock(2)", "alter table t0 add b int"] {
        let cluster = cluster().await;
        let (mut a, mut b) = (cluster.client(0).await, cluster.client(1).await);
        a.ok("select pg_advisory_lock(1)").await;
        b.ok("begin; select pg_advisory_lock(2); select from t0").await;
        let a = start(a, wait).await;
        let b = start(b, "select pg_advisory_lock(1)").await;
        let (mut a, out) = timeout(Duration::from_millis(1_800), a).await.unwrap().unwrap();
        assert!(out.contains("ERROR 40P01"), "{wait}\n{out}");
        a.ok("select pg_advisory_unlock(1)").await;
        assert!(!b.await.unwrap().1.contains("ERROR"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cycle_through_queues_is_reordered() {
    for (shared, exclusive) in
        [("select from t#", KINDS[1]), ("select pg_advisory_xact_lock_shared(#)", KINDS[2])]
    {
        let cluster = cluster().await;
        let (mut a, mut b) = (cluster.client(0).await, cluster.client(1).await);
        a.ok(&format!("begin; {}", lock(shared, 1))).await;
        b.ok(&format!("begin; {}", lock(shared, 2))).await;
        let mut tasks = Vec::new();
        for (client, sql) in [
            (cluster.client(2).await, format!("begin; {}", lock(exclusive, 1))),
            (cluster.client(0).await, format!("begin; {}", lock(exclusive, 2))),
            (a, lock(shared, 2)),
            (b, lock(shared, 1)),
        ] {
            tasks.push(start(client, &format!("{sql}; commit")).await);
        }
        for task in tasks {
            let (_, out) = timeout(Duration::from_secs(2), task).await.unwrap().unwrap();
            assert!(!out.contains("ERROR"), "{shared}\n{out}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn advisory_waiters_are_woken_at_once_and_in_order() {
    let cluster = cluster().await;
    let mut holder = cluster.client(0).await;
    holder.ok("select pg_advisory_lock_shared(1)").await;
    let mut waiters = Vec::new();
    for n in 0..6 {
        let mode = if n % 2 == 0 { "" } else { "_shared" };
        waiters.push(
            start(cluster.client((n + 1) % 3).await, &format!("select pg_advisory_lock{mode}(1)")).await,
        );
    }
    let try_shared = "select pg_try_advisory_xact_lock_shared(1)";
    assert_eq!(cluster.client(1).await.rows(try_shared).await, ["f"], "it does not pass the queue");
    holder.ok("select pg_advisory_lock(1)").await;
    while !waiters.is_empty() {
        holder.ok("select pg_advisory_unlock_all()").await;
        sleep(Duration::from_millis(1)).await;
        assert_eq!(waiters.iter().filter(|waiter| waiter.is_finished()).count(), 1);
        assert!(waiters[0].is_finished());
        holder = waiters.remove(0).await.unwrap().0;
    }
}

#[tokio::test(start_paused = true)]
async fn an_advisory_waiter_that_is_gone_holds_up_nobody() {
    for is_cancelled in [true, false] {
        let cluster = cluster().await;
        let (mut holder, gone) = (cluster.client(0).await, cluster.client(1).await);
        holder.ok("select pg_advisory_lock_shared(1)").await;
        let cancel = gone.session.cancel_handle();
        let _gone = start(gone, "select pg_advisory_lock(1)").await;
        let next = start(cluster.client(2).await, "select pg_advisory_lock_shared(1)").await;
        let patience = if is_cancelled {
            cancel.cancel();
            Duration::from_millis(1)
        } else {
            cluster.stores[1].set_reachable(false);
            isochrone_test_store::LEASE + Duration::from_secs(2)
        };
        assert!(!timeout(patience, next).await.unwrap().unwrap().1.contains("ERROR"));
    }
}

#[tokio::test(start_paused = true)]
async fn one_gateway_ends_its_deadlocks_during_an_upgrade() {
    let cluster = Cluster::on(super::TestStore::upgrading(3));
    let (mut a, mut b) = (cluster.client(0).await, cluster.client(0).await);
    a.ok("begin; select pg_advisory_xact_lock(1)").await;
    b.ok("begin; select pg_advisory_xact_lock(2)").await;
    let a = start(a, "select pg_advisory_xact_lock(2)").await;
    b.ok("select pg_advisory_xact_lock(1)").await;
    assert!(a.await.unwrap().1.contains("ERROR 40P01"));
}
