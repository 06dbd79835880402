//! A TCP stream that can move to another runtime after its handshake.
//!
//! A socket's events arrive at the runtime that it is registered with, whichever runtime polls it. What a
//! stream is for is known only when TLS has wrapped it, so the registration is changed from inside.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// See the module.
pub(crate) struct Movable {
    /// `None` after a move has failed.
    stream: Option<TcpStream>,
    moves: Mover,
}

/// Moves one stream.
#[derive(Clone, Default)]
pub(crate) struct Mover(Arc<AtomicBool>);

impl Mover {
    pub(crate) fn wrap(&self, stream: TcpStream) -> Movable {
        Movable { stream: Some(stream), moves: self.clone() }
    }

    /// The stream goes to the runtime that polls it next. No task may be waiting for it now.
    pub(crate) fn move_at_next_poll(&self) {
        self.0.store(true, Relaxed);
    }
}

impl Movable {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.moves.0.load(Relaxed) {
            self.moves.0.store(false, Relaxed);
            self.stream = self.stream.take().map(|old| TcpStream::from_std(old.into_std()?)).transpose()?;
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Movable {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Movable {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().stream()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_shutdown(cx)
    }
}
