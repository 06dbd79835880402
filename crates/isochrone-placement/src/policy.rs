//! Placement settings as operators wrote them ([`Settings`]), and the [`Policy`] derived from them.
//!
//! A zone setting of a partition wins over that of its index, then its table, its database, then the cluster. A value is checked when it is set.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Key, KeyRange, NodeId, RangeSet, keyspace};

use crate::Detached;
use crate::homes::Homes;
use crate::locality::{Conditions, Constraints, Locality, Residency};

/// Names and defaults of the settings of a zone.
pub const ZONE_SETTINGS: [(&str, &str); 8] = [
    ("num_replicas", "3"),
    ("constraints", "[]"),
    ("lease_preferences", "[]"),
    ("gc.ttlseconds", "90000"),
    ("range_max_bytes", "134217728"),
    ("num_voters", "all"),
    ("voter_constraints", "[]"),
    ("global_reads", "false"),
];
/// The settings of a zone that say where its rows are. Only such a zone has journals of its own.
const PLACING: [&str; 3] = ["constraints", "lease_preferences", "voter_constraints"];
/// The default of `range_max_bytes` where every node has every shard. There are no bytes to balance, and
/// commits in one shard take one log entry.
const BYTES_MAX_FEW_NODES: u64 = 512 << 20;
/// Names and defaults of the settings of the cluster.
pub const CLUSTER_SETTINGS: [(&str, &str); 15] = [
    ("dead_after", "5min"),
    ("moves_per_node", "2"),
    ("snapshot_rate", "32MB"),
    ("split_load", "2500"),
    ("merge_after", "5min"),
    ("scrub_interval", "24h"),
    ("etcd_quota", "2GB"),
    ("etcd_retention", "0s"),
    ("kafka_auto_create_topics", "1"),
    ("kafka_default_partitions", "1"),
    ("kafka_offsets_retention", "0s"),
    ("kafka_transaction_timeout_max", "1h"),
    ("kafka_topic_defaults", ""),
    ("regroup_load", "50"),
    ("group_max_bytes", "1GB"),
];
/// Settings of all targets together, and bytes of one value; more are refused.
const SETTINGS_MAX: usize = 10_000;
const VALUE_BYTES_MAX: usize = 1_024;
/// The most that `num_replicas` may be, with the replicas that do not vote.
const REPLICAS_MAX: u64 = 32;
/// The settings of a node.
const INTENT: &str = "intent";
const LOCALITY: &str = "locality";
/// Marks the constraints of its target as strict. Settings are applied in the order of their names.
pub const STRICT: &str = "constraints_are_strict";
/// In encoded settings, the database of a table for which none is given: the cluster's first.
const DEFAULT_DATABASE: u32 = 5;

/// Names a table in the whole cluster. Its oid alone does not: a copy of a database has the oids of the original.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TableRef {
    /// The oid of its database.
    pub database: u32,
    /// Its own.
    pub oid: u32,
}

/// What a setting is of; from the widest to the narrowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Target {
    /// The cluster, and the default zone.
    Cluster,
    /// A database, by oid.
    Database(u32),
    /// A table with its indexes.
    Table(TableRef),
    /// An index of a table, by id.
    Index(TableRef, u32),
    /// A partition of a table, by oid.
    Partition(TableRef, u32),
    /// A node.
    Node(NodeId),
}

impl Target {
    /// The table that it is, or is a part of.
    pub fn table(self) -> Option<TableRef> {
        match self {
            Target::Table(of) | Target::Index(of, _) | Target::Partition(of, _) => Some(of),
            Target::Cluster | Target::Database(_) | Target::Node(_) => None,
        }
    }

    /// The database that it is, or lies in.
    pub fn database(self) -> Option<u32> {
        if let Target::Database(oid) = self { Some(oid) } else { self.table().map(|of| of.database) }
    }

