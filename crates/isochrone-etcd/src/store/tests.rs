//! The machine over rows in memory, entry by entry. Each entry is followed by a change of leader, if a test asks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Budget;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_kv::sequence::{Rows, Scan};
use isochrone_sequencer::{Draft, Machine};
use proptest::prelude::*;

use super::calls::{self, Command, Import, LeaseRecord};
use super::machine::{Keys, Settings};
use super::queries::{self, ChangesRequest, Query};
use super::view::Allowance;
use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::*;

#[derive(Clone, Default)]
struct Memory(BTreeMap<Key, Bytes>);

impl Rows for Memory {
    fn get(&self, key: &[u8]) -> std::result::Result<Option<Bytes>, isochrone_kv::Error> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, range: &KeyRange) -> Scan<'_> {
        let range = range.clone();
        let rows = self.0.range(range.start.clone()..).take_while(move |(key, _)| range.contains(key));
        Box::new(rows.map(|(key, value)| Ok((key.clone().into(), value.clone()))))
    }
}

struct Bench {
    rows: Arc<Memory>,
    machine: Keys,
    now: Duration,
    largest_entry: usize,
}

impl Bench {
    fn new() -> Bench {
        let settings = Settings { quota: 1 << 30, retention: Duration::ZERO, has_roles: true };
        let machine = Keys::new(Box::new(move || settings), Budget::unlimited());
        let mut bench = Bench { rows: Arc::default(), machine, now: Duration::ZERO, largest_entry: 0 };
        bench.elect();
        bench
    }

    fn entry<T>(&mut self, work: impl FnOnce(&mut Keys, &mut Draft, Duration) -> T) -> T {
        let mut draft = Draft::new(self.rows.clone());
        let result = work(&mut self.machine, &mut draft, self.now);
        self.largest_entry = self.largest_entry.max(draft.bytes());
        let writes = draft.into_writes();
        let rows = &mut Arc::make_mut(&mut self.rows).0;
        for (key, value) in writes {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        result
    }

    fn elect(&mut self) {
        self.entry(|machine, draft, now| machine.start(draft, now).unwrap());
    }

    /// One entry without a request. Returns the answer of unfinished work that has ended, and whether more is due.
    fn step(&mut self) -> (Option<Bytes>, bool) {
        self.entry(|machine, draft, now| {
            let answer = machine.is_unfinished().then(|| machine.resume(draft).unwrap()).flatten();
            (answer, machine.finish(draft, now).unwrap() <= now)
        })
    }

    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / 100 {
            self.now += Duration::from_millis(100);
            while self.step().1 {}
        }
    }

    /// The first entry of a command.
    fn begin(&mut self, command: &impl Command) -> Option<Bytes> {
        self.entry(|machine, draft, now| {
            let answer = machine.evaluate(draft, calls::encode_command(command, &Grants::ROOT), now).unwrap();
            machine.finish(draft, now).map(|_| answer).unwrap()
        })
    }

    fn run<C: Command>(&mut self, command: C) -> Result<C::Response> {
        let answer =
            self.begin(&command).or_else(|| std::iter::repeat_with(|| self.step().0).flatten().next());
        calls::decode_answer(answer.unwrap())
    }

    fn query<Q: Query>(&self, query: Q) -> Result<Q::Response> {
        let memory = Budget::unlimited().account();
        queries::run(&query, &*self.rows, &mut Allowance::new(memory, usize::MAX, usize::MAX))
    }

    fn put(&mut self, key: impl Into<Bytes>, lease: i64) -> Result<PutResponse> {
        self.run(PutRequest { key: key.into(), value: "v".into(), lease, ..PutRequest::default() })
    }

    fn all_at(&self, revision: i64) -> Result<RangeResponse> {
        self.query(RangeRequest { key: NO_END, range_end: NO_END, revision, ..RangeRequest::default() })
    }

    fn changes(&self, from: i64) -> Vec<Event> {
        let request =
            ChangesRequest { range_end: NO_END, from, revision_bytes_max: u64::MAX, ..Default::default() };
        self.query(request).unwrap().events
    }

