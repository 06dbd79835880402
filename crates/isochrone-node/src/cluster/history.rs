//! Records this node's events, and copies the records of the other nodes ([`crate::history`]).

use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, NodeId, version};
use isochrone_net::Lane;

use super::Cluster;
use super::message::{Kind, Message};
use crate::history::{Cursor, Event, Records, Subject};

/// Longest wait for the records of a node. The next call asks for them again.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Asks a node for its own records.
struct Question {
    after: Cursor,
    /// The asker's time. Records of a clock that runs ahead would hide those that follow them.
    until_us: u64,
}

impl Message for Question {
    fn put(&self, out: &mut Vec<u8>) {
        [self.after.sample_s, self.after.event_us, self.until_us].into_iter().for_each(|n| put_u64(out, n));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Question { after: Cursor { sample_s: r.u64()?, event_us: r.u64()? }, until_us: r.u64()? })
    }
}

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
        let event = Event { at_us: self.env.clock.wall().now_us, subject, text };
        lock(&self.history).add(self.identity.node, Records { samples: Vec::new(), events: vec![event] });
    }

    /// Asks each live node for the records that this one lacks.
    pub async fn copy_histories(&self) {
        if self.version().has(version::HISTORY) {
            join_all(self.others().map(|node| self.copy_history(node))).await;
        }
    }

    async fn copy_history(&self, node: NodeId) {
        let until_us = self.env.clock.wall().now_us;
        let after = lock(&self.history).nodes.get(&node).map(|known| known.cursor(until_us));
        let question = Kind::History.wrap(&Question { after: after.unwrap_or_default(), until_us }.encode());
        let answer = self.network.call(node, Lane::Bulk, question, ANSWER_WAIT_MAX).await;
        match answer.map(Records::decode) {
            Ok(Ok(records)) => lock(&self.history).add(node, records),
            Ok(Err(error)) => tracing::warn!(%node, %error, "a history that cannot be read was dropped"),
            Err(error) => tracing::debug!(%node, %error, "a history was not copied"),
        }
    }

    pub(super) fn answer_for_history(&self, body: Bytes) -> Result<Bytes, String> {
        let Question { after, until_us } = Question::decode(body).map_err(|e| e.to_string())?;
        let history = lock(&self.history);
        let own = history.nodes.get(&self.identity.node).map(|own| own.after(after, until_us));
        Ok(own.unwrap_or_default().encode().into())
    }
}
