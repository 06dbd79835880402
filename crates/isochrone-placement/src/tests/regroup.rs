//! Regrouping, with fresh samples in each round (PL4 to PL6).

use std::cell::Cell;

use isochrone_base::{Key, RangeSet, bank, keyspace};

use super::*;

const TENANTS: u64 = 72;
const ROWS: u64 = 16;
const ROW_BYTES: u64 = 1 << 16;

/// The id of a table without a primary key.
const HISTORY: u32 = 104;
/// As the last key of a commit, this stands for a new row of that table.
const APPEND: Key = Key::new();

/// The keys of one commit.
type Workload = fn(&SplitMix64) -> Vec<Key>;

fn key(table: u32, tenant: u64, row: u64) -> Key {
    [index_prefix(100 + table, 0), vec![tenant as u8, row as u8]].concat()
}

fn rows() -> impl Iterator<Item = Key> {
    (0..3).flat_map(|table| (0..TENANTS * ROWS).map(move |n| key(table, n / ROWS, n % ROWS)))
}

fn in_a_tenant<const HOT: u64>(random: &SplitMix64) -> Vec<Key> {
    let tenant = random.below(HOT);
    (0..3).map(|table| key(table, tenant, random.below(ROWS))).collect()
}

fn unaligned(random: &SplitMix64) -> Vec<Key> {
    (0..2).map(|table| key(table, random.below(TENANTS), random.below(ROWS))).collect()
}

/// Each also appends to a history, as in TPC-B.
fn with_a_history(random: &SplitMix64) -> Vec<Key> {
    [unaligned(random), vec![key(3, 200, 0)]].concat()
}

fn with_a_journal(random: &SplitMix64) -> Vec<Key> {
    let mut keys = in_a_tenant::<TENANTS>(random);
    keys.push([&index_prefix(keyspace::JOURNALS, 5), &keys[0][9..]].concat());
    keys
}

fn with_a_journal_in_a_zone(random: &SplitMix64) -> Vec<Key> {
    let mut keys = in_a_tenant::<TENANTS>(random);
    keys.push([&keyspace::journal_prefix(5, &[16_384, 0]), &keys[0][9..]].concat());
    keys
}

fn with_an_append<const HOT: u64>(random: &SplitMix64) -> Vec<Key> {
    [in_a_tenant::<HOT>(random), vec![APPEND]].concat()
}

struct Loaded {
    cluster: Cluster,
    random: SplitMix64,
    samples: usize,
    /// The next value of the sequence of [`HISTORY`].
    number: Cell<i64>,
}

impl Loaded {
    /// Three tables that size has split into about 36 shards, mostly in the middle of a tenant.
    fn new(seed: u64, nodes: usize, settings: &[(&str, &str)]) -> Loaded {
        let random = SplitMix64::split(seed, "regroup");
        let mut starts = vec![Key::new(), keyspace::first_user_key()];
        starts.extend(rows().filter(|_| random.below(96) == 0));
        let settings = [&[("range_max_bytes", "1MB")], settings].concat();
        let mut cluster = Cluster::new(&vec![""; nodes], starts.len() as u32, 3, &settings);
        for (at, shard) in cluster.is.shards.iter_mut().enumerate() {
            shard.at.ranges =
                KeyRange::new(starts[at].clone(), starts.get(at + 1).cloned().unwrap_or_default()).into();
            shard.at.founding_key.clone_from(&starts[at]);
            set_sticky(shard, at < 2);
        }
        let mut loaded = Loaded { cluster, random, samples: 400 * nodes, number: Cell::new(1) };
        loaded.measure();
        loaded.cluster.settle();
        loaded
    }

    fn shard_of(&self, key: &[u8]) -> &Shard {
        self.cluster.is.shards.iter().find(|shard| shard.at.ranges.contains(key)).unwrap()
    }

    fn measure(&mut self) {
        let rows = Vec::from_iter(rows());
        let count = |range: &KeyRange| {
            rows[rows.partition_point(|row| *row < range.start)..].partition_point(|row| range.contains(row))
        };
        for shard in &mut self.cluster.is.shards {
            shard.bytes = Some(ROW_BYTES * shard.at.ranges.iter().map(count).sum::<usize>() as u64);
        }
    }

