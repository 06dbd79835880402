//! What Kafka's clients and the jobs of change topics do. The network between a client and its node loses
//! requests and answers.

use std::ops::Range;
use std::time::Duration;

use isochrone_kv::KvStore;
use isochrone_topics::batch::{Batch, Producer, Record};
use isochrone_topics::groups::{Identity, Join, Member};
use isochrone_topics::offsets::Offset;
use isochrone_topics::transactions::Session;
use isochrone_topics::{ChangePosition, Code, Error};

use super::{Client, PARTITIONS, PRODUCED, RIVALS, Stop, TRANSACTED};
use crate::time::sleep;
use crate::workload::{RETRY, pause};
use crate::world::Found;

const GROUP: &str = "members";
const TRANSACTION_TIMEOUT_MS: i32 = 3_000;
const SESSION_TIMEOUT_MS: i32 = 1_000;

fn records(writer: u64, numbers: Range<i64>) -> Vec<Record> {
    numbers.map(|number| Record::new(None, Some(format!("{writer} {number}").into()))).collect()
}

/// `None`: it was refused with one of these codes.
fn unless<T>(codes: &[Code], result: Result<T, Error>) -> Result<Option<T>, Stop> {
    match result {
        Err(Error::Refused(code, _)) if codes.contains(&code) => Ok(None),
        result => Ok(Some(result?)),
    }
}

impl Client {
    fn now_ms(&self) -> i64 {
        (self.node.store.now().micros() / 1_000) as i64
    }

    pub(super) fn is_lost(&self) -> bool {
        self.random.below(10) == 0
    }

