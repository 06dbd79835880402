//! The consumer protocol (KIP-848). The coordinator assigns, and each member moves to its target by itself.
//!
//!     a member comes, goes or subscribes anew ──▶ the group's epoch rises, and all get new targets
//!     a member's heartbeat ──▶ it is told to give up what its target lacks ──▶ it reports that it has
//!                          ──▶ it gets the group's epoch, and what others have given up of its target
//!
//! Invariant TP7: a partition is given to a member only after its last owner has reported that it has given it
//! up, or has been removed.

use std::time::Duration;

use isochrone_base::bank;

use super::{GROUP_BYTES_MAX, MEMBERS_MAX, Membership, State, millis};
use crate::error::{Code, Result};
use crate::groups::assignors::{self, ASSIGNORS};
use crate::groups::row::{Consumer, Member, Partitions, Subscription, TopicId};
use crate::rows::NAME_BYTES_MAX;

/// The epochs with which a member joins, leaves, and leaves to come back under its instance id.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const RESTARTS: i32 = -2;
/// So many heartbeats fit a session. They come more often while the group is not stable.
const HEARTBEATS_PER_SESSION: [i32; 2] = [15, 90];

/// Gives the topics of a subscription, each with its number of partitions. It may refuse it.
pub type Resolve = Box<dyn FnOnce(&Subscription) -> Result<Vec<(TopicId, i32)>> + Send>;

/// What a member says. `None` stands for what it has said before.
pub struct Heartbeat {
    /// Its id, instance id, client, host and timeouts. The time for a rebalance is negative if it has not changed.
    pub member: Member,
    /// The epoch that it has.
    pub epoch: i32,
    /// See [`Consumer::rack`].
    pub rack: Option<String>,
    /// See [`Subscription::topics`].
    pub topics: Option<Vec<String>>,
    /// See [`Subscription::pattern`]. An empty one ends it.
    pub pattern: Option<String>,
    /// See [`Consumer::assignor`].
    pub assignor: Option<String>,
    /// The partitions that it consumes.
    pub owned: Option<Partitions>,
    /// With the present catalog, and the privileges of its role.
    pub resolve: Resolve,
}

/// The answer to that.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heard {
    /// The member's id.
    pub id: String,
    /// Its epoch from now on.
    pub epoch: i32,
    /// When its next heartbeat is due.
    pub interval_ms: i32,
    /// The partitions that it may consume, unless it must know them already.
    pub assignment: Option<Partitions>,
}

impl Heartbeat {
    fn check(&self) -> Result<()> {
        let Heartbeat { member, epoch, rack, topics, pattern, .. } = self;
        let mut names = [&member.instance, rack].into_iter().flatten();
        let fault = match *epoch {
            _ if names.any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) => {
                "a name is empty or too long"
            }
            _ if member.id.len() > NAME_BYTES_MAX => "the member's id is too long",
            JOINS if member.rebalance_ms < 0 => "a new member must give its time for a rebalance",
            JOINS if topics.is_none() && pattern.is_none() => "a new member must subscribe",
            JOINS if self.owned.as_ref().is_some_and(|owned| !owned.is_empty()) => {
                "a new member owns nothing"
            }
            RESTARTS if member.instance.is_none() => "only a static member can leave to come back",
            ..RESTARTS => "the member's epoch is not valid",
            _ if self.assignor.as_deref().is_some_and(|name| !ASSIGNORS.contains(&name)) => {
                return Err(Code::UNSUPPORTED_ASSIGNOR.into());
            }
            _ => return Ok(()),
        };
        Err(Code::INVALID_REQUEST.because(fault))
    }

    /// After an error a client says everything again, and may have missed an answer.
    fn is_complete(&self) -> bool {
        self.member.rebalance_ms >= 0
            && (self.topics.is_some() || self.pattern.is_some())
            && self.owned.is_some()
    }

    /// A member that has missed the answer with its epoch names the one before.
    fn check_epoch(&self, known: &Consumer) -> Result<()> {
        let has_missed = self.epoch == known.previous_epoch
            && known.epoch != RESTARTS
            && self.owned.as_ref().is_some_and(|owned| owned.is_subset(&known.assigned));
        if self.epoch == known.epoch || has_missed { Ok(()) } else { Err(Code::FENCED_MEMBER_EPOCH.into()) }
    }

    /// The member with what it says. It was `old`, unless it is new.
    fn apply(self, old: Option<&Member>) -> Result<Member> {
        let mut member =
            Member { consumer: old.map(|old| old.consumer.clone()).unwrap_or_default(), ..self.member };
        if let Some(old) = old {
            member.instance.clone_from(&old.instance);
            member.rebalance_ms =
                if member.rebalance_ms < 0 { old.rebalance_ms } else { member.rebalance_ms };
        }
        let Consumer { rack, subscription, assignor, resolved, .. } = &mut member.consumer;
        (*rack, *assignor) = (self.rack.or(rack.take()), self.assignor.or(assignor.take()));
        if let Some(mut topics) = self.topics {
            topics.sort();
            topics.dedup();
            subscription.topics = topics;
        }
        subscription.pattern =
            self.pattern.or(subscription.pattern.take()).filter(|pattern| !pattern.is_empty());
        *resolved = (self.resolve)(subscription)?;
        resolved.sort_unstable();
        resolved.dedup();
        Ok(member)
    }
}

