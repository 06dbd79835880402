use std::path::Path;
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_env::Disk;
use proptest::prelude::*;

use super::events::EVENTS_MAX;
use super::file::HistoryFile;
use super::samples::SAMPLES_MAX;
use super::*;

const NODE: NodeId = NodeId(1);

fn sample(end_s: u64, value: f32) -> Records {
    Records { samples: vec![Sample { end_s, seconds: 10, values: [value; 8] }], events: Vec::new() }
}

fn event(at_us: u64, subject: Subject, text: &str) -> Records {
    Records { samples: Vec::new(), events: vec![Event { at_us, subject, text: text.into() }] }
}

fn history_of(records: impl IntoIterator<Item = Records>) -> History {
    let mut history = History::default();
    records.into_iter().for_each(|records| history.add(NODE, records));
    history
}

fn open(dir: &Path) -> (HistoryFile, History) {
    let disk: Arc<dyn Disk> = isochrone_env::os::env(0).unwrap().disk;
    HistoryFile::open(disk, dir)
}

#[test]
fn old_samples_are_merged_and_keep_their_peaks() {
    let end_s = 2 * RETENTION_SECONDS;
    // One sample in each five minutes has 30, and the others 0.
    let all = (1..=end_s / 10).map(|n| sample(10 * n, if n % 30 == 7 { 30.0 } else { 0.0 }));
    let samples = &history_of(all).nodes[&NODE].samples;
    assert!(samples.len() <= SAMPLES_MAX);
    let hours = |measure| series(samples, measure, RETENTION_SECONDS, 3_600, RETENTION_SECONDS / 3_600);
    assert!(hours(Measure::Commits).iter().all(|mean| (mean.unwrap() - 1.0).abs() < 1e-3));
    assert!(hours(Measure::LatencyUs).iter().all(|peak| *peak == Some(30.0)));
    assert!(hours(Measure::FreeBytes).iter().all(|least| *least == Some(0.0)));
    let recent = series(samples, Measure::Commits, end_s - 6 * 3_600, 10, 8);
    assert_eq!(recent[5..], [Some(0.0), Some(30.0), Some(0.0)]);
}

#[test]
fn a_period_without_samples_is_a_gap() {
    let history = history_of([sample(10, 1.0), sample(20, 3.0), sample(50, 5.0)]);
    let values = series(&history.nodes[&NODE].samples, Measure::Commits, 0, 20, 4);
    assert_eq!(values, [Some(2.0), None, Some(5.0), None]);
}

#[test]
fn many_events_displace_only_those_of_their_subject() {
    let splits = (0..1_000).map(|n| event(5, Subject::Shard, &n.to_string()));
    let history = history_of([event(5, Subject::Problem, &"é".repeat(999))].into_iter().chain(splits));
    let events = &history.nodes[&NODE].events;
    assert_eq!((events.len(), events[0].text.len(), &*events[1].text), (1 + EVENTS_MAX, 500, "750"));
    assert!(events.is_sorted_by(|a, b| a.at_us < b.at_us));
}

#[test]
fn a_clock_that_ran_ahead_hides_nothing_from_a_copy_or_the_file() {
    let (dir, own, mut copy) = (tempfile::tempdir().unwrap(), Mutex::default(), History::default());
    let (mut file, _) = open(dir.path());
    for (clock_s, true_s) in [(10, 10), (9_000, 20), (30, 30)] {
        let mut history = lock::<History>(&own);
        history.add(NODE, sample(clock_s, 1.0));
        history.add(NODE, event(clock_s * 1_000_000, Subject::Node, &true_s.to_string()));
        let until_us = true_s * 1_000_000;
        let cursor = copy.nodes.get(&NODE).map(|known| known.cursor(until_us)).unwrap_or_default();
        copy.add(NODE, history.nodes[&NODE].after(cursor, until_us));
        drop(history);
        file.save(&own).unwrap();
    }
    let records = &copy.nodes[&NODE];
    assert_eq!(Vec::from_iter(records.samples.iter().map(|sample| sample.end_s)), [10, 30]);
    assert_eq!(Vec::from_iter(records.events.iter().map(|event| &*event.text)), ["10", "20", "30"]);
    assert_eq!(copy, *lock(&own));
    assert_eq!(copy, open(dir.path()).1);
}

#[test]
fn only_other_nodes_expire() {
    let mut history = history_of([sample(10, 1.0)]);
    history.add(NodeId(2), sample(10, 1.0));
    history.add(NodeId(3), sample(20, 1.0));
    history.expire(NODE, RETENTION_SECONDS + 20);
    assert_eq!(Vec::from_iter(history.nodes.into_keys()), [NODE, NodeId(3)]);
}

#[test]
fn a_damaged_file_keeps_its_sound_frames_and_is_written_anew() {
    let (dir, history) = (tempfile::tempdir().unwrap(), Mutex::new(History::default()));
    let (path, (mut file, _)) = (dir.path().join("isochrone.history"), open(dir.path()));
    let mut ends = Vec::new();
    for end_s in [10, 20] {
        lock(&history).add(NODE, sample(end_s, 1.0));
        file.save(&history).unwrap();
        ends.push(std::fs::read(&path).unwrap().len());
    }
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x10;
        for damaged in [&flipped[..], &whole[..at]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(open(dir.path()).1, history_of((at >= ends[0]).then(|| sample(10, 1.0))), "{at}");
        }
    }
    let (mut file, mut read) = open(dir.path());
    read.add(NODE, sample(30, 1.0));
    file.save(&Mutex::new(read)).unwrap();
    assert_eq!(open(dir.path()).1, history_of([sample(10, 1.0), sample(30, 1.0)]));
}

#[test]
fn the_file_stays_small() {
    let (dir, history) = (tempfile::tempdir().unwrap(), Mutex::new(History::default()));
    let (mut file, _) = open(dir.path());
    for n in 1..3_000 {
        lock(&history).add(NODE, event(n, Subject::Shard, &"x".repeat(500)));
        file.save(&history).unwrap();
    }
    assert!(std::fs::metadata(dir.path().join("isochrone.history")).unwrap().len() < 300_000);
    assert_eq!(open(dir.path()).1, *lock(&history));
}

proptest! {
    #[test]
    fn any_records_that_decode_can_be_kept_and_drawn(changes: Vec<(prop::sample::Index, u8)>) {
        let history = history_of([sample(10, 1.0), sample(20, 2.0), event(7, Subject::Node, "Node 1 starts.")]);
        let mut bytes = Vec::new();
        history.nodes[&NODE].write(&mut bytes);
        prop_assert_eq!(&Records::read(&mut Reader::new(bytes.clone().into())).unwrap(), &history.nodes[&NODE]);
        for (at, byte) in changes {
            let mut changed = bytes.clone();
            *at.get_mut(&mut changed) = byte;
            if let Ok(records) = Records::read(&mut Reader::new(changed.into())) {
                let history = history_of([records]);
                let values = series(&history.nodes[&NODE].samples, Measure::Commits, 0, 100, 3);
                prop_assert!(values.into_iter().flatten().all(f32::is_finite));
            }
        }
    }
}
