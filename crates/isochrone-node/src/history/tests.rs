use std::path::Path;
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_env::Disk;
use proptest::prelude::*;

use super::events::EVENTS_MAX;
use super::file::HistoryFile;
use super::samples::{RETENTION_SECONDS, SAMPLES_MAX};
use super::*;

const NODE: NodeId = NodeId(1);

fn measure(history: &mut History, node: NodeId, end_s: u64, value: f32) {
    history.measure(node, end_s * 1_000_000, end_s, [value; 8]);
}

fn history_of(samples: impl IntoIterator<Item = (u64, f32)>) -> History {
    let mut history = History::default();
    samples.into_iter().for_each(|(end_s, value)| measure(&mut history, NODE, end_s, value));
    history
}

fn values(history: &History, measure: Measure, from_s: u64, step_s: u64, periods: u64) -> Vec<Option<f32>> {
    let points = series(&history.nodes[&NODE].samples, measure, from_s, step_s, periods);
    points.into_iter().map(|point| Some(point?.value)).collect()
}

fn open(dir: &Path) -> (HistoryFile, History) {
    let disk: Arc<dyn Disk> = isochrone_env::os::env(0).unwrap().disk;
    HistoryFile::open(disk, dir)
}

#[test]
fn old_samples_are_merged_and_keep_their_peaks() {
    let end_s = 2 * RETENTION_SECONDS;
    // One sample in each five minutes has 30, and the others 0.
    let history = history_of((1..=end_s / 10).map(|n| (10 * n, if n % 30 == 7 { 30.0 } else { 0.0 })));
    assert!(history.nodes[&NODE].samples.len() <= SAMPLES_MAX);
    let hours = |measure| values(&history, measure, RETENTION_SECONDS, 3_600, RETENTION_SECONDS / 3_600);
    assert!(hours(Measure::Commits).iter().all(|mean| (mean.unwrap() - 1.0).abs() < 1e-3));
    assert!(hours(Measure::LatencyUs).iter().all(|peak| *peak == Some(30.0)));
    assert!(hours(Measure::FreeBytes).iter().all(|least| *least == Some(0.0)));
    let recent = values(&history, Measure::Commits, end_s - 6 * 3_600, 10, 8);
    assert_eq!(recent[5..], [Some(0.0), Some(30.0), Some(0.0)]);
}

#[test]
fn a_period_without_samples_is_a_gap() {
    let history = history_of([(10, 1.0), (20, 3.0), (50, 5.0)]);
    assert_eq!(values(&history, Measure::Commits, 0, 20, 4), [Some(2.0), None, Some(5.0), None]);
}

#[test]
fn many_events_displace_only_those_of_their_subject() {
    let mut history = History::default();
    history.record(NODE, 5, Subject::Problem, "é".repeat(999));
    (0..1_000).for_each(|n| history.record(NODE, 5, Subject::Shard, n.to_string()));
    let events = &history.nodes[&NODE].events;
    assert_eq!((events.len(), events[0].text.len(), &*events[1].text), (1 + EVENTS_MAX, 500, "750"));
}

#[test]
fn a_wrong_clock_and_repeated_answers_change_nothing_else_in_a_copy_or_the_file() {
    let (dir, own, mut copy) = (tempfile::tempdir().unwrap(), Mutex::default(), History::default());
    let (mut file, _) = open(dir.path());
    for clock_s in [500, 9_000, 510, 10, 520] {
        let mut history = lock::<History>(&own);
        measure(&mut history, NODE, clock_s, 1.0);
        history.record(NODE, clock_s * 1_000_000, Subject::Node, clock_s.to_string());
        let answer = history.nodes[&NODE].after(copy.nodes.get(&NODE).map_or(0, |known| known.last));
        (0..2).for_each(|_| copy.add(NODE, &answer));
        drop(history);
        file.save(&own).unwrap();
    }
    let Records { samples, events, .. } = &copy.nodes[&NODE];
    assert_eq!(Vec::from_iter(samples.iter().map(|sample| sample.end_s)), [10, 500, 510, 520, 9_000]);
    assert_eq!(Vec::from_iter(events.iter().map(|event| &*event.text)), ["500", "9000", "510", "10", "520"]);
    assert_eq!(copy, *lock(&own));
    assert_eq!(copy, open(dir.path()).1);
}

#[test]
fn a_node_that_is_gone_expires_by_the_samples_since_and_not_by_the_clock() {
    let mut history = History::default();
    measure(&mut history, NodeId(2), 10, 1.0);
    measure(&mut history, NODE, 100 * RETENTION_SECONDS, 1.0);
    (1..RETENTION_SECONDS / 10).for_each(|n| measure(&mut history, NODE, 10 * n, 1.0));
    assert_eq!(history.nodes.len(), 2);
    (0..8_640).for_each(|n| measure(&mut history, NODE, RETENTION_SECONDS + 10 * n, 1.0));
    assert_eq!(Vec::from_iter(history.nodes.into_keys()), [NODE]);
}

#[test]
fn a_damaged_file_keeps_its_sound_frames_and_is_written_anew() {
    let (dir, history) = (tempfile::tempdir().unwrap(), Mutex::new(History::default()));
    let (path, (mut file, _)) = (dir.path().join("isochrone.history"), open(dir.path()));
    let mut ends = Vec::new();
    for end_s in [10, 20] {
        measure(&mut lock(&history), NODE, end_s, 1.0);
        file.save(&history).unwrap();
        ends.push(std::fs::read(&path).unwrap().len());
    }
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x10;
        for damaged in [&flipped[..], &whole[..at]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(open(dir.path()).1, history_of((at >= ends[0]).then_some((10, 1.0))), "{at}");
        }
    }
    let (mut file, mut read) = open(dir.path());
    measure(&mut read, NODE, 30, 1.0);
    file.save(&Mutex::new(read)).unwrap();
    assert_eq!(open(dir.path()).1, history_of([(10, 1.0), (30, 1.0)]));
}

#[test]
fn the_file_stays_small() {
    let (dir, history) = (tempfile::tempdir().unwrap(), Mutex::new(History::default()));
    let (mut file, _) = open(dir.path());
    for n in 1..3_000 {
        lock(&history).record(NODE, n, Subject::Shard, "x".repeat(500));
        file.save(&history).unwrap();
    }
    assert!(std::fs::metadata(dir.path().join("isochrone.history")).unwrap().len() < 300_000);
    assert_eq!(open(dir.path()).1, *lock(&history));
}

proptest! {
    #[test]
    fn any_records_that_decode_can_be_kept_and_drawn(changes: Vec<(prop::sample::Index, u8)>) {
        let mut history = history_of([(10, 1.0), (20, 2.0)]);
        history.record(NODE, 7, Subject::Node, "Node 1 starts.".into());
        let (records, mut bytes) = (&history.nodes[&NODE], Vec::new());
        records.write(&mut bytes);
        prop_assert_eq!(&Records::read(&mut Reader::new(bytes.clone().into())).unwrap(), records);
        for (at, byte) in changes {
            let (mut changed, mut copy) = (bytes.clone(), History::default());
            *at.get_mut(&mut changed) = byte;
            if let Ok(records) = Records::read(&mut Reader::new(changed.into())) {
                copy.add(NODE, &records);
                let values = values(&copy, Measure::Commits, 0, 100, 3);
                prop_assert!(values.into_iter().flatten().all(f32::is_finite));
            }
        }
    }
}
