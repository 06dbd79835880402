//! The background work of a node for the partitions that it leads: inboxes, retention, compaction and timeouts.
//!
//! Commits and new leaders say which inboxes to read. The rest is decided from the rows of this node, so an idle
//! shard is not woken until something is due in it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::Key;
use isochrone_env::Timer;
use isochrone_kv::BoxFuture;
use isochrone_kv::sequence::{Rows, Wakeups};
use isochrone_kv::topic_config::Config;

use crate::error::Result;
use crate::log::{Log, Request, entries, millis, open_transactions, search};
use crate::service::Topics;
use crate::topic::Topic;

/// Between two readings of a busy inbox. Each pushes the commits under way there, and costs a log entry.
/// All inboxes are read at the same tick, so that their entries share a sync.
const DRAIN_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Inboxes that are read at a time.
const DRAINS_MAX: usize = 64;
/// Between two looks at the open partitions.
const SWEEP_EVERY: Duration = Duration::from_secs(2);
/// So many of those make one look at all partitions.
const FULL_SWEEP_ROUNDS: u32 = 15;
/// Partitions whose retention is applied at a time.
const SWEEPS_MAX: usize = 16;

/// Gives the topics of all databases: the same list for as long as none changes. `None`: it cannot be known now.
pub type Directory = Box<dyn Fn() -> BoxFuture<'static, Option<Arc<[Arc<Topic>]>>> + Send + Sync>;

impl Topics {
    /// It does not keep the topics alive, and ends with them.
    pub fn background_tasks(self: &Arc<Topics>, directory: Directory) -> BoxFuture<'static, ()> {
        let (topics, wakeups, timer) =
            (Arc::downgrade(self), self.sequences().wakeups(), self.env.timer.clone());
        Box::pin(async move {
            let compactions = isochrone_kv::sequence::Pending::default();
            let mut sweeper = Sweeper { wakeups: &wakeups, compactions: &compactions, known: Arc::default() };
            tokio::select! {
                biased;
                () = drain_inboxes(&topics, &wakeups, &*timer) => {}
                () = follow_leaders(&wakeups, &directory, &*timer) => {}
                () = sweeper.run(&topics, &directory, &*timer) => {}
                () = compact(&topics, &compactions, &directory) => {}
            }
        })
    }
}

async fn drain_inboxes(topics: &Weak<Topics>, wakeups: &Wakeups, timer: &dyn Timer) {
    let drain = |key: Key| async move {
        let partition = topics.upgrade().map(|topics| topics.partition_at(&key));
        let task =
            tokio::spawn(
                async move { partition.as_ref()?.drain(partition.as_ref()?.store.now()).await.err() },
            );
        let error = task.await.ok().flatten();
        error.iter().for_each(|error| tracing::debug!(%error, "an inbox will be read again"));
        if error.is_some() { timer.sleep(RETRY_PAUSE) } else { timer.tick(DRAIN_PAUSE) }.await;
        (key, error.is_some())
    };
    // A key that is wanted while it runs waits in `again`, and else in the queue.
    let (mut queue, mut listed, mut again) = (VecDeque::new(), BTreeSet::new(), BTreeSet::new());
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < DRAINS_MAX
            && let Some(key) = queue.pop_front()
        {
            again.remove(&key);
            running.push(drain(key));
        }
        tokio::select! {
            biased;
            Some((key, has_failed)) = running.next() => match again.remove(&key) || has_failed {
                true => queue.push_back(key),
                false => drop(listed.remove(&key)),
            },
            keys = wakeups.inboxes.take() => for key in keys {
                match listed.insert(key.clone()) {
                    true => queue.push_back(key),
                    false => drop(again.insert(key)),
                }
            },
        }
    }
}

/// The last leader may have left rows in the inboxes.
async fn follow_leaders(wakeups: &Wakeups, directory: &Directory, timer: &dyn Timer) {
    loop {
        let ranges = wakeups.served.take().await;
        let Some(all) = directory().await else {
            ranges.into_iter().for_each(|range| wakeups.served.add(range));
            timer.sleep(RETRY_PAUSE).await;
            continue;
        };
        let keys = all.iter().flat_map(|topic| topic.keys());
        keys.filter(|key| ranges.iter().any(|range| range.contains(key)))
            .for_each(|key| wakeups.inboxes.add(key));
    }
}

/// One partition at a time, because each round holds many keys in memory.
async fn compact(
    topics: &Weak<Topics>,
    due: &isochrone_kv::sequence::Pending<(u32, Key)>,
    directory: &Directory,
) {
    loop {
        for (id, key) in due.take().await {
            let (Some(all), Some(topics)) = (directory().await, topics.upgrade()) else { continue };
            let Some(topic) = all.iter().find(|topic| topic.id == id) else { continue };
            if let Err(error) = topics.partition_at(&key).compact(&topic.config).await {
                tracing::debug!(%error, topic = topic.name, "a compaction will be repeated");
            }
        }
    }
}

