//! Has the library read a request, with a bound on its strings and tagged fields.
//!
//! The library keeps an unknown tagged field in a map of its own, so four bytes can take [`FIELD_BYTES`]. It takes
//! the value of such a field from the buffer as it takes a string, so both are counted.

use std::ops::Range;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};

const FIELDS_MAX: usize = 65_536;
const FIELD_BYTES: usize = 448;

/// Also gives the memory that its fields may take.
pub(crate) fn decode<T: Decodable>(body: Bytes, version: i16) -> Result<(T, usize), String> {
    let mut counted = Counted { body, fields: 0 };
    match T::decode(&mut counted, version) {
        Ok(request) => Ok((request, counted.fields * FIELD_BYTES)),
        Err(_) if counted.fields > FIELDS_MAX => {
            Err(format!("it has over {FIELDS_MAX} strings and tagged fields"))
        }
        Err(error) => Err(error.to_string()),
    }
}

struct Counted {
    body: Bytes,
    fields: usize,
}

impl Buf for Counted {
    fn remaining(&self) -> usize {
        self.body.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.body
    }

    fn advance(&mut self, count: usize) {
        self.body.advance(count);
    }
}

impl ByteBuf for Counted {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.body.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.body.get_bytes(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        self.fields += 1;
        if self.fields > FIELDS_MAX { Err(NotEnoughBytesError) } else { self.body.try_get_bytes(size) }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::MetadataRequest;

    use super::*;

    #[test]
    fn unknown_tagged_fields_are_charged_and_bounded() {
        // Topics without a name, each with one empty field of the tag 9.
        let charged = |topics: usize| {
            let mut body = Vec::new();
            isochrone_base::codec::put_u64(&mut body, topics as u64 + 1);
            body.extend([0, 1, 9, 0].repeat(topics).into_iter().chain([0; 4]));
            decode::<MetadataRequest>(body.into(), 9).map(|(_, bytes)| bytes)
        };
        assert_eq!(charged(10), Ok(10 * FIELD_BYTES));
        assert_eq!(charged(FIELDS_MAX + 1), Err("it has over 65536 strings and tagged fields".into()));
    }
}
