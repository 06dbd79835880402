//! What advisory locks cost, and that they stay exclusive under random faults.

use isochrone_sim::script::advisory::cost;
use isochrone_sim::{Fault, Options, Workload, run};

#[test]
fn a_lock_and_its_release_take_four_calls_and_no_entry() {
    for nodes in [3, 7] {
        let (calls, entries) = cost(1, nodes, 200).unwrap();
        assert_eq!(calls, 4 * 200);
        // Nodes renew their leases meanwhile.
        assert!(entries < 50, "{entries} entries on {nodes} nodes");
    }
}

#[test]
fn locks_stay_exclusive_when_managers_fail() {
    for seed in 1..=crate::seeds(3) {
        let faults = [Fault::Kill, Fault::Pause, Fault::Partial, Fault::Isolate].map(|fault| (fault, 12_000));
        let options = Options {
            nodes: 3,
            seconds: 30,
            workloads: [Workload::Advisory].into(),
            faults: faults.into_iter().chain([(Fault::CallAgain, 50), (Fault::Drift, 1)]).collect(),
            ..Options::quiet(seed)
        };
        let report = run(options).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.committed > 0, "{report:?}");
    }
}
