//! Placement, as the query layer sees it. Nothing here is part of a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{KeyRange, NodeId, ShardId, Timestamp};
use isochrone_placement::{Policy, Residency, Settings, Status, Survey, Target};

use crate::{BoxFuture, Error};

/// What comparing the replicas of a shard found for one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Compared {
    /// The shard.
    pub shard: ShardId,
    /// The replica's node.
    pub node: NodeId,
    /// The hash of its rows; `None`: it did not answer.
    pub checksum: Option<u64>,
    /// Whether a majority of the voters has the same; `None`: no answer, or no majority.
    pub agrees: Option<bool>,
}

/// Keys that may be written under strict constraints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placed {
    /// The keys.
    pub range: KeyRange,
    /// They are not in their place yet. They had rows when they were pinned, and stay writable while they
    /// move.
    pub is_moving: bool,
}

/// Inspects and configures where replicas are placed. Changes need cluster version 2.
pub trait Placement: Send + Sync {
    /// What operators have set.
    fn settings(&self) -> BoxFuture<'_, Result<Settings, Error>>;
    /// The settings as this node read them last, some seconds ago. `None`: it has not yet.
    fn known_policy(&self) -> Option<Arc<Policy>>;
    /// The newest settings that this node has read, over its defaults. It is the same `Arc` until they change.
    fn known_settings(&self) -> Option<Arc<Settings>>;
    /// The region of this node or of a peer. `None`: it has none, or has not been heard yet.
    fn region_of(&self, node: NodeId) -> Option<String>;
    /// Whether a peer is known to be in another region than this node.
    fn spans_regions(&self) -> bool;
    /// How many other nodes were heard lately.
    fn peers_up(&self) -> usize;
    /// Up to which timestamp the replicas that this node reaches can answer reads without their leaders. Parts of the
    /// ranges without such a replica do not count. `None`: one of them may have been cleared since `intact_since`.
    /// That goes for a silent one too, if its node was heard around `began_ns` of the monotonic clock or later.
    fn readable_within_reach<'a>(
        &'a self,
        ranges: &'a [KeyRange],
        intact_since: Timestamp,
        began_ns: u64,
    ) -> BoxFuture<'a, Option<Timestamp>>;
    /// Do some nodes not answer, and the shard of this key neither? It asks only if the first is so.
    fn is_out_of_reach<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, bool>;
    /// Removes all settings of these zones.
    fn remove_zones<'a>(&'a self, zones: &'a BTreeSet<Target>) -> BoxFuture<'a, Result<(), Error>>;
    /// Sets all of these values or none, as [`Settings::set`] does. Nodes act on them within seconds.
    fn configure<'a>(
        &'a self,
        target: Target,
        values: &'a [(String, Option<String>)],
    ) -> BoxFuture<'a, Result<(), Error>>;
    /// Returns when a key may be written. `span` has the keys around it that are pinned likewise. Empty keys
    /// outside their constraints are split off and moved first, which fails if it takes too long.
    fn place<'a>(
        &'a self,
        key: &'a [u8],
        span: KeyRange,
        residency: Residency,
    ) -> BoxFuture<'a, Result<Placed, Error>>;
    /// Asks all nodes.
    fn survey(&self) -> BoxFuture<'_, Result<Survey, Error>>;
    /// The same with the shards that have no leader. It answers within seconds, whatever is down.
    fn status(&self) -> BoxFuture<'_, Status>;
    /// The node that leads the first row of a range, or its start if it has none.
    fn leader_of_keys(&self, range: KeyRange) -> BoxFuture<'_, Result<NodeId, Error>>;
    /// The shards that start in a range may be merged from now on.
    fn unsplit(&self, range: KeyRange) -> BoxFuture<'_, Result<(), Error>>;
    /// Reads every replica of every shard, and compares them.
    fn compare_replicas(&self) -> BoxFuture<'_, Result<Vec<Compared>, Error>>;
    /// Is the disk nearly full on so many nodes that no rows should be added? An atomic load.
    fn is_full(&self) -> bool;
}