    fn encode(self, out: &mut Vec<u8>) {
        if let Target::Table(table) | Target::Index(table, _) | Target::Partition(table, _) = self
            && table.database != DEFAULT_DATABASE
        {
            [6, table.database, 0].into_iter().for_each(|n| put_u64(out, u64::from(n)));
        }
        let numbers = match self {
            Target::Cluster => [0, 0, 0],
            Target::Database(oid) => [1, oid, 0],
            Target::Table(table) => [2, table.oid, 0],
            Target::Index(table, id) => [3, table.oid, id],
            Target::Node(node) => [4, node.0, 0],
            Target::Partition(table, partition) => [5, table.oid, partition],
        };
        numbers.into_iter().for_each(|n| put_u64(out, u64::from(n)));
    }

    fn decode(r: &mut Reader) -> Result<Target, DecodeError> {
        let (database, numbers) = match [r.u32()?, r.u32()?, r.u32()?] {
            [6, database, _] => (database, [r.u32()?, r.u32()?, r.u32()?]),
            numbers => (DEFAULT_DATABASE, numbers),
        };
        let table = |oid| TableRef { database, oid };
        Ok(match numbers {
            [0, ..] => Target::Cluster,
            [1, oid, _] => Target::Database(oid),
            [2, oid, _] => Target::Table(table(oid)),
            [3, oid, id] => Target::Index(table(oid), id),
            [4, node, _] => Target::Node(NodeId(node)),
            [5, oid, partition] => Target::Partition(table(oid), partition),
            _ => return Err(DecodeError::Invalid("target of a setting")),
        })
    }
}

/// The keys of databases, tables, indexes and partitions.
pub type Spans = BTreeMap<Target, Vec<KeyRange>>;

/// What an operator wants of a node that is to hold no replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Intent {
    /// They go to this node where they can. It stays a gateway.
    ReplacedBy(NodeId),
    /// It is removed when they have gone.
    Decommissioning,
    /// It is fenced for ever.
    Removed,
}

/// Values by target and name, and which of them are only implied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings(BTreeMap<(Target, String), String>, BTreeSet<(Target, String)>);

impl Settings {
    /// Sets a value; `None` goes back to the inherited one.
    ///
    /// # Errors
    /// The target has no such setting, the value is none of it, or there are too many.
    pub fn set(&mut self, target: Target, name: &str, value: Option<&str>) -> Result<(), String> {
        let is_among = |all: &[(&str, &str)]| all.iter().any(|(n, _)| *n == name);
        if !(is_among(&ZONE_SETTINGS) || (target == Target::Cluster && is_among(&CLUSTER_SETTINGS))) {
            return Err(format!("unrecognized setting \"{name}\""));
        }
        let key = (target, name.to_string());
        let Some(value) = value else {
            self.0.remove(&key);
            return Ok(());
        };
        if value.len() > VALUE_BYTES_MAX || (self.0.len() >= SETTINGS_MAX && !self.0.contains_key(&key)) {
            return Err(format!("there may be {SETTINGS_MAX} settings of {VALUE_BYTES_MAX} bytes each"));
        }
        // Without a number of voters all replicas vote, and only some numbers of them make sense.
        if name == "num_replicas" && self.get(target, "num_voters").is_none_or(|voters| voters == "all") {
            voters(value).map_err(|why| format!("invalid value for \"{name}\": {why}"))?;
        }
        let checked = Zone::default().set(name, value).and(Policy::default().set(name, value));
        checked.map_err(|why| format!("invalid value for \"{name}\": {why}"))?;
        self.0.insert(key, value.to_string());
        Ok(())
    }

    /// Sets the values of one statement, which may depend on each other.
    ///
    /// # Errors
    /// As for [`Settings::set`], or the target would have more voters than replicas.
    pub fn set_all(&mut self, target: Target, values: &[(String, Option<String>)]) -> Result<(), String> {
        let mut voters_first = Vec::from_iter(values);
        voters_first.sort_by_key(|(name, _)| name != "num_voters");
        voters_first.into_iter().try_for_each(|(name, value)| self.set(target, name, value.as_deref()))?;
        let number = |name| self.get(target, name)?.parse::<usize>().ok();
        match number("num_voters").zip(number("num_replicas")) {
            Some((voters, replicas)) if voters > replicas => {
                Err(format!("num_voters is {voters}, which is more than num_replicas ({replicas})"))
            }
            _ => Ok(()),
        }
    }

