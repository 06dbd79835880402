//! Snapshots that omit unversioned rows (IC1 to IC5).

use std::ops::Range;
use std::sync::Arc;

use isochrone_base::version::{NEWEST, SEQUENCES};
use isochrone_base::{Bytes, ClusterVersion, INIT_INDEX, Key, KeyRange, ShardId, bank};
use isochrone_env::fake::MemDisk;
use isochrone_env::{Random, SplitMix64};
use isochrone_kv::sequence::{Append, head_of};
use isochrone_storage::mvcc::Space;
use isochrone_storage::{Engine, MemEngine, Reader, WriteBatch};
use proptest::prelude::*;

use super::harness::*;
use super::snapshot::{Fragile, chunks, same, stage};
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::replica::snapshot::inventory::{Base, Comparison, Encoded, Inventory, Question};
use crate::replica::snapshot::selection::Omitted;
use crate::{Admin, Config, NewShard, Shards, SnapshotError, StagedReader};

const SEQUENCE: &[u8] = b"e";
const VALUE_BYTES: usize = 200;
/// Rows that fill a span, and the allowance of a snapshot.
const SPAN_ROWS: usize = 2;
const SNAPSHOT_ROWS: usize = 20;

fn world() -> World {
    World::in_cluster(Config {
        snapshot_span_bytes: SPAN_ROWS * VALUE_BYTES,
        snapshot_bytes_max: (SNAPSHOT_ROWS * VALUE_BYTES) as u64,
        ..config()
    })
}

fn key(row: u64) -> Key {
    [&b"b"[..], &row.to_be_bytes()].concat()
}

fn append(w: &World, writes: Vec<(Key, Option<Bytes>)>, dropped: Vec<KeyRange>) {
    let head = head_of(w.shards.rows(SEQUENCE).unwrap().get(&[]).unwrap().as_deref()).unwrap();
    let append = Append { sequence: SEQUENCE.to_vec(), number: head + 1, writes, dropped, consumed: vec![] };
    now(w.client.append(append)).unwrap();
}

/// One entry for each row. It also writes a small row behind all others, as a partition does.
fn write(w: &World, rows: Range<u64>, byte: u8) {
    for row in rows {
        let state = (b"s".to_vec(), Some(row.to_be_bytes().to_vec().into()));
        append(w, vec![(key(row), Some(vec![byte; VALUE_BYTES].into())), state], vec![]);
    }
}

fn drop_below(w: &World, row: u64) {
    append(w, vec![], vec![KeyRange::new(key(0), key(row))]);
}

/// Lets a replica apply up to so many more entries.
fn follow(w: &World, shards: &Shards, entries: usize) {
    let Some(applied) = shards.get(LEFT).map(|shard| shard.meta().applied) else { return };
    let log = w.log.state().logs[&LEFT].clone();
    shards
        .apply_entries(LEFT, &Vec::from_iter(log.into_iter().filter(|e| e.0 > applied).take(entries)))
        .unwrap();
}

/// A leader and a follower that both have these rows.
fn level(rows: u64) -> (World, Follower) {
    let w = world();
    let f = follower(&w);
    write(&w, 0..rows, 1);
    follow(&w, &f.shards, usize::MAX);
    (w, f)
}

/// What snapshots have cost.
#[derive(Default, Debug)]
struct Cost {
    snapshots: usize,
    questions: usize,
    bytes: usize,
}

impl Cost {
    fn rows(&self) -> usize {
        self.bytes / VALUE_BYTES
    }

    fn send(&mut self, w: &World, to: &Shards, is_sound: bool) -> StagedReader {
        let (mut snapshot, mut answer) = (w.shards.snapshot(LEFT).unwrap(), None);
        while let Some(question) = snapshot.question(answer).unwrap() {
            answer = Some(to.answer_sender(question, is_sound).unwrap());
            self.questions += 1;
        }
        let (disk, (meta, chunks)) = (MemDisk::new(), chunks(snapshot, 1_000));
        self.snapshots += 1;
        self.bytes += chunks.iter().map(Bytes::len).sum::<usize>();
        StagedReader::open(&disk, &stage(&disk, &meta, &chunks).unwrap()).unwrap()
    }
}

