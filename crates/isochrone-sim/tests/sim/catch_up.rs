//! The workloads reach the snapshots that keep rows, and those that leave rows to the next one.

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use isochrone_sim::{Fault, Options, Tuning, Wanted, Workload, run};
use tracing_subscriber::util::SubscriberInitExt;

use crate::soak_seeds;

/// What the log says when a snapshot has kept rows, and when one has left rows.
const SIGNS: [&str; 2] = ["keeps_rows=true", "more follow"];

/// Counts the lines with each sign.
#[derive(Clone, Default)]
struct Counts(Arc<[AtomicU64; 2]>);

impl Write for Counts {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        for (sign, count) in SIGNS.iter().zip(&*self.0) {
            count.fetch_add(text.contains(sign).into(), Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn assert_reached(seeds: Range<u64>, options: impl Fn(u64) -> Options) {
    let counts = Counts::default();
    let writer = counts.clone();
    let _listening =
        tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).set_default();
    let so_far = || counts.0.each_ref().map(|count| count.load(Ordering::Relaxed));
    for seed in seeds {
        if let Err(failure) = run(options(seed)) {
            panic!("{failure}\n{}", options(seed));
        }
        println!("up to seed {seed}: {:?} of {SIGNS:?}", so_far());
    }
    assert!(so_far().iter().all(|count| *count > 0), "{:?} of {SIGNS:?}", so_far());
}

/// Short logs and small snapshots.
fn tight(options: Options) -> Options {
    Options {
        tuning: Tuning { keep_for_absent: 1, snapshot_bytes_max: 2 << 10, ..options.tuning },
        ..options
    }
}

#[test]
fn topics_catch_up_in_parts_through_crashes_and_partitions() {
    let workloads = [Workload::Topics];
    assert_reached(1..3, |seed| {
        tight(Options { seconds: 20, workloads: workloads.into(), ..Options::cluster(seed) })
    });
}

#[test]
#[ignore = "soak: fresh seeds, under all faults"]
fn topics_and_keys_catch_up_in_parts_under_all_faults() {
    let workloads = [Workload::Topics, Workload::Keys].into();
    let wanted = Wanted { workloads, rates: [(Fault::Flush, 1)].into(), ..Wanted::all() };
    assert_reached(soak_seeds(1, 40), |seed| tight(Options::draw(seed, 3, 20, &wanted)));
}
