//! What a node remembers of its recent transactions and processor time, and how a survey gets that of all.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::sync::lock;
use isochrone_base::{NodeId, bank, version};
use isochrone_env::processor::Reading;
use isochrone_kv::Error;
use isochrone_placement::{Access, Append, Processor, Sample, Survey, Traffic};

use crate::cluster::background::tried;
use crate::cluster::calls::Call;
use crate::cluster::message::Message;
use crate::cluster::{Cluster, SILENT_AFTER};

/// The length of a period of sampling.
pub(in crate::cluster) const PERIOD: Duration = Duration::from_secs(5);
/// The periods that a report covers.
const PERIODS: u8 = 4;

/// The last periods of this node.
#[derive(Default)]
pub(super) struct Recent {
    samples: Vec<Sample>,
    /// At their ends, by the monotonic clock.
    readings: VecDeque<(u64, Reading)>,
}

impl Recent {
    fn processor(&self) -> Option<Processor> {
        let ((then_ns, then), (now_ns, now)) = (self.readings.front()?, self.readings.back()?);
        let elapsed_ms =
            Some(u128::from(now_ns.saturating_sub(*then_ns)) / 1_000_000).filter(|ms| *ms > 0)?;
        let share = |now: Duration, then| (now.saturating_sub(then).as_micros() / elapsed_ms) as u32;
        let (limit, used) = ((now.cores * 1_000.0) as u32, share(now.used, then.used));
        Some(Processor { limit, used, spare: limit.saturating_sub(used).min(share(now.idle, then.idle)) })
    }
}

/// The reports of all nodes.
pub(super) struct Gathered {
    pub at_ns: u64,
    traffic: Arc<Traffic>,
    processors: BTreeMap<NodeId, Processor>,
}

impl Gathered {
    pub fn add_to(&self, survey: &mut Survey) {
        survey.traffic = self.traffic.clone();
        survey.nodes.iter_mut().for_each(|(id, node)| node.processor = self.processors.get(id).copied());
    }
}

type Report = (Vec<Sample>, Option<Processor>);

impl Cluster {
    /// To be called every [`PERIOD`].
    pub(in crate::cluster) fn end_period(&self) {
        let (mut samples, each) = self.router.sampler.take();
        if let Some(gateway) = self.liveness.gateway() {
            for access in samples.iter_mut().flat_map(|sample| &mut sample.keys) {
                access.tenant_bytes = gateway.first_column_bytes(&access.key).map(|bytes| bytes as u64);
            }
        }
        // A single node gets no lanes, so that its rows keep their order (PL7).
        if self.live().len() < 2 && !bank::has("single-node-gets-lanes") {
            samples.iter_mut().for_each(|sample| sample.appends.clear());
        }
        let per_hour = each.saturating_mul(3_600 / (PERIOD.as_secs() as u32 * u32::from(PERIODS)));
        let reading = self.placing.read_processor.and_then(|read| read());
        let mut recent = lock(&self.placing.recent);
        recent.samples.iter_mut().for_each(|sample| sample.age += 1);
        recent.samples.retain(|sample| sample.age < PERIODS);
        recent.samples.extend(samples.into_iter().map(|sample| Sample { per_hour, ..sample }));
        recent.readings.extend(reading.map(|reading| (self.env.clock.monotonic_ns(), reading)));
        if recent.readings.len() > usize::from(PERIODS) {
            recent.readings.pop_front();
        }
    }

    pub(in crate::cluster) fn report_traffic(&self) -> Report {
        let recent = lock(&self.placing.recent);
        (recent.samples.clone(), recent.processor())
    }

    /// Asks all nodes. Before cluster version 4 it finds no traffic, so nothing is regrouped.
    pub(super) async fn gather_traffic(&self) -> Gathered {
        let nodes =
            Vec::from_iter(self.live().into_iter().filter(|_| self.version().has(version::RANGE_SETS)));
        let (mut all, mut processors) = (Vec::new(), BTreeMap::new());
        for (node, report) in self.order_all::<Report>(nodes, &Call::Traffic, SILENT_AFTER).await {
            let (samples, processor) = tried("asking for samples", report).unwrap_or_default();
            all.extend(samples);
            processors.extend(processor.map(|processor| (node, processor)));
        }
        let traffic = crate::blocking(|| Traffic::new(all)).await.map_err(Error::Internal);
        let traffic = Arc::new(tried("reading samples", traffic).unwrap_or_default());
        Gathered { at_ns: self.env.clock.monotonic_ns(), traffic, processors }
    }
}

impl Message for Access {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        (self.tenant_bytes, self.is_committed).put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Access { key: r.key()?, tenant_bytes: Message::take(r)?, is_committed: Message::take(r)? })
    }
}

impl Message for Append {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.table.into());
        put_u64(out, self.number.cast_unsigned());
        put_bytes(out, &self.host);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Append { table: r.u32()?, number: r.u64()?.cast_signed(), host: r.key()? })
    }
}

impl Message for Sample {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.per_hour.into());
        out.push(self.age);
        self.keys.put(out);
        self.appends.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Sample { per_hour: r.u32()?, age: r.u8()?, keys: Vec::take(r)?, appends: Vec::take(r)? })
    }
}

impl Message for Processor {
    fn put(&self, out: &mut Vec<u8>) {
        [self.limit, self.used, self.spare].into_iter().for_each(|share| put_u64(out, share.into()));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Processor { limit: r.u32()?, used: r.u32()?, spare: r.u32()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_time_ends_at_the_quota_and_at_what_the_machine_has_left() {
        let spare = |cores, idle_s| {
            let at = |used, idle| Reading {
                used: Duration::from_secs(used),
                idle: Duration::from_secs(idle),
                cores,
            };
            let readings = [(0, at(5, 0)), (10_000_000_000, at(6, idle_s))].into();
            Recent { readings, ..Recent::default() }.processor().map(|p| (p.used, p.spare))
        };
        assert_eq!([spare(0.25, 70), spare(8.0, 3)], [Some((100, 150)), Some((100, 300))]);
    }
}
