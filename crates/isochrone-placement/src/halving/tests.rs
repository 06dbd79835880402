use std::sync::Arc;

use isochrone_base::keyspace::{first_user_key, index_prefix};
use isochrone_base::{Key, NodeId};

use super::*;
use crate::{Health, Intent, Node, Settings, plan};

const META: ShardId = ShardId(1);
const GROUP: ShardId = ShardId(2);
const MB: u64 = 1 << 20;
const TENANTS: u8 = 64;

fn key(table: u32, tenant: u8) -> Key {
    [index_prefix(100 + table, 0), vec![tenant]].concat()
}

/// The meta range and one grouped shard, on the first three of four nodes.
struct Controller {
    survey: Survey,
    halvings: Halvings,
}

impl Controller {
    /// Each commit writes one tenant of the first table, and that tenant's partner in the second.
    fn new(bytes: u64, partner: fn(u8) -> u8) -> Controller {
        let shard = |shard, range: KeyRange| {
            let at = Descriptor {
                shard,
                founding_key: range.start.clone(),
                ranges: range.into(),
                epoch: 1,
                members: Vec::from([1, 2, 3].map(NodeId)).into(),
                leader: Some(NodeId(1)),
                term: 6,
            };
            Shard { bytes: Some(bytes), is_grouped: true, ..at.into() }
        };
        let access = |key| Access { key, tenant_bytes: Some(1), is_committed: true };
        let sample = |tenant| Sample {
            per_hour: 1,
            keys: [key(0, tenant), key(1, partner(tenant))].map(access).into(),
            ..Sample::default()
        };
        let survey = Survey {
            now: Timestamp::from_micros(1 << 40),
            nodes: (1..=4).map(|node| (NodeId(node), Node::unknown(Health::Live))).collect(),
            shards: vec![
                shard(META, KeyRange::new(Key::new(), first_user_key())),
                shard(GROUP, KeyRange::from_key(first_user_key())),
            ],
            targets: BTreeMap::new(),
            policy: Arc::new(Policy::new(Settings::default(), &BTreeMap::new())),
            traffic: Arc::new(Traffic::new((0..TENANTS).map(sample).collect())),
            is_regrouping: false,
            past_weights: Vec::new(),
        };
        Controller { survey, halvings: Halvings::default() }
    }

    fn after_a_loss(bytes: u64, partner: fn(u8) -> u8) -> Controller {
        let mut controller = Controller::new(bytes, partner);
        controller.node(3).health = Health::Dead;
        controller
    }

    fn node(&mut self, node: u32) -> &mut Node {
        self.survey.nodes.get_mut(&NodeId(node)).unwrap()
    }

    /// A second later: the shards that move, and the halvings.
    fn round(&mut self) -> (Vec<ShardId>, Vec<Halving>) {
        self.survey.now = self.survey.now.plus_micros(1_000_000);
        let mut plan = plan(&self.survey);
        let halvings = self.halvings.revise(&self.survey, &mut plan);
        (plan.moves.into_keys().collect(), halvings)
    }

    /// Carries a halving out as a leader does that finds a shard small. New halves are not measured.
    fn carry_out(&mut self, Halving { shard, keys }: &Halving) {
        self.halvings.note_done(shard);
        if *keys == shard.ranges {
            return;
        }
        let id = ShardId(self.survey.shards.len() as u64 + 1);
        let left = self.survey.shards.iter_mut().find(|s| s.at == *shard).unwrap();
        (left.at.ranges, left.at.epoch, left.has_old_size) =
            (shard.ranges.without(keys), shard.epoch + 1, true);
        let at = Descriptor { shard: id, ranges: keys.clone(), ..left.at.clone() };
        let right = Shard { at, bytes: Some(0), ..left.clone() };
        self.survey.shards.push(right);
    }

    /// Gives the keys of each copy that the repairs make, in their order.
    fn repair(&mut self) -> Vec<RangeSet> {
        let mut copies = Vec::new();
        for _ in 0..30 {
            let (moves, halvings) = self.round();
            for Shard { at, .. } in self.survey.shards.iter_mut().filter(|s| moves.contains(&s.at.shard)) {
                at.members = Vec::from([1, 2, 4].map(NodeId)).into();
                copies.push(at.ranges.clone());
            }
            halvings.iter().for_each(|halving| self.carry_out(halving));
        }
        copies
    }
}

