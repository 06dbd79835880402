//! The row of an advisory lock: the sessions that hold it or wait for it. Waiters stand in the order of their
//! arrival.

use isochrone_base::NodeId;
use isochrone_base::codec::{DecodeError, Reader};

use super::Mode;
use crate::sessions::messages::{Decoded, Wire, get};

/// A node, and the epoch of one of its leases.
pub(super) type Lease = (NodeId, u64);

/// A session in a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Holder {
    pub node: NodeId,
    pub epoch: u64,
    pub session: u128,
    /// The modes that it holds, as bits.
    pub modes: u8,
    /// The mode that it waits for, likewise. Always 0 before cluster version 3.
    pub wants: u8,
}

/// The name of a session in rows. It ends with the pid, so that a row says who is in a waiter's way.
pub(super) fn session_id(random: u128, pid: i32) -> u128 {
    random << 32 | u128::from(pid.cast_unsigned())
}

impl Holder {
    pub fn pid(&self) -> i32 {
        self.session as i32
    }

    pub fn lease(&self) -> Lease {
        (self.node, self.epoch)
    }

    /// What becomes of it when its request is granted, queued or refused.
    pub fn after_request(self, is_granted: bool, queues: bool) -> Holder {
        match is_granted {
            true => Holder { modes: self.modes | self.wants, wants: 0, ..self },
            false if queues => self,
            false => Holder { wants: 0, ..self },
        }
    }

    pub fn is_same_session(&self, other: &Holder) -> bool {
        (self.node, self.session) == (other.node, other.session)
    }
}

/// Do two sessions' modes exclude each other?
fn exclude(a: u8, b: u8) -> bool {
    a != 0 && b != 0 && (a | b) & Mode::Exclusive.bit() != 0
}

/// Who is in the way of a request (ADL5): the holders, and the other waiters that came earlier.
pub(super) fn obstacles<'a>(
    row: &'a [Holder],
    me: &'a Holder,
) -> (impl Iterator<Item = &'a Holder>, impl Iterator<Item = &'a Holder>) {
    let holds = |h: &Holder| exclude(h.modes, me.wants);
    let earlier = row.iter().take_while(|h| me.modes == 0 && !(h.is_same_session(me) && h.wants == me.wants));
    (
        row.iter().filter(move |h| holds(h) && !h.is_same_session(me)),
        earlier.filter(move |h| exclude(h.wants, me.wants) && !holds(h) && !h.is_same_session(me)),
    )
}

/// The waiters that nobody is in the way of.
pub(super) fn next_in_turn(row: &[Holder]) -> Vec<Holder> {
    let held = row.iter().fold(0, |all, h| all | h.modes);
    let mut wanted_earlier = 0;
    let is_next = |h: &&Holder| {
        let is_next = match h.modes {
            0 => !exclude(held | wanted_earlier, h.wants),
            _ => obstacles(row, h).0.next().is_none(),
        };
        wanted_earlier |= h.wants;
        is_next
    };
    row.iter().filter(|h| h.wants != 0).filter(is_next).cloned().collect()
}

impl Wire for Holder {
    fn put(&self, out: &mut Vec<u8>) {
        self.lease().put(out);
        out.extend_from_slice(&self.session.to_be_bytes());
        out.push(self.modes | self.wants << 2);
    }

    fn get(r: &mut Reader) -> Decoded<Holder> {
        let (node, epoch) = get(r)?;
        let session = r.take(16)?[..].try_into().map_err(|_| DecodeError::Invalid("session"))?;
        let (session, bits) = (u128::from_be_bytes(session), r.u8()?);
        Ok(Holder { node, epoch, session, modes: bits & 3, wants: bits >> 2 })
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::messages::VERSION;
    use crate::sessions::messages::{decode, encode};

    fn holder(n: u32, modes: u8, wants: u8) -> Holder {
        Holder { node: NodeId(n), epoch: 7, session: session_id(u128::MAX - 5, n as i32), modes, wants }
    }

    #[test]
    fn rows_come_back() {
        let holders = [holder(1, 3, 0), holder(200, 2, 1)];
        let (row, decode) = (encode(&holders), decode::<Holder>);
        assert_eq!(row[..21], [&[1, 2, 1, 7][..], &holders[0].session.to_be_bytes(), &[3]].concat());
        for cut in 0..row.len() {
            assert!(decode(row.slice(..cut)).is_err(), "cut at {cut}");
        }
        assert_eq!(decode(row).unwrap(), holders);
        assert_eq!(holders[1].pid(), 200);
        assert!(
            decode(Bytes::from_static(&[VERSION, 0xff, 0xff, 0xff, 0xff, 0x0f])).is_err(),
            "nothing is allocated"
        );
    }

    proptest! {
        #[test]
        fn those_are_woken_whom_a_look_would_grant(bits in prop::collection::vec((0..4u8, 0..3u8), 0..6)) {
            let row = Vec::from_iter(bits.iter().zip(1..).map(|(bits, n)| holder(n, bits.0, bits.1)));
            let is_granted = |h: &&Holder| {
                let (holding, earlier) = obstacles(&row, h);
                h.wants != 0 && holding.chain(earlier).next().is_none()
            };
            prop_assert_eq!(next_in_turn(&row), Vec::from_iter(row.iter().filter(is_granted).cloned()));
        }
    }
}
