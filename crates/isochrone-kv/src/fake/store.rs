//! The fake's implementation of [`KvStore`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId, Value};

use super::FakeStore;
use super::txn::FakeTxn;
use crate::buffer::range_of;
use crate::{
    Backfill, BoxFuture, Error, Gateway, KvStore, KvTxn, LockMode, LockRow, NodeInfo, ReplicaInfo, RowWait,
    ShardInfo, Snapshot, TempSpace, Told, TxnInfo, TxnOptions, WalRow, counter_bytes, counter_value,
};

impl KvStore for FakeStore {
    fn has_version(&self, since: u32) -> bool {
        since <= isochrone_base::version::OLDEST
            || !self.shared.upgrading.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn begin(&self, options: TxnOptions) -> Box<dyn KvTxn> {
        let mut state = self.shared.lock();
        state.next_txn += 1;
        let id = TxnId(state.next_txn);
        let now = state.tick();
        let read_ts = match options.snapshot {
            Snapshot::At(ts) => ts,
            Snapshot::Now | Snapshot::Settled => now,
        };
        let options = TxnOptions { read_only: options.refuses_writes(), ..options };
        state.active.insert(id, read_ts);
        Box::new(FakeTxn::new(self.shared.clone(), id, options, read_ts))
    }

    fn now(&self) -> Timestamp {
        self.shared.lock().tick()
    }

    fn readable_here(&self, _ranges: &[KeyRange]) -> Option<Timestamp> {
        let state = self.shared.lock();
        Some(state.here_until.unwrap_or(state.clock))
    }

    fn bulk_write<'a>(&'a self, rows: Vec<(Key, Value)>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            let ts = state.tick();
            state.write(rows.into_iter().map(|(k, v)| (k, Some(v))).collect(), ts, None);
            Ok(())
        })
    }

    fn backfill(&self, mut rows: Vec<(Key, Value)>, backfill: Backfill) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            rows.retain(|(key, _)| state.newest(key) <= backfill.since);
            let ts = state.tick();
            if ts > backfill.max_ts {
                return Err(Error::Serialization("the backfill has come too late".into()));
            }
            state.write(rows.into_iter().map(|(k, v)| (k, Some(v))).collect(), ts, None);
            Ok(())
        })
    }

    fn clear_range<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.shared.lock().rows.retain(|k, _| !range.contains(k));
            Ok(())
        })
    }

    fn add_counter<'a>(&'a self, key: Key, n: u64) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let mut state = self.shared.lock();
            let before = counter_value(state.get(&key, Timestamp::MAX).as_ref())?;
            let after =
                before.checked_add(n).ok_or_else(|| Error::TooLarge("counter is exhausted".to_string()))?;
            let ts = state.tick();
            state.write(BTreeMap::from([(key, Some(counter_bytes(after)))]), ts, None);
            Ok(before)
        })
    }

    fn split_at<'a>(&'a self, keys: Vec<Key>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.shared.lock().splits.extend(keys);
            Ok(())
        })
    }

    fn shards<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, Error>> {
        Box::pin(async move {
            let replicas = self.members();
            let state = self.shared.lock();
            let starts: Vec<&Key> = state.splits.iter().collect();
            let ends = starts.iter().skip(1).map(|k| (*k).clone()).chain([Key::new()]);
            let all = starts.iter().zip(ends).enumerate().map(|(i, (start, end))| {
                let range = KeyRange { start: (*start).clone(), end };
                let bytes = range_of(&state.rows, &range)
                    .map(|(k, v)| {
                        v.iter().map(|(_, v)| k.len() + v.as_ref().map_or(0, Bytes::len)).sum::<usize>()
                    })
                    .sum::<usize>() as u64;
                let shard = ShardId(i as u64 + 1);
                ShardInfo {
                    shard,
                    range,
                    leader: Some(state.leader(shard)),
                    replicas: replicas.clone(),
                    first_index: 1,
                    last_index: state.wal_next - 1,
                    bytes,
                }
            });
            Ok(all.filter(|s| s.range.overlaps(&range)).collect())
        })
    }

    fn wal<'a>(&'a self, max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, Error>> {
        Box::pin(async move {
            let state = self.shared.lock();
            Ok(state.wal.iter().skip(state.wal.len().saturating_sub(max)).cloned().collect())
        })
    }

    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, Error>> {
        Box::pin(async move {
            let state = self.shared.lock();
            let row = |key: &Key, txn: &TxnId, mode: &LockMode, waiting_since| LockRow {
                node: NodeId(1),
                shard: Some(ShardId(1)),
                key: key.clone(),
                txn: *txn,
                gateway: self.node,
                mode: *mode,
                waiting_since,
            };
            let held = state.locks.iter().flat_map(|(k, all)| all.iter().map(|(t, m)| row(k, t, m, None)));
            let waits = state.waits.iter().map(|(t, (k, m))| row(k, t, m, Some(state.clock)));
            Ok(held.chain(waits).collect())
        })
    }

    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, Error>> {
        Box::pin(async move {
            let state = self.shared.lock();
            let info = |(txn, started): (&TxnId, &Timestamp)| TxnInfo {
                txn: *txn,
                state: "active",
                pieces: 0,
                anchor: None,
                started: Some(*started),
            };
            Ok(state.active.iter().map(info).collect())
        })
    }

    fn node(&self) -> NodeId {
        self.node
    }

    fn schema_lease(&self) -> Timestamp {
        let mut nodes = self.shared.nodes();
        let Some(member) = nodes.get_mut(&self.node) else { return Timestamp::MAX };
        if !member.cut_off && !member.revoked {
            member.lease = self.shared.lease_from_now();
        }
        member.lease
    }

    fn temp_space(&self) -> Option<&Arc<TempSpace>> {
        self.shared.temp.as_ref()
    }

    fn time_may_be_behind(&self) -> bool {
        self.shared.nodes().get(&self.node).is_some_and(|member| member.time_may_be_behind)
    }

    fn lease_epoch(&self) -> u64 {
        // As `nodes` shows it.
        self.shared.nodes().get(&self.node).map_or(0, |m| m.epoch + 1)
    }

    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, Error>> {
        Box::pin(async move {
            let shards = self.shards(KeyRange::all()).await?;
            let of_shard = |s: ShardInfo| {
                let role = move |n: NodeId| if s.leader == Some(n) { "leader" } else { "follower" };
                s.replicas.clone().into_iter().map(move |node| ReplicaInfo {
                    shard: s.shard,
                    node,
                    role: role(node),
                    applied: s.last_index,
                    lag: 0,
                    last_index: s.last_index,
                })
            };
            Ok(shards.into_iter().flat_map(of_shard).collect())
        })
    }

    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, Error>> {
        Box::pin(async move {
            let shards = self.shards(KeyRange::all()).await?;
            let members = self.members();
            let mut nodes = self.shared.nodes();
            // A lease that somebody may take for ended is not prolonged any more.
            for member in nodes.values_mut() {
                if member.cut_off && !member.revoked && self.shared.lock().tick() > member.lease {
                    (member.revoked, member.epoch) = (true, member.epoch + 1);
                }
            }
            let info = |node: NodeId| {
                let member = nodes.get(&node);
                NodeInfo {
                    node,
                    address: format!("node{node}:26257"),
                    sql_address: format!("node{node}:5432"),
                    live: member.is_none_or(|m| !m.revoked),
                    epoch: member.map_or(1, |m| m.epoch + 1),
                    expires: member.map(|m| m.lease),
                    lease_before: false,
                    leaders: shards.iter().filter(|s| s.leader == Some(node)).count() as u32,
                    replicas: shards.len() as u32,
                    draining: false,
                    uptime: Some(Duration::from_secs(1)),
                }
            };
            Ok(members.into_iter().map(info).collect())
        })
    }

    fn transfer_leader<'a>(&'a self, shard: ShardId, to: NodeId) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !self.shared.nodes().contains_key(&to) {
                return Err(Error::Unavailable(format!("node {to} has no replica of shard {shard}")));
            }
            self.shared.lock().leaders.insert(shard, to);
            Ok(())
        })
    }

    fn tell_gateways<'a>(&'a self, message: Bytes, wait_max: Duration) -> BoxFuture<'a, Result<Told, Error>> {
        Box::pin(async move {
            let others: Vec<NodeId> = {
                let mut nodes = self.shared.nodes();
                if let Some(me) = nodes.get_mut(&self.node)
                    && (me.cut_off || me.failing_tells > 0)
                {
                    me.failing_tells = me.failing_tells.saturating_sub(1);
                    return Err(Error::Unavailable("the other nodes cannot be reached".to_string()));
                }
                nodes.keys().copied().filter(|n| *n != self.node).collect()
            };
            let all = others.into_iter().map(|to| self.tell(to, message.clone(), wait_max));
            join_all(all).await.into_iter().flatten().collect()
        })
    }

    fn row_waits(&self, txns: BTreeMap<TxnId, NodeId>) -> BoxFuture<'_, Vec<RowWait>> {
        let state = self.shared.lock();
        let waits =
            state.waits.iter().filter(|(txn, _)| txns.contains_key(txn)).map(|(txn, (key, mode))| RowWait {
                txn: *txn,
                key: key.clone(),
                ticket: 0,
                blockers: state.blockers(*txn, key, *mode).collect(),
            });
        Box::pin(std::future::ready(waits.collect()))
    }

    fn ask_gateway(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let silent = || Error::Unavailable(format!("node {node} does not answer"));
            let is_cut_off = |node| self.shared.nodes().get(&node).is_none_or(|member| member.cut_off);
            if is_cut_off(self.node) || is_cut_off(node) {
                return Err(silent());
            }
            let (_, answer) = self.tell(node, message, wait_max).await.ok_or_else(silent)??;
            answer.map_err(Error::Unavailable)
        })
    }

    fn set_gateway(&self, handler: Arc<dyn Gateway>) {
        if let Some(member) = self.shared.nodes().get_mut(&self.node) {
            member.gateway = Some(handler);
        }
    }
}
