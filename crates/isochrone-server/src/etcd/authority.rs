//! Lets the Go clients in that send an invalid `:authority`, such as `http://host:2379` (etcdctl 3.4) or
//! `#initially=[..]` (3.5.0). etcd takes it, and the library for HTTP/2 resets such a stream.
//!
//! The field is not needed here, so it is renamed as it arrives. That changes one byte: the index of its name in the
//! static table of HPACK. The new name is as long as the old one, so both sides' dynamic tables keep their sizes. Go
//! sends the field as the fourth and last pseudo-header, and only there may an ordinary header take its place.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use isochrone_net::tls::Socket;
use tokio::io::{AsyncRead, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
/// The flags PADDED and PRIORITY, which Go does not set.
const HAS_EXTRAS: u8 = 0x28;
/// A literal field that is added to the dynamic table, and whose name is `:authority`, or `set-cookie`.
const AUTHORITY: u8 = 0x41;
const IGNORED: u8 = 0x77;
/// So many bytes of a frame are looked at. The first three fields are a method, a scheme and a short path.
const LOOKED_AT_MAX: usize = 128;

/// Follows the frames of a connection.
#[derive(Default)]
struct Frames {
    /// Bytes of the preface that have come.
    preface: usize,
    is_http1: bool,
    /// The beginning of the present frame, and how much of the frame has come.
    start: Vec<u8>,
    seen: usize,
}

/// Reads an integer of HPACK with a prefix of so many bits.
fn integer(block: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let max = (1 << bits) - 1;
    let mut number = usize::from(*block.get(*at)?) & max;
    *at += 1;
    if number < max {
        return Some(number);
    }
    for shift in [0, 7, 14] {
        let byte = *block.get(*at)?;
        (*at, number) = (*at + 1, number + (usize::from(byte & 0x7f) << shift));
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Where the fourth field of a header block begins.
fn fourth_field(block: &[u8]) -> Option<usize> {
    let (mut at, mut fields) = (0, 0);
    while fields < 3 {
        let (bits, has_value, is_field) = match block.get(at)? {
            0x80.. => (7, false, true),
            0x40.. => (6, true, true),
            // A new size of the dynamic table.
            0x20.. => (5, false, false),
            _ => (4, true, true),
        };
        let has_name = integer(block, &mut at, bits)? == 0 && has_value;
        for _ in 0..usize::from(has_name) + usize::from(has_value) {
            let length = integer(block, &mut at, 7)?;
            at += length;
        }
        fields += usize::from(is_field);
    }
    Some(at)
}

impl Frames {
    fn patch(&mut self, mut bytes: &mut [u8]) {
        if self.preface < PREFACE.len() && !self.is_http1 {
            let (first, rest) = bytes.split_at_mut(bytes.len().min(PREFACE.len() - self.preface));
            self.is_http1 = !PREFACE[self.preface..].starts_with(first);
            (self.preface, bytes) = (self.preface + first.len(), rest);
        }
        while !bytes.is_empty() && !self.is_http1 {
            let length =
                |head: &[u8; FRAME_HEAD_BYTES]| u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let frame_bytes = FRAME_HEAD_BYTES + self.start.first_chunk().map_or(0, length);
            let (part, rest) = bytes.split_at_mut(bytes.len().min(frame_bytes - self.seen));
            self.start.extend_from_slice(&part[..part.len().min(LOOKED_AT_MAX - self.start.len())]);
            if let Some((&[.., HEADERS, flags, _, _, _, _], block)) =
                self.start.split_first_chunk::<FRAME_HEAD_BYTES>()
                && flags & HAS_EXTRAS == 0
                && let Some(at) =
                    fourth_field(block).and_then(|at| (FRAME_HEAD_BYTES + at).checked_sub(self.seen))
                && let Some(name @ &mut AUTHORITY) = part.get_mut(at)
            {
                *name = IGNORED;
            }
            (self.seen, bytes) = (self.seen + part.len(), rest);
            if self.start.first_chunk().is_some_and(|head| self.seen == FRAME_HEAD_BYTES + length(head)) {
                self.start.clear();
                self.seen = 0;
            }
        }
    }
}

struct Patched<R>(R, Frames);

impl<R: AsyncRead + Unpin> AsyncRead for Patched<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        self.1.patch(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

pub(super) fn ignored(socket: Socket) -> Socket {
    let (reader, writer) = socket.into_inner();
    tokio::io::join(Box::new(Patched(reader, Frames::default())), writer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, 4, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_a_fourth_field_is_renamed_however_the_bytes_are_cut() {
        let of_go = |name| [&[0x3f, 0xe1, 0x1f, 0x83, 0x86, 0x45, 2][..], b"/A", &[name, 3], b"#A/"].concat();
        let of_others = frame(HEADERS, &[0x83, 0x86, AUTHORITY, 1, b'A', 0x84, 0x80]);
        let connection = |name| {
            let (settings, data) = (frame(4, &[]), frame(0, &of_go(AUTHORITY).repeat(20)));
            [
                PREFACE,
                &settings,
                &frame(HEADERS, &of_go(name)),
                &data,
                &of_others,
                &frame(HEADERS, &of_go(name)),
            ]
            .concat()
        };
        for chunk_bytes in 1..500 {
            for (before, expected) in [(&b""[..], IGNORED), (b"POST", AUTHORITY)] {
                let (mut bytes, mut frames) = ([before, &connection(AUTHORITY)].concat(), Frames::default());
                bytes.chunks_mut(chunk_bytes).for_each(|chunk| frames.patch(chunk));
                assert_eq!(bytes, [before, &connection(expected)].concat());
            }
        }
    }

    #[test]
    fn no_header_block_panics() {
        let random = isochrone_env::SplitMix64::new(1);
        for _ in 0..20_000 {
            let block = Vec::from_iter(
                (0..random.below(200))
                    .map(|_| [0xff, 0x7f, random.below(256) as u8][random.below(3) as usize]),
            );
            let mut bytes = [PREFACE, &frame(HEADERS, &block), &block].concat();
            let sent = bytes.clone();
            Frames::default().patch(&mut bytes);
            assert!(sent.iter().zip(&bytes).all(|pair| pair.0 == pair.1 || pair == (&AUTHORITY, &IGNORED)));
        }
    }
}
