//! A sequence keeps its order while its owners are killed, paused and cut off.

use isochrone_sim::{Fault, Options, Workload, run};

#[test]
fn values_keep_their_order_when_owners_fail() {
    for seed in 1..=crate::seeds(3) {
        let faults = [Fault::Kill, Fault::Pause, Fault::Partial, Fault::Isolate].map(|fault| (fault, 12_000));
        let options = Options {
            nodes: 3,
            seconds: 30,
            workloads: [Workload::Sequence].into(),
            faults: faults.into_iter().chain([(Fault::CallAgain, 50), (Fault::Drift, 1)]).collect(),
            ..Options::quiet(seed)
        };
        run(options).unwrap_or_else(|failure| panic!("{failure}"));
    }
}
