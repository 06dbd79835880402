//! The machine of a partition on rows in memory, compared with a list of records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Budget;
use isochrone_base::{Bytes, NodeId};
use isochrone_kv::sequence::Scan;
use isochrone_kv::topic_config::Config;
use isochrone_sequencer::{Draft, Machine};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::batch::{Producer, Record};
use crate::compaction::{Round, due};
use crate::error::Code;
use crate::maintenance::retained_from;

const NOW_MS: i64 = 1_800_000_000_000;

#[derive(Clone, Default)]
struct Memory(BTreeMap<Key, Bytes>);

impl Rows for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, range: &KeyRange) -> Scan<'_> {
        let rows = self.0.range(range.start.clone()..range.end.clone());
        Box::new(rows.map(|(key, value)| Ok((key.clone().into(), value.clone()))))
    }
}

fn config(settings: &[(&str, &str)]) -> Config {
    Config::parse(&Vec::from_iter(settings.iter().map(|(name, value)| (name.to_string(), value.to_string()))))
        .unwrap()
}

impl Memory {
    /// With a new machine each time, as after a change of leader.
    fn write(&mut self, request: Request) -> Result<i64, Code> {
        let mut machine = LogMachine::new(
            NodeId(1),
            Arc::new(|| Timestamp::from_micros(NOW_MS as u64 * 1_000)),
            Arc::new(|| false),
        );
        let mut draft = Draft::new(Arc::new(self.clone()));
        machine.start(&mut draft, Duration::ZERO).unwrap();
        let answer = machine.evaluate(&mut draft, request.encode(), Duration::ZERO).unwrap().unwrap();
        machine.finish(&mut draft, Duration::ZERO).unwrap();
        for (key, value) in draft.into_writes() {
            self.0.remove(&key);
            self.0.extend(value.map(|value| (key, value)));
        }
        Answer::decode(answer).unwrap().map(|(offset, _)| offset)
    }

    fn produce(&mut self, batch: Batch) -> Result<i64, Code> {
        self.write(Request::Produce { is_recent: true, batch })
    }

    fn take(&mut self, item: Item) {
        self.write(Request::Import { keys: Vec::new(), items: vec![item] }).unwrap();
    }

    fn log(&self) -> Log {
        Log::of(self).unwrap()
    }

    /// Small ones.
    fn pages(&self, from: i64) -> Vec<Page> {
        let page =
            |offset| read(self, Read { bytes_max: 200, ..Read::page(offset, Isolation::Committed) }).unwrap();
        std::iter::successors(Some(page(from)), |last| last.next_offset().map(page)).collect()
    }

    fn committed(&self) -> Vec<(i64, Record)> {
        let (mut all, mut memory) = (Vec::new(), Budget::unlimited().account());
        for page in self.pages(self.log().start) {
            for entry in page.entries.iter().filter(|entry| page.shows(entry)) {
                all.extend(
                    entry
                        .batch
                        .records(&mut memory)
                        .unwrap()
                        .map(Result::unwrap)
                        .map(|at| (at.offset, at.record)),
                );
            }
        }
        all
    }

