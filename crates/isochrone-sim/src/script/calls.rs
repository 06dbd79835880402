//! Lets a script hold back chosen requests of the commit protocol, or their answers.
//!
//! Only calls between nodes can be held: what a node asks of its own shards does not cross the network.
//! A rule sees only requests about the script's rows. Once there is a rule, coordinators' heartbeats for
//! those rows are lost, because they would keep recovery away from a delayed commit (R26).
//! A commit notice has no answer: a rule can pass, hold or lose it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use isochrone_base::{Bytes, NodeId};
use isochrone_net::CallError;
use isochrone_node::cluster::message::Kind;
use isochrone_shard::reads::grants::GrantRequest;
use isochrone_shard::wire::Request;

use super::{Stage, account_key};
use crate::net::Body;

/// What the network does with a call.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Pass,
    /// The request waits for [`Stage::release_calls`].
    Hold,
    /// The request is executed, and its answer waits.
    HoldAnswer,
    /// The request is executed, and the call ends as lost.
    FailAnswer,
    /// The call passes, and a copy of the request waits.
    Duplicate,
    /// The request is lost, and its caller times out.
    Lose,
}

/// Chooses an action by sender, receiver and request.
pub(super) type Rule = fn(NodeId, NodeId, &Request) -> Action;
/// The same for calls of any kind, by their payload.
pub(super) type PayloadRule = fn(NodeId, NodeId, &Bytes) -> Action;

#[derive(Default)]
struct State {
    rule: Option<Rule>,
    payload_rule: Option<PayloadRule>,
    holds_publish: bool,
    reclaims: Option<Action>,
    unlocks: Option<Action>,
    /// Ids of the calls that are to end as lost.
    failing: BTreeSet<u64>,
    /// Ids of the calls whose answers are to be held.
    answers: BTreeSet<u64>,
    /// Sender, receiver and content, in the order of sending.
    held: Vec<(NodeId, NodeId, Body)>,
}

/// Applies a script's rule to the network's traffic.
#[derive(Default)]
pub(crate) struct Calls(Mutex<State>);

impl Calls {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("one thread")
    }

    /// Returns what passes of something that a node sends.
    pub(crate) fn apply(&self, from: NodeId, to: NodeId, body: Body) -> Option<Body> {
        let state = &mut *self.state();
        let action = match (&body, state.rule) {
            (Body::Call(_, payload), _) if state.holds_publish && is_publish(payload) => Action::Hold,
            (Body::Call(_, payload), _) if is_reclaim(payload) => state.reclaims.unwrap_or(Action::Pass),
            (Body::Message(payload), _) if payload.starts_with(&[Kind::StampedUnlock as u8]) => {
                state.unlocks.unwrap_or(Action::Pass)
            }
            (Body::Answer(id, _), _) if state.failing.remove(id) => {
                return Some(Body::Answer(*id, Err(CallError::Lost("the route has changed".into()))));
            }
            (Body::Call(_, payload), None) => {
                state.payload_rule.map_or(Action::Pass, |rule| rule(from, to, payload))
            }
            (Body::Call(_, payload) | Body::Message(payload), Some(rule)) => {
                match request(payload).filter(|r| r.key() >= account_key(0).as_slice()) {
                    None => Action::Pass,
                    Some(Request::Alive(_)) => Action::Lose,
                    Some(request) => rule(from, to, &request),
                }
            }
            (Body::Answer(id, _), _) if state.answers.remove(id) => Action::Hold,
            _ => Action::Pass,
        };
        match (action, &body) {
            (Action::Lose, _) => return None,
            (Action::Hold, _) => {
                state.held.push((from, to, body));
                return None;
            }
            (Action::HoldAnswer, Body::Call(id, _)) => _ = state.answers.insert(*id),
            (Action::FailAnswer, Body::Call(id, _)) => _ = state.failing.insert(*id),
            (Action::Duplicate, Body::Call(_, payload)) => {
                state.held.push((from, to, Body::DuplicateCall(payload.clone())))
            }
            _ => {}
        }
        Some(body)
    }
}

/// Decodes a request to a shard, or a commit notice.
pub(super) fn request(payload: &Bytes) -> Option<Request> {
    match Kind::split(payload).ok()? {
        // It follows eight bytes of the sender's clock.
        (Kind::Shard, body) if body.len() >= 8 => {
            Request::decode(GrantRequest::split_off(body.slice(8..)).ok()?.1).ok()
        }
        (Kind::Unlock, body) => Request::decode(body).ok().filter(|r| matches!(r, Request::Notice(..))),
        _ => None,
    }
}

/// Whether a gateway tells another of a committed schema change: encoding 1, kind 2.
fn is_publish(payload: &Bytes) -> bool {
    matches!(Kind::split(payload), Ok((Kind::Gateway, body)) if body.starts_with(&[1, 2]))
}

/// Whether a new leader asks a gateway for its locks: call 19, behind the byte of the encoding.
fn is_reclaim(payload: &Bytes) -> bool {
    matches!(Kind::split(payload), Ok((Kind::Call, body)) if body.get(1) == Some(&19))
}

impl Stage {
    /// What happens to reclaims of locks, until the rule is replaced.
    pub(super) fn intercept_reclaims(&self, action: Action) {
        self.watch().calls.state().reclaims = Some(action);
    }

    /// What happens to unlocks and downgrades, until the rule is replaced.
    pub(super) fn intercept_unlocks(&self, action: Action) {
        self.watch().calls.state().unlocks = Some(action);
    }

    /// Other gateways hear of no committed schema change until [`Stage::release_calls`].
    pub(super) fn hold_publish(&self) {
        self.watch().calls.state().holds_publish = true;
    }
    /// Replaces the rule, and sends everything that was held again under the new one.
    pub(super) fn intercept_calls(&self, rule: Rule) {
        self.replace_rules(State { rule: Some(rule), ..State::default() });
    }

    /// The same with a rule that sees every call.
    pub(super) fn intercept_payloads(&self, rule: PayloadRule) {
        self.replace_rules(State { payload_rule: Some(rule), ..State::default() });
    }

    fn replace_rules(&self, fresh: State) {
        let before = std::mem::replace(&mut *self.watch().calls.state(), fresh);
        for (from, to, body) in before.held {
            self.world.net.post(&self.world, from, to, body);
        }
    }

    /// Delivers what was held, and holds nothing more.
    pub(super) fn release_calls(&self) {
        self.intercept_calls(|_, _, _| Action::Pass);
    }

    /// Drops what was held. The calls among it end as lost.
    pub(super) fn fail_held_calls(&self) {
        let held = std::mem::take(&mut self.watch().calls.state().held);
        for (from, to, body) in held {
            if let Body::Call(id, _) = body {
                let lost = Body::Answer(id, Err(CallError::Lost("the stream has ended".into())));
                self.world.net.post(&self.world, to, from, lost);
            }
        }
    }

    /// Is a request or an answer held that this node has sent?
    pub(super) fn is_held_from(&self, node: NodeId) -> bool {
        self.watch().calls.state().held.iter().any(|(from, ..)| *from == node)
    }

    /// Steps until one is.
    pub(super) fn until_held_from(&mut self, node: NodeId) -> Result<(), String> {
        self.until(crate::SETTLE_MAX, &format!("a message of node {node} is held"), |stage| {
            stage.is_held_from(node)
        })
    }
}
