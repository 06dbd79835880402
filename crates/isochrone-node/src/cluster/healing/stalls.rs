//! Explains why a shard has no leader while one voter is missing and another's log was truncated (ADR 9).
//!
//! Only the node with the truncated log knows that. It tells the others every second, so that each node can
//! give the reason in its log, to SQL clients and in `/health`. Reports change no decision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::version::GUARDS;
use isochrone_base::{NodeId, ShardId};
use isochrone_kv::Error;

use crate::cluster::Cluster;
use crate::cluster::background::{SECOND, ended};
use crate::cluster::calls::Call;
use crate::cluster::message::Message;

/// A report that is not repeated expires after this time.
const VALID_NS: u64 = 3_000_000_000;
/// Most shards in a report. Requests for the others fail without the explanation.
const SHARDS_MAX: usize = 10_000;

/// The shards for which one node's vote does not count, and the voters that they wait for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cluster) struct Report {
    shards: Vec<ShardId>,
    missing: Vec<NodeId>,
    /// Some of its replicas are blank, so it has no log of them that could be trusted.
    has_blank: bool,
}

impl Message for Report {
    fn put(&self, out: &mut Vec<u8>) {
        self.shards.put(out);
        self.missing.put(out);
        self.has_blank.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let report = Report { shards: Vec::take(r)?, missing: Vec::take(r)?, has_blank: bool::take(r)? };
        if !(1..=SHARDS_MAX).contains(&report.shards.len()) || report.missing.is_empty() {
            return Err(DecodeError::Invalid("report of stalled shards"));
        }
        Ok(report)
    }
}

impl Report {
    fn explain(&self, node: NodeId, shard: Option<ShardId>) -> String {
        let subject = match (shard, &self.shards[..]) {
            (Some(shard), _) | (None, &[shard]) => format!("shard {shard} has"),
            (None, all) => format!("{} shards have", all.len()),
        };
        let missing: Vec<_> = self.missing.iter().map(|node| format!("node {node}")).collect();
        let last_resort = match self.has_blank {
            true => "use \"isochrone recover\"".to_string(),
            false => format!("restart node {node} with --trust-cut-log"),
        };
        format!(
            "{subject} no leader: the log of node {node} was truncated, so an election needs every voter; \
             start {}, or as a last resort {last_resort}, which may lose the latest commits",
            missing.join(" and ")
        )
    }
}

/// The latest report of each node, and when it expires by the monotonic clock.
#[derive(Default)]
pub(in crate::cluster) struct Stalls(Mutex<BTreeMap<NodeId, (Report, u64)>>);

impl Stalls {
    fn valid(&self, now_ns: u64) -> MutexGuard<'_, BTreeMap<NodeId, (Report, u64)>> {
        let mut reports = self.0.lock().expect("nothing panics while it is held");
        reports.retain(|_, (_, until_ns)| now_ns < *until_ns);
        reports
    }

    /// Takes a node's report, and logs it if it is new.
    pub(in crate::cluster) fn hear(&self, node: NodeId, report: Report, now_ns: u64) {
        let mut reports = self.valid(now_ns);
        if reports.get(&node).is_none_or(|(known, _)| *known != report) {
            tracing::warn!("{}", report.explain(node, None));
        }
        reports.insert(node, (report, now_ns + VALID_NS));
    }

    /// Why this shard waits, if it does. Without a shard: why any do.
    pub(in crate::cluster) fn explain(&self, shard: Option<ShardId>, now_ns: u64) -> Option<String> {
        self.valid(now_ns)
            .iter()
            .find(|(_, (report, _))| shard.is_none_or(|shard| report.shards.contains(&shard)))
            .map(|(node, (report, _))| report.explain(*node, shard))
    }
}

impl Cluster {
    /// Why shards wait for a missing voter although a majority may be running, and what to do.
    pub fn stalled_shards(&self) -> Option<String> {
        self.router.stalls.explain(None, self.clock.monotonic_ns())
    }

    /// Tells all nodes which shards wait because this node's vote does not count.
    pub(super) async fn report_stalls(&self) -> Result<(), Error> {
        if !self.healing.in_vote_recovery && !self.healing.amnesic {
            return Ok(());
        }
        let live = self.live();
        let peers = self.network.peers().into_iter().map(|peer| peer.node);
        let absent: Vec<_> = peers.filter(|node| !live.contains(node) && !self.is_fenced(*node)).collect();
        let groups = self.groups.status_of_awake().await.map_err(ended)?;
        let (mut shards, mut missing, mut has_blank) = (Vec::new(), BTreeSet::new(), false);
        for (shard, group) in groups.into_iter().filter(|(_, group)| group.stalled).take(SHARDS_MAX) {
            // A blank replica does not know the voters: any node may be one.
            let mut awaited = if group.members.is_empty() { absent.clone() } else { group.members.voting() };
            awaited.retain(|node| !live.contains(node));
            if !awaited.is_empty() {
                shards.push(shard);
                missing.extend(awaited);
                has_blank |= group.members.is_empty();
            }
        }
        if !shards.is_empty() {
            let to = if self.version().has(GUARDS) { Vec::from_iter(live) } else { vec![self.identity.node] };
            let call = Call::Stalled(Report { shards, missing: Vec::from_iter(missing), has_blank });
            let _repeated_in_a_second = self.order_all::<()>(to, &call, SECOND).await;
        }
        Ok(())
    }
}
