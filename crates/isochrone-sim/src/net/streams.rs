//! Lasting faults of links, as TCP shows them. Nobody is told of a lost packet: its stream stalls, goes on
//! if the link heals in time, and otherwise ends after seconds of silence.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_net::limits::{BACKOFF_MAX, BACKOFF_MIN, SILENCE_MAX};
use isochrone_net::{CallError, Lane};

use super::Body;

/// A longer payload needs a large packet.
const SMALL_BYTES_MAX: usize = 1_400;
const LANES: [Lane; 4] = [Lane::Main, Lane::Bulk, Lane::Session, Lane::Probe];

/// What one direction of a link does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkFault {
    LosesAll,
    LosesLarge,
    Delays(Duration),
}

/// By sender and receiver.
pub(crate) type LinkFaults = BTreeMap<(NodeId, NodeId), LinkFault>;
/// Sender, receiver and content.
pub(super) type Packet = (NodeId, NodeId, Body);

enum Stream {
    Stalled { since: Duration, held: Vec<Packet> },
    Closed { dials_at: Duration },
}

/// See the module.
#[derive(Default)]
pub(super) struct Streams {
    pub(super) faults: LinkFaults,
    /// Those that do not flow, by dialler, acceptor and lane.
    broken: BTreeMap<(NodeId, NodeId, Lane), Stream>,
}

fn is_lost(faults: &LinkFaults, (from, to, body): &Packet) -> bool {
    match (faults.get(&(*from, *to)), body) {
        (
            Some(LinkFault::LosesLarge),
            Body::Message(bytes) | Body::Call(_, bytes) | Body::Answer(_, Ok(bytes)),
        ) => bytes.len() > SMALL_BYTES_MAX,
        (fault, _) => fault == Some(&LinkFault::LosesAll),
    }
}

impl Streams {
    pub(super) fn is_open(&self, from: NodeId, to: NodeId, lane: Lane) -> bool {
        !matches!(self.broken.get(&(from, to, lane)), Some(Stream::Closed { .. }))
    }

    /// The id of the n-th call, which also names its stream. `None`: no stream is open for it.
    pub(super) fn call_id(&self, n: u64, from: NodeId, to: NodeId, lane: Lane) -> Option<u64> {
        let lane = if self.is_open(from, to, lane) { lane } else { Lane::Main };
        self.is_open(from, to, lane).then_some(LANES.len() as u64 * n + lane as u64)
    }

    pub(super) fn delay(&self, from: NodeId, to: NodeId) -> Duration {
        match self.faults.get(&(from, to)) {
            Some(LinkFault::Delays(by)) => *by,
            _ => Duration::ZERO,
        }
    }

    /// Returns the content if it passes now.
    pub(super) fn carry(&mut self, now: Duration, packet: Packet) -> Option<Body> {
        let stream = match packet {
            (from, to, Body::Answer(id, _)) => (to, from, LANES[id as usize % LANES.len()]),
            (from, to, Body::Call(id, _)) => (from, to, LANES[id as usize % LANES.len()]),
            (from, to, _) => (from, to, Lane::Main),
        };
        let is_lost = is_lost(&self.faults, &packet);
        match self.broken.get_mut(&stream) {
            Some(Stream::Closed { .. }) => return lost(packet).map(|(.., answer)| answer),
            Some(Stream::Stalled { held, .. }) if is_lost || held.iter().any(|first| first.0 == packet.0) => {
                held.push(packet);
            }
            None if is_lost => {
                _ = self.broken.insert(stream, Stream::Stalled { since: now, held: vec![packet] })
            }
            _ => return Some(packet.2),
        }
        None
    }

    /// What streams deliver that go on, end or open now.
    pub(super) fn advance(&mut self, now: Duration) -> Vec<Packet> {
        let (mut due, faults) = (Vec::new(), &self.faults);
        self.broken.retain(|&(dialler, acceptor, lane), stream| {
            let event = |body| (lane == Lane::Main).then_some((acceptor, dialler, body));
            match stream {
                Stream::Stalled { held, .. } if !held.iter().any(|packet| is_lost(faults, packet)) => {
                    due.append(held);
                    return false;
                }
                Stream::Stalled { since, held } if now >= *since + SILENCE_MAX => {
                    due.extend(held.drain(..).filter_map(lost).chain(event(Body::Disconnected(acceptor))));
                    *stream = Stream::Closed { dials_at: now + BACKOFF_MIN };
                }
                Stream::Closed { dials_at } if now >= *dials_at => {
                    *dials_at = now + BACKOFF_MAX;
                    let is_cut = |way| faults.get(&way) == Some(&LinkFault::LosesAll);
                    if !is_cut((dialler, acceptor)) && !is_cut((acceptor, dialler)) {
                        due.extend(event(Body::Connected(acceptor)));
                        return false;
                    }
                }
                _ => {}
            }
            true
        });
        due
    }
}

/// What the caller learns of a call or an answer whose stream has ended.
fn lost(packet: Packet) -> Option<Packet> {
    let ((caller, callee, Body::Call(id, _)) | (callee, caller, Body::Answer(id, _))) = packet else {
        return None;
    };
    Some((callee, caller, Body::Answer(id, Err(CallError::Lost("the stream has ended".into())))))
}
