//! Reads of a secondary index agree with the rows that their transaction has written (X13).

use std::sync::Arc;

use isochrone_base::keyspace::{FIRST_USER_TABLE, index_prefix};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};
use isochrone_env::fake::MemDisk;
use isochrone_kv::Isolation::{self, ReadCommitted, RepeatableRead, Serializable};
use isochrone_kv::{
    BatchRead, Claim, Covered, Error, KvTxn, Lock, ReadAs, ScanOptions, TempSpace, TxnOptions,
};
use isochrone_shard::api;
use isochrone_txn::{Config, Staging};

use crate::net::{Action, Kind, Node, Reply, World, node};

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 10_000 };
/// Values of `spill_bytes`: never, and before each write.
const SPILLS: [usize; 2] = [usize::MAX, 0];

fn key(index: u32, number: u16) -> Key {
    [&index_prefix(FIRST_USER_TABLE, index)[..], &number.to_be_bytes()].concat()
}

fn stored(number: u16) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

fn number(bytes: &[u8]) -> u16 {
    u16::from_be_bytes(*bytes.last_chunk().unwrap())
}

fn index() -> KeyRange {
    KeyRange::prefix(&index_prefix(FIRST_USER_TABLE, 1))
}

/// A table whose rows have an id and a unique value. At first, row 1 has the value 10.
struct Table(Arc<World>, Node);

impl Table {
    async fn new(spill_bytes: usize) -> Table {
        let world = World::new(&[]);
        let config = Config {
            staging: Staging { spill_bytes, ..Staging::default() },
            temp: Some(TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), u64::MAX)),
            uncertainty: Default::default(),
            ..Config::default()
        };
        let table = Table(world.clone(), node(&world, 1, config));
        table.commit(1, Some(10)).await;
        table
    }

    fn begin(&self, isolation: Isolation) -> Box<dyn KvTxn> {
        self.1.coordinator.begin(TxnOptions { isolation, ..TxnOptions::default() })
    }

    async fn commit(&self, id: u16, value: Option<u16>) {
        let mut txn = self.begin(ReadCommitted);
        set(&mut *txn, id, value).await;
        txn.commit().await.unwrap();
    }

    async fn commit_despite_locks(&self, id: u16, value: Option<u16>) {
        self.0.state().locks.clear();
        self.commit(id, value).await;
    }
}

/// Inserts, updates or deletes a row as a statement does.
async fn set(txn: &mut dyn KvTxn, id: u16, new: Option<u16>) {
    txn.begin_statement();
    let old = match txn.claim(&key(0, id)).await.unwrap() {
        Claim::Free => None,
        Claim::Taken { .. } => txn.get(&key(0, id), Lock::Exclusive).await.unwrap().map(|old| number(&old)),
    };
    txn.put(key(0, id), new.map(stored)).unwrap();
    if let Some(old) = old.filter(|_| old != new) {
        txn.put_entry(key(1, old), None).unwrap();
    }
    if let Some(new) = new.filter(|_| old != new) {
        assert_eq!(txn.claim(&key(1, new)).await, Ok(Claim::Free));
        txn.put(key(1, new), Some(stored(id))).unwrap();
    }
}

/// The ids and values that the index shows.
async fn scan(txn: &mut dyn KvTxn) -> Result<Vec<(u16, u16)>, Error> {
    txn.begin_statement();
    let page = txn.scan(&index(), PAGE).await?;
    Ok(page.rows.iter().map(|(key, id)| (number(id), number(key))).collect())
}

/// Offers what a shard has computed over one entry, which may have changed at any time.
async fn offer(txn: &mut dyn KvTxn, value: u16) -> Result<bool, Error> {
    let who = ReadAs {
        txn: txn.id(),
        ts: txn.read_ts(),
        uncertain_to: txn.uncertain_to(),
        observed: Timestamp::MIN,
        columns: isochrone_base::row::ColumnSet::ALL,
    };
    txn.accept(&Covered { who, range: KeyRange::point(&key(1, value)), rows: 1, newest: who.ts }, None).await
}