    /// The mean pieces of a commit, and each node's pieces as a multiple of the mean.
    fn costs(&self) -> (f64, Vec<f64>) {
        let (samples, mut led) = (&self.cluster.is.traffic.samples, vec![0.0; self.cluster.is.nodes.len()]);
        for sample in samples {
            let appended = sample.appends.iter().map(|append| {
                let lane = row_ids::lane_of(&self.shard_of(&append.host).at.ranges, append.table);
                let id = row_ids::in_lane(lane.unwrap_or(row_ids::PLAIN), append.number);
                self.shard_of(&row_ids::key(append.table, id))
            });
            let shards = sample.keys.iter().map(|access| self.shard_of(&access.key)).chain(appended);
            let shards = shards.map(|shard| (shard.at.shard, shard.at.leader));
            BTreeMap::from_iter(shards)
                .into_values()
                .for_each(|leader| led[leader.unwrap().0 as usize - 1] += 1.0);
        }
        let pieces: f64 = led.iter().sum();
        (pieces / samples.len() as f64, led.iter().map(|own| own * led.len() as f64 / pieces).collect())
    }

    /// Half of a node's work is that of a leader, and the busiest node is at its limit.
    fn round(&mut self, workload: Workload) -> bool {
        let access = |key| Access { key, tenant_bytes: Some(1), is_committed: true };
        let sample = |_| {
            let (mut keys, mut appends) = (workload(&self.random), Vec::new());
            if keys.pop_if(|key| *key == APPEND).is_some() {
                let (host, number) = (keys[0].clone(), self.number.replace(self.number.get() + 1));
                keys.push(row_ids::key(HISTORY, number).into());
                appends.push(Append { table: HISTORY, number, host });
            }
            Sample { per_hour: 720, age: 0, keys: keys.into_iter().map(access).collect(), appends }
        };
        self.cluster.is.traffic = Arc::new(Traffic::new((0..self.samples).map(sample).collect()));
        let (_, led) = self.costs();
        let busiest = led.iter().copied().fold(0.0, f64::max);
        for (node, led) in self.cluster.is.nodes.values_mut().zip(led) {
            let used = (1_000.0 * (1.0 + led) / (1.0 + busiest)) as u32;
            node.processor = Some(Processor { limit: 1_000, used, spare: 1_000 - used });
        }
        let has_changed = self.cluster.round(|| 100);
        self.measure();
        has_changed
    }

    /// Runs until ten rounds change nothing. Gives the pieces of a commit, and the most that one node leads.
    fn rest(&mut self, workload: Workload) -> (f64, f64) {
        let mut last_change = 0;
        for round in 0..80 {
            if self.round(workload) {
                last_change = round;
            } else if round == last_change + 10 {
                let (pieces, led) = self.costs();
                println!(
                    "{last_change} rounds, {} shards, {pieces:.2} pieces, {led:.2?}",
                    self.cluster.is.shards.len()
                );
                return (pieces, led.into_iter().fold(0.0, f64::max));
            }
        }
        panic!("PL4: {:?}", plan(&self.cluster.is));
    }

    /// The number of shards that have a lane of [`HISTORY`].
    fn lanes(&self) -> usize {
        let lanes = self.cluster.is.shards.iter().filter_map(|s| row_ids::lane_of(&s.at.ranges, HISTORY));
        lanes.filter(|lane| *lane != row_ids::PLAIN).count()
    }

    /// Gives these keys, which no commit uses and one shard holds, a shard of their own.
    fn split_off(&mut self, keys: KeyRange) {
        let Cluster { is, last_id, .. } = &mut self.cluster;
        let left = is.shards.iter_mut().find(|shard| shard.at.ranges.contains_range(&keys)).unwrap();
        let (mut right, ranges) = (left.clone(), RangeSet::from(keys));
        left.at.ranges = left.at.ranges.without(&ranges);
        *last_id += 1;
        (right.at.shard, right.at.founding_key) = (ShardId(*last_id), ranges.start().to_vec());
        (right.at.ranges, right.boundaries) = (ranges, Vec::new());
        is.shards.push(right);
    }

    /// Gives the shard that holds this key a zone of its own, and returns its keys.
    fn set_zone(&mut self, key: &[u8]) -> RangeSet {
        let (mut settings, table) =
            (self.cluster.is.policy.settings.clone(), Target::Table(TableRef { database: 5, oid: 1 }));
        settings.set(table, "gc.ttlseconds", Some("60")).unwrap();
        let own = self.shard_of(key).at.ranges.clone();
        self.cluster.is.policy = Arc::new(Policy::new(settings, &[(table, vec![own.hull()])].into()));
        own
    }