    /// Adds a value that follows from the catalog, unless one was set on this very target.
    pub fn imply(&mut self, target: Target, name: &str, value: String) {
        let key = (target, name.to_string());
        if !self.0.contains_key(&key) {
            self.1.insert(key.clone());
            self.0.insert(key, value);
        }
    }

    /// The values that were set.
    pub fn without_implied(&self) -> Settings {
        let set = self.0.iter().filter(|(key, _)| !self.1.contains(*key));
        Settings(set.map(|(key, value)| (key.clone(), value.clone())).collect(), BTreeSet::new())
    }

    /// A value that was set on this very target.
    pub fn get(&self, target: Target, name: &str) -> Option<&str> {
        self.0.get(&(target, name.to_string())).map(String::as_str)
    }

    /// All values, by target and name.
    pub fn iter(&self) -> impl Iterator<Item = (Target, &str, &str)> {
        self.0.iter().map(|((target, name), value)| (*target, name.as_str(), value.as_str()))
    }

    /// The databases, tables, indexes and partitions that have settings.
    pub fn zones(&self) -> Vec<Target> {
        let mut all = Vec::from_iter(self.0.keys().map(|(target, _)| *target));
        all.retain(|target| !matches!(target, Target::Cluster | Target::Node(_)));
        all.dedup();
        all
    }

    /// Has any database, table, index or partition a setting?
    pub fn has_zones(&self) -> bool {
        let first = self.0.range((Target::Database(0), String::new())..).next();
        first.is_some_and(|((target, _), _)| !matches!(target, Target::Node(_)))
    }

    /// Does the zone of a table, or of one of its indexes or partitions, say where its keys are?
    pub fn places(&self, table: TableRef) -> bool {
        let zones = [
            (Target::Table(table), Target::Table(table)),
            (Target::Index(table, 0), Target::Index(table, u32::MAX)),
            (Target::Partition(table, 0), Target::Partition(table, u32::MAX)),
        ];
        zones.into_iter().any(|(first, last)| {
            let mut own =
                self.0.range((first, String::new())..).take_while(|((target, _), _)| *target <= last);
            own.any(|((_, name), _)| PLACING.contains(&name.as_str()))
        })
    }

    /// The databases in which any zone says that.
    fn placed_databases(&self) -> BTreeSet<u32> {
        self.iter()
            .filter(|(_, name, _)| PLACING.contains(name))
            .filter_map(|(of, ..)| of.database())
            .collect()
    }

    /// Is half of the room for settings in use?
    pub fn is_crowded(&self) -> bool {
        self.0.len() >= SETTINGS_MAX / 2
    }

    /// Removes all values of these targets.
    pub fn remove_zones(&mut self, zones: &BTreeSet<Target>) {
        self.0.retain(|(target, _), _| !zones.contains(target));
    }

    /// Takes those of `defaults` that are not set here.
    pub fn or(self, defaults: &Settings) -> Settings {
        Settings(defaults.0.clone().into_iter().chain(self.0).collect(), self.1)
    }

    /// Makes the constraints that a target has now strict. Those set before cluster version 4 are
    /// preferences.
    pub fn make_strict(&mut self, target: Target) {
        let constraints = self.get(target, "constraints").and_then(|text| text.parse::<Constraints>().ok());
        let key = (target, STRICT.to_string());
        match constraints.is_some_and(|constraints| constraints.residency(1).is_pinned()) {
            true => self.0.insert(key, "true".into()),
            false => self.0.remove(&key),
        };
    }

    /// The names and values of these zones, in their order. Those of the cluster are left out.
    pub fn values_of(&self, targets: impl IntoIterator<Item = Target>) -> Vec<(String, String)> {
        let own =
            |target| self.0.range((target, String::new())..).take_while(move |((of, _), _)| *of == target);
        let all = targets.into_iter().filter(|target| *target != Target::Cluster).flat_map(own);
        all.map(|((_, name), value)| (name.clone(), value.clone())).collect()
    }

    /// Has this very target strict constraints?
    pub fn is_strict(&self, target: Target) -> bool {
        self.get(target, STRICT).is_some()
    }

