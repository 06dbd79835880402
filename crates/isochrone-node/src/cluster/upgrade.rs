//! Which versions the nodes speak, and the end of an upgrade (`isochrone_base::version`).
//!
//!     isochrone upgrade finish ──▶ any node: does everybody who belongs to the cluster speak the next version?
//!                                     │ stores it, and says so in its news
//!                                     └──▶ every other node stores it when it hears of it, and says so in turn
//!
//! Who belongs to the cluster (V2): nodes whose lease runs, nodes that shall vote, and members of shards. One that is away
//! counts as well: what its release was when it was heard last. Any other node of an old release is refused, when it connects
//! and on each call over a stream that it still has. So it gets no lease, and serves nothing.
//!
//! How it fails: nothing is raised while somebody does not speak the version, or is not known; asking again is harmless.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_api as api;
use isochrone_base::version::Speaks;
use isochrone_base::{ClusterVersion, NodeId, bank};
use isochrone_kv::Error;
use isochrone_net::BoxFuture;

use super::message::News;
use super::{Cluster, NEWS_EVERY};
use crate::history::Subject;

/// How many rounds of news a peer is given to connect again and call.
const CALL_ROUNDS: usize = 4;

/// Why a node that speaks other versions cannot take part.
fn fits(now: u32, theirs: Speaks) -> Result<(), String> {
    let Speaks { oldest, newest } = theirs;
    if now > newest {
        return Err(format!(
            "the cluster is at version {now}, and that release speaks versions up to {newest}: start it with the release that \
             the other nodes have"
        ));
    }
    if now < oldest {
        return Err(format!(
            "the cluster is at version {now}, and that release speaks versions from {oldest}: finish the upgrade before with \
             `isochrone upgrade finish`, or start it with the release that the other nodes have"
        ));
    }
    Ok(())
}

/// Those who do not speak a version, in words.
fn behind(to: u32, members: &BTreeSet<NodeId>, speaks: &BTreeMap<NodeId, Option<Speaks>>) -> Vec<String> {
    let why = |node: &NodeId| match speaks.get(node).copied().flatten() {
        Some(s) if s.includes(to) => None,
        Some(s) => Some(format!("node {node} has a release that speaks versions up to {}", s.newest)),
        None => Some(format!("node {node} was not heard since this node started")),
    };
    members.iter().filter_map(why).collect()
}

impl Cluster {
    /// The cluster version, as this node has stored it.
    pub fn version(&self) -> &ClusterVersion {
        self.local.shards().version()
    }

    /// Until nodes exchange reports, a slow one can keep leaderships away only by saying that it drains.
    pub(super) fn drains_for_slowness(&self) -> bool {
        !self.version().has(isochrone_base::version::RELAYS) && self.mesh.pace().is_slow()
    }

    /// May a node of this release take part?
    pub(super) fn fits(&self, theirs: Speaks) -> Result<(), String> {
        fits(self.version().now(), theirs)
    }

    /// V3: a peer says that the version was raised.
    pub(super) fn hear_version(&self, news: &News) -> Result<(), String> {
        if self.version().has(news.version) {
            return Ok(());
        }
        self.local.shards().raise_version(news.version).map_err(|e| e.to_string())?;
        tracing::info!(version = news.version, node = %news.node, "the cluster version was raised");
        Ok(())
    }

    /// V2: the nodes that have to speak a version before it is used.
    pub fn members(&self) -> BoxFuture<'_, Result<BTreeSet<NodeId>, Error>> {
        Box::pin(async move {
            let (now, records) = self.liveness.records().await?;
            let mut members: BTreeSet<NodeId> =
                records.iter().filter(|r| r.expires > now).map(|r| r.node).collect();
            members.extend(self.target_voters().await?);
            for replica in self.services()?.replicas_of_all().await? {
                members.extend(replica.members.all());
            }
            Ok(members)
        })
    }

    /// An operator's request. A peer tells its release only when it calls, which it may not have done yet
    /// if it or this node has just started. So a node counts as behind only after a short wait.
    pub(super) async fn upgrade(&self, finish: bool) -> api::Response {
        for _ in 0..CALL_ROUNDS {
            match self.upgrade_step(finish).await {
                api::Response::Upgrade { behind, .. } if !behind.is_empty() => {
                    self.env.timer.sleep(NEWS_EVERY).await;
                }
                answer => return answer,
            }
        }
        self.upgrade_step(finish).await
    }

    /// Who speaks the next version, and with `finish` that one from now on, if everybody does.
    pub fn upgrade_step(&self, finish: bool) -> BoxFuture<'_, api::Response> {
        Box::pin(async move {
            let step = async {
                let newest = self.version().newest();
                if self.version().has(newest) {
                    return Ok(Vec::new());
                }
                let mut speaks: BTreeMap<_, _> =
                    self.peers().into_iter().map(|(n, p)| (n, p.speaks)).collect();
                speaks.insert(self.identity.node, Some(Speaks { newest, ..Speaks::OURS }));
                let behind = behind(newest, &self.members().await?, &speaks);
                if finish && (behind.is_empty() || bank::has("upgrade-finished-early")) {
                    let raised = self.local.shards().raise_version(newest);
                    raised.map_err(|e| Error::Stopped(e.to_string()))?;
                    tracing::info!(version = newest, "the upgrade is finished");
                    self.record_event(
                        Subject::Node,
                        format!("The cluster was upgraded to version {newest}."),
                    );
                    self.exchange_news().await;
                }
                Ok::<_, Error>(behind)
            };
            match step.await {
                Ok(behind) => api::Response::Upgrade {
                    now: self.version().now(),
                    newest: self.version().newest(),
                    behind,
                },
                Err(error) => api::Response::Error { message: error.to_string() },
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_releases_fit_and_others_hear_what_to_do() {
        let release = |oldest, newest| Speaks { oldest, newest };
        assert_eq!(fits(1, Speaks::default()), Ok(()));
        assert_eq!(fits(1, release(1, 2)), Ok(()));
        assert_eq!(fits(2, release(2, 3)), Ok(()));
        assert!(fits(2, Speaks::default()).unwrap_err().contains("the release that the other nodes have"));
        assert!(fits(1, release(2, 3)).unwrap_err().contains("isochrone upgrade finish"));
    }

    #[test]
    fn an_old_and_an_unknown_member_are_in_the_way() {
        let node = |n| NodeId(n);
        let speaks = [(node(1), Some(Speaks::OURS)), (node(2), Some(Speaks::default())), (node(4), None)];
        let behind = |members: &[u32]| behind(2, &members.iter().map(|n| node(*n)).collect(), &speaks.into());
        assert_eq!(behind(&[1]), Vec::<String>::new());
        assert_eq!(behind(&[1, 2]), ["node 2 has a release that speaks versions up to 1"]);
        assert_eq!(behind(&[3, 4]).len(), 2);
    }
}
