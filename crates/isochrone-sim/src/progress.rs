//! Judges what the canary clients see while a lasting fault leaves every shard a healthy majority.
//!
//! Invariants
//!   SIM90  A node answers each request within 3 s and without an error, unless it says meanwhile that it is
//!          not ready.
//!   SIM91  From 10 s after the fault began, each kind of request takes near its usual time at such nodes.
//!   SIM92  Healthy nodes that reach a majority stay ready.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::NodeId;

use crate::world::Found;

pub(crate) const STALL_MAX: Duration = Duration::from_secs(3);
const RECOVERY: Duration = Duration::from_secs(10);
/// Near the usual time is twice that, once more for each hop between two nodes, and this.
const MARGIN: Duration = Duration::from_millis(10);
/// The log names the requests that take longer.
const LOGGED_AFTER: Duration = Duration::from_millis(50);
/// Fewer requests give no mean that is worth judging.
const REQUESTS_MIN: u32 = 10;

/// A node, and the kind of its requests.
pub(crate) type Canary = (NodeId, &'static str);

/// The number of requests and their total time.
type Times = BTreeMap<Canary, (u32, Duration)>;

/// See the module.
#[derive(Default)]
pub(crate) struct Progress {
    /// Since when each canary waits for an answer.
    waiting: BTreeMap<Canary, Duration>,
    /// Before the first fault, and since the recovery from the present one.
    usual: Times,
    recovered: Times,
    /// The last fault in words, and when it began.
    fault: Option<(String, Duration)>,
    /// The nodes that it has left healthy, and the most hops between two of them.
    healthy: (BTreeSet<NodeId>, u32),
    error: Option<String>,
}

impl Progress {
    pub(crate) fn sent(&mut self, canary: Canary, now: Duration) {
        self.waiting.insert(canary, now);
    }

    /// Returns whether the node has been ready since the request was sent. `size` is the work of the request,
    /// relative to that of the first of its kind. Without it, the request has no part in SIM91.
    pub(crate) fn answered(
        &mut self,
        canary: Canary,
        now: Duration,
        size: Option<f64>,
        error: Option<&String>,
    ) -> bool {
        let Some(since) = self.waiting.remove(&canary) else { return false };
        if let Some(error) = error {
            self.error = Some(format!("{} at node {}, sent at {since:?}: {error}", canary.1, canary.0));
        }
        if now - since > LOGGED_AFTER {
            tracing::debug!(kind = canary.1, ?since, took = ?(now - since), "a canary has waited");
        }
        let Some(size) = size else { return true };
        let times = match &self.fault {
            None => &mut self.usual,
            Some((_, began)) if since >= *began + RECOVERY => &mut self.recovered,
            Some(_) => return true,
        };
        let (count, total) = times.entry(canary).or_default();
        (*count, *total) = (*count + 1, *total + (now - since).div_f64(size));
        true
    }

    pub(crate) fn fault_begins(&mut self, now: Duration, what: String, healthy: (BTreeSet<NodeId>, u32)) {
        (self.fault, self.healthy, self.recovered) = (Some((what, now)), healthy, Times::new());
    }

    /// SIM91, for each canary and for each kind at all nodes together. Where requests are rare, only the
    /// latter has enough of them.
    pub(crate) fn fault_ends(&self) -> Result<(), Found> {
        let mut groups = BTreeMap::<_, (u32, Duration)>::new();
        for (&(node, kind), (count, total)) in &self.recovered {
            for at in [Some(node), None] {
                let group = groups.entry((kind, at)).or_default();
                *group = (group.0 + count, group.1 + *total);
            }
        }
        for ((kind, at), (count, total)) in groups.into_iter().filter(|(_, times)| times.0 >= REQUESTS_MIN) {
            let of_kind = self.usual.iter().filter(|(canary, _)| canary.1 == kind);
            let usual = of_kind.map(|(_, (count, total))| *total / *count).max().unwrap_or_default();
            let mean = total / count;
            if mean > usual * (2 + self.healthy.1) + MARGIN {
                let at = at.map_or("all nodes".to_owned(), |node| format!("node {node}"));
                return self.broken("SIM91", format!("{kind} at {at} takes {mean:?} instead of {usual:?}"));
            }
        }
        Ok(())
    }

    /// SIM90 and SIM92. `ready` has the nodes that say so now; one that stands still is asked all the same.
    pub(crate) fn look(&mut self, now: Duration, ready: &BTreeSet<NodeId>) -> Result<(), Found> {
        if let Some(node) = self.healthy.0.difference(ready).next() {
            return self.broken("SIM92", format!("node {node} is healthy, and not ready"));
        }
        self.waiting.retain(|(node, _), _| ready.contains(node));
        let stalled = self.waiting.iter().find(|(_, since)| now - **since > STALL_MAX);
        let stall =
            stalled.map(|((node, kind), since)| format!("{kind} at node {node} has waited since {since:?}"));
        self.error.take().or(stall).map_or(Ok(()), |what| self.broken("SIM90", what))
    }

    fn broken(&self, id: &'static str, what: String) -> Result<(), Found> {
        let fault = self.fault.as_ref().map(|(fault, began)| format!("; at {began:?} began {fault}"));
        Err(Found::new(id, what + &fault.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_requests_are_judged_together() {
        let verdict = |nodes: u32, time_ms: u64| {
            let mut progress = Progress::default();
            let request = |progress: &mut Progress, node, at: Duration, time_ms| {
                let canary = (NodeId(node), "a read");
                progress.sent(canary, at);
                progress.answered(canary, at + Duration::from_millis(time_ms), Some(1.0), None);
            };
            request(&mut progress, 1, Duration::ZERO, 2);
            progress.fault_begins(Duration::ZERO, "a fault".into(), (BTreeSet::new(), 1));
            (0..4 * nodes).for_each(|n| request(&mut progress, 1 + n % nodes, RECOVERY, time_ms));
            progress.fault_ends().err().map(|found| found.id)
        };
        assert_eq!([verdict(3, 16), verdict(3, 17), verdict(2, 17)], [None, Some("SIM91"), None]);
    }
}