impl Membership {
    pub(super) fn hear_consumer(&mut self, mut heartbeat: Heartbeat) -> Result<Heard> {
        heartbeat.check()?;
        if !self.group.has_consumers && !self.group.members.is_empty() {
            return Err(Code::GROUP_ID_NOT_FOUND.because("the group has members of the classic protocol"));
        }
        let (id, epoch, interval_ms) = (heartbeat.member.id.clone(), heartbeat.epoch, 0);
        let at = match epoch {
            JOINS => self.place_of_joining(&heartbeat.member)?,
            _ => Some(self.group.find(&id, heartbeat.member.instance.as_ref())?),
        };
        match (epoch, at) {
            (LEAVES, _) => self.remove(|_, member| member.id == id),
            (RESTARTS, Some(at)) => {
                let consumer = &mut self.group.members[at].consumer;
                (consumer.epoch, consumer.revoking, self.has_changed) = (RESTARTS, Partitions::new(), true);
                self.revocations.remove(&id);
            }
            _ => {
                if let Some(at) = at.filter(|_| epoch != JOINS) {
                    heartbeat.check_epoch(&self.group.members[at].consumer)?;
                } else if id.is_empty() {
                    heartbeat.member.id = self.new_member_id(&heartbeat.member);
                }
                return self.keep_consumer(at, heartbeat);
            }
        }
        Ok(Heard { id, epoch, interval_ms, assignment: None })
    }

    /// The member that a joining one is, or replaces.
    fn place_of_joining(&self, new: &Member) -> Result<Option<usize>> {
        let members = &self.group.members;
        let by_id = members.iter().position(|old| old.id == new.id);
        match members.iter().position(|old| new.instance.is_some() && old.instance == new.instance) {
            Some(at) if by_id == Some(at) || by_id.is_none() && members[at].consumer.epoch == RESTARTS => {
                Ok(Some(at))
            }
            Some(_) => Err(Code::UNRELEASED_INSTANCE_ID.into()),
            None if by_id.is_none() && members.len() >= MEMBERS_MAX => {
                Err(Code::GROUP_MAX_SIZE_REACHED.into())
            }
            None => Ok(by_id),
        }
    }