fn is_complete(installed: Result<crate::ShardMeta, SnapshotError>) -> bool {
    match installed {
        Ok(_) => true,
        Err(SnapshotError::Incomplete(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

fn assert_same_rows(w: &World, f: &Follower) {
    let rows = |engine: &dyn Reader| Vec::from_iter(engine.scan(&Space::Unversioned.all(), false).flatten());
    assert!(rows(&f.engine) == rows(&w.engine), "IC3: the replicas differ");
}

/// Sends snapshots until the follower has a replica, which must equal the leader's.
fn catch_up_with(w: &World, f: &Follower, is_sound: bool, mut between: impl FnMut()) -> Cost {
    let mut cost = Cost::default();
    while !is_complete(f.shards.install(&cost.send(w, &f.shards, is_sound))) {
        assert!(f.shards.get(LEFT).is_none() && f.shards.interrupted() == [LEFT], "IC4");
        assert!(cost.snapshots < 50, "IC5: the copy does not end");
        between();
    }
    assert_same_rows(w, f);
    cost
}

fn catch_up(w: &World, f: &Follower) -> Cost {
    catch_up_with(w, f, true, || ())
}

#[test]
fn a_returning_replica_gets_what_it_missed_and_nobody_reads_the_rest() {
    let (w, f) = level(500);
    write(&w, 500..510, 1);
    w.put(1, "a", "a versioned row");
    let written = f.engine.written_seq();
    let cost = catch_up(&w, &f);
    assert!(cost.snapshots == 1 && cost.rows() <= 15 && cost.questions <= 5, "{cost:?}");
    assert!(f.engine.written_seq() - written < 10, "the other rows are not written again");
    same(&w, LEFT, &f.shards, &f.engine);
}

#[test]
fn version_3_sends_whole_snapshots() {
    let engine = || {
        let engine = MemEngine::of_version(ClusterVersion::new(SEQUENCES, NEWEST));
        let all =
            NewShard { shard: LEFT, range: KeyRange::all(), voters: VOTERS.to_vec(), applied: INIT_INDEX };
        Shards::bootstrap(&engine, &[all]).unwrap();
        engine
    };
    let mut w = world();
    w.reopen_on(engine());
    let f = Follower { engine: engine(), ..follower(&w) }.reopened(&w);
    write(&w, 0..100, 1);
    let cost = catch_up(&w, &f);
    assert_eq!((cost.snapshots, cost.questions, f.engine.version().now()), (1, 0, SEQUENCES));
}

#[test]
fn ic1_retention_and_compaction_reach_a_returning_replica() {
    for bug in ["drops-are-not-noted", "rewrites-are-not-noted"] {
        bank::assert_finds(bug, || {
            let (w, f) = level(200);
            drop_below(&w, 50);
            write(&w, 100..103, 2);
            append(&w, vec![(key(104), None)], vec![]);
            write(&w, 200..205, 1);
            let cost = catch_up(&w, &f);
            assert!(cost.rows() <= 20, "{cost:?}");
        });
    }
}

#[test]
fn ic1_a_dropped_sequence_is_not_kept() {
    bank::assert_finds("clearing-is-not-noted", || {
        let (w, f) = level(30);
        now(w.client.clear_range(&KeyRange::prefix(SEQUENCE))).unwrap();
        write(&w, 100..110, 1);
        catch_up(&w, &f);
    });
}

#[test]
fn ic1_rows_that_were_in_another_shard_meanwhile_are_compared() {
    bank::assert_finds("merge-is-not-noted", || {
        let ((mut w, f), right) = (level(50), ShardId(100));
        now(w.client.split(b"d", right)).unwrap();
        w.lead_new();
        write(&w, 10..12, 2);
        now(w.client.administer(b"d", Admin::Sticky(false))).unwrap();
        let epoch = |shard| (shard, w.shards.get(shard).unwrap().meta().epoch);
        let id = MergeId { left: epoch(LEFT), right: epoch(right), right_key: None };
        for step in [MergeStep::Begin, MergeStep::Freeze, MergeStep::Commit, MergeStep::End] {
            let key = if step == MergeStep::Freeze { b"d" } else { b"a" };
            now(w.client.administer(key, Admin::Merge(step, id.clone()))).unwrap();
        }
        let cost = catch_up(&w, &f);
        assert!(cost.rows() <= 12, "{cost:?}");
    });
}

#[test]
fn ic3_a_restarted_leader_compares_digests() {
    for bug in ["unknown-entry-counts-as-known", "digest-omits-values"] {
        bank::assert_finds(bug, || {
            let (mut w, f) = level(300);
            write(&w, 150..151, 2);
            w.restart(false, &[]);
            let cost = catch_up(&w, &f);
            assert!(cost.snapshots >= 3, "each reads only a part: {cost:?}");
            assert!(cost.rows() <= 20 && cost.questions <= 300 / SPAN_ROWS + 20, "{cost:?}");
        });
    }
}

#[test]
fn ic3_a_damaged_replica_has_its_rows_compared() {
    bank::assert_finds("damaged-replica-is-trusted", || {
        let (w, f) = level(200);
        let physical = |row| [&[Space::Unversioned.byte()], SEQUENCE, &key(row)].concat();
        let mut batch = WriteBatch::new();
        batch.put(physical(20), vec![9; VALUE_BYTES]);
        batch.delete(physical(120));
        f.engine.write(batch).unwrap();
        write(&w, 200..201, 1);
        let cost = catch_up_with(&w, &f, false, || ());
        assert!(cost.rows() <= 20, "{cost:?}");
    });
}

#[test]
fn ic2_rows_that_entries_have_changed_since_the_comparison_are_not_kept() {
    bank::assert_finds("stamp-ignores-entries", || {
        let (mut w, f) = level(30);
        write(&w, 5..6, 2);
        write(&w, 5..6, 1);
        w.restart(false, &[]);
        let staged = Cost::default().send(&w, &f.shards, true);
        follow(&w, &f.shards, 1);
        if !is_complete(f.shards.install(&staged)) {
            catch_up(&w, &f);
        }
        assert_same_rows(&w, &f);
    });
}

#[test]
fn ic2_rows_that_were_removed_since_the_comparison_are_not_kept() {
    bank::assert_finds("ended-stamp-counts", || {
        let (w, f) = level(0);
        write(&w, 0..30, 1);
        assert!(!is_complete(f.shards.install(&Cost::default().send(&w, &f.shards, true))));
        let staged = Cost::default().send(&w, &f.shards, true);
        f.shards.remove(LEFT).unwrap();
        assert_eq!(f.engine.scan(&Space::Unversioned.all(), false).count(), 0);
        assert!(!is_complete(f.shards.install(&staged)));
        catch_up(&w, &f);
    });
}

#[test]
fn ic4_a_new_replica_is_filled_in_parts_across_restarts() {
    for bug in ["partial-snapshot-gives-a-replica", "base-names-all-keys", "copy-begins-again"] {
        bank::assert_finds(bug, || {
            let (w, mut f) = level(200);
            f.shards.remove(LEFT).unwrap();
            let mut cost = Cost::default();
            while !is_complete(f.shards.install(&cost.send(&w, &f.shards, true))) {
                assert!(cost.snapshots < 12, "IC5: {cost:?}");
                f.engine.crash();
                f = f.reopened(&w);
                f.shards.finish_removals().unwrap();
            }
            assert!(cost.snapshots >= 10 && cost.rows() <= 240, "{cost:?}");
            same(&w, LEFT, &f.shards, &f.engine);
        });
    }
}

#[test]
fn ic5_a_copy_ends_beside_writers_that_outrun_its_allowance() {
    bank::assert_finds("new-rows-use-up-the-allowance", || {
        let (w, f) = level(0);
        let mut end = 100;
        write(&w, 0..end, 1);
        let cost = catch_up_with(&w, &f, true, || {
            write(&w, end..end + 2 * SNAPSHOT_ROWS as u64, 1);
            end += 2 * SNAPSHOT_ROWS as u64;
        });
        assert!(cost.snapshots <= 7 && cost.rows() < end as usize * 5 / 4, "{cost:?} for {end} rows");
    });
}

#[test]
fn ic5_a_copy_ends_although_all_rows_are_written_again_and_again() {
    bank::assert_finds("allowance-never-grows", || {
        let (w, f) = level(0);
        let mut byte = 0;
        let mut write_all = || {
            byte += 1;
            let rows = (0..1_000).map(|row| (key(row), Some(vec![byte; VALUE_BYTES].into())));
            append(&w, rows.collect(), vec![]);
        };
        write_all();
        let cost = catch_up_with(&w, &f, true, write_all);
        assert!(cost.snapshots <= 5, "{cost:?}");
    });
}

/// Writes, retention, compaction and restarts of the leader, with crashes of the follower at any batch.
#[test]
fn random_histories_end_with_equal_replicas() {
    let (mut crashes, mut kept) = (0, 0);
    for seed in 0..100 {
        println!("seed {seed}");
        let (rng, (mut w, mut f), mut end) = (SplitMix64::new(seed), level(10), 10);
        for _ in 0..60 {
            let (row, rows) = (rng.below(end), 1 + rng.below(30));
            match rng.below(12) {
                0..3 => {
                    write(&w, end..end + rows, 1);
                    end += rows;
                }
                3 => write(&w, row..end.min(row + rows / 8 + 1), rng.below(3) as u8),
                4 => append(&w, vec![(key(row), None)], vec![]),
                5 => drop_below(&w, 1 + row / 2),
                6 if rng.below(2) == 0 => w.restart(false, &[]),
                6 => w.new_term(LEFT, &[]),
                7 => follow(&w, &f.shards, rows as usize),
                8 => {
                    let engine = Fragile::new(Arc::new(f.engine.clone()), rng.below(12), rng.next_u64());
                    let shards = Shards::open(engine, OTHER, f.hlc.clone(), w.config.clone()).unwrap();
                    let installed =
                        shards.install_in_batches(&Cost::default().send(&w, &shards, true), 4, 900);
                    crashes += usize::from(matches!(installed, Err(SnapshotError::Storage(_))));
                    f.engine.crash();
                    f = f.reopened(&w);
                }
                _ => {
                    let staged = Cost::default().send(&w, &f.shards, rng.below(8) > 0);
                    if is_complete(f.shards.install_in_batches(&staged, 4, 900)) {
                        kept += usize::from(staged.keeps_rows());
                        assert_same_rows(&w, &f);
                    }
                }
            }
        }
        catch_up(&w, &f);
        same(&w, LEFT, &f.shards, &f.engine);
    }
    assert!(crashes > 100 && kept > 100, "{crashes} crashes, {kept} snapshots that kept rows");
}

fn refused_or_stable<T: Encoded + PartialEq + std::fmt::Debug>(bytes: &Bytes) {
    if let Ok(value) = T::decode(bytes.clone()) {
        assert_eq!(T::decode(value.encode()).unwrap(), value);
    }
}

fn decode_all(bytes: &Bytes) {
    refused_or_stable::<Question>(bytes);
    refused_or_stable::<Inventory>(bytes);
    refused_or_stable::<Comparison>(bytes);
    refused_or_stable::<Base>(bytes);
    refused_or_stable::<Omitted>(bytes);
}

/// Both sides go on or give an error, whichever byte of an exchange is changed or cut off.
#[test]
fn spoiled_questions_and_answers_cause_no_panic() {
    let (w, f) = level(10);
    write(&w, 8..14, 2);
    let (rng, mut errors) = (SplitMix64::new(1), 0);
    let spoil = |bytes: Bytes| {
        let (mut bytes, at) = (bytes.to_vec(), rng.below(bytes.len() as u64) as usize);
        match rng.below(8) {
            0 => bytes.truncate(at),
            1 | 2 => bytes[at] = rng.next_u64() as u8,
            _ => {}
        }
        decode_all(&bytes.clone().into());
        Bytes::from(bytes)
    };
    for _ in 0..2_000 {
        let exchange = || {
            let (mut snapshot, mut answer) = (w.shards.snapshot(LEFT)?, None);
            while let Some(question) = snapshot.question(answer)? {
                answer = Some(spoil(f.shards.answer_sender(spoil(question), true)?));
            }
            Ok::<_, SnapshotError>(chunks(snapshot, 1_000))
        };
        errors += usize::from(exchange().is_err());
    }
    assert!((1..2_000).contains(&errors), "{errors}");
}

proptest! {
    #[test]
    fn garbage_is_an_error_or_a_message(bytes in prop::collection::vec(prop_oneof![0..3u8, any::<u8>()], 0..40)) {
        decode_all(&[&[1][..], &bytes[..]].concat().into());
        decode_all(&bytes.into());
    }
}