    /// Has any target strict constraints?
    pub fn has_strict(&self) -> bool {
        self.iter().any(|(_, name, _)| name == STRICT)
    }

    /// Where a node stood when it was last surveyed. It is recorded only while there are strict constraints.
    pub fn locality(&self, node: NodeId) -> Option<Locality> {
        self.get(Target::Node(node), LOCALITY)?.parse().ok()
    }

    /// Records that.
    pub fn set_locality(&mut self, node: NodeId, locality: &Locality) {
        self.0.insert((Target::Node(node), LOCALITY.to_string()), locality.to_string());
    }

    /// What is wanted of a node.
    pub fn intent(&self, node: NodeId) -> Option<Intent> {
        match self.get(Target::Node(node), INTENT)? {
            "decommissioning" => Some(Intent::Decommissioning),
            "removed" => Some(Intent::Removed),
            by => by.parse().ok().map(|by| Intent::ReplacedBy(NodeId(by))),
        }
    }

    /// Has it left the cluster for ever?
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.intent(node) == Some(Intent::Removed)
    }

    /// Sets it. A node that is removed stays so.
    pub fn set_intent(&mut self, node: NodeId, intent: Option<Intent>) {
        let key = (Target::Node(node), INTENT.to_string());
        match intent {
            _ if self.is_removed(node) => None,
            None => self.0.remove(&key),
            Some(Intent::Decommissioning) => self.0.insert(key, "decommissioning".into()),
            Some(Intent::Removed) => self.0.insert(key, "removed".into()),
            Some(Intent::ReplacedBy(by)) => self.0.insert(key, by.to_string()),
        };
    }

    /// Appends them.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.0.len() as u64);
        for (target, name, value) in self.iter() {
            target.encode(out);
            put_bytes(out, name.as_bytes());
            put_bytes(out, value.as_bytes());
        }
    }

    /// The inverse of [`Settings::encode`].
    ///
    /// # Errors
    /// The bytes are no settings.
    pub fn decode(r: &mut Reader) -> Result<Settings, DecodeError> {
        let mut all = BTreeMap::new();
        for _ in 0..r.count(5)? {
            let target = Target::decode(r)?;
            let mut text = || String::from_utf8(r.key()?).map_err(|_| DecodeError::Invalid("text"));
            all.insert((target, text()?), text()?);
        }
        Ok(Settings(all, BTreeSet::new()))
    }
}

/// A whole number with one of these units, within bounds.
fn number(text: &str, units: &[(&str, u64)], bounds: RangeInclusive<u64>) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit.trim()))?.1;
    digits.parse::<u64>().ok()?.checked_mul(factor).filter(|n| bounds.contains(n))
}

fn count(text: &str, min: u64, max: u64) -> Result<u64, String> {
    number(text, &[("", 1)], min..=max).ok_or_else(|| format!("expected a number from {min} to {max}"))
}

fn voters(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|n| [1, 3, 5, 7].contains(n)).ok_or("expected 1, 3, 5 or 7")
}

fn boolean(text: &str) -> Result<bool, &'static str> {
    match &*text.to_ascii_lowercase() {
        "true" | "on" => Ok(true),
        "false" | "off" => Ok(false),
        _ => Err("expected true or false"),
    }
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    let units = [("", 1), ("kB", 1 << 10), ("MB", 1 << 20), ("GB", 1 << 30)];
    number(text, &units, 1 << 10..=1 << 40).ok_or("expected a size from 1kB to 1024GB")
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let units = [("s", 1), ("min", 60), ("h", 3_600), ("d", 86_400)];
    number(text, &units, 0..=3_650 * 86_400)
        .map(Duration::from_secs)
        .ok_or("expected a time such as 30s, 5min, 2h or 7d, up to 3650d")
}

