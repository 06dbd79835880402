//! Validation by column (R45). Each byte of a row is a column.
#![allow(clippy::disallowed_methods, reason = "the time of a paused runtime")]

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, KeyRange, TxnId};
use isochrone_kv::{Columns, Error, KvTxn, Lock, Read, ScanOptions, TxnOptions, Validate};
use isochrone_shard::api::{ReadAs, ShardClient};
use isochrone_txn::Config;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::net::{Action, Kind, Node, World, node};

const FIRST: Columns = Columns::new(1, differences);
const SECOND: Columns = Columns::new(2, differences);
const BLOCK: fn() -> TxnOptions = || TxnOptions { interactive: true, ..TxnOptions::default() };
/// Everything else has ended or waits when it is over.
const MOMENT: Duration = Duration::from_millis(1);

fn differences(old: &[u8], new: &[u8]) -> u64 {
    old.iter().zip(new).enumerate().map(|(at, (a, b))| u64::from(a != b) << at).sum()
}

struct Store(Node);

impl Store {
    fn begin(&self) -> Box<dyn KvTxn> {
        self.0.coordinator.begin(BLOCK())
    }

    /// Commits one row; an empty value deletes it.
    async fn write(&self, key: &str, value: &str) {
        let mut txn = self.begin();
        put(&mut txn, key, value);
        txn.commit().await.unwrap();
    }
}

fn put(txn: &mut Box<dyn KvTxn>, key: &str, value: &str) {
    txn.put(key.into(), Some(Bytes::from(value.to_owned())).filter(|value| !value.is_empty())).unwrap();
}

/// Shards among which the rows `h` and `i` lie with the rows `a` and `z`, with one, or alone.
async fn stores() -> [Store; 3] {
    let cuts: [&[&[u8]]; 3] = [&[], &[b"m"], &[b"g", b"i", b"m"]];
    let stores = cuts.map(|cuts| Store(node(&World::new(cuts), 1, Config::default())));
    for store in &stores {
        store.write("h", "00").await;
        store.write("i", "00").await;
    }
    stores
}