    fn explained(&self, key: &[u8]) -> String {
        explain_traffic(&self.cluster.is, self.shard_of(key).at.shard).join("\n")
    }
}

fn align_and_spread(seed: u64) {
    let mut loaded = Loaded::new(seed, 9, &[]);
    for workload in [in_a_tenant::<TENANTS>, in_a_tenant::<18>] {
        let (pieces, busiest) = loaded.rest(workload);
        assert!(pieces < 1.02 && busiest < 1.8, "seed {seed}: {pieces} {busiest}");
    }
}

#[test]
fn tenants_are_aligned_and_spread_and_placement_follows_the_hot_ones() {
    (0..5).for_each(align_and_spread);
}

#[test]
fn the_rules_for_tenants_are_needed() {
    for bug in ["tenants-stay-divided", "busy-shard-stays-whole"] {
        bank::assert_finds(bug, || align_and_spread(0));
    }
}

#[test]
fn journals_follow_their_rows() {
    for workload in [with_a_journal, with_a_journal_in_a_zone] {
        let (pieces, busiest) = Loaded::new(1, 9, &[]).rest(workload);
        assert!(pieces < 1.02 && busiest < 1.8, "{pieces} {busiest}");
    }
}

#[test]
fn one_busy_tenant_stays_whole() {
    assert_eq!(Loaded::new(1, 9, &[]).rest(in_a_tenant::<1>).0, 1.0);
}

#[test]
fn unaligned_keys_share_a_shard_unless_spreading_them_gains_more() {
    bank::assert_finds("entangled-shards-stay-apart", || {
        assert_eq!(Loaded::new(1, 3, &[]).rest(unaligned).0, 1.0);
    });
    assert_eq!(Loaded::new(1, 9, &[]).rest(with_a_history).0, 1.0);
    bank::assert_finds("merge-ignores-load", || {
        let (pieces, busiest) = Loaded::new(1, 9, &[]).rest(unaligned);
        assert!(pieces > 1.8 && busiest < 3.0, "{pieces} {busiest}");
    });
}

#[test]
fn tenants_are_aligned_within_the_bound_on_size() {
    let mut loaded = Loaded::new(2, 3, &[("group_max_bytes", "20MB")]);
    assert!(loaded.rest(in_a_tenant::<TENANTS>).0 < 1.02);
    assert!(loaded.cluster.is.shards.iter().all(|shard| shard.bytes <= Some(20 << 20)));
}

#[test]
fn unaligned_keys_merge_within_the_bound_on_size() {
    bank::assert_finds("merge-ignores-size", || {
        let mut loaded = Loaded::new(2, 3, &[("group_max_bytes", "40MB")]);
        loaded.rest(unaligned);
        assert!(loaded.cluster.is.shards.iter().all(|shard| shard.bytes <= Some(40 << 20)));
    });
}

#[test]
fn what_split_at_has_parted_in_one_index_stays_apart() {
    bank::assert_finds("merge-ignores-boundaries", || {
        let mut loaded = Loaded::new(1, 3, &[]);
        set_sticky(&mut loaded.cluster.is.shards[6], true);
        let boundary = loaded.cluster.is.shards[6].boundaries[0].clone();
        assert!(loaded.rest(with_a_history).0 < 1.8);
        let (below, above): (Vec<_>, Vec<_>) =
            rows().filter(|row| row[..9] == boundary[..9]).partition(|row| *row < boundary);
        let [below, above] = [below, above]
            .map(|rows| BTreeSet::from_iter(rows.iter().map(|row| loaded.shard_of(row).at.shard)));
        assert!(below.is_disjoint(&above));
        assert!(loaded.explained(&key(3, 200, 0)).contains("SPLIT AT has parted them"));
    });
}

#[test]
fn no_shard_spans_two_zones() {
    for bug in ["merge-ignores-zones", "pairs-stay-apart"] {
        bank::assert_finds(bug, || {
            let mut loaded = Loaded::new(1, 3, &[]);
            let own = loaded.set_zone(&loaded.cluster.is.shards[5].at.founding_key.clone());
            assert!(loaded.rest(with_a_history).0 < 1.3);
            assert_eq!(loaded.shard_of(own.start()).at.ranges, own);
            assert!(loaded.explained(own.start()).contains("their zones"));
        });
    }
}

