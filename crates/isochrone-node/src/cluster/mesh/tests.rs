use isochrone_base::ShardId;
use isochrone_base::codec::Reader;
use isochrone_base::version::Speaks;
use isochrone_consensus::{LogBatch, LogEntry};
use isochrone_env::fake::ManualClock;
use proptest::prelude::*;

use super::envelope::decode_answer;
use super::link::Detector;
use super::outlier::{Outlier, Sample};
use super::paths::{Graph, choose, is_intact};
use super::syncs::SyncTime;
use super::*;

const MS: Duration = Duration::from_millis(1);
const ROUND: Duration = Duration::from_millis(200);

#[test]
fn probation_doubles_with_a_relapse_and_ends_with_a_restart_of_the_peer() {
    let mut link = Detector::default();
    link.answered(MS, Some(1));
    let mut seconds_until_up = |process| {
        (0..4).for_each(|_| link.advance(ROUND));
        assert_eq!(link.state(), LinkState::Up);
        link.advance(ROUND);
        assert_eq!(link.state(), LinkState::Down);
        let rounds = (0..1_000).position(|_| {
            link.advance(ROUND);
            link.answered(MS, Some(process));
            link.state() == LinkState::Up
        });
        rounds.unwrap() / 5
    };
    assert_eq!([1, 1, 1, 2, 2].map(&mut seconds_until_up), [5, 10, 10, 0, 5]);
}

#[test]
fn stalls_count_in_any_order_of_their_answers_and_a_lasting_rise_only_once() {
    let state_after = |round_trips_ms: &[u32], times| {
        let mut link = Detector::default();
        (0..5).for_each(|_| link.answered(MS, Some(1)));
        for ms in round_trips_ms.repeat(times) {
            link.advance(ROUND);
            link.answered(ms * MS, Some(1));
        }
        link.state()
    };
    isochrone_base::bank::assert_finds("stall-hides-in-small-steps", || {
        for held in [[420, 270, 70], [70, 270, 420], [270, 70, 420]] {
            assert_eq!(state_after(&[&held[..], &[1; 9]].concat(), 3), LinkState::Recovering, "{held:?}");
        }
    });
    assert_eq!(state_after(&[70, 270, 420, 1, 1], 2), LinkState::Up);
    assert_eq!(state_after(&[300], 20), LinkState::Up);
}

#[test]
fn a_peer_behind_a_link_on_probation_is_delayed_only_beside_a_trusted_one() {
    isochrone_base::bank::assert_finds("unsteady-peer-is-awaited", || {
        let (peers, mut topology) = ([2, 3].map(NodeId), Topology::new(NodeId(1), 1, String::new()));
        topology.set_peers(&peers.map(|peer| (peer, true)).into());
        let mut after = |failed: &[u32], rounds| {
            failed.iter().for_each(|peer| _ = topology.stream_ended(NodeId(*peer)));
            for _ in 0..rounds {
                topology.advance(ROUND);
                peers.iter().for_each(|peer| _ = topology.answered(*peer, MS, None));
                topology.reroute();
            }
            Vec::from_iter(topology.delayed_nodes().iter().map(|node| node.0))
        };
        assert_eq!([after(&[], 1), after(&[3], 20), after(&[], 10)], [vec![], vec![3], vec![]]);
        assert_eq!(after(&[2, 3], 1), []);
    });
}

/// The pace of node 1 of five, once these peers are the first to answer after an outage of all links.
fn pace_after_an_outage(first: &[u32], round_trip: Duration) -> Pace {
    let mut topology = Topology::new(NodeId(1), 1, String::new());
    topology.set_peers(&(2..=5).map(|peer| (NodeId(peer), true)).collect());
    let healthy = [(&[2, 3, 4, 5][..], MS, LinkState::Up); 5];
    let outage = [(&[][..], MS, LinkState::Down); 8];
    let rounds = healthy.into_iter().chain(outage).chain([(first, round_trip, LinkState::Recovering)]);
    for (round, (peers, round_trip, state)) in (1..).zip(rounds) {
        for node in peers.iter().copied().map(NodeId) {
            let others = (1..=5).map(NodeId).filter(|to| *to != node);
            let links = others.map(|to| Link { to, state, excess: round_trip, ..Link::default() }).collect();
            let reports = vec![Report { node, round, links, ..Report::default() }];
            topology.answered(node, round_trip, None);
            topology.receive(node, Probe { region: String::new(), reports, is_jumbo: false });
        }
        topology.reroute();
        topology.advance(ROUND);
        topology.measure((ROUND, Duration::ZERO), None, None);
    }
    topology.vitals().pace
}