#[track_caller]
fn assert_conflict(answer: Result<impl std::fmt::Debug, Error>) {
    assert!(matches!(answer, Err(Error::Serialization(_))), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_scan_fails_if_a_rival_has_changed_a_written_key() {
    let cases = [
        ((1, Some(10)), (1, Some(30))),
        ((1, Some(10)), (1, None)),
        ((1, Some(20)), (1, Some(30))),
        ((1, None), (1, Some(30))),
        ((2, Some(20)), (2, Some(30))),
        ((2, Some(20)), (3, Some(20))),
    ];
    for (own, rival) in cases {
        for spill_bytes in SPILLS {
            let table = Table::new(spill_bytes).await;
            let mut txn = table.begin(ReadCommitted);
            set(&mut *txn, 8, Some(80)).await;
            let savepoint = txn.savepoint();
            set(&mut *txn, own.0, own.1).await;
            set(&mut *txn, 9, Some(90)).await;
            table.commit_despite_locks(rival.0, rival.1).await;
            assert_conflict(scan(&mut *txn).await);
            txn.rollback_to(savepoint);
            assert_eq!(scan(&mut *txn).await.unwrap().last(), Some(&(8, 80)));
            txn.commit().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn so_does_every_other_read_of_the_rivals_entries() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(ReadCommitted);
    set(&mut *txn, 1, Some(10)).await;
    table.commit_despite_locks(1, Some(30)).await;
    let savepoint = txn.savepoint();
    for (value, way) in [10, 30].into_iter().flat_map(|value| (0..5).map(move |way| (value, way))) {
        let entry = [key(1, value)];
        txn.rollback_to(savepoint);
        txn.begin_statement();
        match way {
            0 => assert_conflict(txn.get(&entry[0], Lock::None).await),
            1 => assert_conflict(txn.peek(&entry[0]).await),
            2 => assert_conflict(txn.peek_scan(&index(), PAGE).await),
            3 => assert_conflict(offer(&mut *txn, value).await),
            _ => {
                txn.announce(BatchRead::unlocked(&entry, &[], PAGE)).await;
                assert_conflict(txn.get(&entry[0], Lock::None).await);
            }
        }
    }
}

/// X12 has let the snapshot pass the rival's commit.
#[tokio::test(start_paused = true)]
async fn a_serializable_scan_fails_after_its_snapshot_has_moved() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(Serializable);
    set(&mut *txn, 1, Some(20)).await;
    table.commit_despite_locks(1, Some(30)).await;
    txn.refresh().await.unwrap();
    assert_conflict(scan(&mut *txn).await);
}

/// A trigger reads the index between a statement's read of a row and its write.
#[tokio::test(start_paused = true)]
async fn a_row_that_is_written_after_a_validation_is_validated_too() {
    for spill_bytes in SPILLS {
        let table = Table::new(spill_bytes).await;
        let mut txn = table.begin(ReadCommitted);
        set(&mut *txn, 2, Some(20)).await;
        txn.get(&key(0, 1), Lock::Exclusive).await.unwrap();
        table.commit_despite_locks(1, Some(30)).await;
        assert_eq!(scan(&mut *txn).await, Ok(vec![(2, 20), (1, 30)]));
        txn.put(key(0, 1), None).unwrap();
        assert_conflict(scan(&mut *txn).await);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_validated_for_entries_that_have_not_changed() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(ReadCommitted);
    set(&mut *txn, 1, Some(10)).await;
    table.commit(2, Some(20)).await;
    table.0.forget_trace();
    txn.begin_statement();
    assert_eq!(txn.get(&key(1, 10), Lock::None).await, Ok(Some(stored(1))));
    assert_eq!(txn.get(&key(1, 11), Lock::None).await, Ok(None));
    assert_eq!(table.0.kinds(), [Kind::Scan; 2]);
    for _ in 0..3 {
        assert_eq!(scan(&mut *txn).await, Ok(vec![(1, 10), (2, 20)]));
    }
    assert_eq!(table.0.sent(Kind::Validate).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_long_loop_does_not_validate_its_rows_in_each_turn() {
    for spill_bytes in [usize::MAX, 4_096] {
        let table = Table::new(spill_bytes).await;
        let mut txn = table.begin(ReadCommitted);
        for id in 100..300 {
            set(&mut *txn, id, Some(id)).await;
            table.commit(1, Some(id % 2)).await;
            table.0.forget_trace();
            assert_eq!(scan(&mut *txn).await.unwrap()[0], (1, id % 2));
        }
        assert_eq!(table.0.kinds(), [Kind::Scan, Kind::Changes]);
        table.commit_despite_locks(100, Some(5)).await;
        let savepoint = txn.savepoint();
        assert_conflict(scan(&mut *txn).await);

        txn.rollback_to(savepoint);
        let refusal = Reply::Fail(api::Error::Invalid("there is no log".into()));
        table.0.script(Kind::Changes, None, 1, Action::Answer(refusal));
        assert_conflict(scan(&mut *txn).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecided_prepare_is_waited_for() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(ReadCommitted);
    set(&mut *txn, 1, Some(10)).await;
    table.commit(2, Some(20)).await;
    let pending = Reply::Fail(api::Error::Conflict(api::Conflict::Pending(key(0, 1))));
    table.0.script(Kind::Validate, None, 1, Action::Answer(pending));
    table.0.forget_trace();
    assert_eq!(scan(&mut *txn).await, Ok(vec![(1, 10), (2, 20)]));
    assert_eq!(table.0.kinds(), [Kind::Scan, Kind::Validate, Kind::Get, Kind::Validate]);
}

#[tokio::test(start_paused = true)]
async fn reads_of_the_present_fail_at_every_level() {
    for isolation in [ReadCommitted, RepeatableRead, Serializable] {
        let table = Table::new(usize::MAX).await;
        let mut txn = table.begin(isolation);
        set(&mut *txn, 1, Some(10)).await;
        table.commit_despite_locks(1, Some(30)).await;
        let savepoint = txn.savepoint();
        assert_conflict(txn.claim(&key(1, 30)).await);
        txn.rollback_to(savepoint);
        assert_conflict(txn.peek_scan_newest(&index(), PAGE).await);
        txn.rollback_to(savepoint);
        assert_conflict(txn.scan_newest(&[10, 11].map(|n| KeyRange::point(&key(1, n))), PAGE).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refilled_primary_key_has_only_the_entries_of_its_new_row() {
    for (isolation, spill_bytes) in
        [RepeatableRead, Serializable].into_iter().flat_map(|i| SPILLS.map(|s| (i, s)))
    {
        let table = Table::new(spill_bytes).await;
        let mut txn = table.begin(isolation);
        table.commit(1, None).await;
        set(&mut *txn, 2, Some(20)).await;
        assert_eq!(offer(&mut *txn, 10).await, Ok(spill_bytes > 0));
        let savepoint = txn.savepoint();
        set(&mut *txn, 1, Some(30)).await;
        assert_eq!(offer(&mut *txn, 10).await, Ok(false));
        assert_eq!(scan(&mut *txn).await, Ok(vec![(2, 20), (1, 30)]));
        assert_eq!(txn.get(&key(1, 10), Lock::None).await, Ok(None));
        set(&mut *txn, 1, None).await;
        assert_eq!(scan(&mut *txn).await, Ok(vec![(2, 20)]));
        txn.rollback_to(savepoint);
        assert_eq!(scan(&mut *txn).await, Ok(vec![(1, 10), (2, 20)]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_fails_where_two_rows_have_one_unique_key() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(RepeatableRead);
    table.commit(1, Some(30)).await;
    set(&mut *txn, 2, Some(10)).await;
    set(&mut *txn, 3, Some(40)).await;
    assert_eq!(txn.get(&key(1, 40), Lock::None).await, Ok(Some(stored(3))));
    let savepoint = txn.savepoint();
    assert_conflict(txn.get(&key(1, 10), Lock::None).await);
    txn.rollback_to(savepoint);
    assert_conflict(scan(&mut *txn).await);
}

#[tokio::test(start_paused = true)]
async fn a_refilled_row_with_the_same_entry_commits() {
    let table = Table::new(usize::MAX).await;
    let mut txn = table.begin(RepeatableRead);
    table.commit(1, None).await;
    assert_eq!(txn.claim(&key(0, 1)).await, Ok(Claim::Free));
    txn.put(key(0, 1), Some(stored(10))).unwrap();
    txn.put_entry(key(1, 10), Some(stored(1))).unwrap();
    assert_eq!(scan(&mut *txn).await, Ok(vec![(1, 10)]));
    txn.commit().await.unwrap();
}
