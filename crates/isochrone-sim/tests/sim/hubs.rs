//! Regions that are large enough for a hub. The bank plays the schedules of single rules.

use std::ops::Range;

use isochrone_sim::script::half_failures::faulty_hub;
use isochrone_sim::script::hubs::{Load, first_write_after_a_restart, messages, reader_beside_a_dead_hub};
use isochrone_sim::{Fault, Options, Workload, run};

use crate::{seeds, soak_seeds};

fn costs_as_on_nine_nodes(nodes: u32) {
    let loads = [(5, false), (5, true), (100, false), (100, true), (1, false)];
    let loads = loads.map(|(clients, writes)| Load { clients, writes });
    let [few, many] = [9, nodes].map(|nodes| messages(1, nodes, &loads).unwrap());
    println!("{loads:?}\n9 nodes: {few:.1?}\n{nodes} nodes: {many:.1?}");
    for ((load, few), many) in loads.iter().zip(few).zip(many) {
        // A lone client bears the whole cost of renewing promises. Asking a node would take two messages.
        let most = if load.clients == 1 { few + 0.25 * f64::from(nodes - 9) } else { 1.5 * few };
        assert!(few >= 6.0 && many <= most, "{load:?}: {few:.1} messages, and then {many:.1}");
    }
}

#[test]
fn transactions_cost_the_same_on_twenty_nodes() {
    costs_as_on_nine_nodes(20);
}

#[test]
#[ignore = "soak: a hundred nodes"]
fn transactions_cost_the_same_on_a_hundred_nodes() {
    costs_as_on_nine_nodes(100);
}

#[test]
fn a_node_of_a_small_region_writes_as_soon_as_it_has_started() {
    let uptime = first_write_after_a_restart(1, 5).unwrap();
    assert!(uptime.as_millis() < 400, "{uptime:?}");
}

#[test]
fn snapshots_do_not_move_after_the_hub_has_died() {
    (0..seeds(1)).for_each(|seed| reader_beside_a_dead_hub(seed).unwrap());
}

#[test]
fn a_dead_hub_keeps_the_rule_for_half_failures() {
    faulty_hub(0).unwrap();
}

#[test]
#[ignore = "soak: minutes of virtual time"]
fn a_faulty_hub_keeps_the_rule_for_half_failures() {
    for seed in soak_seeds(0, 5) {
        faulty_hub(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

fn registers_under_faults(seeds: Range<u64>) {
    for seed in seeds {
        let mut faults = vec![(Fault::Drift, 1), (Fault::ClockStep, 500), (Fault::ClockFreeze, 2_000)];
        faults.extend(match seed % 3 {
            0 => [(Fault::Transfer, 1_000), (Fault::Move, 2_000), (Fault::CallAgain, 20)],
            1 => [(Fault::Kill, 3_000), (Fault::Pause, 3_000), (Fault::Sleep, 5_000)],
            _ => [(Fault::Drop, 2), (Fault::Delay, 2), (Fault::Isolate, 6_000)],
        });
        let options = Options {
            nodes: 7,
            seconds: 10,
            clients: 1,
            // Nodes are to be idle between their writes.
            pause_us_max: 60_000,
            workloads: [Workload::Register].into(),
            faults: faults.into_iter().collect(),
            ..Options::quiet(seed)
        };
        run(options).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn registers_are_linearizable() {
    registers_under_faults(0..seeds(3));
}

#[test]
#[ignore = "soak: fresh seeds"]
fn registers_are_linearizable_under_fresh_seeds() {
    registers_under_faults(soak_seeds(3, 60));
}