#[test]
fn nothing_is_regrouped_when_it_is_off_at_a_light_load_or_beside_a_slow_node() {
    for (load, is_slow) in [("0", false), ("1000", false), ("50", true)] {
        let mut loaded = Loaded::new(1, 3, &[("regroup_load", load)]);
        loaded.cluster.node(3).is_on_probation = is_slow;
        loaded.rest(with_a_history);
        assert!(loaded.cluster.is.shards.iter().all(|shard| !shard.is_grouped));
        assert!(loaded.explained(&key(0, 0, 0)).contains(if is_slow { "was slow" } else { "regroup_load" }));
    }
}

#[test]
fn busy_notifications_leave_the_meta_range_with_the_sequences() {
    bank::assert_finds("sequences-stay-in-the-meta-range", || {
        let mut loaded = Loaded::new(1, 3, &[]);
        loaded.rest(|_| vec![keyspace::NOTIFICATION.to_vec(), key(0, 0, 0)]);
        let keys = keyspace::MOVABLE_SYSTEM_KEYS.map(KeyRange::prefix);
        assert_eq!(loaded.shard_of(&keyspace::NOTIFICATION).at.ranges, keys.into_iter().collect());
        assert!(loaded.explained(&key(0, 0, 0)).contains("never share a shard with tables"));
    });
}

#[test]
fn commits_with_other_tenants_and_notifications_make_no_rule_undo_another() {
    fn mixed<const PERCENT: u64>(random: &SplitMix64) -> Vec<Key> {
        let tenants = 1 + usize::from(random.below(100) < PERCENT);
        (0..tenants)
            .flat_map(|_| in_a_tenant::<TENANTS>(random))
            .chain([keyspace::NOTIFICATION.to_vec()])
            .collect()
    }
    for workload in [mixed::<5>, mixed::<15>, mixed::<25>, mixed::<35>, mixed::<50>] {
        assert!(Loaded::new(3, 3, &[]).rest(workload).0 < 2.25);
    }
}

#[test]
fn journals_of_tenants_that_begin_alike_are_left_out() {
    let sample = |tenant: &str| {
        let keys = [(100, tenant), (keyspace::JOURNALS, &tenant[..9])]
            .map(|(table, rest)| [&index_prefix(table, 0), rest.as_bytes()].concat());
        Sample {
            keys: keys.map(|key| Access { key, tenant_bytes: None, is_committed: true }).into(),
            ..Sample::default()
        }
    };
    let traffic = Traffic::new(["customer_1", "customer_2", "supplier_1"].map(sample).into());
    assert!(traffic.samples.iter().map(|sample| sample.keys.len()).eq([1, 1, 2]));
}

#[test]
fn a_merge_that_fails_is_tried_ever_more_rarely_and_balancing_goes_on() {
    let mut loaded = Loaded::new(1, 3, &[]);
    loaded.round(in_a_tenant::<1>);
    let (Cluster { is, memory, .. }, mut attempts, mut held) = (&mut loaded.cluster, 0, 0);
    is.nodes
        .values_mut()
        .for_each(|node| node.processor = Some(Processor { limit: 1_000, used: 1, spare: 999 }));
    for _second in 0..600 {
        is.now = is.now.plus_micros(1_000_000);
        let mut seen = is.clone();
        memory.steady(&mut seen);
        let plan = plan(&seen);
        memory.note(&plan, seen.now);
        attempts += plan.merges.iter().filter(|merge| merge.groups).count();
        held += usize::from(seen.is_regrouping);
    }
    assert!((5..12).contains(&attempts) && (1..120).contains(&held), "{attempts} {held}");
}

#[test]
fn the_noise_of_few_samples_seldom_moves_a_leader() {
    let mut loaded = Loaded::new(1, 3, &[("regroup_load", "5")]);
    loaded.rest(in_a_tenant::<24>);
    loaded.samples = 200;
    let changes = (0..200).filter(|_| loaded.round(in_a_tenant::<24>)).count();
    assert!(changes <= 20, "{changes}");
}

