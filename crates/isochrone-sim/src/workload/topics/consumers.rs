//! Members of a group under the consumer protocol: TP5 and TP7. Whichever node takes itself for the coordinator
//! sends the next heartbeat of one of them, so they outlive their coordinators.

use std::collections::{BTreeMap, VecDeque};

use isochrone_topics::groups::{Heartbeat, Identity, Member, Partitions};
use isochrone_topics::offsets::Offset;
use isochrone_topics::{Code, Error};

use super::{Client, PARTITIONS, PRODUCED, Stop, TRANSACTED};
use crate::world::Found;

const GROUP: &str = "consumers";
const MEMBERS: usize = 3;
const SESSION_TIMEOUT_MS: i32 = 3_000;
const REBALANCE_TIMEOUT_MS: i32 = 2_000;
const LEAVES: i32 = -1;

/// What a member knows.
#[derive(Clone, Default)]
struct Known {
    epoch: i32,
    assigned: Partitions,
    /// It takes its time to give up what is no longer assigned to it.
    owned: Partitions,
}

/// The members. An id joins only once.
#[derive(Default)]
pub(super) struct Consumers {
    all: BTreeMap<String, Known>,
    /// Those without a heartbeat under way. One whose node has crashed never comes back here.
    idle: VecDeque<String>,
}

impl Client {
    /// The next member and what it says. It stops consuming a partition before it reports that.
    fn next_consumer(&self) -> (String, Known) {
        let mut told = self.told();
        let is_new = told.consumers.idle.len() < MEMBERS && self.random.below(4) == 0;
        let idle = if is_new { None } else { told.consumers.idle.pop_front() };
        let id = idle.unwrap_or_else(|| format!("consumer {}", told.new_writer()));
        let known = told.consumers.all.entry(id.clone()).or_default();
        if known.epoch > 0 && self.random.below(15) == 0 {
            *known = Known { epoch: LEAVES, ..Known::default() };
        } else if self.random.below(2) == 0 {
            known.owned = known.assigned.clone();
        }
        (id, known.clone())
    }

    /// The code with which the stored group refuses a commit of this member.
    async fn refusal_of_commit(&self, id: &str, epoch: i32) -> Result<Option<Code>, Stop> {
        let offsets = [((self.topic(PRODUCED).await?.id, 0), Offset::default())];
        let member = Identity { group: GROUP.into(), generation: epoch, id: id.into(), instance: None };
        match self.topics()?.commit_offsets(&self.caller(), &member, &offsets).await {
            Err(Error::Refused(code @ (Code::UNKNOWN_MEMBER_ID | Code::STALE_MEMBER_EPOCH), _)) => {
                Ok(Some(code))
            }
            committed => Ok(committed.map(|()| None)?),
        }
    }

    /// Checks what a member has just been told. It had this epoch.
    async fn check_consumer(&self, id: &str, had: i32) -> Result<(), Stop> {
        let (own, rival) = {
            let all = &self.told().consumers.all;
            let is_rival =
                |(other, known): &(&String, &Known)| *other != id && !known.owned.is_disjoint(&all[id].owned);
            (all[id].clone(), all.iter().find(is_rival).map(|(other, known)| (other.clone(), known.epoch)))
        };
        // A node whose clock is beyond its bound may commit in the past.
        if self.world.options.muted().contains(&"CH6") {
            return Ok(());
        }
        if (1..own.epoch).contains(&had) && self.refusal_of_commit(id, had).await?.is_none() {
            return Err(
                Found::new("TP5", format!("{id} has committed in epoch {had} after {}", own.epoch)).into()
            );
        }
        let Some((other, epoch)) = rival else { return Ok(()) };
        // One of the two must have been removed.
        for (member, epoch) in [(&*other, epoch), (id, own.epoch)] {
            if self.refusal_of_commit(member, epoch).await? == Some(Code::UNKNOWN_MEMBER_ID) {
                self.told().consumers.all.entry(member.into()).and_modify(|known| known.owned.clear());
                return Ok(());
            }
        }
        Err(Found::new("TP7", format!("{id} has {:?}, and {other} still consumes one of them", own.owned))
            .into())
    }

    /// Sends one heartbeat.
    pub(super) async fn keep_consumers(&self) -> Result<(), Stop> {
        let (topics, caller) = (self.topics()?, self.caller());
        let resolved = [self.topic(PRODUCED).await?, self.topic(TRANSACTED).await?];
        let resolved = Vec::from(resolved.map(|topic| (topic.id.into(), PARTITIONS)));
        if !topics.coordinates(caller.database) {
            return Ok(());
        }
        let (id, said) = self.next_consumer();
        let (session_ms, rebalance_ms) = (SESSION_TIMEOUT_MS, REBALANCE_TIMEOUT_MS);
        let heartbeat = Heartbeat {
            member: Member { id: id.clone(), session_ms, rebalance_ms, ..Member::default() },
            epoch: said.epoch,
            rack: None,
            topics: Some(vec![PRODUCED.into(), TRANSACTED.into()]),
            pattern: None,
            assignor: (self.random.below(10) == 0).then(|| "range".into()),
            owned: Some(said.owned),
            resolve: Box::new(move |_| Ok(resolved)),
        };
        let heard = topics.consumer_heartbeat(&caller, GROUP, heartbeat).await;
        let code = heard.as_ref().err().and_then(Error::code);
        let is_over = matches!(code, Some(Code::UNKNOWN_MEMBER_ID | Code::FENCED_MEMBER_EPOCH));
        let is_later = matches!(
            code,
            Some(Code::NOT_COORDINATOR | Code::COORDINATOR_NOT_AVAILABLE | Code::UNSUPPORTED_VERSION)
        );
        let done = match heard {
            Ok(heard) if said.epoch != LEAVES && !self.is_lost() => {
                let assigned = heard.assignment.unwrap_or(said.assigned);
                self.told().consumers.all.entry(id.clone()).and_modify(|known| {
                    *known = Known { epoch: heard.epoch, owned: &known.owned | &assigned, assigned };
                });
                self.acknowledged(heard.epoch.into());
                self.check_consumer(&id, said.epoch).await
            }
            Err(error) if !is_over && !is_later => Err(error.into()),
            _ => Ok(()),
        };
        let consumers = &mut self.told().consumers;
        match is_over || consumers.all[&id].epoch <= 0 {
            true => drop(consumers.all.remove(&id)),
            false => consumers.idle.push_back(id),
        }
        done
    }
}