#[test]
fn hf4_the_first_answers_after_an_outage_of_all_links_make_nobody_slow() {
    isochrone_base::bank::assert_finds("old-reports-hide-an-outage", || {
        assert_eq!(pace_after_an_outage(&[2], MS), Pace::Normal);
    });
    isochrone_base::bank::assert_finds("outage-counts-as-delay", || {
        assert_eq!(pace_after_an_outage(&[2, 3], 600 * MS), Pace::Normal);
    });
}

#[test]
fn a_long_delay_of_all_links_is_proof_unless_the_peers_have_it_too() {
    let pace_at = |own_ms: u32, peers_ms: u32| {
        let (mut outlier, sync) = (Outlier::default(), Sample { own: Some(MS), peers: vec![MS] });
        outlier.observe(ROUND, sync, Sample { own: Some(own_ms * MS), peers: vec![peers_ms * MS] });
        outlier.pace()
    };
    isochrone_base::bank::assert_finds("slow-links-need-more-evidence", || {
        assert_eq!(pace_at(300, 1), Pace::Delayed);
    });
    assert_eq!([pace_at(299, 1), pace_at(300, 300)], [Pace::Normal; 2]);
}

#[test]
fn only_a_lasting_outlier_is_slow_and_it_recovers_slowly() {
    let mut outlier = Outlier::default();
    let mut after = |rounds, own_ms: u32, peers_ms: [u32; 2]| {
        for _ in 0..rounds {
            let sync = Sample { own: Some(own_ms * MS), peers: peers_ms.map(|ms| ms * MS).into() };
            outlier.observe(ROUND, sync, Sample { own: Some(MS), peers: vec![MS] });
        }
        outlier.pace()
    };
    assert_eq!(
        [after(99, 900, [900, 900]), after(99, 900, [1, 900]), after(99, 20, [1, 1])],
        [Pace::Normal; 3]
    );
    assert_eq!([after(9, 300, [1, 1]), after(9, 1, [1, 1]), after(9, 300, [1, 1])], [Pace::Normal; 3]);
    assert_eq!([after(1, 300, [1, 1]), after(99, 20, [1, 1]), after(9, 1, [1, 1])], [Pace::SlowDisk; 3]);
    assert_eq!([after(149, 1, [1, 1]), after(1, 1, [1, 1])], [Pace::Recovering, Pace::Normal]);
    assert_eq!([after(10, 300, [1, 1]), after(300, 1, [1, 1])], [Pace::SlowDisk, Pace::Recovering]);
}

#[test]
fn a_sync_counts_once_for_all_its_batches_and_before_it_ends() {
    let clock = Arc::new(ManualClock::new(1));
    let meter = SyncMeter::new(clock.clone());
    let entry = LogEntry { index: 1, term: 1, payload: vec![0; 50_000].into() };
    let batch = LogBatch { entries: vec![(ShardId(1), entry)], ..LogBatch::default() };
    let time = |total| Some(SyncTime { total, beyond_transfer: total - 9 * MS });
    (0..9).for_each(|_| meter.submitted(&batch));
    clock.advance(ROUND);
    assert_eq!(meter.sample(ROUND), time(ROUND));
    clock.advance(ROUND);
    (0..9).for_each(|_| meter.completed());
    assert_eq!(meter.sample(ROUND), time(2 * ROUND));
    clock.advance(ROUND);
    assert_eq!((meter.sample(ROUND), meter.waiting_since_ns()), (None, None));
}

#[test]
fn a_working_link_is_left_only_for_a_much_quicker_path() {
    let hops = |direct_ms: u32, other_ms: u32, has_detour| {
        let link = |to, ms: u32| Link { to: NodeId(to), round_trip: ms * MS, ..Link::default() };
        let (first, second) = ([link(2, other_ms), link(3, direct_ms)], [link(3, other_ms)]);
        let graph = Graph::from([(NodeId(1), &first[..]), (NodeId(2), &second[..])]);
        choose(&graph, NodeId(1), |_| has_detour)[&NodeId(3)].len()
    };
    assert_eq!([hops(20, 1, false), hops(200, 60, false), hops(10, 1, true)], [1; 3]);
    assert_eq!([hops(40, 1, false), hops(20, 1, true)], [2; 2]);
}

