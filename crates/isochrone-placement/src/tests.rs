//! The allocator against clusters in which every plan comes true at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::codec::Reader;
use isochrone_base::keyspace::{index_prefix, table_prefix, table_range};
use isochrone_base::{KeyRange, NodeId, ShardId, Timestamp};
use isochrone_env::SplitMix64;

use crate::*;

mod noise;
mod non_voters;
mod regroup;
mod residency;

fn set_sticky(shard: &mut Shard, is_sticky: bool) {
    shard.boundaries = Vec::from_iter(is_sticky.then(|| shard.at.ranges.start().to_vec()));
}

struct Cluster {
    is: Survey,
    memory: Memory,
    /// Shards whose leader is new: the next survey has no size for them.
    unmeasured: BTreeSet<ShardId>,
    last_id: u64,
    /// The time between two rounds.
    seconds: u64,
    /// The moves of all rounds.
    moves: usize,
}

impl Cluster {
    /// All shards are on the first `holders` nodes, and the first one leads.
    fn new(localities: &[&str], shards: u32, holders: u32, settings: &[(&str, &str)]) -> Cluster {
        let node = |l: &&str| Node { locality: l.parse().unwrap(), ..Node::unknown(Health::Live) };
        let key = |n| if n % shards == 0 { Vec::new() } else { table_prefix(99 + n) };
        let shard = |n| {
            let (range, members) =
                (KeyRange::new(key(n), key(n + 1)), Vec::from_iter((1..=holders).map(NodeId)).into());
            let at = Descriptor {
                shard: ShardId(u64::from(n) + 1),
                founding_key: key(n),
                ranges: range.into(),
                epoch: 1,
                members,
                leader: Some(NodeId(1)),
                term: 6,
            };
            Shard { bytes: Some(0), ..at.into() }
        };
        let mut all = Settings::default();
        settings.iter().for_each(|(name, value)| all.set(Target::Cluster, name, Some(value)).unwrap());
        let is = Survey {
            now: Timestamp::from_micros(1 << 40),
            nodes: (1..).map(NodeId).zip(localities.iter().map(node)).collect(),
            shards: (0..shards).map(shard).collect(),
            targets: BTreeMap::new(),
            traffic: Arc::default(),
            is_regrouping: false,
            past_weights: Vec::new(),
            policy: Arc::new(Policy::new(all, &BTreeMap::new())),
        };
        let (memory, unmeasured) = Default::default();
        Cluster { is, memory, unmeasured, last_id: shards.into(), seconds: 300, moves: 0 }
    }

    fn node(&mut self, node: u32) -> &mut Node {
        self.is.nodes.get_mut(&NodeId(node)).unwrap()
    }

    fn cut(&mut self, a: u32, b: u32) {
        self.node(a).detours.insert(NodeId(b));
        self.node(b).detours.insert(NodeId(a));
    }