fn is_repaired_tenant_by_tenant(mut controller: Controller) {
    let copies = controller.repair();
    assert_eq!(copies[0], controller.survey.shards[0].at.ranges, "the meta range is first, and whole");
    let tenants =
        |keys: &RangeSet, table| Vec::from_iter((0..TENANTS).filter(|t| keys.contains(&key(table, *t))));
    assert_eq!(Vec::from_iter(copies[1..].iter().map(|keys| tenants(keys, 0).len())), [8; 8]);
    assert!(copies.iter().all(|keys| tenants(keys, 0) == tenants(keys, 1)));
}

#[test]
fn a_gigabyte_is_copied_in_eight_parts_of_whole_tenants() {
    for bug in ["repair-copies-a-whole-group", "repair-parts-tenants"] {
        bank::assert_finds(bug, || is_repaired_tenant_by_tenant(Controller::after_a_loss(1_000 * MB, |t| t)));
    }
}

#[test]
fn a_decommissioning_copies_in_parts_too() {
    let mut controller = Controller::new(1_000 * MB, |t| t);
    controller.node(3).intent = Some(Intent::Decommissioning);
    is_repaired_tenant_by_tenant(controller);
}

#[test]
fn the_leader_chooses_the_cut_if_no_samples_show_a_cheap_one() {
    let unaligned = Controller::after_a_loss(1_000 * MB, |t| TENANTS - 1 - t);
    let mut idle = Controller::after_a_loss(1_000 * MB, |t| t);
    idle.survey.traffic = Arc::default();
    for mut controller in [unaligned, idle] {
        let shard = controller.survey.shards[1].at.clone();
        let halving = Halving { keys: shard.ranges.clone(), shard };
        assert_eq!(controller.round(), (vec![META], vec![halving.clone()]));
        // It finds no key to split at.
        controller.carry_out(&halving);
        assert_eq!(controller.round(), (vec![META, GROUP], vec![]));
    }
}

#[test]
fn a_half_is_measured_before_it_counts_as_small() {
    let mut controller = Controller::after_a_loss(200 * MB, |t| t);
    let (_, first) = controller.round();
    controller.carry_out(&first[0]);
    let (moves, second) = controller.round();
    assert_eq!((moves, second.len()), (vec![META], 1));
    assert_eq!(second[0].keys, second[0].shard.ranges);
}

#[test]
fn a_shard_whose_split_is_refused_is_copied_whole() {
    bank::assert_finds("repair-waits-for-its-split", || {
        let mut controller = Controller::after_a_loss(1_000 * MB, |t| t);
        let seconds = (0..100).position(|_| controller.round().0.contains(&GROUP));
        assert_eq!(seconds, Some(WAIT_MAX.as_secs() as usize));
    });
}

#[test]
fn halves_inherit_the_wait_of_their_shard() {
    let mut controller = Controller::after_a_loss(1_000 * MB, |t| t);
    let halvings = (0..10).map(|_| controller.round().1).reduce(|_, last| last).unwrap();
    controller.carry_out(&halvings[0]);
    let seconds = (0..100).position(|_| controller.round().0.len() > 1);
    assert_eq!(seconds, Some(WAIT_MAX.as_secs() as usize - 10));
}

#[test]
fn only_large_grouped_shards_that_need_a_repair_are_halved() {
    let mut plain = Controller::after_a_loss(1_000 * MB, |t| t);
    plain.survey.shards[1].is_grouped = false;
    for mut controller in [plain, Controller::after_a_loss(100 * MB, |t| t)] {
        assert_eq!(controller.round(), (vec![META, GROUP], vec![]));
    }
    // The fourth node is empty, so one replica moves for balance.
    assert_eq!(Controller::new(1_000 * MB, |t| t).round(), (vec![GROUP], vec![]));
    let mut surplus = Controller::new(1_000 * MB, |t| t);
    surplus.survey.shards[1].at.members = Vec::from([1, 2, 3, 4].map(NodeId)).into();
    let (moves, halvings) = surplus.round();
    assert!(moves.contains(&GROUP) && halvings.is_empty(), "dropping a replica copies nothing");
}
