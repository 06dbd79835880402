//! Reads that skip dead spans answer as plain reads do, and step over few deletions.

use isochrone_base::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::mvcc::{self, ChangeScan, CopiedRows, Position, Skipping};
use crate::{MemEngine, Reader, Snapshot, WriteBatch};

struct Table {
    spans: Arc<DeadSpans>,
    now: u64,
}

fn key(n: u32) -> Key {
    n.to_be_bytes().into()
}

impl Table {
    fn new(limits: DeadSpanLimits) -> Table {
        Table { spans: DeadSpans::new(Arc::new(MemEngine::new()), limits), now: 0 }
    }

    fn write(&mut self, keys: impl IntoIterator<Item = Key>, alive: bool) {
        self.now += 1;
        let (keys, mut batch) = (BTreeSet::from_iter(keys), WriteBatch::new());
        for key in &keys {
            let value = alive.then_some(&b"job"[..]);
            mvcc::put_version(&mut batch, &*self.spans.engine, key, Timestamp(self.now), value).unwrap();
        }
        self.spans.engine.write(batch).unwrap();
        self.spans.cut(keys.iter().map(Vec::as_slice));
    }

    fn view(&self, age: u64) -> (Arc<Skipping>, Timestamp) {
        let ts = Timestamp(self.now.saturating_sub(age));
        (Arc::new(Skipping::new(&self.spans, ts, None)), ts)
    }

    /// The keys of the first rows, and the deletions that were stepped over to find them.
    fn first(&self, range: &KeyRange, reverse: bool, age: u64, rows: usize) -> (Vec<Bytes>, usize) {
        let (view, ts) = self.view(age);
        let scan = mvcc::scan_at(&(view.clone() as _), range, ts, reverse);
        let keys = scan.take(rows).map(|row| row.unwrap().key).collect();
        (keys, view.stepped_over())
    }

    fn compare(&self, range: &KeyRange, reverse: bool, age: u64, rows: usize) {
        let ((view, ts), plain) = (self.view(age), self.spans.engine.snapshot());
        let scan = |snapshot: Arc<dyn Snapshot>| {
            let mut scan = mvcc::scan_at(&snapshot, range, ts, reverse);
            (Vec::from_iter(scan.by_ref().take(rows).map(Result::unwrap)), scan.newest_seen())
        };
        let ((found, newest), (expected, plain_newest)) = (scan(view.clone()), scan(plain.clone()));
        assert_eq!(found, expected);
        assert!((plain_newest..=plain_newest.max(ts)).contains(&newest.max(view.newest_skipped())));
        if reverse {
            // The forward reads below would learn what the reverse scan has left.
            return;
        }
        let copy = |snapshot: &dyn Snapshot| {
            CopiedRows::read(snapshot, range, ts, isochrone_base::row::ColumnSet::ALL).unwrap()
        };
        assert!(copy(&*view).iter().eq(copy(&*plain).iter()));
        let changes = |reader: &dyn Reader| {
            let interval = Position::at(ts.next())..Position::at(Timestamp(self.now + 1));
            let mut scan = ChangeScan::new(reader, &interval, (&[], Timestamp::MIN));
            scan.only_deletions = rows.is_multiple_of(2);
            scan.range(range).unwrap();
            (scan.changes, mvcc::changed_between(reader, range, ts, Timestamp(ts.0 + 2)).unwrap())
        };
        assert_eq!(changes(&*view), changes(&*plain));
    }
}