    fn keep_consumer(&mut self, at: Option<usize>, heartbeat: Heartbeat) -> Result<Heard> {
        let (owned, tells_all) =
            (heartbeat.owned.clone(), heartbeat.is_complete() || heartbeat.epoch == JOINS);
        let owned = owned.or((heartbeat.epoch == JOINS).then(Partitions::new));
        let old = at.map(|at| self.group.members[at].clone());
        let member = heartbeat.apply(old.as_ref())?;
        let growth = member.bytes().saturating_sub(old.as_ref().map_or(0, Member::bytes));
        if growth > 0
            && self.group.members.iter().map(Member::bytes).sum::<usize>() + growth > GROUP_BYTES_MAX
        {
            return Err(Code::GROUP_MAX_SIZE_REACHED.into());
        }
        let wants = |member: &Member| (member.consumer.resolved.clone(), member.consumer.assignor.clone());
        let needs_targets = old.as_ref().map(wants) != Some(wants(&member));
        let at = at.unwrap_or(self.group.members.len());
        match &old {
            Some(old) => {
                self.sessions.remove(&old.id);
                self.group.members[at] = member;
            }
            None => self.group.members.push(member),
        }
        if needs_targets {
            self.set_targets();
        }
        self.reconcile(at, owned.as_ref());
        let member = &self.group.members[at];
        self.sessions.insert(member.id.clone(), self.now + millis(member.session_ms));
        self.has_changed |= old.as_ref() != Some(member);
        let Consumer { epoch, assigned, .. } = &member.consumer;
        let is_news = tells_all || old.is_none_or(|old| old.consumer.assigned != *assigned);
        let per_session = HEARTBEATS_PER_SESSION[usize::from(State::of(&self.group) != State::Stable)];
        Ok(Heard {
            id: member.id.clone(),
            epoch: *epoch,
            interval_ms: member.session_ms / per_session,
            assignment: is_news.then(|| assigned.clone()),
        })
    }

    /// Begins the group's next epoch.
    pub(super) fn set_targets(&mut self) {
        let group = &mut self.group;
        let assignor = assignors::preferred(&group.members);
        let targets = assignors::assign(assignor, &group.members);
        group.members.iter_mut().zip(targets).for_each(|(member, target)| member.consumer.target = target);
        group.generation = group.generation.checked_add(1).unwrap_or(1);
        (group.kind, group.protocol, group.leader) = ("consumer".into(), assignor.into(), String::new());
        (group.has_consumers, group.is_assigned, self.exists, self.has_changed) = (true, true, true, true);
        metrics::counter!(crate::metrics::REBALANCES).increment(1);
    }

    /// Takes a member a step towards its target (TP7).
    fn reconcile(&mut self, at: usize, owned: Option<&Partitions>) {
        let (generation, member) = (self.group.generation, &mut self.group.members[at]);
        let still_has =
            |some: &Partitions| !some.is_empty() && owned.is_none_or(|owned| !owned.is_disjoint(some));
        let consumer = &mut member.consumer;
        if still_has(&consumer.revoking) || consumer.is_reconciled(generation) {
            return;
        }
        self.revocations.remove(&member.id);
        let lost = &consumer.assigned - &consumer.target;
        consumer.assigned = &consumer.assigned & &consumer.target;
        if still_has(&lost) {
            consumer.revoking = lost;
            self.revocations.insert(member.id.clone(), self.now + millis(member.rebalance_ms));
            return;
        }
        consumer.revoking.clear();
        if consumer.epoch != generation {
            (consumer.previous_epoch, consumer.epoch) = (consumer.epoch, generation);
        }
        let mut free = &consumer.target - &consumer.assigned;
        for Member { consumer: other, .. } in &self.group.members {
            let revoking = other.revoking.iter().filter(|_| !bank::has("partition-given-before-its-release"));
            other.assigned.iter().chain(revoking).for_each(|held| _ = free.remove(held));
        }
        self.group.members[at].consumer.assigned.extend(free);
    }

    /// Each member that is giving up partitions gets its whole time for that.
    pub(super) fn await_revocations(&mut self) {
        let revoking = self.group.members.iter().filter(|member| !member.consumer.revoking.is_empty());
        let deadline = |member: &Member| (member.id.clone(), self.now + millis(member.rebalance_ms));
        self.revocations = revoking.map(deadline).collect();
    }

