//! How members join and leave a group. It is a state machine: calls and the time come in, and a row to store and
//! replies go out.
//!
//!     Empty ──▶ Preparing: members join again ──▶ Completing: the leader assigns ──▶ Stable
//!                   ▲──────────── a member comes, changes, leaves or is silent ────────────┘
//!
//! That is the classic protocol. A group without members can change to the consumer protocol, and back.

mod consumers;

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::Bytes;
use tokio::sync::oneshot;

pub use self::consumers::{Heard, Heartbeat, Resolve};
use super::row::{Group, Identity, Member};
use crate::error::{Code, Result};
use crate::rows::NAME_BYTES_MAX;

const MEMBERS_MAX: usize = 5_000;
/// Of all members, with their subscriptions and assignments.
const GROUP_BYTES_MAX: usize = 8 << 20;
const PROTOCOLS_MAX: usize = 32;
const SESSION_MS: std::ops::RangeInclusive<i32> = 1_000..=1_800_000;
/// How long an empty group waits for further members, which often start together.
const FIRST_JOIN_WAIT: Duration = Duration::from_millis(250);

pub(super) type Reply<T> = oneshot::Sender<Result<T>>;

/// Asks to be a member of the next generation.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// Its id is empty if it has none yet.
    pub member: Member,
    /// See [`Group::kind`].
    pub kind: String,
    /// A new member first asks for its id, so that a lost answer leaves no member behind.
    pub asks_for_id: bool,
    /// A static member that is the leader can be told that it need not assign.
    pub can_skip_assignment: bool,
}

/// The answer to that.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Joined {
    /// The member's id.
    pub id: String,
    /// Its generation. `None`: it must join again with this id.
    pub generation: Option<i32>,
    /// See [`Group::protocol`].
    pub protocol: String,
    /// See [`Group::leader`].
    pub leader: String,
    /// For the leader: all members.
    pub members: Vec<Member>,
    /// The leader need not assign.
    pub skips_assignment: bool,
}

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// It has no members.
    Empty,
    /// It waits for its members to join again.
    Preparing,
    /// It waits for the leader's assignment.
    Completing,
    /// Every member has its assignment.
    Stable,
    /// Under the consumer protocol, some members are on the way to their targets.
    Reconciling,
}

impl State {
    /// That of a stored group. A rebalance is stored only when all members have joined.
    pub fn of(group: &Group) -> State {
        let is_reconciled = |member: &Member| member.consumer.is_reconciled(group.generation);
        match group.is_assigned {
            _ if group.members.is_empty() => State::Empty,
            _ if group.has_consumers && !group.members.iter().all(is_reconciled) => State::Reconciling,
            true => State::Stable,
            false => State::Completing,
        }
    }

    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        ["Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Reconciling"][self as usize]
    }
}

pub(super) enum Call {
    Join(Box<Join>, Reply<Joined>),
    Sync(Identity, Vec<(String, Bytes)>, Reply<Bytes>),
    Heartbeat(Identity, Reply<()>),
    Leave(Identity, Reply<()>),
    Consume(Box<Heartbeat>, Reply<Heard>),
    Describe(Reply<Option<(State, Group)>>),
}

pub(super) struct Membership {
    group: Group,
    exists: bool,
    state: State,
    /// A rebalance ends no earlier than the first, and its present step no later than the second.
    step: (Duration, Duration),
    /// When the session of each member ends, and that of each id that was given out.
    sessions: BTreeMap<String, Duration>,
    joining: BTreeMap<String, Reply<Joined>>,
    syncing: BTreeMap<String, Reply<Bytes>>,
    /// Until when each consumer may take to give up partitions.
    revocations: BTreeMap<String, Duration>,
    has_changed: bool,
    /// They wait until the change is stored.
    replies: Vec<Box<dyn FnOnce() + Send>>,
    /// Makes the ids of members unique.
    next_number: u64,
    now: Duration,
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0) as u64)
}

impl Membership {
    /// Every member gets its whole session again.
    pub fn new(stored: Option<Group>, random: u64, now: Duration) -> Membership {
        let (exists, group) = (stored.is_some(), stored.unwrap_or_default());
        let sessions =
            group.members.iter().map(|member| (member.id.clone(), now + millis(member.session_ms))).collect();
        let (step, joining, syncing, revocations, has_changed, replies) = Default::default();
        // The steps of a rebalance are those of the classic protocol.
        let state = if group.has_consumers { State::Empty } else { State::of(&group) };
        let mut this = Membership {
            group,
            exists,
            state,
            step,
            sessions,
            joining,
            syncing,
            revocations,
            has_changed,
            replies,
            next_number: random,
            now,
        };
        this.enter(state);
        this.await_revocations();
        this
    }

