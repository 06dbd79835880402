//! Gives pinned keys their place before they are first written, and keeps their shards there (ADR 115).
//!
//!     a gateway that is about to write              the shard's leader
//!       Holders(key) ─────────────────────────────▶ its members, and the nodes that are about to join
//!       all admitted, or the keys have rows: write
//!       otherwise SplitAt(..), store the target,
//!       ChangeMembers ────────────────────────────▶ reads the policy, and adds only admitted nodes
//!
//! Invariant ZR2: once a leader has named only admitted holders of a pinned key, no other node is given that
//! key. A leader counts a node as a holder before it reads the policy for it. So either the answer names the
//! node, or that policy is read after the writer knew the key's zone. A plan of the controller may be older.
//!
//! Invariant ZR5: empty keys move only to a majority of the voters that their zone can have.
//!
//! Failure: a write whose keys cannot be placed within [`PLACE_WAIT_MAX`] fails, and has stored nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::sync::lock;
use isochrone_base::{KeyRange, NodeId, RangeSet, ShardId, bank, keyspace, version};
use isochrone_kv::placement::Placed;
use isochrone_kv::sequence::{Sequences, head};
use isochrone_kv::{Error, ScanOptions};
use isochrone_placement::{
    Descriptor, Node, Policy, Reason, Residency, Survey, TargetReplicas, first_voters,
};

use crate::cluster::Cluster;
use crate::cluster::calls::Call;
use crate::cluster::message::Message;
use crate::cluster::routes::descriptor;

/// Longest wait of a write for the place of its keys. A move between continents takes some 40 round trips.
const PLACE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The pause before a leader is asked again while another writer of this node moves its shard, or after an
/// error.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A leader waits for its lease, and for the change of members that it has proposed, in so many short pauses.
const SETTLE_PAUSES_MAX: u32 = 100;
const SETTLE_PAUSE: Duration = Duration::from_millis(5);
/// Longest wait for a leader's answer, and for its split.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
const SPLIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// What is under way at this node.
#[derive(Default)]
pub(super) struct State {
    /// The nodes that changes of members lead to, once for each change.
    expected: Mutex<Vec<(ShardId, NodeId)>>,
    /// The shards that a writer is splitting or moving. Other writers wait for it.
    moving: Mutex<BTreeSet<ShardId>>,
}

/// A change of members. Its nodes count as holders of the shard until this is dropped.
pub(in crate::cluster) struct Admission<'a> {
    state: &'a State,
    shard: ShardId,
    nodes: Vec<NodeId>,
    /// The keys for which the policy admits them.
    checked: RangeSet,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let mut expected = lock(&self.state.expected);
        for node in &self.nodes {
            if let Some(at) = expected.iter().position(|entry| *entry == (self.shard, *node)) {
                expected.swap_remove(at);
            }
        }
    }
}

/// A writer's claim to split or move a shard.
struct Claim<'a>(&'a State, ShardId);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        lock(&self.0.moving).remove(&self.1);
    }
}

/// Who stores a key, as the holder of its shard's lease sees it.
pub(in crate::cluster) struct Holders {
    at: Descriptor,
    /// They may be about to join.
    expected: Vec<NodeId>,
    /// The key is that of a topic's partition with records, which a scan does not see.
    has_records: bool,
}

impl Message for Holders {
    fn put(&self, out: &mut Vec<u8>) {
        self.at.put(out);
        self.expected.put(out);
        self.has_records.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Holders { at: Message::take(r)?, expected: Vec::take(r)?, has_records: Message::take(r)? })
    }
}

/// The search for the place of one key.
struct Search<'a> {
    key: &'a [u8],
    /// The keys around it that are pinned likewise, and where to.
    span: KeyRange,
    residency: Residency,
    /// Taken when the key is first found out of place.
    survey: Option<Survey>,
    /// The empty keys around it that move with it.
    empty: Option<KeyRange>,
}

