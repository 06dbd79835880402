//! The sending side: what is being answered, and what is on its way to the socket.
//!
//! ```text
//! wire: [ written | whole messages, in order ]  ◄─ flush, drive ─  buf: [ due ][ statement: from its mark ]
//! ```
//!
//! Answers that are due are not written at once when more messages have already arrived: their answers go in the
//! same write. If a statement among those makes the client wait, [`Output::drive`] writes what is due beside it (P3).
//!
//! Invariant
//!   O1  What was handed to the wire is whole messages; it is written once, in order and to its end, or the connection
//!       ends. A future that is dropped while it writes (a statement that is cancelled or timed out) changes nothing.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use isochrone_base::Bytes;
use isochrone_base::memory::Account;
use isochrone_types::Error;
use tokio::io::AsyncWrite;

use crate::limits::{COUNTED_BYTES_MIN, IDLE_BYTES, OUT_BYTES_HIGH};

/// The socket's writing half and what it is to write (O1).
struct Wire<W> {
    writer: W,
    /// Written before `bytes`: large values, which are not copied, and what stands between them. None is empty.
    shared: VecDeque<Bytes>,
    bytes: Vec<u8>,
    /// So much of `bytes` has been written.
    at: usize,
    /// Bytes written so far, for metrics.
    written: u64,
    /// TLS may still hold some of them.
    unflushed: bool,
}

impl<W: AsyncWrite + Unpin> Wire<W> {
    /// Takes whole messages, which follow those that it has.
    fn take(&mut self, buf: &mut Vec<u8>) {
        if self.bytes.is_empty() {
            std::mem::swap(&mut self.bytes, buf);
            return;
        }
        if self.at >= self.bytes.len() / 2 {
            self.bytes.drain(..self.at);
            self.at = 0;
        }
        self.bytes.append(buf);
    }

    /// Puts values into what it has, each so many bytes before the end; in the order in which they are to be written.
    fn splice(&mut self, values: impl Iterator<Item = (usize, Bytes)>) {
        let mut rest = Bytes::from(std::mem::take(&mut self.bytes)).slice(std::mem::take(&mut self.at)..);
        for (before_end, value) in values {
            self.shared.extend([rest.split_to(rest.len() - before_end), value]);
        }
        self.shared.push_back(rest);
        self.shared.retain(|bytes| !bytes.is_empty());
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.shared.is_empty() && !self.unflushed
    }

    /// Writes until nothing is left.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.at < self.bytes.len() || !self.shared.is_empty() {
            let next = self.shared.front().map_or(&self.bytes[self.at..], |bytes| bytes);
            let n = ready!(Pin::new(&mut self.writer).poll_write(cx, next))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            match self.shared.pop_front() {
                Some(bytes) if n < bytes.len() => self.shared.push_front(bytes.slice(n..)),
                Some(_) => {}
                None => self.at += n,
            }
            self.written += n as u64;
            self.unflushed = true;
        }
        ready!(Pin::new(&mut self.writer).poll_flush(cx))?;
        self.unflushed = false;
        self.bytes.clear();
        self.at = 0;
        Poll::Ready(Ok(()))
    }
}

/// The sending side of a connection.
pub(crate) struct Output<W> {
    /// Answers that can still be taken back.
    pub buf: Vec<u8>,
    /// Is there something that the client may be waiting for?
    pub due: bool,
    /// Where in `buf` the running statement begins.
    mark: usize,
    /// Was something of the running statement handed to the wire?
    sent: bool,
    /// May the wire have something left to write?
    writing: bool,
    /// Pays for large answers, once somebody is logged in.
    pub memory: Option<Account>,
    /// Locked for single polls only, never across a wait; there are two users only while [`Output::drive`] runs.
    wire: Arc<Mutex<Wire<W>>>,
}

