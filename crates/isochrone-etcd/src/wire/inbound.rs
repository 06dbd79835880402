//! The requests of one call, as they arrive. Their size is bounded before they are buffered, and what they decode to
//! before they are decoded.

use std::any::TypeId;
use std::pin::Pin;

use bytes::BytesMut;
use futures_util::{Stream, StreamExt};
use isochrone_base::Bytes;
use isochrone_base::memory::Account;
use isochrone_base::varint;

use super::{Format, PREFIX_BYTES};
use crate::error::{Code, Error, Result};
use crate::messages::{Message, TxnRequest};

/// What a call takes in memory beside its messages, about.
const CALL_BYTES: usize = 2 << 10;
/// Comparisons and operations of a transaction with all nested ones. None that is valid has more.
const TXN_PARTS_MAX: usize = 32_768;
/// What one of them takes in memory, and one value of JSON, at most.
const PART_BYTES: usize = 512;

/// The chunks of a request's body. `None` stands for an error: the client is gone.
pub(crate) type Chunks = Pin<Box<dyn Stream<Item = Option<Bytes>> + Send>>;

pub(crate) struct Inbound {
    chunks: Chunks,
    format: Format,
    buffer: BytesMut,
    /// The length of the request at the beginning of the buffer, once it is whole.
    received: Option<usize>,
    scanner: JsonScanner,
    bytes_max: usize,
    /// Pays for the buffer, and for the last message until the next one is asked for.
    memory: Account,
}

fn malformed(why: impl std::fmt::Display) -> Error {
    Error::new(Code::INVALID_ARGUMENT, why)
}

