//! What a gateway asks of a sequence's leader, and its answers. Specified in `docs/formats/cluster-messages.md`.

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, NodeId};

/// Requests that are evaluated one after the other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Batch {
    pub(crate) gateway: NodeId,
    pub(crate) number: u64,
    pub(crate) requests: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Call {
    /// Answered with the answers to the first requests, at least one. The others are never evaluated.
    Write(Batch),
    /// Answered with the head, once a quorum has confirmed the leader.
    Confirm,
    /// Answered from the leader's rows, once their head has reached this or a while has passed.
    Query(u64, Bytes),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    /// The head that the answers rest on, and the answers.
    Done(u64, Vec<Bytes>),
    /// The batch may have been evaluated before. With the highest number that was, of this gateway.
    Repeated(u64),
}

fn put_all(out: &mut Vec<u8>, items: &[Bytes]) {
    out.reserve(items.iter().map(|item| item.len() + 4).sum());
    put_u64(out, items.len() as u64);
    items.iter().for_each(|item| put_bytes(out, item));
}

fn take_all(r: &mut Reader) -> Result<Vec<Bytes>, DecodeError> {
    (0..r.count(1)?).map(|_| r.bytes()).collect()
}

impl Call {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(32);
        match self {
            Call::Write(batch) => {
                out.push(1);
                put_u64(&mut out, u64::from(batch.gateway.0));
                put_u64(&mut out, batch.number);
                put_all(&mut out, &batch.requests);
            }
            Call::Confirm => out.push(2),
            Call::Query(head, query) => {
                out.push(3);
                put_u64(&mut out, *head);
                put_bytes(&mut out, query);
            }
        }
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Call, DecodeError> {
        let mut r = Reader::new(bytes);
        let call = match r.u8()? {
            1 => Call::Write(Batch {
                gateway: NodeId(r.u32()?),
                number: r.u64()?,
                requests: take_all(&mut r)?,
            }),
            2 => Call::Confirm,
            3 => Call::Query(r.u64()?, r.bytes()?),
            _ => return Err(DecodeError::Invalid("call to a sequencer")),
        };
        r.finish().map(|()| call)
    }
}

impl Reply {
    pub(crate) fn encode(&self) -> Bytes {
        let (Reply::Done(number, _) | Reply::Repeated(number)) = self;
        let mut out = vec![if matches!(self, Reply::Done(..)) { 1 } else { 2 }];
        put_u64(&mut out, *number);
        if let Reply::Done(_, answers) = self {
            put_all(&mut out, answers);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Reply, DecodeError> {
        let mut r = Reader::new(bytes);
        let reply = match r.u8()? {
            1 => Reply::Done(r.u64()?, take_all(&mut r)?),
            2 => Reply::Repeated(r.u64()?),
            _ => return Err(DecodeError::Invalid("answer of a sequencer")),
        };
        r.finish().map(|()| reply)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn roundtrip(gateway: u32, number: u64, items: Vec<Vec<u8>>) {
            let items = Vec::from_iter(items.into_iter().map(Bytes::from));
            let batch = Batch { gateway: NodeId(gateway), number, requests: items.clone() };
            for call in [Call::Write(batch), Call::Confirm, Call::Query(number, items.concat().into())] {
                prop_assert_eq!(Call::decode(call.encode()), Ok(call));
            }
            for reply in [Reply::Done(number, items), Reply::Repeated(number)] {
                prop_assert_eq!(Reply::decode(reply.encode()), Ok(reply));
            }
        }

        #[test]
        fn garbage_never_panics(kind in 0u8..5, rest: Vec<u8>) {
            let bytes = Bytes::from([&[kind], &rest[..]].concat());
            let _ = (Call::decode(bytes.clone()), Reply::decode(bytes));
        }
    }
}