    fn reply<T: Send + 'static>(&mut self, to: Reply<T>, answer: Result<T>) {
        self.replies.push(Box::new(move || drop(to.send(answer))));
    }

    /// The row that must be stored before [`Membership::send_replies`].
    pub fn take_change(&mut self) -> Option<&Group> {
        std::mem::take(&mut self.has_changed).then(|| {
            self.group.version += 1;
            &self.group
        })
    }

    pub fn send_replies(&mut self) {
        self.replies.drain(..).for_each(|send| send());
    }

    pub fn is_idle(&self) -> bool {
        self.sessions.is_empty()
    }

    /// `None`: the group does not exist yet.
    pub fn owner(&self) -> Option<u32> {
        self.exists.then_some(self.group.owner)
    }

    /// Its row has got this owner from somebody else.
    pub fn set_owner(&mut self, owner: u32) {
        (self.exists, self.group.owner) = (true, owner);
    }

    /// `admitted` is what [`crate::Caller::admit`] has said.
    pub fn handle(&mut self, admitted: Result<u32>, call: Call, now: Duration) {
        self.now = now;
        if let (Ok(owner), Call::Join(..) | Call::Consume(..)) = (&admitted, &call) {
            self.group.owner = *owner;
        }
        let allowed = admitted.map(drop);
        match call {
            Call::Join(join, reply) => match allowed.and_then(|()| self.join(*join)) {
                Ok(joined) if joined.generation.is_none() && self.group.find(&joined.id, None).is_ok() => {
                    let earlier = self.joining.insert(joined.id, reply);
                    earlier
                        .into_iter()
                        .for_each(|to| self.reply(to, Err(Code::REBALANCE_IN_PROGRESS.into())));
                }
                answer => self.reply(reply, answer),
            },
            Call::Sync(member, assignments, reply) => {
                match allowed.and_then(|()| self.sync(&member, assignments)).transpose() {
                    Some(answer) => self.reply(reply, answer),
                    None => drop(self.syncing.insert(member.id, reply)),
                }
            }
            Call::Heartbeat(member, reply) => {
                let answer = allowed.and_then(|()| self.hear(&member)).map(drop);
                self.reply(reply, answer);
            }
            Call::Leave(member, reply) => {
                let answer = allowed.and_then(|()| self.leave(&member));
                self.reply(reply, answer);
            }
            Call::Consume(heartbeat, reply) => {
                let answer = allowed.and_then(|()| self.hear_consumer(*heartbeat));
                self.reply(reply, answer);
            }
            Call::Describe(reply) => {
                let state = if self.group.has_consumers { State::of(&self.group) } else { self.state };
                let answer = allowed.map(|()| self.exists.then(|| (state, self.group.clone())));
                self.reply(reply, answer);
            }
        }
        self.finish_joining();
    }

    fn enter(&mut self, state: State) {
        let longest = self.group.members.iter().map(|member| member.rebalance_ms).max().unwrap_or(0);
        let wait = if self.state == State::Empty { FIRST_JOIN_WAIT } else { Duration::ZERO };
        (self.state, self.step) = (state, (self.now + wait, self.now + millis(longest).max(FIRST_JOIN_WAIT)));
    }

    fn rebalance(&mut self) {
        if self.state != State::Preparing {
            self.enter(State::Preparing);
            for (id, to) in std::mem::take(&mut self.syncing) {
                self.renew(&id);
                self.reply(to, Err(Code::REBALANCE_IN_PROGRESS.into()));
            }
        }
    }

    fn renew(&mut self, id: &str) {
        if let Ok(at) = self.group.find(id, None) {
            self.sessions.insert(id.to_owned(), self.now + millis(self.group.members[at].session_ms));
        }
    }

    fn joined(&self, id: &str) -> Joined {
        let Group { generation, protocol, leader, members, .. } = &self.group;
        Joined {
            id: id.to_owned(),
            generation: Some(*generation),
            protocol: protocol.clone(),
            leader: leader.clone(),
            members: if id == leader { members.clone() } else { Vec::new() },
            skips_assignment: false,
        }
    }

    /// Checks a member that is new, or that takes the place of the one at `at`.
    fn check_fit(&self, join: &Join, at: Option<usize>) -> Result<()> {
        let Join { member, kind, .. } = join;
        let others = Vec::from_iter(
            (0..).zip(&self.group.members).filter(|(n, _)| Some(*n) != at).map(|(_, other)| other),
        );
        let is_common =
            |(name, _): &(String, Bytes)| others.iter().all(|other| other.subscription(name).is_some());
        let names = member.protocols.iter().map(|(name, _)| name).chain(&member.instance).chain([kind]);
        if !SESSION_MS.contains(&member.session_ms) {
            Err(Code::INVALID_SESSION_TIMEOUT.into())
        } else if member.protocols.len() > PROTOCOLS_MAX
            || names.map(String::len).max() > Some(NAME_BYTES_MAX)
        {
            Err(Code::INVALID_REQUEST.because("the member has too many protocols, or too long a name"))
        } else if kind.is_empty()
            || !others.is_empty() && *kind != self.group.kind
            || !member.protocols.iter().any(is_common)
        {
            Err(Code::INCONSISTENT_GROUP_PROTOCOL.into())
        } else if at.is_none() && self.sessions.len() >= MEMBERS_MAX + usize::from(!member.id.is_empty())
            || others.iter().map(|other| other.bytes()).sum::<usize>() + member.bytes() > GROUP_BYTES_MAX
        {
            Err(Code::GROUP_MAX_SIZE_REACHED.into())
        } else {
            Ok(())
        }
    }

    fn new_member_id(&mut self, member: &Member) -> String {
        self.next_number = self.next_number.wrapping_add(1);
        let name = member.instance.as_ref().unwrap_or(&member.client);
        format!("{}-{:016x}", &name[..name.floor_char_boundary(128)], self.next_number)
    }

    /// An answer without a generation waits for the next one, if it is for a member.
    fn join(&mut self, join: Join) -> Result<Joined> {
        if self.group.has_consumers && !self.group.members.is_empty() {
            return Err(Code::INCONSISTENT_GROUP_PROTOCOL.because("the group uses the consumer protocol"));
        }
        let (given, instance) = (&join.member.id, join.member.instance.as_ref());
        let at = match self.group.find(given, instance) {
            _ if given.is_empty() => self
                .group
                .members
                .iter()
                .position(|old| instance.is_some() && old.instance.as_ref() == instance),
            Err(_) if instance.is_none() && self.sessions.contains_key(given) => None,
            found => Some(found?),
        };
        self.check_fit(&join, at)?;
        let Join { mut member, kind, asks_for_id, can_skip_assignment } = join;
        let is_new = member.id.is_empty();
        if is_new {
            member.id = self.new_member_id(&member);
        }
        let id = member.id.clone();
        self.sessions.insert(id.clone(), self.now + millis(member.session_ms));
        let later = Joined { id: id.clone(), ..Joined::default() };
        if is_new && asks_for_id && member.instance.is_none() {
            return Ok(later);
        }
        (self.exists, self.group.kind, self.group.has_consumers) = (true, kind, false);
        let Some(at) = at else {
            self.group.members.push(member);
            self.rebalance();
            return Ok(later);
        };
        member.assignment = self.group.members[at].assignment.clone();
        let old = std::mem::replace(&mut self.group.members[at], member);
        let was_leader = self.group.leader == old.id;
        if is_new {
            self.end_session(&old.id, Code::FENCED_INSTANCE_ID);
            if was_leader {
                self.group.leader.clone_from(&id);
            }
            if self.state == State::Stable && self.group.best_protocol() == Some(&self.group.protocol) {
                // A static member is back, and keeps its assignment. An older client must not think that it leads.
                self.has_changed = true;
                return Ok(match was_leader && !can_skip_assignment {
                    true => Joined { leader: old.id, members: Vec::new(), ..self.joined(&id) },
                    false => Joined { skips_assignment: was_leader, ..self.joined(&id) },
                });
            }
        } else if old.protocols == self.group.members[at].protocols
            && (self.state == State::Completing || self.state == State::Stable && !was_leader)
        {
            // It has missed the answer.
            return Ok(self.joined(&id));
        }
        self.rebalance();
        Ok(later)
    }

    /// Begins the next generation if all members have joined, or if their time is over.
    fn finish_joining(&mut self) {
        let have_all = self.joining.len() == self.group.members.len() && self.now >= self.step.0;
        if self.state != State::Preparing
            || !(have_all || self.now >= self.step.1 || self.group.members.is_empty())
        {
            return;
        }
        // A static member stays until its session ends.
        self.remove(|this, member| member.instance.is_none() && !this.joining.contains_key(&member.id));
        if self.joining.is_empty() && !self.group.members.is_empty() {
            return self.enter(State::Preparing);
        }
        if !self.joining.contains_key(&self.group.leader) {
            let first = self.group.members.iter().find(|member| self.joining.contains_key(&member.id));
            self.group.leader = first.map(|member| member.id.clone()).unwrap_or_default();
        }
        self.group.protocol = self.group.best_protocol().unwrap_or_default().to_owned();
        self.group.generation = self.group.generation.checked_add(1).unwrap_or(1);
        self.group.members.iter_mut().for_each(|member| member.assignment = Bytes::new());
        (self.group.is_assigned, self.has_changed) = (false, true);
        self.enter(State::of(&self.group));
        metrics::counter!(crate::metrics::REBALANCES).increment(1);
        for (id, to) in std::mem::take(&mut self.joining) {
            self.renew(&id);
            self.reply(to, Ok(self.joined(&id)));
        }
    }

    /// Renews the session of a member of this generation, and gives its place unless it must join again.
    fn hear(&mut self, member: &Identity) -> Result<usize> {
        if self.group.has_consumers {
            return Err(Code::UNKNOWN_MEMBER_ID.into());
        }
        let at = self.group.check_generation(member)?;
        self.renew(&member.id);
        if self.state == State::Preparing { Err(Code::REBALANCE_IN_PROGRESS.into()) } else { Ok(at) }
    }

    /// `None`: the member waits for the leader.
    fn sync(&mut self, member: &Identity, assignments: Vec<(String, Bytes)>) -> Result<Option<Bytes>> {
        let at = self.hear(member)?;
        if self.state == State::Completing && member.id == self.group.leader {
            let mut assignments = BTreeMap::from_iter(assignments);
            for member in &mut self.group.members {
                member.assignment = assignments.remove(&member.id).unwrap_or_default();
            }
            (self.group.is_assigned, self.has_changed, self.state) = (true, true, State::Stable);
            for (id, to) in std::mem::take(&mut self.syncing) {
                self.renew(&id);
                self.reply(
                    to,
                    self.group.find(&id, None).map(|at| self.group.members[at].assignment.clone()),
                );
            }
        }
        Ok((self.state == State::Stable).then(|| self.group.members[at].assignment.clone()))
    }

    fn leave(&mut self, Identity { id, instance, .. }: &Identity) -> Result<()> {
        let by_instance = self
            .group
            .members
            .iter()
            .position(|member| id.is_empty() && instance.is_some() && member.instance == *instance);
        let at = match by_instance.map_or_else(|| self.group.find(id, instance.as_ref()), Ok) {
            Err(_) if instance.is_none() && self.sessions.remove(id).is_some() => return Ok(()),
            at => at?,
        };
        let id = self.group.members[at].id.clone();
        self.remove(|_, member| member.id == id);
        Ok(())
    }

    fn end_session(&mut self, id: &str, why: Code) {
        self.sessions.remove(id);
        self.revocations.remove(id);
        if let Some(to) = self.joining.remove(id) {
            self.reply(to, Err(why.into()));
        }
        if let Some(to) = self.syncing.remove(id) {
            self.reply(to, Err(why.into()));
        }
    }

    fn remove(&mut self, goes: impl Fn(&Membership, &Member) -> bool) {
        let gone = Vec::from_iter(
            self.group.members.iter().filter(|member| goes(self, member)).map(|member| member.id.clone()),
        );
        if !gone.is_empty() {
            gone.iter().for_each(|id| self.end_session(id, Code::UNKNOWN_MEMBER_ID));
            self.group.members.retain(|member| self.sessions.contains_key(&member.id));
            if self.group.has_consumers { self.set_targets() } else { self.rebalance() }
        }
    }

    /// A member that waits for an answer sends no heartbeats.
    fn waits(&self, id: &str) -> bool {
        self.joining.contains_key(id) || self.syncing.contains_key(id)
    }

    /// When [`Membership::expire`] has something to do.
    pub fn next_deadline(&self) -> Duration {
        let step = match self.state {
            State::Preparing if self.now < self.step.0 => Some(self.step.0),
            State::Preparing | State::Completing => Some(self.step.1),
            State::Empty | State::Stable | State::Reconciling => None,
        };
        let sessions = self.sessions.iter().filter(|(id, _)| !self.waits(id)).map(|(_, ends)| *ends);
        sessions.chain(step).chain(self.revocations.values().copied()).min().unwrap_or(Duration::MAX)
    }

    /// Removes the members that have been silent for too long.
    pub fn expire(&mut self, now: Duration) {
        self.now = now;
        let lacks_assignment = self.state == State::Completing && now >= self.step.1;
        self.remove(|this, member| {
            let is_late = lacks_assignment || this.is_overdue(&member.id, now);
            !this.waits(&member.id) && (is_late || this.sessions[&member.id] <= now)
        });
        let Membership { sessions, joining, syncing, .. } = self;
        sessions.retain(|id, ends| *ends > now || joining.contains_key(id) || syncing.contains_key(id));
        self.finish_joining();
    }
}
