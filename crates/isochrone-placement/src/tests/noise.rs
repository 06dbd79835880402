//! Few busy shards on many nodes, whose loads are measured every ten seconds (PL3).

use isochrone_base::bank;

use super::*;

/// Nine nodes at rest, with about seven replicas each.
fn busy(random: &SplitMix64) -> Cluster {
    let mut cluster = Cluster::new(&[""; 9], 20, 3, &[("range_max_bytes", "1MB")]);
    for shard in &mut cluster.is.shards[2..] {
        (shard.bytes, shard.load, shard.is_grouped) =
            (Some(random.below(4 << 20)), 20 + random.below(300), true);
    }
    cluster.settle();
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
            let mut cluster = busy(&random);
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
            let mut cluster = busy(&SplitMix64::split(seed, "noise"));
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
