//! The row versions, locks and log that all nodes of a fake store share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId, Value, keyspace};
use isochrone_env::Clock;

use crate::buffer::{range_of, rest_after};
use crate::{Columns, LockMode, Page, ScanOptions, WalRow};

/// Log rows the fake keeps; the oldest go first.
const WAL_ROWS_MAX: usize = 10_000;

pub(super) struct State {
    pub wall: Option<Arc<dyn Clock>>,
    pub clock: Timestamp,
    /// See [`FakeStore::keep_here_until`].
    pub here_until: Option<Timestamp>,
    pub leaders: BTreeMap<ShardId, NodeId>,
    pub next_txn: u128,
    pub rows: BTreeMap<Key, Vec<(Timestamp, Option<Value>)>>,
    pub locks: BTreeMap<Key, BTreeMap<TxnId, LockMode>>,
    pub waits: BTreeMap<TxnId, (Key, LockMode)>,
    pub active: BTreeMap<TxnId, Timestamp>,
    pub splits: BTreeSet<Key>,
    pub wal: VecDeque<WalRow>,
    pub wal_next: u64,
}

impl Default for State {
    fn default() -> State {
        State {
            wall: None,
            here_until: None,
            leaders: BTreeMap::new(),
            clock: Timestamp::from_micros(1_700_000_000_000_000),
            next_txn: 0,
            rows: BTreeMap::new(),
            locks: BTreeMap::new(),
            waits: BTreeMap::new(),
            active: BTreeMap::new(),
            splits: BTreeSet::from([Key::new(), keyspace::first_user_key()]),
            wal: VecDeque::new(),
            wal_next: 1,
        }
    }
}

impl State {
    pub fn tick(&mut self) -> Timestamp {
        let wall = self.wall.as_ref().map_or(Timestamp::MIN, |c| Timestamp::from_micros(c.wall().now_us));
        self.clock = self.clock.plus_micros(1).max(wall);
        self.clock
    }

    pub fn get(&self, key: &[u8], ts: Timestamp) -> Option<Value> {
        let versions = self.rows.get(key)?;
        versions.iter().rev().find(|(at, _)| *at <= ts).and_then(|(_, v)| v.clone())
    }

    pub fn newest(&self, key: &[u8]) -> Timestamp {
        self.rows.get(key).and_then(|v| v.last()).map_or(Timestamp::MIN, |(at, _)| *at)
    }

    pub fn changed(&self, range: &KeyRange, seen: Timestamp) -> bool {
        range_of(&self.rows, range).any(|(_, v)| v.last().is_some_and(|(at, _)| *at > seen))
    }

    /// R45: has a row of the range come or gone, or got other values in these columns?
    pub fn columns_changed(&self, range: &KeyRange, seen: Timestamp, columns: Columns) -> bool {
        range_of(&self.rows, range).any(|(key, versions)| match versions.last() {
            Some((at, new)) if *at > seen => match (self.get(key, seen), new) {
                (Some(old), Some(new)) => !columns.are_equal(&old, new),
                (old, new) => old != *new,
            },
            _ => false,
        })
    }

    pub fn scan(&self, range: &KeyRange, ts: Timestamp, options: ScanOptions) -> Page {
        let rows_max = options.rows_max.max(1);
        let all = range_of(&self.rows, range);
        let mut rows = Vec::new();
        let mut take = |key: &Key| {
            if let Some(value) = self.get(key, ts) {
                rows.push((Bytes::copy_from_slice(key), value));
            }
            rows.len() <= rows_max
        };
        if options.reverse {
            let _ = all.rev().all(|(k, _)| take(k));
        } else {
            let _ = { all }.all(|(k, _)| take(k));
        }
        if rows.len() <= rows_max {
            return Page { rows, rest: None };
        }
        rows.truncate(rows_max);
        let rest = rows.last().and_then(|(last, _)| rest_after(range, last, options.reverse));
        Page { rows, rest }
    }

    pub fn write(&mut self, writes: BTreeMap<Key, Option<Value>>, ts: Timestamp, txn: Option<TxnId>) {
        let keys = writes.len() as u32;
        let mut bytes = 0;
        for (key, value) in writes {
            bytes += (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
            self.rows.entry(key).or_default().push((ts, value));
        }
        if self.wal.len() == WAL_ROWS_MAX {
            self.wal.pop_front();
        }
        self.wal.push_back(WalRow {
            node: NodeId(1),
            shard: ShardId(1),
            log_index: self.wal_next,
            term: 1,
            file: "00000001.log".to_string(),
            offset: self.wal_next * 512,
            kind: "commit1",
            txn,
            commit_ts: Some(ts),
            keys,
            bytes,
        });
        self.wal_next += 1;
    }

    pub fn leader(&self, shard: ShardId) -> NodeId {
        self.leaders.get(&shard).copied().unwrap_or(NodeId(1))
    }

    /// The transactions whose locks on a key conflict with this request.
    pub fn blockers(&self, txn: TxnId, key: &[u8], mode: LockMode) -> impl Iterator<Item = TxnId> {
        let holders = self.locks.get(key).into_iter().flatten();
        holders.filter(move |(t, m)| **t != txn && m.blocks(mode)).map(|(t, _)| *t)
    }

    /// Would `txn` waiting for `key` close a cycle?
    pub fn deadlocks(&self, txn: TxnId, key: &[u8], mode: LockMode) -> bool {
        let mut seen = BTreeSet::new();
        let mut todo: Vec<TxnId> = self.blockers(txn, key, mode).collect();
        while let Some(t) = todo.pop() {
            if t == txn {
                return true;
            }
            if seen.insert(t)
                && let Some((key, mode)) = self.waits.get(&t)
            {
                todo.extend(self.blockers(t, key, *mode));
            }
        }
        false
    }
}