/// Reads the first column of the rows from `h` to `j`: by key, or in pages of one row.
async fn read(txn: &mut Box<dyn KvTxn>, by_key: bool) {
    for key in [b"h", b"i", b"j"].into_iter().filter(|_| by_key) {
        txn.read(key, Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
    }
    let mut rest = (!by_key).then(|| KeyRange::new("h", "k"));
    while let Some(range) = rest {
        rest = txn
            .read_range(&range, ScanOptions { reverse: false, rows_max: 1 }, Validate::Columns(FIRST))
            .await
            .unwrap()
            .rest;
    }
}

fn holds<T>(result: Result<T, Error>) -> bool {
    assert!(matches!(result, Ok(_) | Err(Error::Serialization(_))));
    result.is_ok()
}

async fn commits(mut txn: Box<dyn KvTxn>) -> bool {
    put(&mut txn, "a", "1");
    put(&mut txn, "z", "1");
    holds(txn.commit().await)
}

#[tokio::test(start_paused = true)]
async fn only_read_columns_and_the_existence_of_rows_count() {
    let cases: [(&[(&str, &str)], bool); 7] = [
        (&[("h", "01"), ("i", "02")], true),
        (&[("h", "10"), ("h", "01")], true),
        (&[("j", "00"), ("j", "")], true),
        (&[("h", "01"), ("i", "10")], false),
        (&[("h", "01"), ("i", "")], false),
        (&[("h", "01"), ("j", "00")], false),
        (&[("i", ""), ("j", "00")], false),
    ];
    for (writes, is_valid) in cases {
        for (by_key, advances) in [(true, true), (true, false), (false, true), (false, false)] {
            for store in stores().await {
                let mut txn = store.begin();
                read(&mut txn, by_key).await;
                for (key, value) in writes {
                    store.write(key, value).await;
                }
                let has_advanced = !advances || holds(txn.refresh().await);
                assert_eq!(has_advanced && commits(txn).await, is_valid, "{writes:?}, {by_key}, {advances}");
                assert_eq!(has_advanced, is_valid || !advances);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_read_counts_from_the_snapshot_that_it_had() {
    for (by_key, last, is_valid) in [(true, "01", true), (true, "00", false), (false, "00", false)] {
        for store in stores().await {
            let mut txn = store.begin();
            read(&mut txn, by_key).await;
            store.write("h", "01").await;
            txn.refresh().await.unwrap();
            assert_eq!(
                txn.read(b"h", Read::Unlocked(Validate::Columns(SECOND))).await.unwrap().value.unwrap(),
                "01"
            );
            store.write("h", last).await;
            assert_eq!(commits(txn).await, is_valid, "{by_key}, {last}");
        }
    }
}

/// X2: `h` is equal at the timestamp that the snapshot fails to reach.
#[tokio::test(start_paused = true)]
async fn a_snapshot_that_cannot_advance_learns_nothing() {
    for store in stores().await {
        let mut txn = store.begin();
        read(&mut txn, true).await;
        store.write("h", "01").await;
        store.write("i", "10").await;
        let savepoint = txn.savepoint();
        assert!(!holds(txn.refresh().await));
        txn.rollback_to(savepoint);
        assert_eq!(
            txn.read(b"h", Read::Unlocked(Validate::Columns(SECOND))).await.unwrap().value.unwrap(),
            "00"
        );
        store.write("i", "00").await;
        assert!(!commits(txn).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_the_whole_row_counts_beside_one_by_column() {
    for store in stores().await {
        let mut txn = store.begin();
        txn.get(b"h", Lock::None).await.unwrap();
        read(&mut txn, true).await;
        store.write("h", "01").await;
        assert!(!commits(txn).await);
    }
}

/// RS6.
#[tokio::test(start_paused = true)]
async fn a_write_loses_no_update_of_another_column() {
    for (by_key, locks) in [(true, true), (true, false), (false, true), (false, false)] {
        for store in stores().await {
            let mut txn = store.begin();
            read(&mut txn, by_key).await;
            store.write("h", "01").await;
            match locks {
                true => {
                    assert_eq!(txn.read(b"h", Read::LockRow(Lock::Write)).await.unwrap().value.unwrap(), "01")
                }
                false => txn.refresh().await.unwrap(),
            }
            put(&mut txn, "h", if locks { "11" } else { "10" });
            assert_eq!(commits(txn).await, locks);
        }
    }
}

/// The row `h` has a shard of its own, and so has each of `a` and `z`.
async fn cluster() -> (Arc<World>, Store, Node) {
    let world = World::new(&[b"g", b"m"]);
    let store = Store(node(&world, 1, Config::default()));
    store.write("h", "00").await;
    (world.clone(), store, node(&world, 2, Config::default()))
}

/// CM8.
#[tokio::test(start_paused = true)]
async fn rows_are_read_again_only_if_they_change_and_at_once_if_they_keep_changing() {
    let (world, store, _) = cluster().await;
    let mut requests = Vec::new();
    for value in ["", "01", "02", "03", "04", "", "", "05"] {
        let mut txn = store.begin();
        txn.read(b"h", Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
        if !value.is_empty() {
            store.write("h", value).await;
        }
        world.forget_trace();
        assert!(commits(txn).await);
        requests.push([Kind::Validate, Kind::Get].map(|kind| world.sent(kind).len()));
    }
    assert_eq!(requests, [[1, 0], [1, 2], [1, 2], [1, 2], [0, 2], [0, 2], [0, 2], [1, 2]]);
    world.assert_clean();
}

/// R15: the row changes after it was compared at C, and below the timestamp that a piece is pushed to.
#[tokio::test(start_paused = true)]
async fn a_pushed_commit_compares_again() {
    for (value, is_valid) in [("02", true), ("12", false)] {
        let (world, store, other) = cluster().await;
        let (mut txn, gate) = (store.begin(), Arc::new(Notify::new()));
        txn.read(b"h", Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
        store.write("h", "01").await;
        world.script(Kind::Prepare, Some(1), 1, Action::Hold(gate.clone()));
        let commit = tokio::spawn(commits(txn));
        sleep(MOMENT).await;
        store.write("h", value).await;
        other.net.get(ReadAs::exactly(TxnId(9), other.clock.now().plus_micros(100)), b"z").await.unwrap();
        world.forget_trace();
        gate.notify_one();
        assert_eq!(commit.await.unwrap(), is_valid);
        assert_eq!(world.sent(Kind::Prepare), [], "there is no further attempt");
        world.assert_clean();
    }
}

#[tokio::test(start_paused = true)]
async fn the_outcome_of_a_prepare_is_awaited() {
    for (value, is_valid) in [("01", true), ("10", false)] {
        let (world, store, _) = cluster().await;
        let (mut txn, mut writer, gate) = (store.begin(), store.begin(), Arc::new(Notify::new()));
        txn.read(b"h", Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
        put(&mut writer, "h", value);
        put(&mut writer, "y", "1");
        world.script(Kind::Prepare, Some(1), 1, Action::Hold(gate.clone()));
        let written = tokio::spawn(writer.commit());
        sleep(MOMENT).await;
        let commit = tokio::spawn(commits(txn));
        sleep(MOMENT).await;
        assert!(!commit.is_finished());
        gate.notify_one();
        written.await.unwrap().unwrap();
        assert_eq!(commit.await.unwrap(), is_valid);
        world.assert_clean();
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_stands_if_the_row_cannot_be_compared() {
    let (world, store, _) = cluster().await;
    let mut txn = store.begin();
    txn.read(b"h", Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
    store.write("h", "01").await;
    world.script(Kind::Get, None, 1_000, Action::Lose);
    assert!(!commits(txn).await);
    world.assert_clean();
}

/// Each writes the second column of the row whose first column the other has read, and both are pushed.
#[tokio::test(start_paused = true)]
async fn prepared_commits_do_not_wait_for_each_other_for_long() {
    let (world, store, other) = cluster().await;
    store.write("a", "00").await;
    let (began, mut both) = (tokio::time::Instant::now(), Vec::new());
    let gates = [0, 1].map(|piece| {
        let gate = Arc::new(Notify::new());
        world.script(Kind::Prepare, Some(piece), 2, Action::Hold(gate.clone()));
        gate
    });
    for (read, written, more) in [(b"a", "h", "y"), (b"h", "a", "z")] {
        let mut txn = store.begin();
        txn.read(read, Read::Unlocked(Validate::Columns(FIRST))).await.unwrap();
        put(&mut txn, written, "01");
        put(&mut txn, more, "1");
        both.push(tokio::spawn(txn.commit()));
    }
    sleep(MOMENT).await;
    for key in [b"y", b"z"] {
        other.net.get(ReadAs::exactly(TxnId(9), other.clock.now()), key).await.unwrap();
    }
    for gate in gates {
        gate.notify_waiters();
        sleep(MOMENT).await;
    }
    for commit in both {
        commit.await.unwrap().unwrap();
    }
    assert!((100..500).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    world.assert_clean();
}
