//! What gateways send to the managers of advisory locks, as bytes (`docs/formats/cluster-messages.md`).
//!
//! Requests and answers begin alike: the version, [`KIND`], and the sender's clock. A request ends with the
//! oid of its database.

use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::{Bytes, NodeId, Timestamp};

use super::Tag;
use super::row::{Holder, Lease};
use crate::messages::VERSION;
use crate::sessions::messages::{Decoded, Wire, get, whole};

const KIND: u8 = 64;

/// What one session holds and wants of one lock.
pub(super) type Entry = (Tag, Holder);
/// Orders the requests of a node: the epoch of its lease, and a counter.
pub(super) type Number = (u64, u64);

/// What is done with rows. The entries of leases that have `ended` are removed first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    /// Grants the wanted mode, or answers who is in the way. The session then waits if it `queues`.
    Acquire { entry: Entry, ended: Vec<Lease>, queues: bool, passes: bool },
    /// Repeats at the secondary what the primary has decided.
    Copy { entry: Entry, ended: Vec<Lease> },
    /// Leaves one session at most these modes. Answers the waiters that are next.
    Release(Vec<Entry>),
    /// Answers the rows of these locks.
    Read(Vec<Tag>),
}

impl Operation {
    /// The session whose entries it changes.
    pub fn session(&self) -> Option<u128> {
        match self {
            Operation::Acquire { entry, .. } | Operation::Copy { entry, .. } => Some(entry.1.session),
            Operation::Release(kept) => kept.first().map(|entry| entry.1.session),
            Operation::Read(_) => None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Request {
    Apply {
        table: u64,
        number: Number,
        operation: Operation,
    },
    /// Ends a table's service, and answers its entries.
    Seal {
        table: u64,
    },
    /// Offers the entries with which the next generation begins.
    Install {
        follows: u64,
        entries: Vec<Entry>,
    },
    /// Answers what the gateway's own sessions hold, and ends its use of this generation.
    Reclaim {
        generation: u64,
    },
    /// Answers the epoch of the gateway's running lease.
    Epoch,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Entries(Vec<Entry>),
    /// There is no room. Each lease that takes some has an entry here.
    Full(Vec<Entry>),
    /// The id of the table.
    Installed(u64),
    /// The request may have been overtaken, and was not applied.
    Late,
    /// The table is sealed or lost.
    Gone,
    Epoch(u64),
}

/// Is this a message about advisory locks?
pub(crate) fn is_request(message: &[u8]) -> bool {
    matches!(message, [VERSION, KIND, ..])
}

pub(super) fn encode(clock: Timestamp, message: &impl Wire) -> Bytes {
    let mut out = vec![VERSION, KIND];
    put_ts(&mut out, clock);
    message.put(&mut out);
    out.into()
}

pub(super) fn encode_request(clock: Timestamp, request: &Request, database: u32) -> Bytes {
    let mut out = vec![VERSION, KIND];
    put_ts(&mut out, clock);
    request.put(&mut out);
    database.put(&mut out);
    out.into()
}

pub(super) fn decode<T: Wire>(bytes: Bytes) -> Decoded<(Timestamp, T)> {
    whole(bytes, |r| match r.u8()? {
        KIND => Ok((r.ts()?, get(r)?)),
        _ => Err(DecodeError::Invalid("kind of message")),
    })
}

/// Enums that are written as a byte for the variant, and then its fields.
macro_rules! variants {
    ($($ty:ident { $($byte:literal $name:ident $(($one:ident))? $({ $($field:ident),* })?,)* })*) => {$(
        impl Wire for $ty {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    $ty::$name $(($one))? $({ $($field),* })? => {
                        out.push($byte);
                        $($one.put(out);)?
                        $($($field.put(out);)*)?
                    }
                )*}
            }

            fn get(r: &mut Reader) -> Decoded<$ty> {
                match r.u8()? {
                    $($byte => {
                        $(let $one = get(r)?;)?
                        Ok($ty::$name $(($one))? $({ $($field: get(r)?),* })?)
                    })*
                    _ => Err(DecodeError::Invalid(stringify!($ty))),
                }
            }
        }
    )*};
}

variants! {
    Operation {
        0 Acquire { entry, ended, queues, passes },
        1 Copy { entry, ended },
        2 Release(kept),
        3 Read(tags),
    }
    Request {
        0 Apply { table, number, operation },
        1 Seal { table },
        2 Install { follows, entries },
        3 Reclaim { generation },
        4 Epoch,
    }
    Answer { 0 Entries(entries), 1 Full(entries), 2 Installed(table), 3 Late, 4 Gone, 5 Epoch(epoch), }
}

impl Wire for NodeId {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
    }

    fn get(r: &mut Reader) -> Decoded<NodeId> {
        r.u32().map(NodeId)
    }
}

impl Wire for Tag {
    fn put(&self, out: &mut Vec<u8>) {
        let (database, class, number) = self.parts();
        (database, (class, number)).put(out);
    }

    fn get(r: &mut Reader) -> Decoded<Tag> {
        Tag::from_parts(r.u32()?, r.u8()?, r.u64()?).ok_or(DecodeError::Invalid("lock"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn comes_back<T: Wire + PartialEq + std::fmt::Debug>(message: T) {
        let bytes = encode(Timestamp(9), &message);
        assert!((0..bytes.len()).all(|cut| decode::<T>(bytes.slice(..cut)).is_err()));
        assert_eq!(decode(bytes).unwrap(), (Timestamp(9), message));
    }

    #[test]
    fn messages_come_back() {
        let entry =
            (Tag::Two(5, -1, 2), Holder { node: NodeId(3), epoch: 4, session: 5, modes: 2, wants: 1 });
        let operation =
            Operation::Acquire { entry, ended: vec![(NodeId(1), 2)], queues: true, passes: false };
        comes_back(Request::Apply { table: u64::MAX, number: (1, 2), operation });
        let sent = decode(encode_request(Timestamp(9), &Request::Epoch, 16_384));
        assert_eq!(sent, Ok((Timestamp(9), (Request::Epoch, 16_384_u32))));
        comes_back(Request::Install { follows: 8, entries: vec![entry; 2] });
        [Answer::Full(vec![entry]), Answer::Installed(3), Answer::Gone].into_iter().for_each(comes_back);
    }

    proptest::proptest! {
        #[test]
        fn garbage_never_panics(variant in 0..6_u8, rest: Vec<u8>) {
            let bytes = Bytes::from([&encode(Timestamp(1), &variant)[..], &rest].concat());
            let _ = (decode::<Request>(bytes.clone()), decode::<Answer>(bytes));
        }
    }
}
