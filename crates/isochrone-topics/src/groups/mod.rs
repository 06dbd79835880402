//! Consumer groups, by Kafka's classic protocol, whose assignments are opaque bytes, or by its consumer protocol.
//!
//! `row` is what is stored of a group, and `membership` the rules by which it changes. Here, one task at the
//! coordinator runs each group that has members. It stores a change before it answers for it, and only over the
//! version that it has read. So two nodes that both take themselves for the coordinator cost only a rebalance.

mod assignors;
mod membership;
mod row;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, version};
use isochrone_kv::Lock;
use tokio::sync::{mpsc, oneshot};

use self::membership::{Call, Membership, Reply};
pub use self::membership::{Heard, Heartbeat, Join, Joined, Resolve, State};
pub(crate) use self::row::check_name;
pub use self::row::{Consumer, Group, Identity, Member, Partitions, Subscription, TopicId};
use crate::access::{Caller, Resource};
use crate::error::{Code, Result};
use crate::rows::{self, GROUP, transact};
use crate::service::Topics;
use crate::stored::Stored;
use crate::topic::Topic;

const LOADED_MAX: usize = 10_000;
/// Calls that wait for one group; one more is refused.
const CALLS_MAX: usize = 16_384;
/// Calls that have waited share one write of the group's row, and are answered after it.
const BATCHED_MAX: usize = 256;
/// How often a group looks whether its node still coordinates it, and whether it has another owner.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The groups that this node runs, by the keys of their rows.
#[derive(Default)]
pub(crate) struct Loaded(Mutex<BTreeMap<Key, mpsc::Sender<(Caller, Call)>>>);

impl Topics {
    fn monotonic(&self) -> Duration {
        Duration::from_nanos(self.env.clock.monotonic_ns())
    }

    async fn call<T>(
        self: &Arc<Self>,
        caller: &Caller,
        group: &str,
        call: impl FnOnce(Reply<T>) -> Call,
    ) -> Result<T> {
        let (key, (reply, replied)) =
            (rows::key(caller.database, GROUP, check_name(group)?.as_bytes()), oneshot::channel());
        self.brokers(caller.database).await?;
        if !self.coordinates(caller.database) {
            return Err(Code::NOT_COORDINATOR.into());
        }
        {
            let mut loaded = lock(&self.groups.0);
            if !loaded.contains_key(&key) && loaded.len() < LOADED_MAX {
                let (calls, arrived) = mpsc::channel(CALLS_MAX);
                tokio::spawn(self.clone().run_group(caller.database, group.to_owned(), arrived));
                loaded.insert(key.clone(), calls);
            }
            let call = (caller.clone(), call(reply));
            if let Some(calls) = loaded.get(&key) {
                let _unanswered_if_refused = calls.try_send(call);
            }
        }
        replied.await.unwrap_or_else(|_| Err(Code::COORDINATOR_NOT_AVAILABLE.into()))
    }

    async fn run_group(
        self: Arc<Self>,
        database: u32,
        name: String,
        mut calls: mpsc::Receiver<(Caller, Call)>,
    ) {
        let key = rows::key(database, GROUP, name.as_bytes());
        if let Err(error) = self.serve_group(database, &name, &key, &mut calls).await {
            tracing::debug!(%error, "a group will be read again");
            lock(&self.groups.0).remove(&key);
        }
    }

    /// Without an error, the group has been taken off the list.
    async fn serve_group(
        &self,
        database: u32,
        name: &str,
        key: &[u8],
        calls: &mut mpsc::Receiver<(Caller, Call)>,
    ) -> Result<()> {
        let stored = rows::get(&mut *self.reader(), key, Lock::None).await?;
        let mut group = Membership::new(stored, self.env.random.next_u64(), self.monotonic());
        // The owner that the row had, and when it was read. SQL changes it without the coordinator.
        let (mut stored_owner, mut read_at) = (group.owner(), self.monotonic());
        let mut batched = 0;
        loop {
            let wait = group.next_deadline().saturating_sub(self.monotonic()).min(CHECK_EVERY);
            // Heartbeats that have waited for a slow write come before the timeouts.
            let call = tokio::select! {
                biased;
                call = calls.recv() => call,
                () = self.env.timer.sleep(wait) => None,
            };
            if !self.coordinates(database) {
                return Err(Code::NOT_COORDINATOR.into());
            }
            if let Some((caller, call)) = call {
                let is_routine = matches!(call, Call::Heartbeat(..) | Call::Sync(..))
                    || matches!(&call, Call::Consume(heartbeat, _) if heartbeat.epoch > 0)
                    || !calls.is_empty();
                let is_admitted = caller.admit(Resource::Group, name, group.owner()).is_ok();
                if !is_routine || !is_admitted || self.monotonic() >= read_at + CHECK_EVERY {
                    let owner = self.owner_of_group(key).await?;
                    if owner != stored_owner {
                        group.set_owner(owner.ok_or(Code::GROUP_ID_NOT_FOUND)?);
                    }
                    (stored_owner, read_at) = (owner, self.monotonic());
                }
                group.handle(caller.admit(Resource::Group, name, group.owner()), call, self.monotonic());
            }
            if calls.is_empty() {
                group.expire(self.monotonic());
            } else if batched < BATCHED_MAX {
                batched += 1;
                continue;
            }
            batched = 0;
            if let Some(row) = group.take_change() {
                let owner = self.store_group(key, row, stored_owner).await?;
                group.set_owner(owner);
                stored_owner = Some(owner);
            }
            group.send_replies();
            // An empty group is not kept, because SQL and the commits of offsets also write its row.
            let mut loaded = lock(&self.groups.0);
            if group.is_idle() && calls.is_empty() {
                loaded.remove(key);
                return Ok(());
            }
        }
    }

