//! Passes on what other nodes send through this one, and opens what has arrived that way.

use std::sync::Arc;

use isochrone_base::{Bytes, NodeId};
use isochrone_net::{CallError, Hello};

use super::Cluster;
use super::mesh::{Envelope, encode_answer};

impl Cluster {
    /// The envelope in a payload, and its next hop unless it has arrived.
    fn open_envelope(&self, from: NodeId, payload: &Bytes) -> Result<(Envelope, Option<NodeId>), String> {
        let envelope = Envelope::decode(payload.slice(1..)).map_err(|e| e.to_string())?;
        let next = self.mesh.network.admit(from, &envelope)?;
        metrics::counter!("isochrone_relayed_total").increment(u64::from(next.is_some()));
        Ok((envelope, next))
    }

    pub(super) fn relay_message(&self, from: NodeId, payload: Bytes) {
        match self.open_envelope(from, &payload) {
            Ok((envelope, Some(next))) => _ = self.mesh.network.direct.send_on(next, envelope.lane, payload),
            Ok((envelope, None)) => self.message(envelope.path[0], envelope.payload),
            Err(error) => tracing::debug!(%from, error, "a relayed message was dropped"),
        }
    }

    pub(super) async fn relay_call(self: &Arc<Cluster>, from: Hello, payload: Bytes) -> Bytes {
        encode_answer(match self.open_envelope(from.node, &payload) {
            Ok((Envelope { lane, wait_max, .. }, Some(next))) => {
                self.mesh.network.call_through(next, lane, payload, wait_max).await
            }
            Ok((Envelope { path, speaks, payload, .. }, None)) => {
                let sender = Hello { node: path[0], speaks, address: String::new(), ..from };
                self.call(sender, payload).await.map_err(CallError::Refused)
            }
            Err(why) => Err(CallError::NotSent(why)),
        })
    }
}
