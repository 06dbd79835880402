//! Commands and queries as they travel to the leader, and their answers. Specified in `docs/formats/etcd.md`.
//!
//!     command   kind | the caller's grants | message            answer   0 | message
//!     query     kind | message                                           code | text

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_bytes};
use prost::Message as _;

use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::*;

/// A request that the sequencer evaluates.
pub(super) trait Command: Message {
    const KIND: u8;
    type Response: Response;
}

macro_rules! commands {
    ($($kind:literal $request:ty => $response:ty,)*) => {$(
        impl Command for $request {
            const KIND: u8 = $kind;
            type Response = $response;
        }
    )*};
}

commands! {
    1 PutRequest => PutResponse,
    2 DeleteRangeRequest => DeleteRangeResponse,
    3 TxnRequest => TxnResponse,
    4 CompactionRequest => Done,
    5 LeaseGrantRequest => LeaseResponse,
    6 LeaseRevokeRequest => Done,
    7 LeaseKeepAliveRequest => LeaseResponse,
    8 LeaseTimeToLiveRequest => LeaseTimeToLiveResponse,
    9 Member => Done,
    10 Import => Done,
}

messages! {
    /// A lease, as backups and SQL have it.
    LeaseRecord {
        1 id: i64 as int64,
        2 ttl: i64 as int64,
        3 remaining_ms: i64 as int64,
    }
    /// A step of a restore, which may be repeated. The last one names its job, and the revision of the backup.
    Import {
        1 attempt: i64 as int64,
        2 begins: bool as bool,
        3 leases: Vec<LeaseRecord> as message + repeated,
        4 kvs: Vec<KeyValue> as message + repeated,
        5 job: i64 as int64,
        6 revision: i64 as int64,
    }
}

pub(super) fn encode_command<C: Command>(command: &C, grants: &Grants) -> Bytes {
    let mut out = Vec::with_capacity(command.encoded_len() + 8);
    out.push(C::KIND);
    put_bytes(&mut out, &grants.encode_to_vec());
    let _has_room = command.encode(&mut out);
    out.into()
}

pub(super) fn decode_command(bytes: Bytes) -> Result<(u8, Grants, Bytes)> {
    let mut r = Reader::new(bytes);
    Ok((r.u8()?, Grants::decode(r.bytes()?)?, r.take(r.remaining())?))
}

/// A message behind one byte.
pub(super) fn tagged(first: u8, message: &impl Message) -> Bytes {
    let mut out = Vec::with_capacity(message.encoded_len() + 1);
    out.push(first);
    let _has_room = message.encode(&mut out);
    out.into()
}

pub(super) fn encode_error(error: &Error) -> Bytes {
    [&[error.code.0], error.message.as_bytes()].concat().into()
}

pub(super) fn decode_answer<M: Message>(answer: Bytes) -> Result<M> {
    match answer.first() {
        Some(0) => Ok(M::decode(answer.slice(1..))?),
        Some(code) => Err(Error {
            code: Code(*code),
            message: String::from_utf8_lossy(&answer[1..]).into_owned().into(),
        }),
        None => Err(DecodeError::Invalid("answer of the sequencer").into()),
    }
}
