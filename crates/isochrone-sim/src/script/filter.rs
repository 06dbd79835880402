//! Lets a script withhold chosen Raft messages of one shard, and deliver them late or never.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use isochrone_base::{Bytes, NodeId, ShardId};
use isochrone_consensus::wire::{decode_messages, encode_messages};
use isochrone_consensus::{RaftMessage, RaftMessageType};
use isochrone_node::cluster::mesh::Envelope;
use isochrone_node::cluster::message::Kind;

use crate::net::Body;

/// Sender, receiver and type of a message.
pub(super) type Route = (NodeId, NodeId, RaftMessageType);
/// Says which messages are withheld.
type Rule = fn(Route) -> bool;

#[derive(Default)]
struct State {
    rule: Option<(ShardId, Rule)>,
    /// The latest withheld message of each route, rejections aside.
    held: BTreeMap<(NodeId, NodeId, i32), (ShardId, RaftMessage)>,
    muted: Option<NodeId>,
    parts_gateways: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Filter(Mutex<State>);

impl Filter {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("one thread")
    }

    /// Replaces the rule.
    pub(super) fn withhold(&self, shard: ShardId, rule: Rule) {
        self.state().rule = Some((shard, rule));
    }

    /// Lets all Raft messages pass from now on.
    pub(super) fn open(&self) {
        self.state().rule = None;
    }

    /// Loses a node's placement calls, so that its witnesses do not hear how far its log is.
    pub(super) fn mute(&self, node: Option<NodeId>) {
        self.state().muted = node;
    }

    /// Loses the calls between the query layers of all nodes. A cut link would only be gone round.
    pub(super) fn part_gateways(&self, parts: bool) {
        self.state().parts_gateways = parts;
    }

    /// The latest message that was withheld on a route, as the network carries it.
    pub(super) fn held(&self, (from, to, kind): Route) -> Option<Bytes> {
        let message = self.state().held.get(&(from, to, kind as i32))?.clone();
        Some(Kind::Raft.wrap(&encode_messages(&[message])))
    }

    /// What passes of something that a node sends.
    pub(crate) fn apply(&self, from: NodeId, body: Body) -> Option<Body> {
        let (Body::Message(payload) | Body::Call(_, payload)) = &body else { return Some(body) };
        if let (Body::Message(_), Ok((Kind::Relayed, bytes))) = (&body, Kind::split(payload)) {
            let mut envelope = Envelope::decode(bytes).expect("a node has encoded it");
            if let Body::Message(passing) =
                self.apply(envelope.path[0], Body::Message(envelope.payload.clone()))?
            {
                envelope.payload = passing;
            }
            return Some(Body::Message(envelope.encode()));
        }
        let state = &mut *self.state();
        match (Kind::split(payload), state.rule) {
            (Ok((Kind::Call, _)), _) if state.muted == Some(from) => None,
            (Ok((Kind::Gateway, _)), _) if state.parts_gateways => None,
            (Ok((Kind::Raft, batch)), Some((shard, rule))) => {
                let mut passing = Vec::new();
                for (of, m) in decode_messages(batch).expect("a node has encoded it") {
                    let to = NodeId(m.to as u32);
                    if of != shard || !rule((from, to, m.msg_type)) {
                        passing.push((of, m));
                    } else if !m.reject {
                        state.held.insert((from, to, m.msg_type as i32), (of, m));
                    }
                }
                Some(Body::Message(Kind::Raft.wrap(&encode_messages(&passing))))
            }
            _ => Some(body),
        }
    }
}