    /// An idempotent producer with three batches in flight. It sends again from the first that has no answer.
    pub(super) async fn produce(&self) -> Result<(), Stop> {
        let (place, writer) = ((PRODUCED, self.some_partition()), self.told().new_writer());
        let (topic, partition) = (self.topic(PRODUCED).await?, self.partition(place).await?);
        let (producer, mut next) = (self.topics()?.new_producer(), 0);
        while next < 20 {
            let round = async {
                let mut in_flight = Vec::new();
                for first in [next, next + 2, next + 4].into_iter().filter(|_| !self.is_lost()) {
                    let records = records(writer, first..first + 2);
                    let batch = Batch::from_producer(&records, self.now_ms(), producer, first as i32, false);
                    in_flight.push((first, partition.produce(&topic, batch).await?));
                }
                for (first, producing) in in_flight {
                    let appended = unless(&[Code::OUT_OF_ORDER_SEQUENCE], producing.appended().await)?;
                    let Some(appended) = appended.filter(|_| !self.is_lost()) else { continue };
                    (0..2).try_for_each(|n| {
                        self.told().learn(place, appended.offset + n, (writer, first + n))
                    })?;
                    self.acknowledged(appended.offset);
                    next += if first == next { 2 } else { 0 };
                }
                Ok(())
            };
            self.attempt(round).await?;
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// A transactional producer, which some other node may fence. It commits, aborts or goes away.
    pub(super) async fn transact(&self) -> Result<(), Stop> {
        let fenced = [Code::PRODUCER_FENCED, Code::INVALID_PRODUCER_EPOCH, Code::INVALID_TXN_STATE];
        let (topics, caller, topic) = (self.topics()?, self.caller(), self.topic(TRANSACTED).await?);
        let id = format!("producer {}", self.random.below(8));
        let mut producer = topics.init_producer(&caller, &id, TRANSACTION_TIMEOUT_MS, None).await?;
        for _ in 0..self.random.below(4) {
            let (session, writer) =
                (Session { caller: &caller, id: &id, producer }, self.told().new_writer());
            for number in 0..PARTITIONS {
                let Some(()) = unless(&fenced, topics.add_partitions(session, &[(topic.id, number)]).await)?
                else {
                    return Ok(());
                };
                let batch = Batch::from_producer(&records(writer, 0..2), self.now_ms(), producer, 0, true);
                let producing = topics.partition(&topic, number)?.produce(&topic, batch).await?;
                if unless(&fenced, producing.appended().await)?.is_none() || self.random.below(30) == 0 {
                    return Ok(());
                }
                pause(&self.world, &self.random).await;
            }
            let commits = self.random.below(3) > 0;
            self.told().asked.extend(commits.then_some((writer, 2 * PARTITIONS as usize)));
            let next: Option<Producer> =
                unless(&fenced, topics.end_transaction(session, commits, true).await)?;
            let Some(next) = next else { return Ok(()) };
            self.told().committed.extend(commits.then_some(writer));
            self.acknowledged(writer as i64);
            producer = next;
        }
        Ok(())
    }

    /// Appends the next changes as a job does, while the jobs of other nodes still take the topic for theirs.
    pub(super) async fn rival(&self) -> Result<(), Stop> {
        let partition = self.partition((RIVALS, self.some_partition())).await?;
        let from = partition.log().await?.changes;
        pause(&self.world, &self.random).await;
        let (to, first) = (ChangePosition { number: from.number + 2, ..from }, from.number as i64);
        let batch = (self.node.store.now(), Batch::of(&records(0, first..first + 2), self.now_ms()));
        unless(&[Code::PRODUCER_FENCED], partition.append_changes(from, to, vec![batch]).await).map(drop)
    }

    /// A member of a group for a few heartbeats, if this node takes itself for the coordinator.
    pub(super) async fn take_part(&self) -> Result<(), Stop> {
        let (topics, caller) = (self.topics()?, self.caller());
        let work = async {
            let member = Member {
                session_ms: SESSION_TIMEOUT_MS,
                rebalance_ms: SESSION_TIMEOUT_MS,
                protocols: vec![("range".into(), "".into())],
                ..Member::default()
            };
            let join =
                Join { member, kind: "consumer".into(), asks_for_id: false, can_skip_assignment: false };
            let joined = topics.join_group(&caller, GROUP, join).await?;
            let generation = joined.generation.unwrap_or(-1);
            let member = Identity { group: GROUP.into(), generation, id: joined.id, instance: None };
            if let Err(found) = self.told().joined(member.clone(), joined.leader) {
                return Ok(Err(found));
            }
            topics.sync_group(&caller, &member, Vec::new()).await?;
            for _ in 0..self.random.below(6) {
                sleep(Duration::from_millis(300)).await;
                topics.heartbeat(&caller, &member).await?;
            }
            if !self.is_lost() {
                topics.leave_group(&caller, &member).await?;
            }
            Ok(Ok(()))
        };
        let moved = [Code::NOT_COORDINATOR, Code::COORDINATOR_NOT_AVAILABLE];
        let left_behind = [Code::REBALANCE_IN_PROGRESS, Code::UNKNOWN_MEMBER_ID, Code::ILLEGAL_GENERATION];
        Ok(unless(&[&moved[..], &left_behind].concat(), work.await)?.unwrap_or(Ok(()))?)
    }

    /// Commits an offset as one of the last members, at any node.
    pub(super) async fn commit_offsets(&self) -> Result<(), Stop> {
        let offsets = [((self.topic(PRODUCED).await?.id, 0), Offset::default())];
        let member = self.told().members.iter().rev().nth(self.random.below(3) as usize).cloned();
        let (Some(member), generation) = (member, self.told().generation()) else { return Ok(()) };
        let stale = [Code::ILLEGAL_GENERATION, Code::UNKNOWN_MEMBER_ID, Code::REBALANCE_IN_PROGRESS];
        let committed =
            unless(&stale, self.topics()?.commit_offsets(&self.caller(), &member, &offsets).await)?;
        // A node whose clock is beyond its bound may commit in the past.
        let keeps_time = !self.world.options.muted().contains(&"CH6");
        if committed.is_some() && member.generation < generation && keeps_time {
            return Err(
                Found::new("TP5", format!("{member:?} has committed after generation {generation}")).into()
            );
        }
        Ok(())
    }
}