    /// Plans a round later, with each load at so many percent, and carries the plan out. Returns whether there was one.
    fn round(&mut self, percent: impl Fn() -> u64) -> bool {
        self.is.now = self.is.now.plus_micros(self.seconds * 1_000_000);
        let mut seen = self.is.clone();
        seen.shards.iter_mut().for_each(|s| s.load = s.load * percent() / 100);
        let unmeasured = std::mem::take(&mut self.unmeasured);
        seen.shards.iter_mut().filter(|s| unmeasured.contains(&s.at.shard)).for_each(|s| s.bytes = None);
        self.memory.steady(&mut seen);
        let plan = plan(&seen);
        self.moves += plan.moves.len();
        let mut arriving = BTreeMap::<NodeId, usize>::new();
        for Shard { at, .. } in &mut self.is.shards {
            let leader = at.leader;
            if let Some(TargetReplicas { voters, .. }) = plan.moves.get(&at.shard) {
                let zone = seen.policy.zone(at.ranges.start());
                let home = if zone.is_strict() { seen.nodes_of(zone).len() } else { usize::MAX };
                assert!(voters.len() >= at.members.voters.len().min(zone.replicas).min(home), "PL1");
                for new in voters.iter().filter(|n| !at.members.contains(**n)) {
                    assert_eq!(seen.nodes[new].health, Health::Live, "PL1");
                    *arriving.entry(*new).or_default() += 1;
                }
                at.leader = at.leader.filter(|n| voters.contains(n)).or(Some(voters[0]));
                at.members = plan.moves[&at.shard].members();
            }
            at.leader = plan.transfers.iter().find(|t| t.0 == at.shard).map(|t| t.2).or(at.leader);
            self.unmeasured.extend((at.leader != leader).then_some(at.shard));
        }
        assert!(arriving.values().all(|n| *n <= seen.policy.moves_per_node));
        for Merge { left, right, groups } in &plan.merges {
            assert_eq!(left.members, right.members);
            let right = self.is.shards.extract_if(.., |s| s.at == *right).next().unwrap();
            let left = self.is.shards.iter_mut().find(|s| s.at == *left).unwrap();
            left.at.ranges = left.at.ranges.union(&right.at.ranges);
            left.bytes = left.bytes.zip(right.bytes).map(|(a, b)| a + b);
            left.is_grouped |= groups;
            left.boundaries.extend(right.boundaries);
            assert!(left.boundaries.iter().all(|key| left.at.ranges.has_start(key)), "PL5");
        }
        for (at, keys, _) in &plan.splits {
            let left = self.is.shards.iter_mut().find(|s| s.at == *at).unwrap();
            assert!(at.ranges.contains_set(keys) && !keys.is_empty() && *keys != at.ranges);
            let ranges = if keys.contains(&at.founding_key) { at.ranges.without(keys) } else { keys.clone() };
            (left.at.ranges, left.is_grouped) = (at.ranges.without(&ranges), true);
            self.last_id += 1;
            let boundaries = left.boundaries.extract_if(.., |key| ranges.contains(key)).collect();
            let at = Descriptor {
                shard: ShardId(self.last_id),
                founding_key: ranges.start().to_vec(),
                ranges,
                ..at.clone()
            };
            let right = Shard { at, boundaries, ..left.clone() };
            self.is.shards.push(right);
        }
        self.is.shards.sort_by(|a, b| a.at.ranges.cmp(&b.at.ranges));
        plan != Plan::default()
    }

    fn settle(&mut self) {
        // Twice: shards are cold from the second survey on.
        assert!((0..2_000).any(|_| !self.round(|| 100) && !self.round(|| 100)), "PL2: {:#?}", self.is);
    }

    fn replicas(&self) -> Vec<usize> {
        self.is.nodes.keys().map(|n| self.is.held_by(*n).count()).collect()
    }

    fn leaders(&self) -> Vec<usize> {
        self.is
            .nodes
            .keys()
            .map(|n| self.is.shards.iter().filter(|s| s.at.leader == Some(*n)).count())
            .collect()
    }
}

