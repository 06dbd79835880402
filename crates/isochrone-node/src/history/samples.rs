//! The measurements of one node. Those of the last six hours cover ten seconds each, and older ones are merged
//! into samples of five minutes.

use isochrone_base::codec::{DecodeError, Reader, put_u64};

use super::read_time;

/// The time that a new sample covers. All nodes end theirs at multiples of it.
pub const SAMPLE_SECONDS: u64 = 10;
pub(super) const RETENTION_SECONDS: u64 = 14 * 86_400;
const MERGED_SECONDS: u64 = 300;
const RECENT_MAX: usize = (6 * 3_600 / SAMPLE_SECONDS) as usize;
const MERGED_MAX: usize = (RETENTION_SECONDS / MERGED_SECONDS) as usize;
/// Leaves room for an hour of samples between two merges.
pub(super) const SAMPLES_MAX: usize = RECENT_MAX + MERGED_MAX + 360;

/// What a node measures. The order is part of the encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Measure {
    /// SQL statements a second.
    Statements,
    /// Commits a second, as a gateway.
    Commits,
    /// The 99th percentile of the time of statements, in microseconds.
    LatencyUs,
    /// The percentage of its cores that the process uses.
    Processor,
    /// The bytes that the process holds.
    MemoryBytes,
    /// The free bytes of its disk.
    FreeBytes,
    /// The time of a recent sync of its log, in microseconds.
    SyncUs,
    /// The shards that it leads.
    Leaders,
}

impl Measure {
    /// In the order of [`Sample::values`].
    pub const ALL: [Measure; 8] = [
        Measure::Statements,
        Measure::Commits,
        Measure::LatencyUs,
        Measure::Processor,
        Measure::MemoryBytes,
        Measure::FreeBytes,
        Measure::SyncUs,
        Measure::Leaders,
    ];

    /// One value for several samples: the mean of a rate, and otherwise the worst.
    fn merge(self, samples: &[Sample]) -> f32 {
        let values = samples.iter().map(|sample| sample.values[self as usize]);
        match self {
            Measure::LatencyUs | Measure::MemoryBytes | Measure::SyncUs => values.fold(0.0, f32::max),
            Measure::FreeBytes => values.fold(f32::MAX, f32::min),
            Measure::Statements | Measure::Commits | Measure::Processor | Measure::Leaders => {
                let weights = samples.iter().map(|sample| f64::from(sample.seconds));
                let sum: f64 = values.zip(weights.clone()).map(|(value, w)| f64::from(value) * w).sum();
                (sum / weights.sum::<f64>()) as f32
            }
        }
    }
}

/// The measurements of a period.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sample {
    pub(super) serial: u64,
    /// The end of the period, in seconds since 1970.
    pub end_s: u64,
    /// Its length, which is not zero.
    pub seconds: u32,
    /// One for each [`Measure`]. All are finite and none is negative.
    pub values: [f32; Measure::ALL.len()],
}

impl Sample {
    fn start_s(&self) -> u64 {
        self.end_s.saturating_sub(self.seconds.into())
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        [self.serial, self.end_s, self.seconds.into(), self.values.len() as u64]
            .into_iter()
            .for_each(|n| put_u64(out, n));
        self.values.iter().for_each(|value| put_u64(out, value.to_bits().into()));
    }

    /// Measures that a later release has added are skipped.
    pub(super) fn read(r: &mut Reader) -> Result<Sample, DecodeError> {
        let (serial, end_s, seconds) = (r.u64()?, read_time(r, 1)?, r.u32()?);
        let mut sample = Sample { serial, end_s, seconds, values: Default::default() };
        for position in 0..r.count(1)? {
            let value = f32::from_bits(r.u32()?);
            sample.values.get_mut(position).into_iter().for_each(|place| *place = value);
        }
        let is_valid = (1..=MERGED_SECONDS).contains(&sample.seconds.into())
            && sample.values.iter().all(|value| (0.0..=f32::MAX).contains(value));
        is_valid.then_some(sample).ok_or(DecodeError::Invalid("sample"))
    }
}

/// It replaces a sample with the same end.
pub(super) fn insert(samples: &mut Vec<Sample>, sample: Sample) {
    match samples.binary_search_by_key(&sample.end_s, |other| other.end_s) {
        Ok(position) => samples[position] = sample,
        Err(position) => samples.insert(position, sample),
    }
    if samples.len() <= SAMPLES_MAX {
        return;
    }
    let merge = |group: &[Sample]| Sample {
        serial: group.iter().map(|sample| sample.serial).fold(0, u64::max),
        end_s: group[group.len() - 1].end_s,
        seconds: group.iter().map(|sample| sample.seconds).sum::<u32>().min(MERGED_SECONDS as u32),
        values: Measure::ALL.map(|measure| measure.merge(group)),
    };
    let period = |sample: &Sample| sample.end_s.div_ceil(MERGED_SECONDS);
    let old = samples.len() - RECENT_MAX;
    let merged = Vec::from_iter(samples[..old].chunk_by(|a, b| period(a) == period(b)).map(merge));
    samples.splice(..old, merged[merged.len().saturating_sub(MERGED_MAX)..].iter().copied());
}

/// Where the samples begin, once there are so many that the oldest may have been dropped.
pub(super) fn horizon_s(samples: &[Sample]) -> Option<u64> {
    (samples.len() >= RECENT_MAX + MERGED_MAX).then(|| samples[0].start_s())
}

/// One measure over a period.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Point {
    /// The mean of a rate, and otherwise the worst value.
    pub value: f32,
    /// How much of the period was measured, at least one second.
    pub seconds: u64,
}

/// A point for each of so many periods of `step_s`, or `None` for one in which nothing was measured.
pub fn series(
    samples: &[Sample],
    measure: Measure,
    from_s: u64,
    step_s: u64,
    periods: u64,
) -> Vec<Option<Point>> {
    let value = |start_s: u64| {
        let later = &samples[samples.partition_point(|sample| sample.end_s <= start_s)..];
        let within = later.iter().take_while(|sample| sample.start_s() < start_s + step_s).count();
        let seconds = later[..within].iter().map(|sample| u64::from(sample.seconds)).sum::<u64>().min(step_s);
        (within > 0).then(|| Point { value: measure.merge(&later[..within]), seconds })
    };
    (0..periods).map(|period| value(from_s + period * step_s)).collect()
}