/// How a span of keys is kept.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Zone {
    /// Voters of each shard: 1, 3, 5 or 7.
    pub replicas: usize,
    /// The setting `num_replicas`, which also counts the replicas without a vote.
    pub(crate) all_replicas: usize,
    /// The setting `num_voters`; `None`: all replicas vote.
    pub(crate) voters_set: Option<usize>,
    /// Where the replicas may be, with or without a vote.
    pub constraints: Constraints,
    /// They were set as strict ones.
    pub(crate) is_set_strictly: bool,
    /// The nodes outside of which its keys are never stored. It is derived when all settings are applied.
    pub(crate) strict: Residency,
    /// Where the voters may be, within that.
    pub voter_constraints: Constraints,
    /// Each region that the constraints admit has a replica, which answers strong reads.
    pub global_reads: bool,
    /// Where the leader shall be, best first.
    pub(crate) lease_preferences: Vec<Conditions>,
    /// How long old versions are kept; `None`: as each node was told.
    pub ttl: Option<Duration>,
    /// A larger shard is split.
    pub bytes_max: u64,
    /// The same with no more nodes than replicas.
    pub(crate) bytes_max_few_nodes: u64,
}

impl Zone {
    /// A shard with more bytes is split, in a cluster of so many nodes.
    pub fn splits_above(&self, nodes: usize) -> u64 {
        if nodes <= self.replicas { self.bytes_max_few_nodes } else { self.bytes_max }
    }

    /// The region in which its leaders belong, if the settings name one.
    pub fn home(&self) -> Option<&str> {
        let required = self.constraints.region().or_else(|| self.voter_constraints.region());
        required.or_else(|| self.lease_preferences.first()?.region())
    }

    /// The replicas without a vote that the settings ask for. Global reads may need more.
    pub fn non_voters(&self) -> usize {
        self.all_replicas.saturating_sub(self.replicas)
    }

    /// The nodes that may store its keys.
    pub fn residency(&self) -> Residency {
        self.constraints.residency(self.replicas + self.non_voters())
    }

    /// Do its constraints restrict all of its replicas?
    pub fn is_pinned(&self) -> bool {
        self.residency().is_pinned()
    }

    /// Is it pinned by strict constraints, which no write and no move may break?
    pub fn is_strict(&self) -> bool {
        self.strict.is_pinned()
    }

    /// May a node of this locality be given its keys?
    pub fn admits(&self, locality: &Locality) -> bool {
        self.strict.admits(locality)
    }

    fn derive_strict(&mut self) {
        self.strict = if self.is_set_strictly { self.residency() } else { Residency::default() };
        self.is_set_strictly = self.is_strict();
    }

    /// May copies of the rows of `other` be stored in this zone?
    pub fn is_within(&self, other: &Zone) -> bool {
        self.residency().is_within(&other.residency())
    }

    /// Can its leaders be on more than one of these nodes? Otherwise a split spreads no load, and makes commits dearer.
    pub fn spreads_leaders(&self, nodes: &[Locality]) -> bool {
        let mut admitted = self.lease_preferences.iter().map(|c| nodes.iter().filter(|n| c.admit(n)).count());
        admitted.find(|count| *count > 0).unwrap_or(nodes.len()) > 1
    }

    /// An even number of voters survives no more than the odd one below it.
    fn count_voters(&mut self) {
        self.replicas = self.voters_set.unwrap_or(7).min((self.all_replicas - 1) | 1);
    }

    /// Other names are passed over.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "num_replicas" => {
                self.all_replicas = count(value, 1, REPLICAS_MAX)? as usize;
                self.count_voters();
            }
            "num_voters" => {
                self.voters_set = if value == "all" { None } else { Some(voters(value)?) };
                self.all_replicas = self.all_replicas.max(self.voters_set.unwrap_or(1));
                self.count_voters();
            }
            "voter_constraints" => self.voter_constraints = value.parse()?,
            "global_reads" => self.global_reads = boolean(value)?,
            "constraints" => (self.constraints, self.is_set_strictly) = (value.parse()?, false),
            STRICT => self.is_set_strictly = true,
            "lease_preferences" => self.lease_preferences = Conditions::parse_lists(value)?,
            "gc.ttlseconds" => self.ttl = Some(Duration::from_secs(count(value, 1, i32::MAX as u64)?)),
            "range_max_bytes" => [self.bytes_max, self.bytes_max_few_nodes] = [bytes(value)?; 2],
            _ => {}
        }
        Ok(())
    }
}