fn lock<W>(wire: &Mutex<Wire<W>>) -> MutexGuard<'_, Wire<W>> {
    // A panic inside a poll of the socket leaves no state of ours half-changed.
    wire.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<W: AsyncWrite + Unpin + Send> Output<W> {
    pub(crate) fn new(writer: W) -> Output<W> {
        Output {
            buf: Vec::new(),
            due: false,
            mark: 0,
            sent: false,
            writing: false,
            memory: None,
            wire: Arc::new(Mutex::new(Wire {
                writer,
                shared: VecDeque::new(),
                bytes: Vec::new(),
                at: 0,
                written: 0,
                unflushed: false,
            })),
        }
    }

    /// Before so many bytes are appended: 53200 if they are many, and the node has no room for them.
    #[inline]
    pub(crate) fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        match &mut self.memory {
            Some(memory) if bytes >= COUNTED_BYTES_MIN => Ok(memory.set(self.buf.len() + bytes)?),
            _ => Ok(()),
        }
    }

    /// Gives the wire what there is: from here on it cannot be taken back.
    fn hand_over(&mut self) {
        if self.buf.is_empty() {
            return;
        }
        self.sent |= self.buf.len() > self.mark;
        self.mark = 0;
        self.writing = true;
        lock(&self.wire).take(&mut self.buf);
    }

    /// Completes the last message with large values, each at its place in `buf`, in order. They are written from where they lie.
    /// The message cannot be taken back.
    pub(crate) fn stream(&mut self, values: Vec<(usize, Bytes)>) {
        let end = self.buf.len();
        self.hand_over();
        lock(&self.wire).splice(values.into_iter().map(|(at, value)| (end - at, value)));
    }

    /// Writes everything. May be dropped half-way: the next call goes on where this one stopped.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.hand_over();
        if self.writing {
            poll_fn(|cx| lock(&self.wire).poll_write(cx)).await?;
            self.writing = false;
            // One allocation goes to and fro.
            let spare = std::mem::take(&mut lock(&self.wire).bytes);
            if spare.capacity() > OUT_BYTES_HIGH + IDLE_BYTES {
                self.buf = Vec::new();
            } else if spare.capacity() > self.buf.capacity() {
                self.buf = spare;
            }
        }
        if let Some(memory) = &mut self.memory {
            memory.shrink(usize::MAX);
        }
        self.due = false;
        Ok(())
    }

    /// Is so much waiting for the client that no more should be made?
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        let wire = if self.writing {
            let wire = lock(&self.wire);
            wire.bytes.len() - wire.at + wire.shared.iter().map(Bytes::len).sum::<usize>()
        } else {
            0
        };
        self.buf.len() + wire >= OUT_BYTES_HIGH
    }

    /// Writes everything if it is too much to keep.
    #[inline]
    pub(crate) async fn relieve(&mut self) -> io::Result<()> {
        if self.is_full() { self.flush().await } else { Ok(()) }
    }

    /// The connection has nothing to do: gives memory back.
    pub(crate) fn idle(&mut self) {
        if self.buf.is_empty() && self.buf.capacity() > IDLE_BYTES {
            self.buf = Vec::new();
        }
    }

    /// Bytes written so far.
    pub(crate) fn written(&self) -> u64 {
        lock(&self.wire).written
    }

    /// A statement begins: what follows can be taken back until it is handed to the wire.
    pub(crate) fn begin_statement(&mut self) {
        self.mark = self.buf.len();
        self.sent = false;
    }

    /// Can the client have seen anything of the running statement?
    pub(crate) fn statement_sent(&self) -> bool {
        self.sent
    }

    /// Takes back what the wire does not have of the running statement.
    pub(crate) fn rewind_statement(&mut self) {
        self.buf.truncate(self.mark);
    }

    /// Throws away what the wire does not have: after a panic its end may be half a message.
    pub(crate) fn discard(&mut self) {
        self.buf.clear();
        self.mark = 0;
    }

    /// Runs `work`, which appends to this output. While it waits, older answers that are due are written, and `gone` is
    /// asked whether the client has left: then the work is dropped.
    pub(crate) async fn drive<T>(
        &mut self,
        mut gone: impl FnMut(&mut Context<'_>) -> Poll<()>,
        work: impl AsyncFnOnce(&mut Output<W>) -> T,
    ) -> io::Result<T> {
        if self.due {
            self.hand_over();
        }
        let wire = Arc::clone(&self.wire);
        let mut work = pin!(work(self));
        poll_fn(|cx| {
            loop {
                if let Poll::Ready(result) = work.as_mut().poll(cx) {
                    return Poll::Ready(Ok(result));
                }
                let mut wire = lock(&wire);
                let waits = !wire.is_empty();
                match wire.poll_write(cx) {
                    // The work may wait for just this.
                    Poll::Ready(Ok(())) if waits => continue,
                    Poll::Ready(Err(e)) => return Poll::Ready(Err(e)),
                    _ => {}
                }
                drop(wire);
                return gone(cx).map(|()| Err(io::ErrorKind::ConnectionAborted.into()));
            }
        })
        .await
    }

    /// Ends the sending direction.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut lock(&self.wire).writer).poll_shutdown(cx)).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn o1_streamed_values_keep_their_place_when_a_flush_is_dropped() {
        let (mut client, server) = tokio::io::duplex(3);
        let (mut out, mut got) = (Output::new(server), Vec::new());
        for (text, values) in
            [("before", &[][..]), ("[,]", &[(1, "one"), (2, "two")]), ("=", &[(1, "end")]), (".", &[])]
        {
            out.buf.extend_from_slice(text.as_bytes());
            if !values.is_empty() {
                out.stream(values.iter().map(|(at, value)| (*at, Bytes::from(*value))).collect());
            }
            let mut flush = pin!(out.flush());
            assert!(poll_fn(|cx| Poll::Ready(flush.as_mut().poll(cx))).await.is_pending());
            got.push(client.read_u8().await.unwrap());
        }
        let rest = async move { out.flush().await };
        tokio::try_join!(rest, client.read_to_end(&mut got)).unwrap();
        assert_eq!(got, b"before[one,two]=end.");
    }
}
