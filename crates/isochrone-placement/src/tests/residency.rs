//! Strict constraints (ZR4), and those that are only preferences.

use super::*;

const TABLE: Target = Target::Table(TableRef { database: 5, oid: 1 });

/// The keys are those of the second shard, unless they are widened.
fn pin(cluster: &mut Cluster, keys: KeyRange, constraints: &str, is_strict: bool) {
    let mut settings = Settings::default();
    settings.set(TABLE, "constraints", Some(constraints)).unwrap();
    if is_strict {
        settings.make_strict(TABLE);
    }
    cluster.is.policy = Arc::new(Policy::new(settings, &[(TABLE, vec![keys])].into()));
}

fn voters(cluster: &Cluster) -> Vec<u32> {
    cluster.is.shards[1].at.members.voters.iter().map(|node| node.0).collect()
}

#[test]
fn only_strict_constraints_cost_replicas() {
    for (is_strict, expected) in [(true, 2), (false, 3)] {
        let mut cluster =
            Cluster::new(&["region=a", "region=a", "region=a", "region=b", "region=b"], 3, 3, &[]);
        pin(&mut cluster, table_range(100), "[+region=b]", is_strict);
        cluster.settle();
        assert_eq!(voters(&cluster).len(), expected);
        assert!(voters(&cluster).ends_with(&[4, 5]));
        let obstacles = Vec::from_iter(cluster.is.misplaced().iter().map(|keys| keys.obstacle));
        assert_eq!(obstacles, Vec::from_iter((!is_strict).then_some(Obstacle::NotStrict)));
    }
}

#[test]
fn a_node_that_is_only_down_or_has_no_locality_costs_no_replica() {
    for (localities, health) in [
        (["region=a", "region=b", "region=b", "region=b"], Health::Suspect),
        (["", "region=b", "region=b", "region=a"], Health::Live),
    ] {
        let mut cluster = Cluster::new(&localities, 3, 3, &[]);
        pin(&mut cluster, table_range(100), "[+region=b]", true);
        cluster.node(4).health = health;
        cluster.settle();
        assert_eq!(voters(&cluster), [1, 2, 3]);
        assert_eq!(cluster.is.misplaced()[0].obstacle, Obstacle::NoNode);
    }
}

#[test]
fn no_move_takes_pinned_keys_abroad() {
    // The second range begins inside the shard, whose first key is then not pinned.
    for keys in [table_range(100), KeyRange::prefix(&index_prefix(100, 1))] {
        let mut cluster =
            Cluster::new(&["region=b", "region=b", "region=b", "region=a", "region=c"], 9, 3, &[]);
        pin(&mut cluster, keys, "[+region=b]", true);
        cluster.node(2).health = Health::Dead;
        cluster.node(3).intent = Some(Intent::ReplacedBy(NodeId(4)));
        cluster.settle();
        assert_eq!(voters(&cluster), [1, 2, 3]);
        assert_eq!(cluster.is.held_by(NodeId(2)).count(), 1);
    }
}

#[test]
fn residencies_are_compared_by_the_nodes_that_they_admit() {
    let of = |text: &str| text.parse::<Constraints>().unwrap().residency(3);
    let within = |a, b| of(a).is_within(&of(b));
    assert!(within("[+region=a,+zone=1]", "[+region=a]") && !within("[+region=a]", "[+region=a,+zone=1]"));
    assert!(within("[+region=a]", "[-region=b]") && !within("[-region=b]", "[+region=a]"));
    assert!(within("[+region=a]", "[]") && !within("[]", "[+region=a]"));
    assert!(within("[+region=a]", "{+region=a: 2, +region=b: 1}") && within("{+region=a: 3}", "[+region=a]"));
    assert!(!of("{+region=a: 2}").is_pinned());
}

#[test]
fn detached_keys_take_the_zones_that_covered_them() {
    let index = Target::Index(TableRef { database: 5, oid: 1 }, 1);
    let entries = KeyRange::prefix(&index_prefix(100, 1));
    let spans = Spans::from([(TABLE, vec![table_range(100)]), (index, vec![entries.clone()])]);
    let mut settings = Settings::default();
    for (target, constraints) in [(TABLE, "[+region=a]"), (index, "[+region=b]")] {
        settings.set(target, "constraints", Some(constraints)).unwrap();
        settings.make_strict(target);
    }
    let parts = Coverage::new(settings.clone(), &spans).divide(&table_range(100));
    assert_eq!(parts.len(), 3);
    let detached = Policy::new(settings.clone(), &Spans::new()).with_detached(&parts);
    assert_eq!(detached, Policy::new(settings, &spans));
    assert_eq!(detached.span(&entries.start), entries);
}

#[test]
fn pinned_leaders_are_not_balanced_while_a_node_is_silent() {
    isochrone_base::bank::assert_finds("pinned-leaders-move-in-an-outage", || {
        let mut cluster = Cluster::new(&["region=a", "region=a", "region=a", "region=b"], 7, 3, &[]);
        pin(&mut cluster, KeyRange::new(table_prefix(100), table_prefix(200)), "[+region=a]", true);
        cluster.node(4).health = Health::Suspect;
        cluster.settle();
        assert!(cluster.leaders()[0] >= 6, "RGN1: the leaders are {:?}", cluster.leaders());
    });
}
