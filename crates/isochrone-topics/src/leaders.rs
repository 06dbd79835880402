//! Which broker serves each partition, and what clients ask about leader epochs (TP6).
//!
//! A node that finds the stored broker outdated asks the sequencer to choose again. Only the sequencer
//! decides, so nodes that disagree about a shard's leader never give one epoch to two brokers.
//!
//! Epoch 0 is that of all leaders before cluster version 4. It is never fenced, and has no end.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::{Key, version};
use isochrone_sequencer::Consistency;

use crate::brokers::Broker;
use crate::error::{Code, Result};
use crate::log::{Isolation, Leader, Log, Read, Request, Start};
use crate::partition::{Partition, STATE};
use crate::service::Topics;
use crate::topic::Topic;

/// Sequencers that one call asks at a time.
const ASKED_MAX: usize = 128;
/// Longest wait for one of them. The call then asks no others at that node.
const WAIT_MAX: Duration = Duration::from_secs(2);

impl Topics {
    /// The leaders of all partitions of these topics, in order. `None`: none of these brokers is known to
    /// serve it at the moment.
    pub async fn leaders(&self, brokers: &[Broker], topics: &[Topic]) -> Vec<Option<Leader>> {
        let (mut leaders, mut running, mut silent) = (Vec::new(), FuturesUnordered::new(), BTreeSet::new());
        for topic in topics {
            for (number, key) in topic.keys().enumerate() {
                // The first is the one that forwards, so that work is spread.
                let mut live = Vec::from_iter(brokers.iter().map(|broker| broker.node));
                live.rotate_left((topic.id as usize + number) % brokers.len().max(1));
                let (at, node) = (leaders.len(), self.sequences().leader(&key));
                if !self.store.has_version(version::LEADER_EPOCHS) {
                    let broker = Leader::default().best_broker(node.map_or(0, |node| node.0), &live);
                    leaders.push(broker.map(|broker| Leader { epoch: 0, broker }));
                    continue;
                }
                let stored =
                    self.sequences().rows(&key).and_then(|rows| Log::of(&*rows).ok()).map(|log| log.leader);
                leaders.push(stored.filter(|stored| live.contains(&stored.broker)));
                if !stored.is_some_and(|stored| self.is_current(&key, stored, &live))
                    && !silent.contains(&node)
                {
                    running.push(async move { (at, node, self.ask_for_leader(key, live).await) });
                }
                if running.len() == ASKED_MAX
                    && let Some((at, node, answer)) = running.next().await
                {
                    leaders[at] = answer.or(leaders[at]);
                    silent.extend(answer.is_none().then_some(node));
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        while let Some((at, _, answer)) = running.next().await {
            leaders[at] = answer.or(leaders[at]);
        }
        leaders
    }

    fn is_current(&self, key: &[u8], stored: Leader, live: &[u32]) -> bool {
        self.sequences().leader(key).and_then(|node| stored.best_broker(node.0, live)) == Some(stored.broker)
    }

    async fn ask_for_leader(&self, key: Key, brokers: Vec<u32>) -> Option<Leader> {
        let partition = self.partition_at(&key);
        let asked = async {
            // A node without a replica has not read it yet.
            let stored = partition.log().await.ok()?.leader;
            if self.is_current(&key, stored, &brokers) {
                return Some(stored);
            }
            partition.write(Request::Lead { brokers }).await.ok().map(|log| log.leader)
        };
        tokio::select! {
            biased;
            leader = asked => leader,
            () = self.env.timer.sleep(WAIT_MAX) => None,
        }
    }
}

/// Reads one batch.
fn first_batch(from: Start) -> Read {
    Read { from, bytes_max: 1, ..Read::page(0, Isolation::Uncommitted) }
}

impl Partition {
    /// Refuses a client that names another leader epoch than the partition has. `seen` may be outdated.
    pub async fn check_epoch(&self, named: i32, seen: Leader) -> Result<()> {
        let present = match named {
            ..=0 => return Ok(()),
            _ if named <= seen.epoch => seen,
            _ => self.read_with(STATE, Consistency::Linearizable).await?.log.leader,
        };
        match named.cmp(&present.epoch) {
            Ordering::Less => Err(Code::FENCED_LEADER_EPOCH.into()),
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(Code::UNKNOWN_LEADER_EPOCH.into()),
        }
    }

    /// The leader epoch of an offset, which at the end of the log is the present one. `None`: it is outside.
    pub async fn epoch_at(&self, offset: i64) -> Result<Option<i32>> {
        let page = match self.fetch(offset, first_batch(Start::Offset { offset })).await {
            Err(error) if error.code() == Some(Code::OFFSET_OUT_OF_RANGE) => return Ok(None),
            page => page?,
        };
        Ok(Some(page.entries.first().map_or(page.log.leader.epoch, |entry| entry.batch.leader_epoch())))
    }

    /// The offset at which a leader epoch ends in this latest state. `None`: it has not begun.
    pub async fn end_of_epoch(&self, epoch: i32, latest: &Log) -> Result<Option<i64>> {
        if !(1..latest.leader.epoch).contains(&epoch) {
            return Ok((epoch <= latest.leader.epoch).then_some(latest.end));
        }
        let page =
            self.read_with(first_batch(Start::AfterEpoch { epoch }), Consistency::Linearizable).await?;
        Ok(Some(
            page.entries.first().map_or(page.log.end, |entry| entry.batch.base_offset().max(page.log.start)),
        ))
    }
}