    fn compact(&mut self, now_ms: i64) {
        let settings =
            [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
        let (config, log) = (config(&settings), self.log());
        let Some(upto) = due(self, &log, &config, now_ms).unwrap() else { return };
        let mut round = Round::new(upto, &config, now_ms, Budget::unlimited().account());
        self.pages(log.cleaned.max(log.start)).iter().for_each(|page| round.note(page).unwrap());
        for page in self.pages(log.start) {
            self.write(Request::Rewrite { batches: round.rewrite(&page).unwrap() }).unwrap();
        }
        self.write(Request::Cleaned { upto, tombstones_since_ms: round.tombstones_since_ms }).unwrap();
    }
}

fn batch(epoch: i16, sequence: i32) -> Batch {
    Batch::from_producer(&vec![Record::default(); 2], NOW_MS, Producer { id: 9, epoch }, sequence, false)
}

#[test]
fn tp1_a_producer_s_batches_are_stored_once_and_in_order() {
    let mut rows = Memory::default();
    assert_eq!(rows.produce(batch(0, 2)), Err(Code::OUT_OF_ORDER_SEQUENCE));
    (0..6).for_each(|n| assert_eq!(rows.produce(batch(0, 2 * n)), Ok(2 * i64::from(n))));
    rows.write(Request::Trim { to: 12 }).unwrap();
    assert_eq!(rows.produce(batch(0, 2)), Ok(2));
    for (epoch, sequence) in [(0, 0), (0, 14), (1, 12)] {
        assert_eq!(rows.produce(batch(epoch, sequence)), Err(Code::OUT_OF_ORDER_SEQUENCE));
    }
    assert_eq!(rows.produce(batch(1, 0)), Ok(12));
    assert_eq!(rows.produce(batch(0, 12)), Err(Code::INVALID_PRODUCER_EPOCH));
    let unopened = Batch::from_producer(&[Record::default()], NOW_MS, Producer { id: 9, epoch: 1 }, 2, true);
    assert_eq!(rows.produce(unopened), Err(Code::INVALID_TXN_STATE));
}

#[test]
fn an_old_producer_that_was_forgotten_goes_on_with_any_sequence_number() {
    assert_eq!(Memory::default().write(Request::Produce { is_recent: false, batch: batch(0, 40) }), Ok(0));
}

#[test]
fn a_restored_log_starts_again_behind_batches_that_no_backup_has() {
    let (mut rows, producer) = (Memory::default(), Producer { id: 1, epoch: 0 });
    let batch = Batch::from_producer(&[Record::default()], NOW_MS, producer, 0, true);
    rows.take(Item::Restored { committed: Timestamp(1), batch });
    rows.take(Item::RestoredGap { offset: 1 });
    assert_eq!((rows.log().start, rows.log().stable(), rows.log().end), (0, 0, 1));
    rows.take(Item::RestoredGap { offset: 5 });
    rows.take(Item::RestoredStart { offset: 0 });
    assert_eq!((rows.log().start, rows.log().stable(), rows.log().end, rows.log().bytes), (5, 5, 5, 0));
}

#[test]
fn a_backfill_ages_from_its_append() {
    const DAY_MS: i64 = 86_400_000;
    let mut rows = Memory::default();
    for value in [Some(Bytes::new()), None] {
        rows.produce(Batch::of(&[Record::new(Some("key".into()), value)], NOW_MS - 30 * DAY_MS)).unwrap();
    }
    let start = |age_ms| retained_from(&rows, &rows.log(), &config(&[]), NOW_MS + age_ms).unwrap();
    assert_eq!([0, 7 * DAY_MS, 7 * DAY_MS + 1].map(start), [0, 0, 2]);
    let lagging =
        config(&[("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.compaction.lag.ms", "9")]);
    assert_eq!(
        [8, 9].map(|age_ms| due(&rows, &rows.log(), &lagging, NOW_MS + age_ms).unwrap()),
        [None, Some(2)]
    );
    for (age_ms, tombstones) in [(9, 1), (DAY_MS, 1), (DAY_MS + 9, 0)] {
        rows.compact(NOW_MS + age_ms);
        assert_eq!(rows.committed().len(), tombstones);
    }
}

#[test]
fn tp6_each_new_broker_gets_a_higher_epoch_which_a_restore_keeps() {
    let (mut rows, mut leaders) = (Memory::default(), Vec::new());
    // The sequencer runs at node 1.
    for brokers in [vec![], vec![2, 1], vec![1], vec![2, 3], vec![3, 2], vec![2, 1]] {
        rows.write(Request::Lead { brokers }).unwrap();
        rows.produce(Batch::of(&[Record::default()], NOW_MS)).unwrap();
        leaders.push((rows.log().leader.broker, rows.log().leader.epoch));
    }
    let first = 32_774_400;
    assert_eq!(leaders, [(0, 0), (1, first), (1, first), (2, first + 1), (2, first + 1), (1, first + 2)]);
    let mut restored = Memory::default();
    restored.write(Request::Lead { brokers: vec![1] }).unwrap();
    for Entry { committed, batch, .. } in entries(&rows, 0).map(Result::unwrap) {
        restored.take(Item::Restored { committed, batch });
    }
    let epochs = entries(&restored, 0).map(|entry| entry.unwrap().batch.leader_epoch());
    assert!(epochs.eq(leaders.iter().map(|(_, epoch)| *epoch)));
    restored.write(Request::Lead { brokers: vec![1] }).unwrap();
    assert_eq!(restored.log().leader, Leader { epoch: first + 3, broker: 1 });
}

proptest! {
    #[test]
    fn retention_and_lookups_by_time_find_what_a_scan_finds(ages in vec(-50i64..50, 1..40), age_max in -50i64..50, batches_max in 0usize..40) {
        let mut rows = Memory::default();
        ages.iter().for_each(|age| _ = rows.produce(Batch::of(&[Record::default()], NOW_MS - age)).unwrap());
        let (young, bytes) = (ages.iter().position(|age| *age <= age_max), rows.log().bytes as usize / ages.len());
        let page = read(&rows, Read { from: Start::Time { ms: NOW_MS - age_max }, ..Read::page(0, Isolation::Committed) }).unwrap();
        prop_assert_eq!(page.entries.first().map(|entry| entry.batch.base_offset() as usize), young);
        let config = config(&[("retention.ms", "100"), ("retention.bytes", &(batches_max * bytes).to_string())]);
        let start = retained_from(&rows, &rows.log(), &config, NOW_MS + 100 - age_max).unwrap();
        // All were appended at the age 0.
        let young = if age_max >= 0 { Some(0) } else { young };
        prop_assert_eq!(start as usize, young.unwrap_or(ages.len()).max(ages.len().saturating_sub(batches_max)));
        rows.write(Request::Trim { to: start }).unwrap();
        prop_assert_eq!(rows.log().bytes as usize, (ages.len() - start as usize) * bytes);
    }

    #[test]
    fn tp4_readers_compaction_and_restores_agree_on_what_is_committed(steps in vec((0i64..3, 0u8..6, vec((0u8..4, any::<bool>()), 1..4)), 1..40)) {
        let (mut rows, mut expected) = (Memory::default(), BTreeMap::new());
        let (mut open, mut sequences) = (BTreeMap::<i64, Vec<(i64, Record)>>::new(), [0; 3]);
        for (id, action, records) in steps {
            let producer = Producer { id, epoch: 0 };
            if action < 2 {
                let Some(written) = open.remove(&id) else { continue };
                rows.take(Item::End { committed: Timestamp(1), producer, commits: action == 0 });
                expected.extend(written.into_iter().filter(|_| action == 0));
                continue;
            } else if id > 0 && !open.contains_key(&id) {
                rows.take(Item::Begin { transaction: OpenTransaction { producer, name: (1, "t".into()), ..Default::default() } });
            }
            let record = |(key, has_value): (u8, bool)| Record::new(Some(vec![key].into()), has_value.then(Bytes::new));
            let records = Vec::from_iter(records.into_iter().map(record));
            let offset = rows.produce(Batch::from_producer(&records, NOW_MS, producer, sequences[id as usize], id > 0)).unwrap();
            sequences[id as usize] += records.len() as i32;
            if id > 0 { open.entry(id).or_default().extend((offset..).zip(records)) } else { expected.extend((offset..).zip(records)) }
        }
        let mut restored = Memory::default();
        entries(&rows, 0).map(Result::unwrap).for_each(|Entry { committed, batch, .. }| restored.take(Item::Restored { committed, batch }));
        restored.take(Item::RestoredStart { offset: 0 });
        prop_assert_eq!(restored.committed(), Vec::from_iter(expected.clone()));

        expected.split_off(&open.values().map(|written| written[0].0).min().unwrap_or(i64::MAX));
        prop_assert_eq!(rows.committed(), Vec::from_iter(expected.clone()));
        let newest = BTreeMap::from_iter(expected.iter().map(|(offset, record)| (record.key.clone(), *offset)));
        expected.retain(|offset, record| newest[&record.key] == *offset);
        rows.compact(NOW_MS + 10);
        prop_assert_eq!(rows.committed(), Vec::from_iter(expected.clone()));
        expected.retain(|_, record| record.value.is_some());
        rows.compact(NOW_MS + 10 + 86_400_000);
        prop_assert_eq!(rows.committed(), Vec::from_iter(expected));
        let stored: Vec<Entry> = entries(&rows, 0).map(Result::unwrap).collect();
        prop_assert_eq!(stored.last().map_or(0, |last| last.batch.end_offset()), rows.log().end);
        prop_assert_eq!(stored.iter().map(Entry::bytes).sum::<u64>(), rows.log().bytes);
    }

    #[test]
    fn no_request_or_query_panics(kind in 0u8..11, rest: Vec<u8>) {
        let (mut rows, bytes) = (Memory::default(), Bytes::from([&[kind], &rest[..]].concat()));
        rows.produce(batch(0, 0)).unwrap();
        answer_query(&rows, bytes.clone());
        let _ = Request::decode(bytes);
    }
}
