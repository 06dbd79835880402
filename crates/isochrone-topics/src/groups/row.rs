//! What is stored of a group: its generation, members and assignment. Heartbeats are not.

use std::collections::BTreeSet;

use isochrone_base::codec::Reader;
use isochrone_base::{Bytes, bank};

use crate::error::{Code, Result};
use crate::rows::NAME_BYTES_MAX;
use crate::stored::{Decoded, Stored, stored_struct};
use crate::topic::Topic;

/// Names a topic under the consumer protocol. Its low half is [`Topic::id`].
pub type TopicId = u64;
/// Partitions, each by its topic and its number.
pub type Partitions = BTreeSet<(TopicId, i32)>;

/// What a member wants to read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subscription {
    /// Topics by name, in order.
    pub topics: Vec<String>,
    /// A regular expression that the whole names of further ones match.
    pub pattern: Option<String>,
}

stored_struct!(Subscription { topics, pattern });

/// What a member has under the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Consumer {
    /// The group's epoch when the member last had nothing to give up.
    pub epoch: i32,
    pub(super) previous_epoch: i32,
    /// Where its client runs.
    pub rack: Option<String>,
    /// What it wants to read.
    pub subscription: Subscription,
    /// The assignor that it asks for.
    pub assignor: Option<String>,
    /// The topics of its subscription at its last heartbeat, each with its number of partitions.
    pub(super) resolved: Vec<(TopicId, i32)>,
    /// What it may consume.
    pub assigned: Partitions,
    /// What it was told to give up, and may still consume.
    pub(super) revoking: Partitions,
    /// What it is to have.
    pub target: Partitions,
}

stored_struct!(Consumer {
    epoch,
    previous_epoch,
    rack,
    subscription,
    assignor,
    resolved,
    assigned,
    revoking,
    target
});

impl Consumer {
    /// Has it its target of this epoch, and nothing else?
    pub(super) fn is_reconciled(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.revoking.is_empty() && self.assigned.len() == self.target.len()
    }
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Member {
    /// The id that the coordinator gave it.
    pub id: String,
    /// That of a static member, which it keeps over restarts.
    pub instance: Option<String>,
    /// What its client calls itself.
    pub client: String,
    /// Where that has connected from.
    pub host: String,
    /// It is removed after so long without a heartbeat.
    pub session_ms: i32,
    /// How long it may take to join again.
    pub rebalance_ms: i32,
    /// The protocols that it speaks, the best first, each with its subscription.
    pub protocols: Vec<(String, Bytes)>,
    /// What the leader has assigned to it.
    pub assignment: Bytes,
    /// It counts in place of the last two if the group [has consumers](Group::has_consumers).
    pub consumer: Consumer,
}

stored_struct!(Member { id, instance, client, host, session_ms, rebalance_ms, protocols, assignment; consumer });

impl Member {
    /// Its subscription under a protocol, if it speaks that.
    pub fn subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, subscription)| subscription)
    }

    pub(super) fn bytes(&self) -> usize {
        let protocols =
            self.protocols.iter().map(|(name, subscription)| name.len() + subscription.len() + 64);
        let names = [&self.id, &self.client, &self.host].into_iter().chain(&self.instance).map(String::len);
        let Consumer { subscription, rack, resolved, .. } = &self.consumer;
        let wanted =
            subscription.topics.iter().chain(&subscription.pattern).chain(rack).map(|name| name.len() + 2);
        self.assignment.len() + 16 * resolved.len() + protocols.chain(names).chain(wanted).sum::<usize>()
    }
}

/// The topics in the subscription of a classic consumer. `None`: the bytes are none.
fn topics_in(subscription: &[u8]) -> Option<Vec<&[u8]>> {
    let (count, mut rest) = subscription.get(2..)?.split_first_chunk()?;
    let next = |_| {
        let (length, name) = rest.split_first_chunk()?;
        let (name, behind) = name.split_at_checked(u16::from_be_bytes(*length).into())?;
        rest = behind;
        Some(name)
    };
    (0..u32::from_be_bytes(*count)).map(next).collect()
}

/// Who a call says that it comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    /// The name of the group.
    pub group: String,
    /// Negative for a client that is no member.
    pub generation: i32,
    /// See [`Member::id`].
    pub id: String,
    /// See [`Member::instance`].
    pub instance: Option<String>,
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Group {
    /// Rises with each write of a coordinator.
    pub(crate) version: u64,
    /// Its owner, unless the catalog has another.
    pub owner: u32,
    /// Rises with each rebalance.
    pub generation: i32,
    /// What its members are, such as `consumer`.
    pub kind: String,
    /// The protocol of this generation.
    pub protocol: String,
    /// The member that assigns in it.
    pub leader: String,
    /// It has done so.
    pub is_assigned: bool,
    /// In the order in which they have come.
    pub members: Vec<Member>,
    /// Its members speak the consumer protocol, or its last ones did. The generation is then the group's epoch,
    /// and the protocol its assignor. It needs cluster version 4.
    pub has_consumers: bool,
}

