//! Few busy shards on many nodes, whose loads are measured every ten seconds (PL3).

use isochrone_base::bank;

use super::*;

/// Nine nodes at rest.
fn busy(shards: u32, random: &SplitMix64) -> Cluster {
    let mut cluster = Cluster::new(&[""; 9], shards, 3, &[("range_max_bytes", "1MB")]);
    for shard in &mut cluster.is.shards[2..] {
        (shard.bytes, shard.load, shard.is_grouped) =
            (Some(random.below(4 << 20)), 20 + random.below(300), true);
    }
    cluster.settle();
    (cluster.seconds, cluster.moves) = (10, 0);
    cluster
}

/// The weight of the heaviest node, as a multiple of the mean.
fn heaviest(survey: &Survey) -> f64 {
    let weights =
        Vec::from_iter(survey.nodes.keys().map(|n| survey.held_by(*n).map(Shard::weight).sum::<u64>()));
    *weights.iter().max().unwrap() as f64 * weights.len() as f64 / weights.iter().sum::<u64>() as f64
}

#[test]
fn loads_that_vary_by_a_third_seldom_move_a_replica() {
    bank::assert_finds("noise-moves-replicas", || {
        for seed in 0..50 {
            let random = SplitMix64::split(seed, "noise");
            let mut cluster = busy(20, &random);
            for _ in 0..360 {
                cluster.round(|| 67 + random.below(67));
            }
            assert!(cluster.moves <= 10, "seed {seed}: {} moves in an hour", cluster.moves);
        }
    });
}

#[test]
fn replicas_follow_a_load_that_lasts_and_no_brief_one() {
    bank::assert_finds("brief-loads-move-replicas", || {
        for seed in 0..50 {
            let mut cluster = busy(20, &SplitMix64::split(seed, "noise"));
            let usual = cluster.is.shards.clone();
            let mut run = |factor: u64, rounds: usize| {
                for (shard, usual) in cluster.is.shards.iter_mut().zip(&usual) {
                    shard.load = usual.load * if usual.at.members.contains(NodeId(1)) { factor } else { 1 };
                }
                for _ in 0..rounds {
                    cluster.round(|| 100);
                }
                (std::mem::take(&mut cluster.moves), heaviest(&cluster.is))
            };
            let (moves, before) = run(10, 2);
            assert_eq!(moves + run(1, 12).0, 0, "seed {seed}");
            let (_, after) = run(10, 18);
            assert!(before > 2.0 && after < 1.5, "seed {seed}: {before} {after}");
            assert_eq!(run(10, 360).0, 0, "seed {seed}");
        }
    });
}

#[test]
fn a_burst_on_many_shards_of_a_node_moves_none_of_the_others() {
    bank::assert_finds("brief-loads-move-replicas", || {
        let mut cluster = busy(120, &SplitMix64::split(1, "noise"));
        let held = cluster.is.shards.iter_mut().filter(|shard| shard.at.members.contains(NodeId(1)));
        held.step_by(2).for_each(|shard| shard.load *= 5);
        for _ in 0..5 {
            cluster.round(|| 100);
        }
        assert_eq!(cluster.moves, 0);
    });
}

#[test]
fn a_new_controller_waits_for_a_difference_to_last() {
    bank::assert_finds("new-controller-balances-at-once", || {
        let mut cluster = busy(120, &SplitMix64::split(1, "noise"));
        let held = cluster.is.shards.iter_mut().filter(|shard| shard.at.members.contains(NodeId(1)));
        held.for_each(|shard| shard.bytes = Some(16 << 20));
        cluster.memory = Memory::default();
        let moves = [6, 3].map(|rounds| {
            (0..rounds).for_each(|_| _ = cluster.round(|| 100));
            cluster.moves
        });
        assert!(moves[0] == 0 && moves[1] > 0, "{moves:?}");
    });
}

#[test]
fn many_shards_of_similar_sizes_are_levelled() {
    let mut cluster = Cluster::new(&[""; 2], 200, 1, &[("num_replicas", "1")]);
    cluster.settle();
    for shard in &mut cluster.is.shards {
        shard.bytes = Some(if shard.at.members.contains(NodeId(1)) { 120 << 20 } else { 75 << 20 });
    }
    cluster.settle();
    assert!(heaviest(&cluster.is) <= 1.1);
}
