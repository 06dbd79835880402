//! A log in place of Raft, which applies each entry as it is proposed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, LogIndex, ShardId, Term};
use isochrone_kv::{BoxFuture, WalRow};
use isochrone_shard::replica::command;
use isochrone_shard::{Applied, ProposeError, Proposer, ShardMeta, Shards};

/// Entries that are kept for [`Log::newest`]; older ones are dropped.
const KEPT_MAX: usize = 256;

type Entries = VecDeque<(ShardId, LogIndex, Term, Bytes)>;

pub(crate) struct Log {
    shards: Arc<Shards>,
    /// Locked while an entry is applied.
    entries: Mutex<Entries>,
}

impl Log {
    pub fn open(shards: Arc<Shards>) -> Arc<Log> {
        let log = Log { shards, entries: Mutex::default() };
        log.shards.list().into_iter().for_each(|meta| log.lead(&mut lock(&log.entries), meta));
        Arc::new(log)
    }

    fn lead(&self, entries: &mut Entries, meta: ShardMeta) {
        let term = meta.applied_term + 1;
        self.shards.lead(meta.shard, term);
        self.shards.lease(meta.shard, term, u64::MAX);
        self.append(entries, meta.shard, term, Bytes::new());
    }

    fn append(&self, entries: &mut Entries, shard: ShardId, term: Term, payload: Bytes) -> LogIndex {
        let index = self.shards.get(shard).expect("no shard is removed").meta().applied + 1;
        if entries.len() == KEPT_MAX {
            entries.pop_front();
        }
        entries.push_back((shard, index, term, payload.clone()));
        for created in self.shards.apply_entries(shard, &[(index, term, payload)]).expect("a valid entry") {
            self.lead(entries, created);
        }
        index
    }

    pub fn newest(&self, max: usize) -> Vec<WalRow> {
        let row = |(shard, log_index, term, payload): (_, _, _, Bytes)| {
            let command::Shown { kind, txn, commit_ts, keys } = command::show(&payload);
            let (node, file, bytes) = (self.shards.node(), String::new(), payload.len() as u64);
            WalRow { node, shard, log_index, term, file, offset: 0, kind, txn, commit_ts, keys, bytes }
        };
        lock(&self.entries).iter().rev().take(max).rev().cloned().map(row).collect()
    }
}

impl Proposer for Log {
    fn propose(
        &self,
        shard: ShardId,
        term: Term,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let index = self.append(&mut lock(&self.entries), shard, term, payload);
        Box::pin(std::future::ready(Ok(Applied { index })))
    }
}
