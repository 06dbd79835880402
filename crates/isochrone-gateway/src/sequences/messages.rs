//! What a gateway asks the owner of a sequence, as bytes. Since cluster version 3.
//!
//!     request   version, kind, fields     48 Draw       counter, epoch, base, count
//!                                         49 Positions  counters
//!     answer    version, kind, fields     48 Drawn      epoch, base, first index
//!                                         49 Positions  counter, epoch and next index of each
//!                                         50 NotOwner
//!
//! The first byte and the rules for garbage are those of [`crate::messages`].

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader, put_u64};

use crate::messages::VERSION;

const DRAW: u8 = 48;
const POSITIONS: u8 = 49;
const NOT_OWNER: u8 = 50;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// `epoch` and `base` are the newest that the sender knows.
    Draw {
        counter: u32,
        epoch: u64,
        base: i128,
        count: u32,
    },
    Positions(Vec<u32>),
}

/// How far an owner has handed a sequence out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Position {
    pub counter: u32,
    pub epoch: u64,
    pub next: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Drawn { epoch: u64, base: i128, first: u64 },
    Positions(Vec<Position>),
    NotOwner,
}

/// Is this message of another gateway about sequences?
pub fn is_request(message: &[u8]) -> bool {
    matches!(message, [VERSION, DRAW | POSITIONS, ..])
}

fn get_base(r: &mut Reader) -> Result<i128, DecodeError> {
    let base =
        r.take(16)?[..].try_into().map(i128::from_be_bytes).map_err(|_| DecodeError::Invalid("base"))?;
    // A value and one increment, so that sums with it cannot overflow.
    if base.unsigned_abs() <= 1 << 64 { Ok(base) } else { Err(DecodeError::Invalid("base")) }
}

impl Request {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Request::Draw { counter, epoch, base, count } => {
                out.push(DRAW);
                put_u64(&mut out, (*counter).into());
                put_u64(&mut out, *epoch);
                out.extend(base.to_be_bytes());
                put_u64(&mut out, (*count).into());
            }
            Request::Positions(counters) => {
                out.push(POSITIONS);
                put_u64(&mut out, counters.len() as u64);
                counters.iter().for_each(|counter| put_u64(&mut out, (*counter).into()));
            }
        }
        out.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Request, DecodeError> {
        let mut r = Reader::new(bytes);
        let request = match [r.u8()?, r.u8()?] {
            [VERSION, DRAW] => {
                Request::Draw { counter: r.u32()?, epoch: r.u64()?, base: get_base(&mut r)?, count: r.u32()? }
            }
            [VERSION, POSITIONS] => {
                Request::Positions((0..r.count(1)?).map(|_| r.u32()).collect::<Result<_, _>>()?)
            }
            _ => return Err(DecodeError::Invalid("kind of message")),
        };
        r.finish()?;
        Ok(request)
    }
}

impl Answer {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Answer::Drawn { epoch, base, first } => {
                out.push(DRAW);
                put_u64(&mut out, *epoch);
                out.extend(base.to_be_bytes());
                put_u64(&mut out, *first);
            }
            Answer::Positions(positions) => {
                out.push(POSITIONS);
                put_u64(&mut out, positions.len() as u64);
                let numbers = positions.iter().flat_map(|p| [p.counter.into(), p.epoch, p.next]);
                numbers.for_each(|n| put_u64(&mut out, n));
            }
            Answer::NotOwner => out.push(NOT_OWNER),
        }
        out.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Answer, DecodeError> {
        let mut r = Reader::new(bytes);
        let position = |r: &mut Reader| Ok(Position { counter: r.u32()?, epoch: r.u64()?, next: r.u64()? });
        let answer = match [r.u8()?, r.u8()?] {
            [VERSION, DRAW] => Answer::Drawn { epoch: r.u64()?, base: get_base(&mut r)?, first: r.u64()? },
            [VERSION, POSITIONS] => {
                Answer::Positions((0..r.count(3)?).map(|_| position(&mut r)).collect::<Result<_, _>>()?)
            }
            [VERSION, NOT_OWNER] => Answer::NotOwner,
            _ => return Err(DecodeError::Invalid("kind of answer")),
        };
        r.finish()?;
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn roundtrip() {
        let draw = Request::Draw { counter: 16_400, epoch: 3, base: i64::MIN.into(), count: 1_024 };
        for request in [draw, Request::Positions(vec![5, u32::MAX])] {
            assert!(is_request(&request.encode()));
            assert_eq!(Request::decode(request.encode()), Ok(request));
        }
        let positions = Answer::Positions(vec![Position { counter: 5, epoch: 1, next: 300 }]);
        for answer in [Answer::Drawn { epoch: 2, base: -1, first: 99 }, positions, Answer::NotOwner] {
            assert_eq!(Answer::decode(answer.encode()), Ok(answer));
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics(kind in DRAW..=NOT_OWNER, rest: Vec<u8>) {
            let bytes = Bytes::from([vec![VERSION, kind], rest].concat());
            let _ = (Request::decode(bytes.clone()), Answer::decode(bytes));
        }
    }
}