#[test]
fn spread_tenants_get_lanes_and_the_lanes_follow_the_hot_ones() {
    let test = |seed| {
        let mut loaded = Loaded::new(seed, 9, &[]);
        for workload in [with_an_append::<TENANTS>, with_an_append::<18>] {
            let (pieces, busiest) = loaded.rest(workload);
            assert!(pieces < 1.02 && busiest < 1.8, "seed {seed}: {pieces} {busiest}");
        }
    };
    (1..4).for_each(test);
    bank::assert_finds("hosts-get-no-lane", || test(0));
}

#[test]
fn a_table_gets_no_lane_while_one_shard_can_do_the_work() {
    bank::assert_finds("appends-never-gathered", || {
        let mut loaded = Loaded::new(1, 3, &[("split_load", "0")]);
        assert_eq!((loaded.rest(with_an_append::<TENANTS>).0, loaded.lanes()), (1.0, 0));
        let mut loaded = Loaded::new(1, 9, &[]);
        assert_eq!((loaded.rest(with_an_append::<1>).0, loaded.lanes()), (1.0, 0));
    });
}

#[test]
fn a_busy_shard_with_a_whole_table_is_split_with_a_lane() {
    bank::assert_finds("split-leaves-no-lane", || {
        let (pieces, busiest) = Loaded::new(1, 3, &[]).rest(with_an_append::<TENANTS>);
        assert!(pieces < 1.02 && busiest < 1.6, "{pieces} {busiest}");
    });
}

#[test]
fn commits_with_and_without_appends_make_no_rule_undo_another() {
    fn mixed<const PERCENT: u64>(random: &SplitMix64) -> Vec<Key> {
        match random.below(100) < PERCENT {
            true => vec![key(0, random.below(TENANTS), random.below(ROWS)), APPEND],
            false => in_a_tenant::<TENANTS>(random),
        }
    }
    // Only the commits without an append show that a tenant is divided. Where they are few, more are sampled.
    let workloads: [(Workload, usize); 4] =
        [(mixed::<10>, 1), (mixed::<50>, 1), (mixed::<90>, 5), (mixed::<100>, 1)];
    for (workload, factor) in workloads {
        for nodes in [3, 5] {
            let mut loaded = Loaded::new(3, nodes, &[]);
            loaded.samples *= factor;
            assert!(loaded.rest(workload).0 < 1.1);
        }
    }
}

#[test]
fn the_ends_of_idle_lanes_are_given_out_again() {
    bank::assert_finds("idle-lanes-are-not-reused", || {
        let mut loaded = Loaded::new(1, 9, &[("merge_after", "1000h")]);
        for lane in row_ids::LANES {
            loaded.split_off(row_ids::keys(HISTORY, lane..lane + row_ids::LANE_IDS));
        }
        assert!(loaded.rest(with_an_append::<TENANTS>).0 < 1.02);
    });
}

#[test]
fn a_table_in_another_zone_gets_no_lane() {
    bank::assert_finds("lane-cut-for-nobody", || {
        let mut loaded = Loaded::new(1, 3, &[]);
        loaded.split_off(table_range(HISTORY));
        loaded.set_zone(&table_prefix(HISTORY));
        assert_eq!((loaded.rest(with_an_append::<TENANTS>).0, loaded.lanes()), (2.0, 0));
        assert!(loaded.explained(&key(0, 0, 0)).contains("add rows without a primary key"));
    });
}

#[test]
fn a_large_shard_gives_up_its_old_rows_and_then_tenants() {
    bank::assert_finds("old-rows-stay-in-their-lane", || {
        let mut loaded = Loaded::new(1, 9, &[]);
        loaded.rest(with_an_append::<TENANTS>);
        let (host, first) = (key(0, 0, 0), loaded.number.get());
        let before = loaded.shard_of(&host).at.ranges.clone();
        let lane = row_ids::lane_of(&before, HISTORY).unwrap();
        let mut split_as_large = || {
            let is = &mut loaded.cluster.is;
            let shard = is.shards.iter_mut().find(|shard| shard.at.ranges.contains(&host)).unwrap();
            shard.bytes = Some(is.policy.group_bytes_max(&host));
            loaded.cluster.memory = Memory::default();
            loaded.round(with_an_append::<TENANTS>);
            loaded.shard_of(&host).at.ranges.clone()
        };
        let rest = split_as_large();
        assert_eq!(before.without(&rest), row_ids::keys(HISTORY, lane..lane + first).into());
        assert!(rest.without(&split_as_large()).overlaps(&table_range(100)));
    });
}
