//! Records this node's events, and copies the records of the other nodes ([`crate::history`]).

use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, NodeId, version};
use isochrone_net::Lane;

use super::Cluster;
use super::message::{Kind, Message};
use crate::history::{Records, Subject};

/// Longest wait for the records of a node. The next call asks for them again.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

impl Message for Records {
    fn put(&self, out: &mut Vec<u8>) {
        self.write(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Records::read(r)
    }
}

impl Cluster {
    /// Adds an event to this node's records. The text must hold no keys, rows or statements.
    pub fn record_event(&self, subject: Subject, text: String) {
        lock(&self.history).record(self.identity.node, self.env.clock.wall().now_us, subject, text);
    }

    /// Asks each live node for the records that this one lacks.
    pub async fn copy_histories(&self) {
        if self.version().has(version::HISTORY) {
            join_all(self.others().map(|node| self.copy_history(node))).await;
        }
    }

    async fn copy_history(&self, node: NodeId) {
        let last = lock(&self.history).nodes.get(&node).map_or(0, |known| known.last);
        let question = Kind::History.wrap(&last.encode());
        let answer = self.network.call(node, Lane::Bulk, question, ANSWER_WAIT_MAX).await;
        match answer.map(Records::decode) {
            Ok(Ok(records)) => lock(&self.history).add(node, &records),
            Ok(Err(error)) => tracing::warn!(%node, %error, "a history that cannot be read was dropped"),
            Err(error) => tracing::debug!(%node, %error, "a history was not copied"),
        }
    }

    pub(super) fn answer_for_history(&self, body: Bytes) -> Result<Bytes, String> {
        let known = u64::decode(body).map_err(|e| e.to_string())?;
        let mut history = lock(&self.history);
        let own = history.nodes.entry(self.identity.node).or_default();
        // This node may have lost records that the asker has.
        own.last = own.last.max(known);
        Ok(own.after(known).encode().into())
    }
}