struct Sweeper<'a> {
    wakeups: &'a Wakeups,
    compactions: &'a isochrone_kv::sequence::Pending<(u32, Key)>,
    known: Arc<[Arc<Topic>]>,
}

impl Sweeper<'_> {
    async fn run(&mut self, topics: &Weak<Topics>, directory: &Directory, timer: &dyn Timer) {
        for round in (0..FULL_SWEEP_ROUNDS).cycle() {
            timer.sleep(SWEEP_EVERY).await;
            let all = directory().await;
            let Some(topics) = topics.upgrade() else { return };
            if let Some(all) = all {
                topics.close_idle(&all);
                self.sweep(&topics, all, round == 0).await;
            }
        }
    }

    async fn sweep(&mut self, topics: &Topics, all: Arc<[Arc<Topic>]>, is_full: bool) {
        let has_changed = !Arc::ptr_eq(&all, &self.known);
        if has_changed {
            // A restore, or the transaction that made a partition, may have left rows for it.
            let known = BTreeSet::from_iter(self.known.iter().map(|topic| (topic.id, topic.partitions)));
            let new = all.iter().filter(|topic| !known.contains(&(topic.id, topic.partitions)));
            new.flat_map(|topic| topic.keys())
                .filter(|key| topics.leads(key))
                .for_each(|key| self.wakeups.inboxes.add(key));
            self.known = all.clone();
        }
        let mut running = FuturesUnordered::new();
        for topic in all.iter() {
            for key in topic.keys() {
                if (is_full || has_changed || topics.is_open(&key)) && topics.leads(&key) {
                    running.push(self.maintain(topics, topic, key));
                }
                if running.len() == SWEEPS_MAX {
                    running.next().await;
                    tokio::task::coop::consume_budget().await;
                }
            }
        }
        running.count().await;
    }

    async fn maintain(&self, topics: &Topics, topic: &Topic, key: Key) {
        if let Err(error) = self.do_what_is_due(topics, topic, key).await {
            tracing::debug!(%error, topic = topic.name, "the upkeep of a partition will be repeated");
        }
    }

    async fn do_what_is_due(&self, topics: &Topics, topic: &Topic, key: Key) -> Result<()> {
        let Some(rows) = topics.sequences().rows(&key) else { return Ok(()) };
        let (log, now_ms) = (Log::of(&*rows)?, millis(topics.store.now()));
        let is_due = |at: Option<i64>| at.is_some_and(|at| at <= now_ms);
        let start = retained_from(&*rows, &log, &topic.config, now_ms)?;
        let open = if is_due(log.deadline_ms) { open_transactions(&*rows)? } else { Vec::new() };
        if crate::compaction::due(&*rows, &log, &topic.config, now_ms)?.is_some() {
            self.compactions.add((topic.id, key.clone()));
        }
        drop(rows);
        if start > log.start {
            let partition = topics.partition_at(&key);
            while partition.write(Request::Trim { to: start }).await?.start < start {}
        }
        if is_due(log.producers_due_ms) {
            topics.partition_at(&key).write(Request::Expire {}).await?;
        }
        for transaction in open.into_iter().filter(|open| is_due(Some(open.deadline_ms))) {
            topics.abort_if_expired(transaction.name.0, &transaction.name.1).await?;
        }
        Ok(())
    }
}

/// The offset from which retention keeps a log. It keeps whole batches. A batch expires when both its records
/// and its append are old, so a backfill stays as long as any other records.
pub(crate) fn retained_from(rows: &dyn Rows, log: &Log, config: &Config, now_ms: i64) -> Result<i64> {
    let mut start = log.start;
    if let Some(excess @ 1..) = config.retention_bytes.and_then(|limit| log.bytes.checked_sub(limit))
        && let Some(first) = entries(rows, start).next().transpose()?
    {
        let kept =
            search(rows, log, start, |entry| entry.position + entry.bytes() > first.position + excess)?;
        start = kept.map_or(log.end, |entry| entry.batch.base_offset().max(start));
    }
    if let Some(oldest) = config.retention_ms.map(|retention| now_ms.saturating_sub(retention)) {
        let kept =
            search(rows, log, start, |entry| entry.highest_timestamp.max(millis(entry.appended)) >= oldest)?;
        start = kept.map_or(log.end, |entry| entry.batch.base_offset().max(start));
    }
    Ok(start)
}
