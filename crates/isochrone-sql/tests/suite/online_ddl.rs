//! Writers at READ COMMITTED beside DDL that lets them go on.

use super::table_locks::{Waiting, cluster};

/// A first statement would be run again after a conflict.
const BEGIN: &str = "begin isolation level read committed; select from other";

/// The build stands still when it is no longer polled.
pub(super) async fn poll_until(mut build: impl Future<Output = ()> + Unpin, has_begun: impl Fn() -> bool) {
    while !has_begun() {
        tokio::select! {
            biased;
            () = &mut build => panic!("the build has not paused"),
            () = tokio::time::advance(std::time::Duration::from_millis(1)) => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_indexed_or_constrained_while_a_row_is_on_its_way() {
    const SETUP: &str = "create table other (k int primary key); insert into other values (1);
        create function fits(int) returns bool immutable language plpgsql as 'begin return $1 < 9; end';
        create table p (k int, v int check (fits(v))) partition by list (k);
        create table p1 partition of p for values in (1);
        alter table p1 add constraint known foreign key (k) references other not valid;
        alter table p1 add constraint a_bound check (v <> 2)";
    const TAKEN: &str = "INSERT 0 1";
    for (change, two, three) in [
        ("create index concurrently on p1 (v)", "a_bound", TAKEN),
        ("alter table p1 validate constraint known", "a_bound", TAKEN),
        ("alter table p1 drop constraint a_bound", TAKEN, TAKEN),
        ("alter table p1 add constraint z_bound check (v <> 3) not valid", "a_bound", "z_bound"),
    ] {
        for (value, answer) in [(1, TAKEN), (2, two), (3, three), (9, "ERROR 23514")] {
            let (_nodes, [mut ddl, mut writer, _]) = cluster(SETUP).await;
            ddl.ok("select pg_advisory_lock(1)").await;
            writer.ok(BEGIN).await;
            let insert = format!("insert into p select 1, {value} where pg_advisory_lock(1)::text = ''");
            let waiting = Waiting::on(writer, &insert).await;
            ddl.ok(change).await;
            ddl.ok("select pg_advisory_unlock(1)").await;
            let (mut writer, out) = waiting.end().await;
            assert!(out.contains(answer), "{change}: {out}");
            writer.ok("commit").await;
            assert_eq!(ddl.rows("select count(*) from isochrone.index_faults").await, ["0"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_a_unique_index_still_lacks_passes_from_one_writer_to_another() {
    const SETUP: &str = "create table other (); create table t (id int primary key, u int);
        insert into t select g, g from generate_series(1, 5000) g";
    for free in ["delete from t where id = 5000", "update t set u = 0 where id = 5000"] {
        let (nodes, [mut builder, mut first, mut second]) = cluster(SETUP).await;
        let mut build = std::pin::pin!(builder.ok("create unique index concurrently on t (u)"));
        poll_until(&mut build, || nodes[0].sessions().list().iter().any(|session| session.index.is_some()))
            .await;
        let upsert = first.run("insert into t values (0, 4999) on conflict (u) do nothing").await;
        assert!(upsert.contains("ERROR 42P10"), "the index would miss the conflict: {upsert}");
        first.ok(&format!("{BEGIN}; {free}")).await;
        second.ok(BEGIN).await;
        let waiting = Waiting::on(second, "insert into t values (5001, 5000)").await;
        first.ok("commit").await;
        waiting.ok().await.ok("commit").await;
        build.await;
        assert_eq!(first.rows("select id from t where u = 5000").await, ["5001"]);
        assert_eq!(first.rows("select count(*) from isochrone.index_faults").await, ["0"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_that_is_newer_than_the_snapshot_is_an_arbiter() {
    let (_nodes, [mut builder, mut writer, _]) =
        cluster("create table other (); create table t (id int primary key, u int)").await;
    writer.ok("begin isolation level repeatable read; select from other").await;
    builder.ok("create unique index on t (u)").await;
    writer.ok("insert into t values (1, 7), (2, 7) on conflict (u) do nothing").await;
    assert_eq!(writer.rows("select id from t").await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn if_not_exists_shares_the_outcome_of_a_running_build() {
    const CREATE: &str = "create unique index if not exists i on t (u)";
    for (values, outcome) in [(5000, "CREATE INDEX"), (4999, "ERROR 23505")] {
        let setup = format!(
            "create table t (id int primary key, u int);
            insert into t select g, g % {values} from generate_series(1, 5000) g"
        );
        let (nodes, [mut builder, second, mut impatient]) = cluster(&setup).await;
        let mut build = std::pin::pin!(async { assert!(builder.run(CREATE).await.contains(outcome)) });
        poll_until(&mut build, || nodes[0].sessions().list().iter().any(|session| session.index.is_some()))
            .await;
        impatient.ok("set lock_timeout = 100").await;
        assert!(impatient.run(CREATE).await.contains("ERROR 55P03"));
        let waiting = Waiting::on(second, CREATE).await;
        build.await;
        let (_, out) = waiting.end().await;
        assert!(out.contains(outcome), "{out}");
    }
}
