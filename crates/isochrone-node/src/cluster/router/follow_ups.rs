//! Routes commit notices (R34) and follow-ups (R36): one message to each node that leads some of the pieces.
//!
//! Neither is sent again. A notice may be lost, and a follow-up that is not confirmed goes back to its caller.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{NodeId, Timestamp};
use isochrone_net::Lane;
use isochrone_shard::api::{FollowUp, PieceId, ShardClient};
use isochrone_shard::wire::{Request, Response};

use super::Router;
use crate::cluster::message::Kind;

/// Longest time for which a silent node holds up the other commits of a batch.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

impl Router {
    /// Leaves out the items whose leader is not known.
    fn by_leader<T>(
        &self,
        items: impl Iterator<Item = T>,
        piece: impl Fn(&T) -> &PieceId,
    ) -> BTreeMap<NodeId, Vec<T>> {
        let mut groups: BTreeMap<NodeId, Vec<T>> = BTreeMap::new();
        for item in items {
            if let Some(leader) = self.leader(&piece(&item).key) {
                groups.entry(leader).or_default().push(item);
            }
        }
        groups
    }

    pub(super) fn send_notices(&self, pieces: &[PieceId], c: Timestamp) {
        for (node, pieces) in self.by_leader(pieces.iter().cloned(), |id| id) {
            if node == self.node {
                self.local.notify_commit(&pieces, c);
            } else {
                let notice = Kind::Unlock.wrap(&Request::Notice(pieces, c).encode());
                let _sent = self.network.send_on(node, Lane::Session, notice);
            }
        }
    }

    pub(super) async fn send_follow_ups(&self, all: Vec<(PieceId, FollowUp)>) -> Vec<bool> {
        let mut done = vec![false; all.len()];
        let groups = self.by_leader(all.into_iter().enumerate(), |(_, (id, _))| id);
        let calls = groups.into_iter().map(|(node, items)| async move {
            let (places, items): (Vec<usize>, Vec<_>) = items.into_iter().unzip();
            places.into_iter().zip(self.follow_up_at(node, items).await)
        });
        for (place, is_done) in join_all(calls).await.into_iter().flatten() {
            done[place] = is_done;
        }
        done
    }

    async fn follow_up_at(&self, node: NodeId, items: Vec<(PieceId, FollowUp)>) -> Vec<bool> {
        if node == self.node {
            return self.local.follow_up(items).await;
        }
        match self.call(node, &Request::FollowUps(items).encode(), None, ANSWER_WAIT_MAX, None).await {
            Ok((Response::EachDone(done), _)) => done,
            _ => Vec::new(),
        }
    }
}