    fn revision(&self) -> i64 {
        self.query(Empty {}).unwrap().header().revision
    }
}

const NO_END: Bytes = Bytes::from_static(&[0]);

fn delete_all() -> DeleteRangeRequest {
    DeleteRangeRequest { key: NO_END, range_end: NO_END, prev_kv: false }
}

#[test]
fn et1_a_large_deletion_appears_at_once_whoever_finishes_it() {
    for by_lease in [false, true] {
        let mut bench = Bench::new();
        bench.run(LeaseGrantRequest { id: 1, ttl: 5 }).unwrap();
        (0..5_000).for_each(|n| drop(bench.put(format!("{n:0100}"), 1).unwrap()));
        let answer =
            if by_lease { bench.begin(&LeaseRevokeRequest { id: 1 }) } else { bench.begin(&delete_all()) };
        assert_eq!(answer, None);
        while bench.machine.is_unfinished() {
            assert_eq!(
                (bench.revision(), bench.all_at(0).unwrap().count, bench.changes(5_002).len()),
                (5_001, 5_000, 0)
            );
            bench.elect();
            bench.step();
        }
        assert_eq!(
            (bench.revision(), bench.all_at(0).unwrap().count, bench.changes(5_002).len()),
            (5_002, 0, 5_000)
        );
        assert!(bench.largest_entry < 1 << 20, "{}", bench.largest_entry);
        bench.pass(Duration::from_secs(7));
        assert_eq!(bench.query(Empty {}).map(|summary| (summary.keys, summary.leases)), Ok((0, 0)));
    }
}

#[test]
fn a_transaction_that_fails_half_way_leaves_nothing() {
    let mut bench = Bench::new();
    (0..300).for_each(|n| drop(bench.put(format!("{n:016000}"), 0).unwrap()));
    bench.put("k", 0).unwrap();
    let before = bench.rows.0.clone();
    let first = RequestOp::from(Op::Put(&PutRequest { key: vec![0].into(), ..PutRequest::default() }));
    let too_large =
        TxnRequest { success: vec![first, Op::Delete(&delete_all()).into()], ..Default::default() };
    assert_eq!(bench.run(too_large).unwrap_err().code, Code::RESOURCE_EXHAUSTED);
    let deletion = DeleteRangeRequest { key: "k".into(), ..delete_all() };
    let keeps_value = PutRequest { key: "k".into(), ignore_value: true, ..PutRequest::default() };
    let success = vec![Op::Delete(&deletion).into(), Op::Put(&keeps_value).into()];
    assert_eq!(bench.run(TxnRequest { success, ..Default::default() }), Err(Error::KEY_NOT_FOUND));
    assert!(bench.rows.0 == before);
}

#[test]
fn et3_a_lease_outlasts_an_outage_but_not_leaders_that_keep_changing() {
    let mut bench = Bench::new();
    bench.run(LeaseGrantRequest { id: 1, ttl: 10 }).unwrap();
    bench.put("k", 1).unwrap();
    bench.pass(Duration::from_secs(5));
    bench.now += Duration::from_secs(3_600);
    bench.elect();
    bench.pass(Duration::from_secs(5));
    assert_eq!(bench.run(LeaseKeepAliveRequest { id: 1 }).unwrap().ttl, 10);
    let mut terms = 0;
    while bench.all_at(0).unwrap().count == 1 {
        bench.elect();
        bench.pass(Duration::from_secs(4));
        terms += 1;
    }
    assert_eq!(terms, 4, "each term counts for three of its four seconds");
}

