//! Reads at another node of this region, for a gateway that has no replica and whose leader is far.
//!
//! That node checks for itself what it may answer (F4), so all that is known here is a hint.
//!
//! How it fails: if the node cannot answer, or does not within [`WAIT_MAX`], the leader is asked.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::{read, write};
use isochrone_base::{KeyRange, NodeId, Timestamp};
use isochrone_placement::Policy;
use isochrone_shard::api::{Error, ReadAs, ShardClient};
use isochrone_shard::wire::{Request, Response};

use super::Router;

/// The longest wait for a node of this region.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Every replica that is in touch with its leader can answer reads that are so old.
const CLOSED_WITHIN_US: u64 = 2_000_000;

/// What a gateway knows of its surroundings.
#[derive(Default)]
pub(in crate::cluster) struct Nearby {
    /// The other nodes of its region that answer.
    pub(in crate::cluster) nodes: Vec<NodeId>,
    /// The policy, if it has a zone with global reads.
    pub(in crate::cluster) global: Option<Arc<Policy>>,
}

impl Router {
    pub(in crate::cluster) fn set_nearby(&self, nearby: Nearby) {
        *write(&self.nearby) = nearby;
    }

    pub(super) fn has_global_reads(&self, key: &[u8]) -> bool {
        read(&self.nearby).global.as_ref().is_some_and(|policy| policy.zone(key).global_reads)
    }

    /// A replica in this region, unless this node has one or the leader is in the region too. Gateways spread
    /// over several.
    fn nearby_replica(&self, key: &[u8]) -> Option<NodeId> {
        let mut nodes = read(&self.nearby).nodes.clone();
        if nodes.is_empty() || self.leader(key).is_some_and(|leader| nodes.contains(&leader)) {
            return None;
        }
        let members = self.descriptor(key)?.members;
        nodes.retain(|node| members.contains(*node) && !members.contains(self.node));
        nodes.get((self.node.0 as usize).checked_rem(nodes.len())?).copied()
    }

    fn may_be_closed(&self, who: &ReadAs) -> bool {
        let lag_us = self.local.shards().config().closed_lag.as_micros() as u64;
        who.uncertain_to <= who.ts && who.ts.plus_micros(lag_us) < self.clock.latest()
    }

    /// The answer of a replica in this region. `None`: the leader has to be asked.
    pub(super) async fn ask_nearby(&self, key: &[u8], request: &Request) -> Option<Result<Response, Error>> {
        let is_past = match request {
            Request::Get { who, .. }
            | Request::Scan { who, .. }
            | Request::LookUp(who, _)
            | Request::Compute(who, ..) => self.may_be_closed(who),
            Request::Validate { .. } => false,
            _ => return None,
        };
        let node = (is_past || self.has_global_reads(key)).then(|| self.nearby_replica(key))??;
        let mut request = request.clone();
        if let Some(who) = request.reader() {
            // That node may have become the leader, and its clock may not have been observed.
            who.observed = Timestamp::MIN;
        }
        match Box::pin(self.call(node, &request.encode(), None, WAIT_MAX, None)).await.ok()?.0 {
            Response::Error(conflict @ Error::Conflict(_)) => Some(Err(conflict)),
            Response::Error(_) => None,
            answer => Some(Ok(answer)),
        }
    }

    /// The leader of a key, unless that is delayed, or is far while this region can answer.
    pub(crate) fn best_reader(&self, who: &ReadAs, key: &[u8], spans_regions: bool) -> NodeId {
        let leader = self.leader(key).filter(|node| self.is_worth_a_guess(*node)).unwrap_or(self.node);
        if !spans_regions || leader == self.node || read(&self.nearby).nodes.contains(&leader) {
            return leader;
        }
        let is_closed_here = self.local.readable_here(&[KeyRange::point(key)]) >= Some(who.uncertain_to);
        let is_global = self.has_global_reads(key);
        if is_closed_here || is_global && self.local.shards().of_key(key).is_some() {
            return self.node;
        }
        self.nearby_replica(key).filter(|_| is_global || self.may_be_closed(who)).unwrap_or(leader)
    }

    /// Up to which timestamp these ranges can be read in this region, as far as can be told without asking.
    pub(crate) fn readable_nearby(&self, ranges: &[KeyRange]) -> Option<Timestamp> {
        let readable = |part: KeyRange| {
            let closed = self.clock.physical().minus_micros(CLOSED_WITHIN_US);
            let nearby = self.nearby_replica(&part.start).map(|_| closed);
            nearby.or_else(|| self.local.readable_here(&[part]))
        };
        let parts = ranges.iter().flat_map(|all| self.route(all).into_iter().map(|part| part.intersect(all)));
        parts.map(readable).min()?
    }
}