    async fn owner_of_group(&self, key: &[u8]) -> Result<Option<u32>> {
        Ok(rows::get::<Group>(&mut *self.reader(), key, Lock::None).await?.map(|group| group.owner))
    }

    /// An owner that the row has got since `read_owner` stays. Returns the owner that is stored.
    async fn store_group(&self, key: &[u8], new: &Group, read_owner: Option<u32>) -> Result<u32> {
        transact!(self, |txn| async {
            let old =
                rows::get::<Group>(txn, key, Lock::Exclusive).await?.unwrap_or_else(|| Group::new(new.owner));
            if old.version + 1 != new.version || read_owner.is_none() && old.owner != new.owner {
                return Err(Code::NOT_COORDINATOR.into());
            }
            let owner = if read_owner == Some(old.owner) { new.owner } else { old.owner };
            txn.put(key.to_vec(), Some(Group { owner, ..new.clone() }.encode()))?;
            Ok(owner)
        })
        .map(|(owner, _)| owner)
    }

    /// Adds a member to a group, or renews it, and waits for the generation that has it.
    pub async fn join_group(self: &Arc<Self>, caller: &Caller, group: &str, join: Join) -> Result<Joined> {
        self.call(caller, group, |reply| Call::Join(Box::new(join), reply)).await
    }

    /// Waits for a member's assignment. The leader of the generation brings those of all.
    pub async fn sync_group(
        self: &Arc<Self>,
        caller: &Caller,
        member: &Identity,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Bytes> {
        self.call(caller, &member.group, |reply| Call::Sync(member.clone(), assignments, reply)).await
    }

    /// Keeps a member's session alive.
    pub async fn heartbeat(self: &Arc<Self>, caller: &Caller, member: &Identity) -> Result<()> {
        self.call(caller, &member.group, |reply| Call::Heartbeat(member.clone(), reply)).await
    }

    /// Adds, renews or removes a member of the consumer protocol, and takes it a step towards its target.
    pub async fn consumer_heartbeat(
        self: &Arc<Self>,
        caller: &Caller,
        group: &str,
        heartbeat: Heartbeat,
    ) -> Result<Heard> {
        if !self.store.has_version(version::CONSUMER_PROTOCOL) {
            return Err(
                Code::UNSUPPORTED_VERSION.because(version::refusal_with_hint("the consumer protocol"))
            );
        }
        self.call(caller, group, |reply| Call::Consume(Box::new(heartbeat), reply)).await
    }

    /// Removes a member, which may be named by its instance id alone.
    pub async fn leave_group(self: &Arc<Self>, caller: &Caller, member: &Identity) -> Result<()> {
        self.call(caller, &member.group, |reply| Call::Leave(member.clone(), reply)).await
    }

    /// A group as its coordinator has it, if it exists.
    pub async fn describe_group(
        self: &Arc<Self>,
        caller: &Caller,
        group: &str,
    ) -> Result<Option<(State, Group)>> {
        self.call(caller, group, Call::Describe).await
    }

    /// The stored groups of a database.
    pub async fn groups(&self, database: u32) -> Result<Vec<(String, Group)>> {
        let rows = rows::scan(&mut *self.reader(), &rows::key(database, GROUP, &[])).await?;
        Ok(rows
            .into_iter()
            .map(|(name, group)| (String::from_utf8_lossy(&name).into_owned(), group))
            .collect())
    }

    /// Refuses a group that the caller may not use.
    pub async fn check_group(&self, caller: &Caller, group: &str) -> Result<()> {
        let key = rows::key(caller.database, GROUP, check_name(group)?.as_bytes());
        caller.admit(Resource::Group, group, self.owner_of_group(&key).await?).map(drop)
    }

    /// At a new coordinator: runs the groups that have members, so that the sessions of those that are gone end.
    pub async fn resume_groups(self: &Arc<Self>, superuser: &Caller) -> Result<()> {
        for (name, _) in
            self.groups(superuser.database).await?.into_iter().filter(|(_, group)| !group.members.is_empty())
        {
            self.describe_group(superuser, &name).await?;
        }
        Ok(())
    }

    /// Deletes a group that has no members, with its offsets in these topics. Only its owner may.
    pub async fn delete_group(&self, caller: &Caller, group: &str, topics: &[Topic]) -> Result<()> {
        transact!(self, |txn| async {
            let stored = Resource::Group.lock(txn, caller.database, group).await?;
            if !caller.authority.acts_as(caller.role, caller.admit(Resource::Group, group, stored)?) {
                let why = format!("must be owner of consumer group {group:?}");
                return Err(Code::GROUP_AUTHORIZATION_FAILED.because(why));
            }
            self.take_group(txn, caller, group).await?;
            let had_offsets = self.remove(txn, caller.database, Resource::Group, group, topics).await?;
            if stored.is_some() || had_offsets { Ok(()) } else { Err(Code::GROUP_ID_NOT_FOUND.into()) }
        })
        .map(drop)
    }
}