#[test]
fn a_restore_shows_nothing_before_its_end_and_is_taken_back_if_it_goes_silent() {
    let mut bench = Bench::new();
    let kv = KeyValue {
        key: "k".into(),
        create_revision: 3,
        mod_revision: 9,
        version: 4,
        value: "v".into(),
        lease: 1,
    };
    let leases = vec![LeaseRecord { id: 1, ttl: 10, remaining_ms: 0 }];
    let begin = |attempt| Import { attempt, begins: true, ..Import::default() };
    let add =
        |attempt| Import { attempt, kvs: vec![kv.clone()], leases: leases.clone(), ..Import::default() };
    bench.run(begin(1)).and_then(|_| bench.run(add(1))).unwrap();
    assert_eq!(
        [bench.all_at(0).unwrap_err().code, bench.put("x", 0).unwrap_err().code],
        [Code::UNAVAILABLE; 2]
    );
    bench.pass(Duration::from_secs(121));
    assert_eq!((bench.all_at(0).unwrap().count, bench.rows.0.len()), (0, 1));

    let end = |attempt| Import { attempt, job: 77, revision: 9, ..Import::default() };
    for step in [begin(2), begin(3), add(3), begin(3), add(3)] {
        bench.run(step).unwrap();
    }
    assert!(bench.run(end(2)).is_err());
    bench.run(end(3)).and_then(|_| bench.run(end(3))).unwrap();
    assert_eq!((bench.all_at(0).unwrap().kvs, bench.revision()), (vec![kv], 1_000_000_009));
    assert_eq!(bench.run(begin(4)).unwrap_err().code, Code::FAILED_PRECONDITION);
    bench.pass(Duration::from_secs(11));
    assert_eq!(bench.all_at(0).unwrap().count, 0);
}

proptest! {
    #[test]
    fn compaction_keeps_all_that_can_be_read_and_nothing_else(
        requests in prop::collection::vec(prop::collection::vec((1u8..5, any::<bool>()), 1..4), 1..30),
        compactions in prop::collection::vec(any::<prop::sample::Index>(), 1..4),
    ) {
        let mut bench = Bench::new();
        // A key may be written several times in one revision.
        let op = |&(key, puts): &(u8, bool)| match (vec![key].into(), puts) {
            (key, true) => Op::Put(&PutRequest { key, value: "v".into(), ..PutRequest::default() }).into(),
            (key, false) => Op::Delete(&DeleteRangeRequest { key, ..delete_all() }).into(),
        };
        for ops in requests {
            bench.run(TxnRequest { success: ops.iter().map(op).collect(), ..TxnRequest::default() }).unwrap();
        }
        let last = bench.revision();
        let readable = |bench: &Bench, from| Vec::from_iter((from..=last).map(|at| (bench.all_at(at), bench.changes(at))));
        for revision in compactions.iter().map(|at| 1 + at.index(last as usize) as i64) {
            let before = readable(&bench, revision);
            if bench.run(CompactionRequest { revision, physical: true }).is_ok() {
                bench.pass(Duration::from_millis(100));
                prop_assert_eq!(readable(&bench, revision), before);
            }
        }
        bench.run(delete_all()).and_then(|_| bench.put("last", 0)).unwrap();
        bench.run(CompactionRequest { revision: bench.revision(), physical: false }).unwrap();
        bench.pass(Duration::from_secs(2));
        prop_assert_eq!((bench.rows.0.len(), bench.query(Empty {}).unwrap().bytes), (3, 2 * 4 + 1 + 64));
    }

    #[test]
    fn garbage_from_other_nodes_and_damaged_rows_never_panic(kind in 0u8..12, bytes: Vec<u8>, row: prop::sample::Index) {
        let mut bench = Bench::new();
        bench.run(LeaseGrantRequest { id: 1, ttl: 5 }).and_then(|_| bench.put("k", 1)).and_then(|_| bench.put("k", 0)).unwrap();
        bench.entry(|machine, draft, now| machine.evaluate(draft, [&[kind, 0], &bytes[..]].concat().into(), now).unwrap());
        let memory = Budget::unlimited().account();
        queries::answer([&[kind], &bytes[..]].concat().into(), &*bench.rows, Allowance::new(memory, 1 << 20, 99));
        let rows = &mut Arc::make_mut(&mut bench.rows).0;
        let at = row.index(rows.len());
        *rows.values_mut().nth(at).unwrap() = bytes[..bytes.len().min(5)].to_vec().into();
        let _ = (bench.all_at(0), bench.all_at(2), bench.query(queries::LeasesRequest {}));
    }
}
