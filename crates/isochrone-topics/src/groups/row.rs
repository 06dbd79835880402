//! What is stored of a group: its generation, members and assignment. Heartbeats are not.

use isochrone_base::Bytes;

use crate::error::{Code, Result};
use crate::rows::NAME_BYTES_MAX;
use crate::stored::stored_struct;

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
}

stored_struct!(Member { id, instance, client, host, session_ms, rebalance_ms, protocols, assignment });

impl Member {
    /// Its subscription under a protocol, if it speaks that.
    pub fn subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, subscription)| subscription)
    }

    pub(super) fn bytes(&self) -> usize {
        let protocols =
            self.protocols.iter().map(|(name, subscription)| name.len() + subscription.len() + 64);
        let names = [&self.id, &self.client, &self.host].into_iter().chain(&self.instance).map(String::len);
        self.assignment.len() + protocols.chain(names).sum::<usize>()
    }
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
}

stored_struct!(Group { version, owner, generation, kind, protocol, leader, is_assigned, members });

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
        if member.generation == self.generation { Ok(at) } else { Err(Code::ILLEGAL_GENERATION.into()) }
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
