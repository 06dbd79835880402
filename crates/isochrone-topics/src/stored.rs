//! The encoding of rows and requests: fields in their order, as varints and byte strings.

use std::collections::BTreeSet;

use isochrone_base::changes::{ChangeKind, Position};
use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Timestamp};

pub(crate) type Decoded<T> = Result<T, DecodeError>;

pub(crate) trait Stored: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(r: &mut Reader) -> Decoded<Self>;

    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(128);
        self.put(&mut out);
        out.into()
    }

    fn decode(bytes: Bytes) -> Decoded<Self> {
        let mut r = Reader::new(bytes);
        let value = Self::take(&mut r)?;
        r.finish().map(|()| value)
    }
}

/// Stores a struct as these fields. Those behind a semicolon are not stored, and get their defaults.
macro_rules! stored_struct {
    ($name:ident { $($field:ident),* $(,)? $(; $($other:ident),*)? }) => {
        impl $crate::stored::Stored for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::stored::Stored::put(&self.$field, out);)*
            }

            fn take(r: &mut isochrone_base::codec::Reader) -> $crate::stored::Decoded<Self> {
                Ok($name { $($field: $crate::stored::Stored::take(r)?,)* $($($other: Default::default()),*)? })
            }
        }
    };
}

/// Stores an enum as the byte of its variant, and these fields.
macro_rules! stored_enum {
    ($name:ident { $($tag:literal => $variant:ident { $($field:ident),* }),* $(,)? }) => {
        impl $crate::stored::Stored for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $($name::$variant { $($field),* } => {
                        out.push($tag);
                        $($crate::stored::Stored::put($field, out);)*
                    })*
                }
            }

            fn take(r: &mut isochrone_base::codec::Reader) -> $crate::stored::Decoded<Self> {
                match r.u8()? {
                    $($tag => Ok($name::$variant { $($field: $crate::stored::Stored::take(r)?),* }),)*
                    _ => Err(isochrone_base::codec::DecodeError::Invalid(stringify!($name))),
                }
            }
        }
    };
}

pub(crate) use {stored_enum, stored_struct};

impl Stored for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, *self);
    }

    fn take(r: &mut Reader) -> Decoded<u64> {
        r.u64()
    }
}

impl Stored for i64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, (self << 1 ^ self >> 63) as u64);
    }

    fn take(r: &mut Reader) -> Decoded<i64> {
        r.u64().map(|zigzag| (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }
}

macro_rules! stored_as {
    ($($narrow:ty: $wide:ty),*) => {$(
        impl Stored for $narrow {
            fn put(&self, out: &mut Vec<u8>) {
                <$wide>::from(*self).put(out);
            }

            fn take(r: &mut Reader) -> Decoded<Self> {
                <$wide>::take(r)?.try_into().map_err(|_| DecodeError::Invalid("number"))
            }
        }
    )*};
}

stored_as!(u32: u64, i32: i64, i16: i64);

impl Stored for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(r: &mut Reader) -> Decoded<bool> {
        Some(r.u8()?).filter(|byte| *byte <= 1).map(|byte| byte == 1).ok_or(DecodeError::Invalid("flag"))
    }
}

impl Stored for Timestamp {
    fn put(&self, out: &mut Vec<u8>) {
        isochrone_base::codec::put_ts(out, *self);
    }

    fn take(r: &mut Reader) -> Decoded<Timestamp> {
        r.ts()
    }
}

impl Stored for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        // With room for the fields that follow, so that a large value is not moved for them.
        out.reserve(self.len() + 64);
        put_bytes(out, self);
    }

    fn take(r: &mut Reader) -> Decoded<Bytes> {
        r.bytes()
    }
}

impl Stored for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_bytes());
    }

    fn take(r: &mut Reader) -> Decoded<String> {
        String::from_utf8(r.key()?).map_err(|_| DecodeError::Invalid("text"))
    }
}

/// Only of a change that is an insertion, or of the beginning of a timestamp: an inbox has no others.
impl Stored for Position {
    fn put(&self, out: &mut Vec<u8>) {
        (self.ts, self.writer).put(out);
        put_bytes(out, &self.key);
    }

    fn take(r: &mut Reader) -> Decoded<Position> {
        let ((ts, writer), key) = (Stored::take(r)?, r.key()?);
        let kind = if key.is_empty() { ChangeKind::default() } else { ChangeKind::Insert };
        Ok(Position { ts, writer, kind, key })
    }
}

impl<T: Stored> Stored for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(r: &mut Reader) -> Decoded<Self> {
        bool::take(r)?.then(|| T::take(r)).transpose()
    }
}

impl<T: Stored> Stored for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.len() as u64);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(r: &mut Reader) -> Decoded<Self> {
        (0..r.count(1)?).map(|_| T::take(r)).collect()
    }
}

impl<T: Stored + Ord> Stored for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.len() as u64);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(r: &mut Reader) -> Decoded<Self> {
        Vec::take(r).map(BTreeSet::from_iter)
    }
}

impl<A: Stored, B: Stored> Stored for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(r: &mut Reader) -> Decoded<Self> {
        Ok((A::take(r)?, B::take(r)?))
    }
}

impl<T: Stored, E: Stored> Stored for Result<T, E> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_ok().put(out);
        match self {
            Ok(value) => value.put(out),
            Err(error) => error.put(out),
        }
    }

    fn take(r: &mut Reader) -> Decoded<Self> {
        Ok(if bool::take(r)? { Ok(T::take(r)?) } else { Err(E::take(r)?) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::groups::{Consumer, Group, Member, Subscription};
    use crate::offsets::{Idle, Offset};

    /// What can be read of the damaged bytes of a row is a value that can be stored again.
    fn check<T: Stored + PartialEq + std::fmt::Debug>(row: &T, damage: &[(usize, u8)], cut: usize) {
        let mut bytes = row.encode().to_vec();
        assert_eq!(&T::decode(bytes.clone().into()).unwrap(), row);
        let length = bytes.len();
        damage.iter().for_each(|(at, byte)| bytes[at % length] = *byte);
        bytes.truncate(cut);
        if let Ok(read) = T::decode(bytes.into()) {
            assert_eq!(T::decode(read.encode()).unwrap(), read);
        }
    }

    proptest! {
        #[test]
        fn a_damaged_row_is_refused_or_can_be_read(damage in vec(any::<(usize, u8)>(), 0..4), cut in 0..150_usize) {
            let subscription = Subscription { topics: vec!["t".into()], pattern: Some("t.*".into()) };
            let mut consumer = Consumer::default();
            (consumer.subscription, consumer.assigned, consumer.target) = (subscription, [(7, 0)].into(), [(7, 1)].into());
            let members = vec![Member { id: "m".into(), consumer, ..Member::default() }; 2];
            check(&Group { members, has_consumers: true, ..Group::default() }, &damage, cut);
            let idle = Some(Idle { since_ms: 1_800_000_000_000, generation: 3 });
            check(&Offset { next: 1, metadata: "m".into(), leader_epoch: Some(2), idle }, &damage, cut);
        }
    }
}