#[test]
fn random_clusters_settle_and_noise_moves_nothing_for_an_hour() {
    for seed in 0..10_000 {
        let random = SplitMix64::split(seed, "cluster");
        let pick = |of: &[&'static str]| of[random.below(of.len() as u64) as usize];
        let places =
            [&[""][..], &["region=a,zone=1", "region=a,zone=2", "region=b,zone=1", "region=c,zone=1"]]
                [seed as usize % 2];
        let localities: Vec<&str> = (0..3 + random.below(7)).map(|_| pick(places)).collect();
        let settings = [
            ("num_replicas", pick(&["1", "3", "3", "5"])),
            ("constraints", pick(&["[]", "[]", "[-region=c]", "{+region=a: 2}"])),
            ("lease_preferences", pick(&["[]", "[[+region=b]]"])),
        ];
        let mut cluster =
            Cluster::new(&localities, 2 + random.below(18) as u32, 1 + 2 * random.below(2) as u32, &settings);
        for shard in &mut cluster.is.shards {
            shard.bytes = Some(random.below(128 << 20) >> random.below(8));
            shard.load = 100 * random.below(2) * (4 + random.below(30));
            set_sticky(shard, random.below(2) == 0);
        }
        cluster.node(2).health =
            [Health::Live, Health::Dead, Health::Suspect, Health::Full][random.below(4) as usize];
        cluster.node(3).intent = (random.below(4) == 0).then_some(Intent::Decommissioning);
        cluster.settle();
        let said = explain(&cluster.is);
        assert!(!said.iter().any(|s| s.starts_with("waiting to move")), "seed {seed}: {said:?}");
        assert!((0..12).all(|_| !cluster.round(|| 90 + random.below(21))), "PL3, seed {seed}");
    }
}

#[test]
fn fifty_nodes_are_filled_evenly() {
    let mut cluster = Cluster::new(&[""; 50], 5_000, 3, &[("moves_per_node", "8")]);
    cluster.settle();
    assert!(cluster.replicas().iter().all(|n| (270..=330).contains(n)), "{:?}", cluster.replicas());
    assert!(cluster.leaders().iter().all(|n| (90..=110).contains(n)), "{:?}", cluster.leaders());
}

#[test]
fn one_node_becomes_three_and_not_two() {
    // A second node would only be a second one that must not fail.
    for (nodes, replicas) in [(2, vec![6, 0]), (3, vec![6, 6, 6])] {
        let mut cluster = Cluster::new(&vec![""; nodes], 6, 1, &[]);
        cluster.settle();
        assert_eq!(cluster.replicas(), replicas);
    }
}

#[test]
fn a_silent_node_is_waited_for_and_a_dead_one_replaced() {
    let mut cluster = Cluster::new(&[""; 4], 6, 3, &[]);
    cluster.node(2).health = Health::Suspect;
    cluster.settle();
    assert_eq!((cluster.replicas(), cluster.leaders()), (vec![6, 6, 6, 0], vec![3, 0, 3, 0]));
    cluster.node(2).health = Health::Dead;
    cluster.settle();
    assert_eq!((cluster.replicas(), cluster.leaders()), (vec![6, 0, 6, 6], vec![2, 0, 2, 2]));
}

#[test]
fn repair_ends_while_the_last_shard_splits_faster_than_shards_move() {
    let mut cluster = Cluster::new(&[""; 4], 10, 3, &[("moves_per_node", "1")]);
    cluster.node(2).health = Health::Dead;
    cluster.is.shards.iter_mut().for_each(|s| set_sticky(s, true));
    cluster.round(|| 100);
    assert!(!cluster.is.shards[0].at.members.contains(NodeId(2)), "the meta range is first");
    for n in 200..260 {
        let left = cluster.is.shards.last_mut().unwrap();
        let mut right = left.clone();
        left.at.ranges = left.at.ranges.within(&KeyRange::new([], table_prefix(n)));
        right.at.ranges = right.at.ranges.without(&left.at.ranges);
        set_sticky(&mut right, true);
        right.at.shard = ShardId(u64::from(n));
        cluster.is.shards.push(right);
        if n % 3 == 0 {
            cluster.round(|| 100);
        }
    }
    assert_eq!(cluster.replicas(), [70, 0, 70, 70]);
}

#[test]
fn replicas_spread_over_regions_and_leaders_go_where_they_are_wanted() {
    let places = ["region=a", "region=a", "region=a", "region=b", "region=c"];
    let mut cluster = Cluster::new(&places, 6, 3, &[("lease_preferences", "[[+region=x], [+region=c]]")]);
    cluster.settle();
    assert_eq!((cluster.replicas(), cluster.leaders()), (vec![2, 2, 2, 6, 6], vec![0, 0, 0, 0, 6]));

    let mut cluster = Cluster::new(&places, 6, 3, &[("constraints", r#"{"+region=a": 2, "+region=b": 1}"#)]);
    cluster.is.shards.iter_mut().for_each(|s| (s.load, s.remote) = (100, vec![(NodeId(4), 90)]));
    cluster.settle();
    assert_eq!((cluster.replicas(), cluster.leaders()), (vec![4, 4, 4, 6, 0], vec![0, 0, 0, 6, 0]));
}

#[test]
fn large_shards_and_hot_leaders_are_spread_and_pinned_ones_stay() {
    let mut cluster = Cluster::new(&[""; 2], 8, 1, &[("num_replicas", "1")]);
    cluster.is.shards[..4].iter_mut().for_each(|s| s.bytes = Some(100 << 20));
    cluster.settle();
    assert_eq!(cluster.is.held_by(NodeId(1)).filter_map(|s| s.bytes).sum::<u64>(), 200 << 20);

    let mut cluster = Cluster::new(&[""; 3], 9, 3, &[]);
    cluster.is.shards[1..4].iter_mut().for_each(|s| s.load = 5_000);
    cluster.is.shards[3].pinned = true;
    cluster.settle();
    assert_eq!(BTreeSet::from_iter(cluster.is.shards[1..4].iter().map(|s| s.at.leader)).len(), 3);
    assert_eq!(cluster.is.shards[3].at.leader, Some(NodeId(1)));
}

#[test]
fn only_small_cold_neighbours_are_merged() {
    let mut cluster = Cluster::new(&[""; 5], 10, 3, &[]);
    cluster.settle();
    cluster.is.shards.iter_mut().for_each(|s| set_sticky(s, s.at.shard.0 == 9));
    (cluster.is.shards[3].load, cluster.is.shards[6].bytes) = (1_000, Some(64 << 20));
    cluster.settle();
    assert_eq!(Vec::from_iter(cluster.is.shards.iter().map(|s| s.at.shard.0)), [1, 2, 4, 5, 7, 8, 9]);
}

#[test]
fn neighbours_that_wait_for_their_size_are_neither_parted_nor_merged() {
    let mut cluster = Cluster::new(&[""; 2], 4, 1, &[("num_replicas", "1")]);
    let holders = |c: &Cluster| Vec::from_iter(c.is.shards.iter().map(|s| s.at.members.voters[0].0));
    cluster.settle();
    assert_eq!(holders(&cluster), [1, 1, 2, 2]);
    // The first cannot move, so balancing has only the pair to choose from.
    cluster.is.shards[0].merging = true;
    set_sticky(&mut cluster.is.shards[2], false);
    // The third joins the second, is measured, and merges.
    for expected in [&[1, 1, 1, 2][..], &[1, 1, 1, 2], &[1, 1, 2]] {
        cluster.round(|| 100);
        assert_eq!(holders(&cluster), expected);
    }
}

const TABLE: TableRef = TableRef { database: 1, oid: 7 };

#[test]
fn a_table_of_the_first_database_is_encoded_without_it() {
    let encoded = |database| {
        let (mut settings, mut bytes) = (Settings::default(), Vec::new());
        settings.set(Target::Table(TableRef { database, oid: 7 }), "num_replicas", Some("1")).unwrap();
        settings.encode(&mut bytes);
        assert_eq!(Settings::decode(&mut Reader::new(bytes.clone().into())), Ok(settings));
        bytes
    };
    assert_eq!(encoded(5), b"\x01\x02\x07\x00\x0cnum_replicas\x011");
    assert_eq!(encoded(9), b"\x01\x06\x09\x00\x02\x07\x00\x0cnum_replicas\x011");
}

#[test]
fn the_narrowest_zone_wins_setting_by_setting() {
    let mut settings = Settings::default();
    settings.set(Target::Database(1), "num_replicas", Some("5")).unwrap();
    settings.set(Target::Table(TABLE), "range_max_bytes", Some("1MB")).unwrap();
    settings.set(Target::Index(TABLE, 1), "num_replicas", Some("1")).unwrap();
    settings.set(Target::Partition(TABLE, 9), "num_replicas", Some("7")).unwrap();
    settings.set_intent(NodeId(2), Some(Intent::Removed));
    settings.set_intent(NodeId(2), None);
    assert_eq!(settings.intent(NodeId(2)), Some(Intent::Removed));
    let mut bytes = Vec::new();
    settings.encode(&mut bytes);
    assert_eq!(Settings::decode(&mut Reader::new(bytes.into())).as_ref(), Ok(&settings));
    let spans = BTreeMap::from([
        (Target::Database(1), [101, 102, 103].map(table_range).to_vec()),
        (Target::Table(TABLE), vec![table_range(103)]),
        (Target::Index(TABLE, 1), vec![KeyRange::prefix(&index_prefix(103, 1))]),
        (Target::Partition(TABLE, 9), vec![KeyRange::prefix(&[&index_prefix(103, 1)[..], b"eu"].concat())]),
    ]);
    let policy = Policy::new(settings, &spans);
    let zones = policy
        .boundaries(&KeyRange::all())
        .map(|key| (policy.zone(key).replicas, policy.zone(key).bytes_max >> 20))
        .collect::<Vec<_>>();
    assert_eq!(zones, [(3, 128), (5, 128), (5, 1), (1, 1), (7, 1), (1, 1), (5, 1), (3, 128)]);
    assert_eq!(policy.zone(&[]).replicas, 7);
}

#[test]
fn the_zone_of_a_partition_wins_over_that_of_a_younger_parent() {
    let [partition, parent] = [1, 2].map(|oid| Target::Table(TableRef { oid, ..TABLE }));
    let mut settings = Settings::default();
    settings.set(parent, "num_replicas", Some("5")).unwrap();
    settings.set(partition, "num_replicas", Some("7")).unwrap();
    let spans = [(parent, [101, 102].map(table_range).to_vec()), (partition, vec![table_range(101)])];
    let policy = Policy::new(settings, &spans.into());
    assert_eq!([101, 102].map(|id| policy.zone(&table_range(id).start).replicas), [7, 5]);
}

#[test]
fn leaders_spread_over_the_first_preference_that_a_node_meets() {
    let nodes = ["zone=a", "zone=b", "zone=b"].map(|text| text.parse().unwrap());
    for (preferences, spreads) in [
        ("[]", true),
        ("[[+zone=a], [+zone=b]]", false),
        ("[[+zone=b]]", true),
        ("[[+zone=c]]", true),
        ("[[+zone=c], [+zone=a]]", false),
    ] {
        let mut settings = Settings::default();
        settings.set(Target::Cluster, "lease_preferences", Some(preferences)).unwrap();
        let policy = Policy::new(settings, &BTreeMap::new());
        assert_eq!(policy.zone(&table_range(103).start).spreads_leaders(&nodes), spreads, "{preferences}");
    }
}

#[test]
fn with_no_more_nodes_than_replicas_shards_split_later_unless_a_size_was_set() {
    let spans = BTreeMap::from([(Target::Table(TABLE), vec![table_range(103)])]);
    for (target, size, expected) in [
        (Target::Cluster, None, [128, 512]),
        (Target::Cluster, Some("128MB"), [128, 128]),
        (Target::Table(TABLE), Some("1MB"), [1, 1]),
    ] {
        let mut settings = Settings::default();
        settings.set(target, "range_max_bytes", size).unwrap();
        let policy = Policy::new(settings, &spans);
        assert_eq!(
            [4, 3].map(|nodes| policy.zone(&table_range(103).start).splits_above(nodes) >> 20),
            expected
        );
    }
}

#[test]
fn replicas_are_divided_into_voters_and_others() {
    let counts = |of_cluster: &[(&str, &str)], of_table: &[(&str, &str)]| {
        let mut settings = Settings::default();
        for (target, values) in [(Target::Cluster, of_cluster), (Target::Table(TABLE), of_table)] {
            let values = Vec::from_iter(values.iter().map(|(n, v)| (n.to_string(), Some(v.to_string()))));
            settings.set_all(target, &values)?;
        }
        let policy = Policy::new(settings, &[(Target::Table(TABLE), vec![table_range(101)])].into());
        let zone = policy.zone(&table_range(101).start);
        Ok::<_, String>((zone.replicas, zone.non_voters()))
    };
    let four = [("num_replicas", "4"), ("num_voters", "3")];
    assert_eq!(counts(&[], &[("num_replicas", "5")]), Ok((5, 0)));
    assert_eq!(counts(&[], &four), Ok((3, 1)));
    assert_eq!(counts(&[], &[("num_voters", "1")]), Ok((1, 2)));
    assert_eq!(counts(&[], &[("num_voters", "5")]), Ok((5, 0)));
    assert_eq!(counts(&four, &[("num_replicas", "7")]), Ok((3, 4)));
    assert_eq!(counts(&four, &[("num_replicas", "1")]), Ok((1, 0)));
    assert_eq!(counts(&four, &[("num_replicas", "5"), ("num_voters", "all")]), Ok((5, 0)));
    assert!(counts(&[], &[("num_replicas", "3"), ("num_voters", "5")]).is_err());
    assert!(counts(&[], &[("num_replicas", "33"), ("num_voters", "5")]).is_err());
    assert!(counts(&[], &[("num_voters", "2")]).is_err());
    assert!(counts(&[], &[("global_reads", "1x")]).is_err());
}

#[test]
fn bad_values_are_refused() {
    for (name, value) in [
        ("num_replicas", "2"),
        ("constraints", "+region=a"),
        ("constraints", "[région]"),
        ("constraints", "{+a=b: many}"),
        ("lease_preferences", "[+a=b]"),
        ("range_max_bytes", "99999999999999999GB"),
        ("dead_after", "5"),
        ("intent", "removed"),
    ] {
        assert!(Settings::default().set(Target::Cluster, name, Some(value)).is_err(), "{name} = {value}");
    }
    assert!(Settings::default().set(Target::Table(TABLE), "dead_after", Some("5s")).is_err());
}

#[test]
fn a_lower_replica_count_keeps_no_drained_node() {
    let mut cluster = Cluster::new(&["", "", ""], 6, 3, &[("num_replicas", "1")]);
    cluster.node(3).health = Health::Draining;
    cluster.settle();
    assert_eq!(cluster.replicas()[2], 0);
}

#[test]
fn the_status_has_every_key_whichever_leaders_answer() {
    let whole = Cluster::new(&["", "", ""], 5, 3, &[]).is;
    let locate = |key: &[u8]| whole.shards.iter().map(|s| s.at.clone()).find(|at| at.ranges.contains(key));
    for answering in 0..32 {
        let (mut survey, has_answered) =
            (whole.clone(), |at: &Descriptor| answering >> (at.shard.0 - 1) & 1 == 1);
        survey.shards.retain(|shard| has_answered(&shard.at));
        let lost = whole.shards.iter().map(|s| Some(s.at.clone())).filter(|at| !at.iter().any(has_answered));
        assert!(survey.missing(locate).into_iter().map(|keys| keys.last_known).eq(lost));
        let unknown = survey.missing(|_| None);
        let ranges =
            survey.shards.iter().flat_map(|s| &s.at.ranges).chain(unknown.iter().map(|keys| &keys.range));
        assert!(leave_no_gap(ranges));
    }
}

#[test]
fn only_missing_or_dead_voters_make_a_shard_under_replicated() {
    let count = |cluster: Cluster| {
        let status =
            Status { survey: cluster.is, unavailable: Vec::new(), silent: BTreeMap::new(), has_meta: true };
        status.under_replicated().count()
    };
    assert_eq!(count(Cluster::new(&[""], 2, 1, &[])), 0);
    assert_eq!(count(Cluster::new(&["", "", ""], 2, 1, &[])), 2);
    assert_eq!(count(Cluster::new(&["", "", ""], 2, 3, &[])), 0);
    let mut cluster = Cluster::new(&["", "", ""], 2, 3, &[]);
    cluster.node(3).health = Health::Suspect;
    assert_eq!(count(cluster), 2);
}

#[test]
fn leaders_avoid_slow_nodes_first_and_cut_links_second() {
    let mut cluster = Cluster::new(&[""; 3], 6, 3, &[]);
    let leaders = |cluster: &mut Cluster| {
        assert!((0..10).any(|_| !cluster.round(|| 100)));
        [1, 2, 3].map(|n| cluster.is.shards.iter().filter(|s| s.at.leader == Some(NodeId(n))).count())
    };
    assert_eq!(leaders(&mut cluster), [2, 2, 2]);
    cluster.cut(1, 2);
    assert_eq!(leaders(&mut cluster), [0, 0, 6]);
    cluster.node(3).is_on_probation = true;
    assert_eq!(leaders(&mut cluster), [3, 3, 0]);
    (1..=3).for_each(|n| cluster.node(n).is_on_probation = true);
    cluster.node(3).is_slow = true;
    assert_eq!(leaders(&mut cluster), [3, 3, 0]);
}

#[test]
fn beside_a_delayed_node_leaders_move_only_to_better_places() {
    let mut cluster = Cluster::new(&[""; 3], 6, 3, &[]);
    (cluster.node(3).is_slow, cluster.node(3).is_delayed) = (true, true);
    assert_eq!(plan(&cluster.is).transfers, []);
    cluster.node(1).is_on_probation = true;
    cluster.settle();
    assert_eq!(cluster.leaders(), [0, 6, 0]);
    (cluster.node(1).is_on_probation, cluster.node(3).is_delayed) = (false, false);
    cluster.settle();
    assert_eq!(cluster.leaders(), [3, 3, 0]);
}

#[test]
fn only_quick_nodes_with_direct_links_get_replicas_for_balance() {
    let receivers = |fault: fn(&mut Cluster)| {
        let mut cluster = Cluster::new(&[""; 5], 10, 3, &[]);
        fault(&mut cluster);
        let voters = plan(&cluster.is).moves.into_values().flat_map(|target| target.voters);
        Vec::from_iter(BTreeSet::from_iter(voters.map(|node| node.0).filter(|node| *node > 3)))
    };
    assert_eq!(receivers(|cluster| cluster.node(4).is_slow = true), [5]);
    assert_eq!(receivers(|cluster| cluster.cut(1, 4)), [5]);
    assert_eq!(receivers(|cluster| cluster.node(4).is_on_probation = true), [4, 5]);
    assert_eq!(receivers(|cluster| cluster.node(1).is_slow = true), [4, 5]);
    assert_eq!(receivers(|cluster| cluster.cut(4, 5)), [4, 5]);
}

#[test]
fn a_slow_node_still_replaces_a_dead_one() {
    let mut cluster = Cluster::new(&[""; 4], 1, 3, &[]);
    (cluster.node(3).health, cluster.node(4).is_slow) = (Health::Dead, true);
    assert_eq!(plan(&cluster.is).moves[&ShardId(1)].voters, [1, 2, 4].map(NodeId));
}

#[test]
fn an_exchange_with_a_slow_node_is_postponed_as_a_whole() {
    let mut cluster = Cluster::new(&[""; 4], 8, 3, &[]);
    let voters = [[1, 2, 3], [1, 2, 4], [1, 3, 4], [2, 3, 4]].into_iter().cycle();
    for (shard, voters) in cluster.is.shards.iter_mut().zip(voters) {
        (shard.at.members, shard.at.leader) = (voters.map(NodeId).to_vec().into(), Some(NodeId(voters[0])));
        shard.bytes = Some(if voters == [1, 2, 3] { 1 << 30 } else { 0 });
    }
    assert_eq!(plan(&cluster.is).moves.len(), 2);
    cluster.node(4).is_slow = true;
    assert!(plan(&cluster.is).moves.is_empty());
}

#[test]
fn a_postponed_move_keeps_no_leader_at_a_cut() {
    let mut cluster = Cluster::new(&[""; 4], 2, 3, &[]);
    let counts = |plan: Plan| (plan.moves.len(), plan.transfers.len());
    assert_eq!(counts(plan(&cluster.is)).0, 1);
    cluster.cut(1, 4);
    assert_eq!(counts(plan(&cluster.is)), (0, 2));
}
