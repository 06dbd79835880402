//! Placement until the upgrade from cluster version 1 is finished. Nodes give no reports then, and all shards
//! have the same voters: `isochrone node replace` writes one target for all (ADR 10).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use isochrone_base::{Members, NodeId, keyspace};
use isochrone_kv::{Error, Lock, TxnOptions};
use isochrone_placement::{Descriptor, Health, Intent, Node, Shard};

use crate::cluster::Cluster;
use crate::cluster::background::tried;
use crate::cluster::leaders::META_SHARD;
use crate::cluster::members::freshest;
use crate::cluster::message::Message;

/// Attempts to read or write the target voters.
const ATTEMPTS_MAX: u32 = 5;

fn decode(value: &isochrone_base::Value) -> Result<Vec<NodeId>, Error> {
    Vec::decode(value.clone()).map_err(|e| Error::Internal(format!("the target voters: {e}")))
}

/// `old`'s place for `new`. `None`: it is so already.
fn replaced(now: &[NodeId], old: NodeId, new: NodeId) -> Result<Option<Vec<NodeId>>, String> {
    match (now.contains(&old), now.contains(&new)) {
        (true, false) => {
            let mut target: Vec<NodeId> = now.iter().map(|n| if *n == old { new } else { *n }).collect();
            target.sort_unstable();
            Ok(Some(target))
        }
        (false, true) => Ok(None),
        (true, true) => Err(format!("node {new} holds the shards already; name a node that holds none")),
        (false, false) => Err(format!("node {old} holds no shards; `isochrone node ls` shows who does")),
    }
}

impl Cluster {
    /// The target voters that all shards share. `None`: the initial voters were never changed.
    async fn common_target(&self) -> Result<Option<Vec<NodeId>>, Error> {
        let store = self.store()?;
        let (backoff, options) =
            (store.coordinator().backoff(), TxnOptions { read_only: true, ..TxnOptions::default() });
        isochrone_txn::retry::retry(&*store, backoff, &options, ATTEMPTS_MAX, |mut txn| async move {
            let value = txn.get(&keyspace::target_voters_key(), Lock::None).await?;
            txn.commit().await?;
            value.as_ref().map(decode).transpose()
        })
        .await
    }

    /// The target voters that all shards share, or the voters of the meta range if none are stored.
    pub async fn target_voters(&self) -> Result<Vec<NodeId>, Error> {
        if let Some(target) = self.common_target().await? {
            return Ok(target);
        }
        let meta = freshest(self.services()?.replicas_of_all().await?).remove(&META_SHARD);
        let meta = meta.ok_or_else(|| Error::Unavailable("the meta range cannot be reached".into()))?;
        Ok(meta.members.voters)
    }

    /// Replaces `old` by `new` in the target voters, which are `first` if none are stored. An invalid
    /// replacement is `NoSuch`.
    async fn replace_target_voter(
        &self,
        old: NodeId,
        new: NodeId,
        first: &[NodeId],
    ) -> Result<Vec<NodeId>, Error> {
        let store = self.store()?;
        let (backoff, options) = (store.coordinator().backoff(), TxnOptions::default());
        isochrone_txn::retry::retry(&*store, backoff, &options, ATTEMPTS_MAX, |mut txn| async move {
            let key = keyspace::target_voters_key();
            let now = match txn.get(&key, Lock::None).await? {
                Some(value) => decode(&value)?,
                None => first.to_vec(),
            };
            let Some(target) = replaced(&now, old, new).map_err(Error::NoSuch)? else {
                txn.rollback();
                return Ok(now);
            };
            txn.put(key, Some(target.encode().into()))?;
            txn.commit().await?;
            Ok(target)
        })
        .await
    }

    /// Cluster version 1: every shard takes a step towards the common target.
    pub(super) async fn follow_common_target(&self) -> Result<(), Error> {
        if self.clocks.is_out() {
            return Ok(());
        }
        let Some(target) = self.common_target().await? else { return Ok(()) };
        let mut all: Vec<Descriptor> =
            freshest(self.services()?.replicas_of_all().await?).into_values().map(Into::into).collect();
        all.retain(|shard| shard.members != Members::from(&target[..]));
        for step in join_all(all.iter().map(|shard| self.change_members(shard, target.clone().into()))).await
        {
            tried("a membership change", step);
        }
        Ok(())
    }

    /// [`Cluster::replace`] in cluster version 1.
    pub(super) async fn replace_in_common_target(&self, old: NodeId, new: NodeId) -> Result<u32, Error> {
        if self.local.is_alone() {
            return Err(Error::NoSuch(isochrone_base::version::refusal_with_hint(
                "growing a node that is alone",
            )));
        }
        let all = freshest(self.services()?.replicas_of_all().await?);
        let Some(meta) = all.get(&META_SHARD) else {
            return Err(Error::Unavailable("the meta range cannot be reached".into()));
        };
        let targeted = Members::from(self.replace_target_voter(old, new, &meta.members.voters).await?);
        Ok(all.values().filter(|r| r.members != targeted).count() as u32)
    }

    /// Enough to place leaders. Every node counts as volatile, so that no replica moves.
    pub(super) async fn reports_of_version_1(&self) -> Result<(BTreeMap<NodeId, Node>, Vec<Shard>), Error> {
        let target = self.common_target().await?;
        let replicas = self.services()?.replicas_anywhere().await?;
        let fit = self.fit_others();
        let node = |id: NodeId| {
            let health = match id == self.identity.node {
                true => self.health(),
                false if fit.contains(&id) => Health::Live,
                false => Health::Draining,
            };
            let intent =
                target.as_ref().filter(|voters| !voters.contains(&id)).map(|_| Intent::ReplacedBy(id));
            (id, Node { volatile: true, intent, ..Node::unknown(health) })
        };
        let led = replicas.into_iter().filter(|r| r.leader.is_some_and(|n| r.members.contains(n)));
        Ok((
            self.live().into_iter().map(node).collect(),
            led.map(|r| Shard { applied: r.applied, ..Descriptor::from(r).into() }).collect(),
        ))
    }

    /// Without the meta range, every live node is assumed to be like this one.
    pub(super) fn assumed_reports(&self) -> (BTreeMap<NodeId, Node>, Vec<Shard>) {
        let (node, shards) = self.report();
        (self.live().into_iter().map(|id| (id, node.clone())).collect(), shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_given_to_a_node_that_has_none() {
        let nodes = |list: &[u32]| list.iter().map(|n| NodeId(*n)).collect::<Vec<_>>();
        let replaced = |now: &[u32], old, new| replaced(&nodes(now), NodeId(old), NodeId(new));
        assert_eq!(replaced(&[1, 2, 3], 2, 4), Ok(Some(nodes(&[1, 3, 4]))));
        assert_eq!(replaced(&[1, 3, 4], 2, 4), Ok(None));
        assert!(replaced(&[1, 2, 3], 2, 3).is_err() && replaced(&[1, 2, 3], 4, 5).is_err());
    }
}