/// Settings, ready for use. Made by [`Policy::new`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    /// What it was made of.
    pub settings: Settings,
    /// A node that is silent for so long has its replicas replaced.
    pub dead_after: Duration,
    /// Replicas that one node is given at a time; 0: nothing moves.
    pub moves_per_node: usize,
    /// Bytes a second that one node sends in snapshots.
    pub snapshot_rate: u64,
    /// Requests a second above which a shard is split; 0: never.
    pub split_load: u64,
    /// Transactions a second in the cluster from which keys that commit together are grouped; 0: never.
    pub regroup_load: u64,
    /// See [`Policy::group_bytes_max`].
    group_bytes_max: u64,
    /// Small neighbours are merged when they have been cold for so long.
    pub merge_after: Duration,
    /// The replicas of every shard are read and compared once in this time; zero: never.
    pub scrub_interval: Duration,
    /// Bytes that the keys of etcd's API may take with their history.
    pub etcd_quota: u64,
    /// Their history is compacted when it is older; zero: only by clients.
    pub etcd_retention: Duration,
    /// Kafka's clients create a topic by using it.
    pub kafka_auto_create_topics: bool,
    /// The partitions of a topic that such a client creates without a number.
    pub kafka_default_partitions: u32,
    /// An offset of a group expires when it has been unused for so long; zero: never.
    pub kafka_offsets_retention: Duration,
    /// The longest timeout of a Kafka transaction.
    pub kafka_transaction_timeout_max: Duration,
    /// The settings that new topics begin with, as `name=value;..`.
    pub kafka_topic_defaults: String,
    /// The system keys that follow a table or a database.
    pub(crate) homes: Homes,
    /// By first key; each ends at the next.
    zones: BTreeMap<Key, Arc<Zone>>,
    /// The cluster's zone, from which all others inherit.
    default: Zone,
    has_pinned: bool,
    has_strict: bool,
}

impl Policy {
    /// Values that this release cannot read are passed over.
    pub fn new(settings: Settings, spans: &Spans) -> Policy {
        let (mut policy, mut default) = (Policy::default(), Zone::default());
        let of_cluster =
            settings.iter().filter(|s| s.0 == Target::Cluster).map(|(_, name, value)| (name, value));
        let defaults =
            CLUSTER_SETTINGS.into_iter().chain(ZONE_SETTINGS).filter(|(name, _)| *name != "gc.ttlseconds");
        for (name, value) in defaults.chain(of_cluster) {
            let _checked_when_set = (policy.set(name, value), default.set(name, value));
        }
        if settings.get(Target::Cluster, "range_max_bytes").is_none() {
            default.bytes_max_few_nodes = BYTES_MAX_FEW_NODES;
        }
        policy.zones.insert(keyspace::first_user_key(), Arc::new(default.clone()));
        // Later values win. A partitioned table or index has the spans of its partitions, and one more.
        let mut widest_first = Vec::from_iter(settings.iter());
        for alike in
            widest_first.chunk_by_mut(|a, b| std::mem::discriminant(&a.0) == std::mem::discriminant(&b.0))
        {
            alike.sort_by_key(|(target, ..)| std::cmp::Reverse(spans.get(target).map_or(0, Vec::len)));
        }
        // Journals that no zone places need no shards of their own.
        let placed = settings.placed_databases();
        let is_used = |span: &&KeyRange| match keyspace::journal_of(&span.start) {
            Some((database, Some(oid))) => settings.places(TableRef { database, oid }),
            Some((database, None)) => placed.contains(&database),
            None => true,
        };
        policy.homes = Homes::new(&default, &widest_first, spans);
        for (target, name, value) in widest_first {
            for span in spans
                .get(&target)
                .into_iter()
                .flatten()
                .filter(|s| s.start >= keyspace::first_user_key() && s.start < s.end)
                .filter(is_used)
            {
                for key in [&span.start, &span.end] {
                    policy.zones.insert(key.clone(), policy.zone(key).clone());
                }
                for (_, zone) in policy.zones.range_mut(span.start.clone()..span.end.clone()) {
                    let _checked_when_set = Arc::make_mut(zone).set(name, value);
                }
            }
        }
        policy.zones.values_mut().for_each(|zone| Arc::make_mut(zone).derive_strict());
        // A write ends the leases on its whole shard, so a global table is a zone of its own.
        let global = settings.iter().filter(|s| matches!(s, (Target::Table(_), "global_reads", _)));
        let global = global.filter_map(|(table, ..)| spans.get(&table)).flatten();
        let (apart, mut before) = (BTreeSet::from_iter(global.map(|span| &span.start)), None);
        policy.zones.retain(|key, zone| {
            before.replace(zone.clone()).as_ref() != Some(zone) || (zone.global_reads && apart.contains(key))
        });
        policy.default = default.clone();
        // The system keys hold no rows, and every region needs them to survive.
        default.is_set_strictly = false;
        // Everything needs the system keys and the catalog: they last as long as any table.
        default.replicas = policy.zones.values().map(|z| z.replicas).max().unwrap_or(default.replicas);
        // Every node renews its lease there, and must not wait for all regions.
        default.global_reads = false;
        policy.zones.insert(Key::new(), Arc::new(default));
        let has_pinned = policy.zones.values().any(|zone| zone.is_pinned());
        Policy { has_strict: settings.has_strict(), settings, has_pinned, ..policy }
    }