    /// Has this member taken too long to give up partitions?
    pub(super) fn is_overdue(&self, id: &str, now: Duration) -> bool {
        self.revocations.get(id).is_some_and(|deadline| *deadline <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::Group;
    use crate::stored::Stored;

    /// A coordinator whose topic `t` has the id 7.
    struct Play(Membership, i32);

    fn of(numbers: &[i32]) -> Option<Partitions> {
        Some(numbers.iter().map(|number| (7, *number)).collect())
    }

    impl Play {
        fn new(partitions: i32) -> Play {
            Play(Membership::new(None, 1, Duration::ZERO), partitions)
        }

        /// An id such as `instance/1` is that of a static member.
        fn say(
            &mut self,
            id: &str,
            epoch: i32,
            owned: Option<Partitions>,
        ) -> Result<(i32, Option<Partitions>)> {
            let member = Member {
                id: id.into(),
                instance: id.split_once('/').map(|(instance, _)| instance.into()),
                session_ms: 45_000,
                rebalance_ms: if epoch == JOINS { 10_000 } else { -1 },
                ..Member::default()
            };
            let (topics, partitions) = ((epoch == JOINS).then(|| vec!["t".into()]), self.1);
            let resolve: Resolve = Box::new(move |_| Ok(vec![(7, partitions)]));
            let heartbeat = Heartbeat {
                member,
                epoch,
                rack: None,
                topics,
                pattern: None,
                assignor: None,
                owned,
                resolve,
            };
            self.0.hear_consumer(heartbeat).map(|heard| (heard.epoch, heard.assignment))
        }

        fn fails_over(&mut self) {
            let stored = Group::decode(self.0.group.encode()).unwrap();
            assert_eq!(stored, self.0.group);
            self.0 = Membership::new(Some(stored), 2, self.0.now);
        }

        /// `a` is giving up two of four partitions for `b`.
        fn of_two() -> Play {
            let mut play = Play::new(4);
            assert_eq!(play.say("a", JOINS, None), Ok((1, of(&[0, 1, 2, 3]))));
            assert_eq!(play.say("b", JOINS, None), Ok((2, of(&[]))));
            assert_eq!(play.say("a", 1, of(&[0, 1, 2, 3])), Ok((1, of(&[0, 1]))));
            play
        }
    }

    #[test]
    fn a_partition_moves_once_its_owner_has_given_it_up() {
        bank::assert_finds("partition-given-before-its-release", || {
            let mut play = Play::of_two();
            play.fails_over();
            assert_eq!(play.say("a", 1, None), Ok((1, None)));
            assert_eq!(play.say("b", 2, None), Ok((2, None)), "TP7");
            assert_eq!(State::of(&play.0.group), State::Reconciling);
            assert_eq!(play.say("a", 1, of(&[0, 1])), Ok((2, None)));
            assert_eq!(play.say("b", 2, None), Ok((2, of(&[2, 3]))));
            assert_eq!(State::of(&play.0.group), State::Stable);
        });
    }

    #[test]
    fn only_a_member_that_has_missed_an_answer_may_name_an_old_epoch() {
        let mut play = Play::of_two();
        for _again in 0..2 {
            assert_eq!(play.say("a", 1, of(&[0, 1])), Ok((2, None)));
        }
        for (epoch, owned) in [(1, None), (1, of(&[0, 2])), (3, of(&[0, 1]))] {
            assert_eq!(play.say("a", epoch, owned), Err(Code::FENCED_MEMBER_EPOCH.into()));
        }
        assert_eq!(play.say("c", 2, None), Err(Code::UNKNOWN_MEMBER_ID.into()));
    }

    #[test]
    fn a_member_that_keeps_its_partitions_for_too_long_is_removed() {
        let mut play = Play::of_two();
        play.fails_over();
        assert_eq!(play.0.next_deadline(), Duration::from_secs(10));
        play.0.expire(Duration::from_secs(10));
        assert_eq!(play.say("b", 2, None), Ok((3, of(&[0, 1, 2, 3]))));
        assert_eq!(play.say("a", 1, of(&[0, 1])), Err(Code::UNKNOWN_MEMBER_ID.into()));
    }

    #[test]
    fn a_static_member_comes_back_to_its_partitions() {
        let mut play = Play::new(2);
        assert_eq!(play.say("s/1", JOINS, None), Ok((1, of(&[0, 1]))));
        assert_eq!(play.say("s/2", JOINS, None), Err(Code::UNRELEASED_INSTANCE_ID.into()));
        assert_eq!(play.say("s/1", RESTARTS, None), Ok((RESTARTS, None)));
        assert_eq!(play.say("s/2", JOINS, None), Ok((1, of(&[0, 1]))));
        assert_eq!(play.say("s/1", 1, None), Err(Code::FENCED_INSTANCE_ID.into()));
        play.1 = 3;
        assert_eq!(play.say("s/2", 1, None), Ok((2, of(&[0, 1, 2]))));
        assert_eq!(play.say("s/2", LEAVES, None), Ok((LEAVES, None)));
        assert!(play.0.is_idle());
    }
}