/// Finds the end of an object in a text that arrives in parts.
#[derive(Default)]
struct JsonScanner {
    at: usize,
    depth: usize,
    values: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    fn end_of_object(&mut self, text: &[u8]) -> Result<Option<usize>> {
        while let Some(byte) = text.get(self.at) {
            self.at += 1;
            match byte {
                _ if std::mem::take(&mut self.is_escaped) => {}
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string || byte.is_ascii_whitespace() => {}
                b'{' => (self.depth, self.values) = (self.depth + 1, self.values + 1),
                _ if self.depth == 0 => return Err(malformed("a request is an object in JSON")),
                b'}' if self.depth == 1 => return Ok(Some(self.at)),
                b'}' => self.depth -= 1,
                b',' | b'[' => self.values += 1,
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Calls `visit` for the fields of a message that have a length.
fn for_each_field(mut message: &[u8], mut visit: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
    while !message.is_empty() {
        let field = varint::split(message).and_then(|(key, rest)| {
            let (length, rest) = match key & 7 {
                0 => (0, varint::split(rest)?.1),
                1 => (8, rest),
                2 => varint::split(rest)?,
                5 => (4, rest),
                _ => return None,
            };
            message = rest;
            Some((key, message.split_off(..usize::try_from(length).ok()?)?))
        });
        match field.ok_or_else(|| malformed("the request is not a message of Protocol Buffers"))? {
            (key, value) if key & 7 == 2 => visit(key >> 3, value)?,
            _ => {}
        }
    }
    Ok(())
}

/// Counts the comparisons and operations of a transaction: two bytes of them can decode to hundreds.
fn count_parts(txn: &[u8], depth: usize, count: &mut usize) -> Result<()> {
    for_each_field(txn, |field, part| {
        *count += 1;
        if *count > TXN_PARTS_MAX || depth > 128 {
            return Err(Error::TOO_MANY_OPS);
        }
        match field {
            2 | 3 => {
                for_each_field(
                    part,
                    |op, nested| if op == 4 { count_parts(nested, depth + 1, count) } else { Ok(()) },
                )
            }
            _ => Ok(()),
        }
    })
}

impl Inbound {
    /// For messages of at most `bytes_max` in Protocol Buffers.
    pub(crate) fn new(chunks: Chunks, format: Format, bytes_max: usize, memory: Account) -> Inbound {
        let bytes_max = if format == Format::Json { bytes_max / 2 * 3 } else { bytes_max };
        Inbound {
            chunks,
            format,
            buffer: BytesMut::new(),
            received: None,
            scanner: JsonScanner::default(),
            bytes_max,
            memory,
        }
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        match bytes > self.bytes_max {
            true => Err(Error::limit(format_args!("a request may have {} bytes", self.bytes_max))),
            false => Ok(()),
        }
    }

    /// The length of the first message in the buffer, if all of it is there.
    fn first_length(&mut self) -> Result<Option<usize>> {
        if self.format == Format::Json {
            let end = self.scanner.end_of_object(&self.buffer)?;
            return self.check_size(self.scanner.at).map(|()| end);
        }
        let Some(&[is_compressed, a, b, c, d]) = self.buffer.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        if is_compressed != 0 {
            return Err(Error::new(Code::UNIMPLEMENTED, "compressed messages are not supported"));
        }
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        self.check_size(length)?;
        Ok(Some(PREFIX_BYTES + length).filter(|length| *length <= self.buffer.len()))
    }

    /// Waits for the next request, or the end of all. Dropping the future loses nothing.
    pub(crate) async fn receive(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        while self.received.is_none() {
            self.memory.set(CALL_BYTES + self.buffer.capacity())?;
            self.received = self.first_length()?;
            if self.received.is_none() {
                match self.chunks.next().await {
                    Some(Some(chunk)) => self.buffer.extend_from_slice(&chunk),
                    None if self.buffer.is_empty()
                        || (self.format == Format::Json && self.scanner.depth == 0) =>
                    {
                        break;
                    }
                    Some(None) | None => {
                        return Err(malformed("the request ends in the middle of a message"));
                    }
                }
            }
        }
        Ok(())
    }

    /// The request that was received; `None`: the client had sent its last.
    fn take<M: Message>(&mut self) -> Result<Option<M>> {
        let Some(length) = self.received.take() else { return Ok(None) };
        let (bytes, mut parts) =
            (self.buffer.split_to(length).freeze(), std::mem::take(&mut self.scanner).values);
        if self.format == Format::Grpc && TypeId::of::<M>() == TypeId::of::<TxnRequest>() {
            count_parts(&bytes[PREFIX_BYTES..], 0, &mut parts)?;
        }
        // It is copied on its way to the sequencer.
        self.memory.grow(2 * length + parts * PART_BYTES)?;
        Ok(Some(match self.format {
            Format::Grpc => M::decode(bytes.slice(PREFIX_BYTES..))?,
            Format::Json => {
                M::from_json(&serde_json::from_slice(&bytes).map_err(malformed)?, &[]).map_err(malformed)?
            }
        }))
    }

    /// The next request of a stream. Dropping the future loses nothing.
    pub(crate) async fn next<M: Message>(&mut self) -> Result<Option<M>> {
        self.receive().await?;
        self.take()
    }

    /// The only request of a call, once it is received. JSON may leave it out.
    pub(crate) fn only<M: Message>(&mut self) -> Result<M> {
        let message = self.take()?.or_else(|| (self.format == Format::Json).then(M::default));
        message.ok_or_else(|| malformed("the call has no request"))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use isochrone_base::memory::Budget;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::messages::json::Json;
    use crate::messages::*;

    fn all<M: Message>(format: Format, body: &[u8], chunk_bytes: usize) -> Result<Vec<M>> {
        let chunks =
            Vec::from_iter(body.chunks(chunk_bytes).map(|chunk| Some(Bytes::copy_from_slice(chunk))));
        let chunks = Box::pin(futures_util::stream::iter(chunks));
        let mut inbound = Inbound::new(chunks, format, 2 << 20, Budget::unlimited().account());
        std::iter::from_fn(|| inbound.next().now_or_never().unwrap().transpose()).collect()
    }

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    fn txn() -> impl Strategy<Value = TxnRequest> {
        let bytes = || vec(any::<u8>(), 0..5).prop_map(Bytes::from);
        let compare = (0..6, bytes(), any::<i64>()).prop_map(|(target, key, lease)| Compare {
            target,
            key,
            lease,
            ..Compare::default()
        });
        let put = (bytes(), bytes(), any::<i64>(), any::<bool>()).prop_map(|(key, value, lease, prev_kv)| {
            RequestOp::from(Op::Put(&PutRequest { key, value, lease, prev_kv, ..PutRequest::default() }))
        });
        let op = put.prop_recursive(3, 12, 3, |op| {
            vec(op, 0..3).prop_map(|success| Op::Txn(&TxnRequest { success, ..TxnRequest::default() }).into())
        });
        (vec(compare, 0..3), vec(op.clone(), 0..3), vec(op, 0..3))
            .prop_map(|(compare, success, failure)| TxnRequest { compare, success, failure })
    }

    fn bodies(txns: &[TxnRequest]) -> [(Format, Vec<u8>); 2] {
        let mut json = Vec::new();
        txns.iter().for_each(|txn| (txn.to_json(&[], &mut json), json.push(b'\n')).0);
        [
            (Format::Grpc, txns.iter().flat_map(|txn| framed(&txn.encode_to_vec())).collect()),
            (Format::Json, json),
        ]
    }

    proptest! {
        #[test]
        fn requests_arrive_whole_however_they_are_cut(txns in vec(txn(), 0..4), chunk_bytes in 1usize..40) {
            for (format, body) in bodies(&txns) {
                prop_assert_eq!(all(format, &body, chunk_bytes), Ok(txns.clone()));
            }
        }

        #[test]
        fn damage_never_panics(txn in txn(), flips in vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
            for (format, mut body) in bodies(&[txn]) {
                flips.iter().for_each(|(at, byte)| *at.get_mut(&mut body) = *byte);
                for txn in all::<TxnRequest>(format, &body, 64).into_iter().flatten() {
                    let _ = crate::validate::request(Op::Txn(&txn));
                }
                let _ = (all::<WatchRequest>(format, &body, 64), all::<UserAddRequest>(format, &body, 64));
            }
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>, text in r#"[{}\[\]",:\\ a-z0-9]{0,40}"#) {
            let _ = (all::<TxnRequest>(Format::Grpc, &framed(&bytes), 7), all::<RangeRequest>(Format::Grpc, &bytes, 7));
            let _ = all::<TxnRequest>(Format::Json, text.as_bytes(), 7);
        }
    }

    #[test]
    fn what_would_decode_to_much_is_refused_before() {
        let many_compares = framed(&[0x0a, 0].repeat(1 << 20));
        assert_eq!(all::<TxnRequest>(Format::Grpc, &many_compares, 1 << 16), Err(Error::TOO_MANY_OPS));
        let announced = all::<PutRequest>(Format::Grpc, &[0, 0xff, 0xff, 0xff, 0xff], 5);
        assert_eq!(announced.unwrap_err().code, Code::RESOURCE_EXHAUSTED);
        let deep = r#"{"success":[{"request_txn":"#.repeat(10_000) + "{}" + &"}]}".repeat(10_000);
        assert_eq!(
            all::<TxnRequest>(Format::Json, deep.as_bytes(), 1 << 16).unwrap_err().code,
            Code::INVALID_ARGUMENT
        );
    }

    #[test]
    fn json_takes_both_spellings_and_numbers_in_both_forms() {
        let text = br#"{"key":"YQ","rangeEnd":"Yg==","limit":"3","revision":4,"sort_order":"DESCEND","sortTarget":2,"x":[1]}"#;
        let (key, range_end) = ("a".into(), "b".into());
        let expected = RangeRequest {
            key,
            range_end,
            limit: 3,
            revision: 4,
            sort_order: 2,
            sort_target: 2,
            ..Default::default()
        };
        assert_eq!(all(Format::Json, text, 9), Ok(vec![expected]));
    }
}
