//! A gateway follows the DDL of others by reading only what has changed (CAT6).

use std::panic::RefUnwindSafe;
use std::time::Duration;

use isochrone_base::bank;
use isochrone_catalog::snapshot::delta::Delta;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_gateway::catalog_cache::CatalogCache;

use super::table_locks::cluster;
use super::*;

/// The catalog has what is stored, and finds it by the same names.
async fn assert_is_stored(cached: &Arc<CatalogSnapshot>, kv: &Arc<dyn KvStore>, after: &str) {
    let stored = Arc::new(store::load(&mut *kv.begin(Default::default())).await.unwrap());
    let differences = Delta::between(&stored, cached).0;
    assert!(stored.version == cached.version && differences.is_empty(), "{after}: {differences:?}");
    for (stored, cached) in stored.everywhere().zip(cached.everywhere()) {
        assert_eq!(stored.roles, cached.roles, "{after}");
        for table in stored.tables() {
            let found = |catalog: &CatalogSnapshot| {
                let names = table.named_indexes().map(|index| &index.name).chain([&table.name]);
                (
                    Vec::from_iter(names.map(|name| catalog.object(&table.schema, name))),
                    Vec::from_iter(catalog.children(table.oid).map(|child| child.oid)),
                    Vec::from_iter(catalog.referring(table.oid).map(|(child, _)| child.oid)),
                )
            };
            assert_eq!(found(stored), found(cached), "{after}");
        }
    }
}

/// Brings a cache up to date as if another gateway had told it to, and checks the result.
pub(super) async fn follow(cache: &CatalogCache, kv: &Arc<dyn KvStore>, after: &str) {
    cache.mark_stale();
    assert!(cache.refresh(kv, Box::pin(async { Ok(()) })).await.unwrap());
    assert_is_stored(&cache.current(), kv, after).await;
}

const CHANGES: [&str; 18] = [
    "create schema s; create type s.mood as enum ('sad'); create domain s.small as int check (value < 9)",
    "create table s.a (k serial primary key, m s.mood, n s.small); create table s.b (k int references s.a)",
    "alter table s.a rename to c; alter table s.b rename to a; alter table s.c rename to b",
    "create index concurrently on s.b (n)",
    "alter type s.mood add value 'glad'; comment on table s.a is 'x'",
    "create table p (k int) partition by list (k); create table p1 partition of p for values in (1)",
    "create function f() returns int language sql as 'select 1'; create view v as select f()",
    "create operator === (leftarg = int, rightarg = int, function = int4eq); create publication all_p",
    "create role r; create role g; grant g to r; grant select on v to r",
    "create extension citext",
    "create database copy template isochrone",
    "alter database copy rename to second",
    "alter table p detach partition p1; truncate s.a; comment on table s.a is null",
    "alter schema s rename to t",
    "drop database second",
    "drop owned by r; drop role r; drop publication all_p; drop extension citext",
    "drop function f cascade; drop operator === (int, int)",
    "drop schema t cascade",
];

#[tokio::test(start_paused = true)]
async fn other_gateways_keep_what_has_not_changed() {
    let stores = TestStore::cluster(2);
    let nodes = Vec::from_iter(stores.iter().cloned().map(database_on));
    let mut client = Client::new(&nodes[0]).await;
    client.ok("create table untouched (k int primary key)").await;
    let db = nodes[1].database();
    db.settle().await.unwrap();
    let untouched = || db.catalog().current().table("public", "untouched").unwrap().clone();
    let before = untouched();
    for change in CHANGES {
        // An idle time is no reason to read everything.
        tokio::time::advance(Duration::from_secs(60)).await;
        client.ok(change).await;
        assert_is_stored(&db.catalog().current(), db.store(), change).await;
        assert!(Arc::ptr_eq(&before.table, &untouched().table), "{change}");
        assert_eq!(before.valid_from, untouched().valid_from, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn plans_of_other_databases_stay_valid() {
    let (nodes, [mut client, ..]) = cluster("create database other").await;
    let stamp = || {
        let root = nodes[1].database().catalog().current();
        let (_, oid) = root.databases().find(|(name, _)| &***name == "other").unwrap();
        root.of(oid).stamp
    };
    let before = stamp();
    client.ok("create table t (k int)").await;
    assert_eq!(stamp(), before);
    client.ok("create role r").await;
    assert_ne!(stamp(), before);
}

#[tokio::test(start_paused = true)]
async fn changes_are_followed_in_batches_of_any_size() {
    let built_in = ["alter schema public rename to p", "drop schema p cascade"];
    for size in [1, 2, 5, 9] {
        let (mut client, cache) = (Client::new(&database()).await, CatalogCache::default());
        let kv = client.session.database().store().clone();
        follow(&cache, &kv, "the start").await;
        for changes in [&CHANGES[..], &built_in].concat().chunks(size) {
            for change in changes {
                client.ok(change).await;
            }
            follow(&cache, &kv, changes[0]).await;
        }
    }
}

/// Runs a test with and without a bug. It gets a session, its store, and a cache that has followed so far.
fn assert_finds(
    bug: &'static str,
    test: impl AsyncFn(Client, Arc<dyn KvStore>, CatalogCache) + RefUnwindSafe,
) {
    bank::assert_finds(bug, || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let (client, cache) = (Client::new(&database()).await, CatalogCache::default());
            let kv = client.session.database().store().clone();
            follow(&cache, &kv, "the start").await;
            test(client, kv, cache).await;
        });
    });
}

#[test]
fn cat6_a_gateway_that_has_missed_an_old_change_reads_everything() {
    assert_finds("catalog-skips-a-change", async |mut client, kv, cache| {
        client.ok("create table missed ()").await;
        tokio::time::advance(Duration::from_secs(60)).await;
        client.ok("create table recent ()").await;
        follow(&cache, &kv, "both").await;
    });
}

#[test]
fn cat2_a_new_lease_forgets_what_recovery_has_taken_back() {
    // The lost version may have been given out again meanwhile.
    for lost_versions in [1, 0] {
        assert_finds("catalog-outlives-recovery", async |mut client, kv, cache| {
            client.ok("create table lost (k int primary key)").await;
            follow(&cache, &kv, "the change").await;
            let lost = cache.current();
            cache.expect_version(lost.version);
            let mut txn = kv.begin(Default::default());
            let key = store::descriptor_key(lost.database, lost.table("public", "lost").unwrap().table.oid);
            let version = (lost.version - lost_versions).to_be_bytes().to_vec();
            txn.put(key, None).unwrap();
            txn.put(store::version_key(), Some(version.into())).unwrap();
            txn.commit().await.unwrap();
            cache.lease_lost();
            follow(&cache, &kv, "the recovery").await;
        });
    }
}