#[test]
fn a_relayed_peer_may_pause_although_its_stream_has_ended() {
    let is_gone_after = |relayed_rounds: u64, silent_rounds| {
        let (relay, peer) = (NodeId(2), NodeId(3));
        let mut topology = Topology::new(NodeId(1), 1, String::new());
        topology.set_peers(&[(relay, true), (peer, false)].into());
        for round in 0..relayed_rounds + silent_rounds {
            let state = if round < relayed_rounds { LinkState::Up } else { LinkState::Down };
            let links = vec![Link { to: peer, state, ..Link::default() }];
            let reports = vec![Report { node: relay, round, links, ..Report::default() }];
            topology.answered(relay, MS, None);
            topology.receive(relay, Probe { region: String::new(), reports, is_jumbo: false });
            topology.reroute();
            topology.advance(ROUND);
        }
        topology.is_gone(peer, false)
    };
    assert_eq!([is_gone_after(1, 1), is_gone_after(50, 19), is_gone_after(50, 20)], [true, false, true]);
}

#[test]
fn hf2_an_envelope_must_follow_its_path() {
    let decode = |path: &[u32], kind: Kind| {
        let (path, payload) = (path.iter().copied().map(NodeId).collect(), kind.wrap(b""));
        let sent = Envelope { path, lane: Lane::Bulk, wait_max: MS, speaks: Speaks::OURS, payload };
        Envelope::decode(sent.encode().slice(1..)).inspect(|received| assert_eq!(*received, sent))
    };
    let next = |from, here| decode(&[1, 2, 3], Kind::Raft).unwrap().next_hop(NodeId(from), NodeId(here)).ok();
    assert_eq!([next(1, 2), next(2, 3)], [Some(Some(NodeId(3))), Some(None)]);
    assert_eq!([next(4, 2), next(1, 3), next(3, 2), next(2, 1), next(0, 2)], [None; 5]);
    for path in [&[][..], &[1, 2], &[1, 2, 1, 2], &Vec::from_iter(1..20)] {
        assert!(decode(path, Kind::Raft).is_err(), "{path:?}");
    }
    for kind in [Kind::Admin, Kind::Adopt, Kind::Register, Kind::Reserve, Kind::Probe, Kind::Relayed] {
        assert!(decode(&[1, 2, 3], kind).is_err(), "{kind:?}");
    }
}

#[test]
fn hf3_only_the_receiver_refuses() {
    let errors =
        [CallError::NotSent, CallError::Lost, CallError::Refused].map(|error| Err(error("why".into())));
    for answer in errors.iter().cloned().chain([Ok(Bytes::new())]) {
        assert_eq!(decode_answer(Ok(encode_answer(answer.clone()))), answer);
    }
    assert_eq!(decode_answer(errors[2].clone()), errors[1]);
}

proptest! {
    #[test]
    fn hf1_a_path_is_found_wherever_one_exists(states in proptest::collection::vec((0usize..6, 0u32..900), 36)) {
        let link = |from: usize, to: usize| {
            let (state, ms) = states[6 * from + to];
            let state = [LinkState::Up, LinkState::Recovering].get(state).copied().unwrap_or(LinkState::Down);
            Link { to: NodeId(to as u32), state, round_trip: ms * MS, ..Link::default() }
        };
        let links = Vec::from_iter((0..6).map(|a| Vec::from_iter((0..6).filter(|b| *b != a).map(|b| link(a, b)))));
        let graph = Graph::from_iter((0..).map(NodeId).zip(links.iter().map(Vec::as_slice)));
        let mut reached = [true, false, false, false, false, false];
        for (from, to) in (0..216).map(|n| (n / 6 % 6, n % 6)) {
            reached[to] |= reached[from] && link(from, to).state != LinkState::Down;
        }
        let chosen = choose(&graph, NodeId(0), |_| false);
        for (to, is_reached) in (1..).map(NodeId).zip(&reached[1..]) {
            let leads_there = |path: &Vec<NodeId>| path.last() == Some(&to) && is_intact(&graph, NodeId(0), path);
            prop_assert_eq!(chosen.get(&to).map(leads_there), is_reached.then_some(true));
        }
    }

    #[test]
    fn any_bytes_are_refused_or_come_back(bytes in proptest::collection::vec(0u8..4, 0..60)) {
        let bytes = Bytes::from(bytes);
        if let Ok(probe) = Probe::take(&mut Reader::new(bytes.clone())) {
            prop_assert_eq!(Probe::decode(probe.encode().into()), Ok(probe));
        }
        if let Ok(envelope) = Envelope::decode(bytes.clone()) {
            prop_assert_eq!(Envelope::decode(envelope.encode().slice(1..)), Ok(envelope));
        }
        prop_assert_eq!(decode_answer(Ok(bytes.clone())).is_ok(), bytes.first() == Some(&0));
    }
}