    /// The zone that these values, applied in their order, make of the cluster's.
    pub fn zone_with(&self, values: &[(String, String)]) -> Zone {
        let mut zone = self.default.clone();
        values.iter().for_each(|(name, value)| _ = zone.set(name, value));
        zone.derive_strict();
        zone
    }

    /// Gives keys that the catalog does not account for their zones. Later ones win. How long old versions
    /// are kept stays as it is, because that may still be changed for a dropped table.
    pub fn with_detached(mut self, detached: &[Detached]) -> Policy {
        let mut known: BTreeMap<_, Arc<Zone>> = BTreeMap::new();
        let is_valid = |span: &KeyRange| span.start >= keyspace::first_user_key() && span.start < span.end;
        for Detached { range, values } in detached.iter().filter(|detached| is_valid(&detached.range)) {
            let ttl = self.zone(&range.start).ttl;
            let zone = || Arc::new(Zone { ttl, ..self.zone_with(values) });
            let zone = known.entry((values, ttl)).or_insert_with(zone).clone();
            self.zones.insert(range.end.clone(), self.zone(&range.end).clone());
            self.zones
                .range_mut(range.start.clone()..range.end.clone())
                .for_each(|(_, old)| *old = zone.clone());
            self.has_pinned |= zone.is_pinned();
            self.zones.insert(range.start.clone(), zone);
        }
        // The system keys and global tables keep zones of their own.
        let mut before = None;
        self.zones.retain(|key, zone| {
            key.is_empty() || before.replace(zone.clone()).as_ref() != Some(zone) || zone.global_reads
        });
        self
    }

    /// See [`Settings::has_strict`].
    pub fn has_strict(&self) -> bool {
        self.has_strict
    }

