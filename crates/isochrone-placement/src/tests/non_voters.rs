//! Replicas without a vote.

use isochrone_base::bank::assert_finds;

use super::*;

/// Nodes 1 to 3 are in region a, 4 and 5 in b, and 6 and 7 in c.
const PLACES: [&str; 7] =
    ["region=a", "region=a", "region=a", "region=b", "region=b", "region=c", "region=c"];
const GLOBAL: [(&str, &str); 2] = [("global_reads", "true"), ("voter_constraints", "[+region=a]")];

/// The regions of the replicas without a vote, which all shards of users' tables must have alike.
fn regions(cluster: &Cluster) -> String {
    let region = |node: &NodeId| cluster.is.nodes[node].locality.region().unwrap();
    let all = cluster.is.shards[1..]
        .iter()
        .map(|shard| String::from_iter(shard.at.members.learners.iter().map(region)));
    let all = BTreeSet::from_iter(all);
    assert_eq!(all.len(), 1, "{all:?}");
    all.into_iter().collect()
}

#[test]
fn a_global_zone_has_a_replica_in_each_region_also_in_a_new_one() {
    let mut cluster = Cluster::new(&PLACES, 9, 3, &GLOBAL);
    cluster.settle();
    assert_eq!((regions(&cluster), cluster.replicas()), ("bc".into(), vec![9, 9, 9, 4, 4, 4, 4]));
    assert!(explain(&cluster.is).iter().all(|state| state == "in place"));
    let joins = |locality: &str| Node { locality: locality.parse().unwrap(), ..Node::unknown(Health::Live) };
    cluster.is.nodes.extend([(NodeId(8), joins("region=d")), (NodeId(9), joins("region=d"))]);
    cluster.settle();
    assert_eq!(regions(&cluster), "bcd");
    cluster.node(4).health = Health::Dead;
    cluster.node(6).intent = Some(Intent::Decommissioning);
    cluster.settle();
    assert_eq!(cluster.replicas()[3..7], [0, 8, 0, 8]);
    cluster.node(4).health = Health::Live;
    cluster.settle();
    assert_eq!(cluster.replicas()[3..5], [4, 4]);
}

#[test]
fn pl20_no_replica_goes_to_a_region_that_the_zone_rules_out() {
    assert_finds("non-voter-ignores-constraints", || {
        let mut cluster =
            Cluster::new(&PLACES, 5, 3, &[GLOBAL[0], GLOBAL[1], ("constraints", "[-region=c]")]);
        cluster.settle();
        assert_eq!(regions(&cluster), "b");
    });
}

#[test]
fn they_meet_the_constraints_that_the_voters_leave_open_and_shards_with_them_merge() {
    let counts = [("num_voters", "3"), ("num_replicas", "5"), ("constraints", "{+region=c: 2}")];
    let mut cluster = Cluster::new(&PLACES, 5, 3, &[&counts[..], &GLOBAL[1..]].concat());
    cluster.settle();
    assert_eq!(regions(&cluster), "cc");

    let mut cluster = Cluster::new(&PLACES, 9, 3, &GLOBAL);
    cluster.settle();
    cluster.is.shards[2..].iter_mut().for_each(|shard| set_sticky(shard, false));
    cluster.settle();
    assert_eq!((cluster.is.shards.len(), regions(&cluster)), (2, "bc".into()));
}
