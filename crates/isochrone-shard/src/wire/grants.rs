//! A request for a grant goes in front of its read, and a grant in front of the answer.
//!
//!     version 4 | kind 0 | fields | the request or answer, with its own version

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_base::{Bytes, ShardId};

use super::{put_bool, put_duration, put_list, take_bool, take_duration, take_list};
use crate::reads::grants::{Grant, GrantRequest, IndexId};

/// No request or answer has this kind.
const PREFIX: [u8; 2] = [super::VERSION_COLUMNS, 0];

/// Takes what begins with [`PREFIX`] off a message.
fn split_off<T>(
    message: Bytes,
    take: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<(Option<T>, Bytes), DecodeError> {
    if !message.starts_with(&PREFIX) {
        return Ok((None, message));
    }
    let mut r = Reader::new(message.slice(PREFIX.len()..));
    Ok((Some(take(&mut r)?), r.take(r.remaining())?))
}

impl GrantRequest {
    /// Appends it. Its read has to follow.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend(PREFIX);
        self.put_fields(out);
    }

    /// Appends it as part of another message.
    pub fn put_fields(&self, out: &mut Vec<u8>) {
        let GrantRequest { shard, epoch, applied, index, ts, is_snapshot, incarnation } = *self;
        for number in [shard.0, epoch, applied, index.table.into(), index.index.into(), incarnation] {
            put_u64(out, number);
        }
        put_ts(out, ts);
        put_bool(out, is_snapshot);
    }

    /// Takes it off an encoded request, if that has one.
    ///
    /// # Errors
    /// It is cut short or malformed.
    pub fn split_off(request: Bytes) -> Result<(Option<GrantRequest>, Bytes), DecodeError> {
        split_off(request, GrantRequest::take_fields)
    }

    /// The inverse of [`GrantRequest::put_fields`].
    ///
    /// # Errors
    /// It is cut short or malformed.
    pub fn take_fields(r: &mut Reader) -> Result<GrantRequest, DecodeError> {
        Ok(GrantRequest {
            shard: ShardId(r.u64()?),
            epoch: r.u64()?,
            applied: r.u64()?,
            index: IndexId { table: r.u32()?, index: r.u32()? },
            incarnation: r.u64()?,
            ts: r.ts()?,
            is_snapshot: take_bool(r)?,
        })
    }
}

impl Grant {
    /// Appends it. The answer has to follow.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend(PREFIX);
        self.put_fields(out);
    }

    /// Appends it as part of another message.
    pub fn put_fields(&self, out: &mut Vec<u8>) {
        put_bool(out, matches!(self, Grant::Lease { .. }));
        match self {
            Grant::Snapshot { lacking } => put_list(out, lacking, |out, key| put_bytes(out, key)),
            Grant::Lease { upto, duration } => {
                put_ts(out, *upto);
                put_duration(out, *duration);
            }
        }
    }

    /// Takes it off an encoded answer, if that has one.
    ///
    /// # Errors
    /// It is cut short or malformed.
    pub fn split_off(answer: Bytes) -> Result<(Option<Grant>, Bytes), DecodeError> {
        split_off(answer, Grant::take_fields)
    }

    /// The inverse of [`Grant::put_fields`].
    ///
    /// # Errors
    /// It is cut short or malformed.
    pub fn take_fields(r: &mut Reader) -> Result<Grant, DecodeError> {
        match take_bool(r)? {
            false => Ok(Grant::Snapshot { lacking: take_list(r, 1, Reader::key)? }),
            true => Ok(Grant::Lease { upto: r.ts()?, duration: take_duration(r)? }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_are_refused_or_come_back(bytes in vec(prop_oneof![0u8..3, any::<u8>()], 0..48)) {
            let message = Bytes::from([&PREFIX[..], &bytes[..]].concat());
            if let Ok((Some(request), rest)) = GrantRequest::split_off(message.clone()) {
                let mut out = Vec::new();
                request.put(&mut out);
                let again = GrantRequest::split_off([&out[..], &rest].concat().into());
                prop_assert_eq!(again, Ok((Some(request), rest)));
            }
            if let Ok((Some(grant), rest)) = Grant::split_off(message) {
                let mut out = Vec::new();
                grant.put(&mut out);
                prop_assert_eq!(Grant::split_off([&out[..], &rest].concat().into()), Ok((Some(grant), rest)));
            }
        }
    }
}