    /// The keys around this one that lie in its zone.
    pub fn span(&self, key: &[u8]) -> KeyRange {
        let before = self.zones.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        let behind = self.zones.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded)).next();
        let [start, end] = [before, behind].map(|zone| zone.map_or_else(Key::new, |(key, _)| key.clone()));
        KeyRange { start, end }
    }

    /// A range, divided by zones.
    pub fn zones_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (KeyRange, &'a Arc<Zone>)> {
        let starts = std::iter::once(&range.start).chain(self.boundaries(range));
        starts.map(|start| (self.span(start).intersect(range), self.zone(start)))
    }

    /// A range of rows or of movable system keys, divided so that no part needs the nodes of two zones.
    pub fn parts_of(&self, range: &KeyRange) -> Vec<KeyRange> {
        let cuts = Vec::from_iter(self.homes.boundaries(range).chain(self.boundaries(range)));
        let (starts, ends) =
            ([&range.start].into_iter().chain(cuts.clone()), cuts.into_iter().chain([&range.end]));
        starts.zip(ends).map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() }).collect()
    }

    /// Is any zone pinned?
    pub fn has_pinned(&self) -> bool {
        self.has_pinned
    }

    /// Other names are passed over.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "dead_after" => self.dead_after = duration(value)?,
            "moves_per_node" => self.moves_per_node = count(value, 0, 64)? as usize,
            "snapshot_rate" => self.snapshot_rate = bytes(value)?,
            "etcd_quota" => self.etcd_quota = bytes(value)?,
            "etcd_retention" => self.etcd_retention = duration(value)?,
            "kafka_auto_create_topics" => self.kafka_auto_create_topics = count(value, 0, 1)? == 1,
            "kafka_default_partitions" => self.kafka_default_partitions = count(value, 1, 10_000)? as u32,
            "kafka_offsets_retention" => self.kafka_offsets_retention = duration(value)?,
            "kafka_transaction_timeout_max" => {
                // A partition forgets a producer after a day.
                let fits = |time: &Duration| (1..=12 * 3_600).contains(&time.as_secs());
                self.kafka_transaction_timeout_max =
                    Some(duration(value)?).filter(fits).ok_or("expected a time from 1s to 12h")?;
            }
            "kafka_topic_defaults" => value.clone_into(&mut self.kafka_topic_defaults),
            "split_load" => self.split_load = count(value, 0, 1_000_000_000)?,
            "regroup_load" => self.regroup_load = count(value, 0, 1_000_000_000)?,
            "group_max_bytes" => self.group_bytes_max = bytes(value)?,
            "merge_after" => self.merge_after = duration(value)?,
            "scrub_interval" => self.scrub_interval = duration(value)?,
            _ => {}
        }
        Ok(())
    }

    /// The zone of a key. That of the empty key has the most replicas.
    pub fn zone(&self, key: &[u8]) -> &Arc<Zone> {
        if let Some(zone) = self.homes.zone(key) {
            return zone;
        }
        let mut before = self.zones.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        before.next_back().expect("a zone starts at the empty key").1
    }

    /// The keys of the zones with global reads.
    pub fn global_ranges(&self) -> impl Iterator<Item = KeyRange> {
        let ends = self.zones.keys().skip(1).map(Some).chain([None]);
        let global = self.zones.iter().zip(ends).filter(|((_, zone), _)| zone.global_reads);
        global
            .map(|((start, _), end)| KeyRange { start: start.clone(), end: end.cloned().unwrap_or_default() })
    }

    /// The home region of a movable system key, if a zone other than the cluster's gives it one.
    pub fn home_of_movable(&self, key: &[u8]) -> Option<&str> {
        self.homes.zone(key)?.home()
    }

    /// The keys inside a range at which another zone begins.
    pub fn boundaries<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Key> {
        let behind = self.zones.range::<Key, _>((Bound::Excluded(&range.start), Bound::Unbounded));
        behind.map(|(key, _)| key).take_while(|key| range.contains(key))
    }

    /// One of these keys whose zone differs from that of the keys before it, near the middle of all such.
    pub fn zone_boundary<'a>(&'a self, keys: &'a RangeSet) -> Option<&'a Key> {
        // The controller parts system keys (PL12): no single cut leaves the meta range whole.
        if *keys.start() < *keyspace::first_user_key() {
            return None;
        }
        let mut all = Vec::from_iter(keys.iter().flat_map(|range| self.boundaries(range)));
        if all.is_empty() {
            let changes = keys
                .iter()
                .zip(keys.iter().skip(1))
                .filter(|(a, b)| self.zone(&a.start) != self.zone(&b.start));
            all.extend(changes.map(|(_, range)| &range.start));
        }
        all.get(all.len() / 2).copied()
    }

    /// A grouped shard in the zone of this key is split when it is larger.
    pub fn group_bytes_max(&self, key: &[u8]) -> u64 {
        self.group_bytes_max.max(self.zone(key).bytes_max)
    }

    /// How long the old versions of a range are kept: the longest of its zones, and of all for system keys.
    pub fn ttl(&self, range: &KeyRange, default: Duration) -> Duration {
        let range = if range.start < keyspace::first_user_key() { &KeyRange::all() } else { range };
        let ttl = |key: &Key| self.zone(key).ttl.unwrap_or(default);
        self.boundaries(range).map(ttl).fold(ttl(&range.start), Duration::max)
    }
}