/// The keys around this one that count as empty or not together: its index, or its partition of a topic.
fn unit_of(key: &[u8]) -> KeyRange {
    KeyRange::prefix(keyspace::partition_of(key).unwrap_or(&key[..key.len().min(INDEX_PREFIX_BYTES)]))
}

impl Cluster {
    /// Counts the nodes that a shard is to move to among its holders (ZR2).
    pub(in crate::cluster) fn expect_members(&self, shard: ShardId, nodes: &[NodeId]) -> Admission<'_> {
        let state = &self.placing.residency;
        lock(&state.expected).extend(nodes.iter().map(|node| (shard, *node)));
        Admission { state, shard, nodes: nodes.to_vec(), checked: RangeSet::default() }
    }

    /// Before each step of a change of members: fails if strict constraints rule out a node that it would
    /// add.
    pub(in crate::cluster) async fn admit_members(&self, admission: &mut Admission<'_>) -> Result<(), Error> {
        // Only a gateway that serves has been told of the cluster's first pin (ZN1).
        let may_lag = self.version().has(version::REGIONS)
            && self.liveness.gateway().is_some_and(|gateway| !gateway.is_settled());
        let is_strict = may_lag || self.placing.known_settings().is_none_or(|settings| settings.has_strict());
        let shard = self.local.shards().get(admission.shard);
        let Some(shard) = shard.filter(|_| is_strict && !bank::has("leader-adds-any-member")) else {
            return Ok(());
        };
        let at = descriptor(shard.meta());
        let new = Vec::from_iter(admission.nodes.iter().filter(|node| !at.members.contains(**node)));
        if new.is_empty() || at.is_system() || admission.checked.contains_set(&at.ranges) {
            return Ok(());
        }
        let settings = self.stored().await?.settings;
        if settings.has_strict() {
            let policy = self.policy_of(settings, true).await?;
            // It may have been split or merged meanwhile.
            let ranges = shard.ranges();
            let is_admitted =
                |node: NodeId| policy.settings.locality(node).is_some_and(|own| policy.admits(&ranges, &own));
            if let Some(node) = new.into_iter().find(|node| !is_admitted(**node)) {
                let why = format!("the constraints of shard {} do not admit node {node}", at.shard);
                return Err(Error::Unavailable(why));
            }
        }
        admission.checked = shard.ranges();
        Ok(())
    }

    /// Stores where the nodes stand, so that this is known of those that are down, and without asking.
    pub(super) async fn record_localities(
        &self,
        policy: &Policy,
        nodes: &BTreeMap<NodeId, Node>,
    ) -> Result<(), Error> {
        let is_recorded =
            |(id, node): (&NodeId, &Node)| policy.settings.locality(*id).as_ref() == Some(&node.locality);
        if !policy.has_strict() || nodes.iter().all(is_recorded) {
            return Ok(());
        }
        let record = |stored: &mut super::Stored| {
            nodes.iter().for_each(|(id, node)| stored.settings.set_locality(*id, &node.locality));
            Ok(())
        };
        self.edit(&record).await.map(drop)
    }

    /// Answers [`Call::Holders`].
    pub(in crate::cluster) async fn holders_here(&self, key: &[u8]) -> Result<Holders, Error> {
        for _ in 0..SETTLE_PAUSES_MAX {
            let Some(shard) = self.local.shards().of_key(key) else { break };
            // In this order: a node that is no longer expected has been proposed by then.
            let expected = lock(&self.placing.residency.expected).clone();
            let expected =
                expected.into_iter().filter(|(id, _)| *id == shard.id()).map(|(_, node)| node).collect();
            let (status, at) = (self.group(shard.id()).await?, descriptor(shard.meta()));
            if !status.leading {
                break;
            }
            let is_settled = !status.changing && status.members == at.members && at.ranges.contains(key);
            if is_settled && status.lease_until_ns > self.env.clock.monotonic_ns() {
                let rows = keyspace::partition_of(key).and_then(|partition| Sequences::rows(self, partition));
                let has_records = rows.map_or(Ok(0), |rows| head(&*rows))? > 0;
                let at = Descriptor { leader: Some(self.identity.node), ..at };
                return Ok(Holders { at, expected, has_records });
            }
            self.groups.wake(shard.id());
            self.env.timer.sleep(SETTLE_PAUSE).await;
        }
        Err(Error::Unavailable("its shard has no leader with settled members".into()))
    }

    /// See [`isochrone_kv::placement::Placement::place`].
    pub(super) async fn place_key(
        &self,
        key: &[u8],
        span: KeyRange,
        residency: Residency,
    ) -> Result<Placed, Error> {
        let mut search = Search { key, span, residency, survey: None, empty: None };
        let end_ns = self.env.clock.monotonic_ns() + PLACE_WAIT_MAX.as_nanos() as u64;
        let mut why = "its shard is still moving".to_owned();
        while let Some(left_ns) = end_ns.checked_sub(self.env.clock.monotonic_ns()) {
            let step = self.env.timer.timeout(Duration::from_nanos(left_ns), self.place_step(&mut search));
            match step.await {
                Some(Ok(Some(placed))) => return Ok(placed),
                Some(Ok(None)) => {}
                None => break,
                Some(Err(Error::NoSuch(hopeless))) => {
                    why = hopeless;
                    break;
                }
                Some(Err(error)) => {
                    why = error.to_string();
                    self.env.timer.sleep(RETRY_PAUSE).await;
                }
            }
        }
        Err(Error::Unavailable(format!(
            "storage that is pinned to {} is not in its place: {why}",
            search.residency
        )))
    }

    async fn holders(&self, key: &[u8]) -> Result<Holders, Error> {
        let leader = self.router.leader(key).unwrap_or(self.identity.node);
        let holders = self.order::<Holders>(leader, &Call::Holders(key.to_vec()), ANSWER_WAIT_MAX).await;
        match &holders {
            Ok(holders) => self.router.hear(vec![holders.at.clone()]),
            // A read finds the leader, and wakes an idle shard that has lost its own.
            Err(_) => _ = self.answers_for(key).await,
        }
        holders
    }

    /// `None`: the key is a step nearer to its place. An [`Error::NoSuch`] says that it cannot get there.
    async fn place_step(&self, search: &mut Search<'_>) -> Result<Option<Placed>, Error> {
        let Holders { at, expected, has_records } = self.holders(search.key).await?;
        let held = at.ranges.range_of(search.key).map(|range| range.intersect(&search.span));
        let held = held.ok_or_else(|| Error::Unavailable("its shard has changed".into()))?;
        let settings = self.placing.known_settings().unwrap_or_default();
        let is_home = |node: NodeId| settings.locality(node).is_some_and(|own| search.residency.admits(&own));
        if !search.residency.is_pinned() || at.members.all().into_iter().chain(expected).all(is_home) {
            return Ok(Some(Placed { range: held, is_moving: false }));
        }
        let unit = unit_of(search.key).intersect(&held);
        if has_records || (search.empty.is_none() && !self.is_empty(&unit).await?) {
            return Ok(Some(Placed { range: unit, is_moving: true }));
        }
        if !lock(&self.placing.residency.moving).insert(at.shard) {
            self.env.timer.sleep(RETRY_PAUSE).await;
            return Ok(None);
        }
        let _claim = Claim(&self.placing.residency, at.shard);
        let Some(survey) = &search.survey else {
            // It records the localities, and its policy knows all storage that the catalog lacks.
            let survey = self.survey().await?;
            let zone = survey.policy.zone(search.key);
            search.residency = if zone.is_strict() { zone.residency() } else { Residency::default() };
            (search.span, search.survey) = (survey.policy.span(search.key), Some(survey));
            return Ok(None);
        };
        let empty = match &search.empty {
            Some(empty) => empty.intersect(&held),
            None => search.empty.insert(self.widest_empty(search.key, held, unit).await?).clone(),
        };
        let others = at.ranges.without(&empty.clone().into());
        if !others.is_empty() {
            let cut =
                if at.ranges.start() < &empty.start[..] { empty.start } else { others.start().to_vec() };
            let leader = at.leader.unwrap_or(self.identity.node);
            return self.order::<()>(leader, &Call::SplitAt(cut), SPLIT_WAIT_MAX).await.map(|()| None);
        }
        let moved = self.move_home(survey, &at).await;
        // A node that was chosen may have failed.
        search.survey.take_if(|_| moved.is_err());
        moved.map(|()| None)
    }

    /// Can the shard of this key be read now?
    pub(super) async fn answers_for(&self, key: &[u8]) -> bool {
        let read = self.env.timer.timeout(ANSWER_WAIT_MAX, self.is_empty(&KeyRange::point(key))).await;
        read.is_some_and(|read| read.is_ok())
    }

    async fn is_empty(&self, range: &KeyRange) -> Result<bool, Error> {
        self.transact(|mut txn| async move {
            let mut rest = Some(range.clone());
            while let Some(range) = rest {
                let page = txn.peek_scan(&range, ScanOptions { reverse: false, rows_max: 1 }).await?;
                if !page.rows.is_empty() {
                    return Ok(false);
                }
                rest = page.rest;
            }
            Ok(true)
        })
        .await
    }

    /// All that the shard holds of the zone if that is empty, or else the key's table, or else its unit. So
    /// a write never waits for the rows of others to move.
    async fn widest_empty(&self, key: &[u8], held: KeyRange, unit: KeyRange) -> Result<KeyRange, Error> {
        let table = keyspace::table_of(key).map(|id| keyspace::table_range(id).intersect(&held));
        for range in std::iter::once(held).chain(table) {
            if range == unit || self.is_empty(&range).await? {
                return Ok(range);
            }
        }
        Ok(unit)
    }

    /// Takes some steps of the move of an empty shard. The stored target keeps the controller from undoing
    /// them.
    async fn move_home(&self, survey: &Survey, at: &Descriptor) -> Result<(), Error> {
        let zone = survey.policy.zone(at.ranges.start());
        let voters = first_voters(survey, zone, &at.members.voters);
        if voters.is_empty() {
            return Err(Error::NoSuch("no node that meets the constraints is available".into()));
        }
        // Fewer voters would acknowledge commits that the zone's other shards could not (ZR5).
        let members = survey.nodes.values().filter(|n| n.intent.is_none() && zone.admits(&n.locality));
        if 2 * voters.len() <= zone.replicas.min(members.count()) && !bank::has("minority-gets-new-storage") {
            return Err(Error::Unavailable("most nodes that meet the constraints are unavailable".into()));
        }
        if survey.nodes.values().any(|node| node.volatile) {
            return Err(Error::NoSuch("shards cannot move while a node keeps its rows in memory".into()));
        }
        let target = TargetReplicas {
            voters,
            non_voters: Vec::new(),
            reason: Reason::Constraints,
            since: self.clock.physical(),
        };
        let is_fit = |node: &NodeId| {
            survey.nodes.get(node).is_some_and(|n| n.is_available() && zone.admits(&n.locality))
        };
        // Another gateway, or the controller, may have chosen other nodes that do as well.
        let store = |stored: &mut super::Stored| {
            if !stored.targets.get(&at.shard).is_some_and(|chosen| chosen.members().all().iter().all(is_fit))
            {
                stored.targets.insert(at.shard, target.clone());
            }
            Ok(())
        };
        let stored = self.edit(&store).await?;
        self.step_towards(at, stored.targets[&at.shard].members()).await
    }
}