/// Short keys, so that many are the immediate successors of others.
fn any_key() -> impl Strategy<Value = Key> {
    vec(0..3u8, 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(48), ..ProptestConfig::default() })]

    /// The three steps of learning are spread among writes and other reads, as another thread's would be.
    #[test]
    fn dd3_reads_answer_as_without_spans(
        probe_keys in 1..3usize,
        steps in vec((0..20u8, vec(any_key(), 2..6), 0..12u64, 1..20usize), 1..200),
    ) {
        let limits = DeadSpanLimits { probe_keys, ..DeadSpanLimits::TINY };
        let (mut table, mut watched, mut surveyed) = (Table::new(limits), None, None);
        let spans = table.spans.clone();
        for (kind, keys, age, rows) in steps {
            let range = KeyRange::new(keys[0].clone(), keys[1].clone());
            match kind {
                0..2 => table.write(keys, true),
                2..7 => table.write(keys, false),
                7..10 => table.compare(&KeyRange::all(), kind != 7, age, rows),
                10..14 => table.compare(&range, kind < 12, age, rows),
                14 if age == 0 => {
                    let unreported = DeadSpans::new(spans.engine.clone(), limits);
                    Table { spans: unreported, now: table.now }.write(keys, true);
                    table.now += 1;
                    spans.clear();
                }
                14 => {
                    let (all, threshold) = (KeyRange::all(), Timestamp(table.now.saturating_sub(12)));
                    let pass = mvcc::gc(&*spans.engine, &all, threshold, Default::default(), None);
                    spans.engine.write(pass.unwrap().batch).unwrap();
                }
                _ => match (watched.take(), surveyed.take()) {
                    (_, Some((range, survey))) => spans.publish(&range, survey),
                    (Some((range, (gaps, ts))), _) => surveyed = Some((range, spans.survey(gaps, ts))),
                    _ => {
                        let range = Space::Data.range(&range);
                        watched = spans.watch(&range).map(|gaps| (range, gaps));
                    }
                },
            }
            prop_assert!(spans.memory_usage().1 <= limits.spans_bytes_max + limits.recent_bytes_max);
        }
    }
}

const DONE: u32 = 20_000;

/// Works through a queue with many finished jobs. Returns the most deletions that one scan stepped over.
fn most_steps(place: fn(u32) -> u32, reverse: bool, stuck: u32, age: u64) -> usize {
    let (mut table, all, mut most) = (Table::new(DeadSpanLimits::default()), KeyRange::all(), 0);
    table.write((0..DONE).map(place).map(key), false);
    table.write((1..=stuck).map(|n| key(place(n * 3_000))), true);
    table.now += age;
    assert_eq!(table.first(&all, reverse, 0, usize::MAX).1, (DONE - stuck) as usize);
    for job in (DONE..DONE + 3_000).map(place).map(key) {
        table.write([job.clone()], true);
        let (found, steps) = table.first(&all, reverse, 0, stuck as usize + 1);
        assert!(found.contains(&job.clone().into()));
        most = most.max(steps).max(table.first(&all, reverse, age, usize::MAX).1);
        table.write([job], false);
    }
    most
}

#[test]
fn a_job_costs_a_few_steps_however_many_were_done() {
    let in_order: fn(u32) -> u32 = |n| n;
    let by_priority = |n| (n % 3) << 24 | n;
    let scattered = |n: u32| n.wrapping_mul(0x9e37_79b9);
    for (shape, place) in [in_order, by_priority, scattered].into_iter().enumerate() {
        for reverse in [false, true] {
            for (stuck, age, steps_max) in [(0, 0, 160), (3, 0, 350), (0, 10, 350)] {
                let steps = most_steps(place, reverse, stuck, age);
                assert!(steps <= steps_max, "{steps} steps for {:?}", (shape, reverse, stuck, age));
            }
        }
    }
}

#[test]
fn the_queues_of_one_index_have_a_span_each() {
    let mut table = Table::new(DeadSpanLimits::default());
    table.write((0..200).flat_map(|queue| (0..256).map(move |n| key(queue << 24 | n))), false);
    for steps in [256, 0] {
        for queue in 0..200 {
            assert_eq!(table.first(&KeyRange::prefix(&[queue]), false, 0, 1).1, steps);
        }
    }
}

#[test]
fn a_report_of_very_many_deletions_is_learned_in_parts() {
    let (mut table, keys) = (Table::new(DeadSpanLimits::default()), 2 * LEARN_KEYS_MAX as u32 + 500);
    table.write((0..keys).map(key), false);
    (0..2).for_each(|_| table.spans.learn(&Space::Data.range(&KeyRange::all())));
    assert_eq!(table.first(&KeyRange::all(), false, 0, 1), (Vec::new(), 500));
}

#[test]
fn an_old_snapshot_still_skips_old_spans() {
    let limits = DeadSpanLimits { span_keys_max: 1_024, recent_bytes_max: 0, ..DeadSpanLimits::default() };
    let mut table = Table::new(limits);
    for batch in 0..8 {
        table.write((0..1_024).map(|n| key(batch * 1_024 + n)), false);
        assert_eq!(table.first(&KeyRange::all(), false, 0, 1).1, 1_024);
    }
    assert_eq!(table.first(&KeyRange::all(), false, 2, 1).1, 2_048);
}
