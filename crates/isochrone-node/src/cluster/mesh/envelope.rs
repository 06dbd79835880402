//! The envelope of a relayed message or call, and of its answer.
//!
//!     request   kind | path, from the sender to the receiver | lane | longest wait | versions | payload
//!     answer    outcome | the receiver's answer, or the text of an error

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::version::Speaks;
use isochrone_base::{Bytes, NodeId};
use isochrone_net::{CallError, Lane};

use super::paths::RELAYS_MAX;
use super::report::take_variant;
use crate::cluster::message::{Kind, Message};

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// The sender, the relays and the receiver.
    pub path: Vec<NodeId>,
    pub(in crate::cluster) lane: Lane,
    pub(in crate::cluster) wait_max: Duration,
    /// The versions that the sender's release speaks.
    pub(in crate::cluster) speaks: Speaks,
    /// What the receiver gets.
    pub payload: Bytes,
}

impl Envelope {
    /// The payload for its first relay.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![Kind::Relayed as u8];
        self.path.put(&mut out);
        out.push(self.lane as u8);
        (self.wait_max, self.speaks.to_number()).put(&mut out);
        out.extend_from_slice(&self.payload);
        out.into()
    }

    /// Reads what follows the kind.
    pub fn decode(body: Bytes) -> Result<Envelope, DecodeError> {
        let r = &mut Reader::new(body);
        let path = Vec::<NodeId>::take(r)?;
        if !(3..=RELAYS_MAX + 2).contains(&path.len()) || BTreeSet::from_iter(&path).len() < path.len() {
            return Err(DecodeError::Invalid("path"));
        }
        let lane = take_variant(r, &[Lane::Main, Lane::Bulk, Lane::Session], "lane")?;
        let (wait_max, speaks) = Message::take(r)?;
        let payload = r.take(r.remaining())?;
        // These need a connection of their own (HF2).
        if let Kind::Admin | Kind::Adopt | Kind::Register | Kind::Reserve | Kind::Probe | Kind::Relayed =
            Kind::split(&payload)?.0
        {
            return Err(DecodeError::Invalid("kind of a relayed message"));
        }
        Ok(Envelope { path, lane, wait_max, speaks: Speaks::from_number(speaks), payload })
    }

    /// Where it goes from `here`; `None`: it has arrived. It must come from the node before (HF2).
    pub(super) fn next_hop(&self, from: NodeId, here: NodeId) -> Result<Option<NodeId>, String> {
        match self.path.windows(2).position(|hop| hop == [from, here]) {
            Some(at) => Ok(self.path.get(at + 2).copied()),
            None => {
                Err(format!("the path of a relayed message does not lead from node {from} to node {here}"))
            }
        }
    }
}

pub(in crate::cluster) fn encode_answer(answer: Result<Bytes, CallError>) -> Bytes {
    let (outcome, body) = match &answer {
        Ok(body) => (0, &body[..]),
        Err(CallError::NotSent(why)) => (1, why.as_bytes()),
        Err(CallError::Lost(why)) => (2, why.as_bytes()),
        Err(CallError::Refused(why)) => (3, why.as_bytes()),
    };
    [&[outcome], body].concat().into()
}

/// What the call to the next hop says about the relayed call (HF3).
pub(super) fn decode_answer(of_hop: Result<Bytes, CallError>) -> Result<Bytes, CallError> {
    let answer = of_hop.map_err(|error| match error {
        CallError::Refused(why) => CallError::Lost(why),
        error => error,
    })?;
    let error = match answer.first() {
        Some(0) => return Ok(answer.slice(1..)),
        Some(1) => CallError::NotSent,
        Some(2) => CallError::Lost,
        Some(3) => CallError::Refused,
        _ => return Err(CallError::Lost("a relay's answer cannot be read".into())),
    };
    let text = &answer[1..answer.len().min(isochrone_net::limits::TEXT_BYTES_MAX)];
    Err(error(String::from_utf8_lossy(text).replace(char::is_control, " ")))
}