/// As a whole row. That of a classic group ends behind its members.
impl Stored for Group {
    fn put(&self, out: &mut Vec<u8>) {
        (self.version, (self.owner, self.generation)).put(out);
        [&self.kind, &self.protocol, &self.leader].into_iter().for_each(|text| text.put(out));
        self.is_assigned.put(out);
        self.members.put(out);
        if self.has_consumers {
            true.put(out);
            self.members.iter().for_each(|member| member.consumer.put(out));
        }
    }

    fn take(r: &mut Reader) -> Decoded<Group> {
        let ((version, (owner, generation)), (kind, (protocol, leader))) = Stored::take(r)?;
        let (is_assigned, mut members): (_, Vec<Member>) = Stored::take(r)?;
        let has_consumers = r.remaining() > 0 && bool::take(r)?;
        for member in members.iter_mut().filter(|_| has_consumers) {
            member.consumer = Stored::take(r)?;
        }
        Ok(Group { version, owner, generation, kind, protocol, leader, is_assigned, members, has_consumers })
    }
}

pub(crate) fn check_name(group: &str) -> Result<&str> {
    let why = || {
        Code::INVALID_GROUP_ID
            .because(format!("the name of a group has 1 to {NAME_BYTES_MAX} bytes, and no NUL"))
    };
    ((1..=NAME_BYTES_MAX).contains(&group.len()) && !group.contains('\0')).then_some(group).ok_or_else(why)
}

impl Group {
    /// One without members.
    pub fn new(owner: u32) -> Group {
        Group { owner, ..Group::default() }
    }

    /// The place of the member with this id, which must still have the instance id that it names.
    pub(super) fn find(&self, id: &str, instance: Option<&String>) -> Result<usize> {
        let is_it = |member: &Member| {
            if instance.is_some() { member.instance.as_ref() == instance } else { member.id == id }
        };
        let at = self.members.iter().position(is_it).ok_or(Code::UNKNOWN_MEMBER_ID)?;
        if self.members[at].id == id { Ok(at) } else { Err(Code::FENCED_INSTANCE_ID.into()) }
    }

    /// The same for a member that must know the present generation (TP5).
    pub(crate) fn check_generation(&self, member: &Identity) -> Result<usize> {
        let at = self.find(&member.id, member.instance.as_ref())?;
        if self.has_consumers {
            let is_current = member.generation == self.members[at].consumer.epoch;
            let passes = is_current || bank::has("stale-member-epoch-commits");
            return if passes { Ok(at) } else { Err(Code::STALE_MEMBER_EPOCH.into()) };
        }
        if member.generation == self.generation { Ok(at) } else { Err(Code::ILLEGAL_GENERATION.into()) }
    }

    /// Is it made of consumers, whose subscriptions are known?
    pub(crate) fn is_of_consumers(&self) -> bool {
        self.kind == "consumer"
    }

    /// May one of its members be reading this topic? So may any whose subscription is not understood.
    pub(crate) fn may_read(&self, topic: &Topic) -> bool {
        let names_it = |(_, subscription): &(String, Bytes)| {
            topics_in(subscription).is_none_or(|names| names.contains(&topic.name.as_bytes()))
        };
        self.members.iter().any(|member| match self.has_consumers {
            true => member.consumer.resolved.iter().any(|(id, _)| *id as u32 == topic.id),
            false => !self.is_of_consumers() || member.protocols.iter().any(names_it),
        })
    }

    /// Of the protocols that all members speak, the one that most of them prefer.
    pub(super) fn best_protocol(&self) -> Option<&str> {
        let is_common =
            |name: &&String| self.members.iter().all(|member| member.subscription(name).is_some());
        let common =
            Vec::from_iter(self.members.first()?.protocols.iter().map(|(name, _)| name).filter(is_common));
        let choices =
            Vec::from_iter(self.members.iter().map(|member| {
                member.protocols.iter().map(|(name, _)| name).find(|name| common.contains(name))
            }));
        let votes = |name: &&&String| choices.iter().filter(|choice| **choice == Some(**name)).count();
        common.iter().rev().max_by_key(votes).map(|name| name.as_str())
    }
}
