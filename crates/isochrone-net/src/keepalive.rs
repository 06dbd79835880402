//! Finds clients that have vanished without closing their connection (ADR 33).
//!
//! The kernel sends keepalive probes only while it has nothing else to send. `TCP_USER_TIMEOUT` covers the
//! other times, but also cuts off a live client that does not read. So a [`Monitor`] asks the kernel how long
//! the client has left data or probes unanswered, and allows it the same time as keepalive would.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use isochrone_env::tcp::{self, Status, Timeouts};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::admission::{lock, now};
use crate::tls::Socket;

/// The shortest pause between two checks of a connection, whatever its settings say.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A stalled connection is probed at least so many times within [`Timeouts::silence_max`].
const PROBES_MIN: u32 = 6;

/// A client's connection, which a [`Monitor`] can reach without a second file descriptor.
pub struct ClientStream(Arc<Mutex<TcpStream>>);

/// Watches a [`ClientStream`], and does not keep it open.
pub struct Monitor(Weak<Mutex<TcpStream>>);

impl ClientStream {
    /// Takes an accepted connection.
    pub fn new(stream: TcpStream) -> (ClientStream, Monitor) {
        let stream = Arc::new(Mutex::new(stream));
        let monitor = Monitor(Arc::downgrade(&stream));
        (ClientStream(stream), monitor)
    }

    /// The connection without TLS.
    pub fn plain(self) -> Socket {
        tokio::io::join(Box::new(ClientStream(self.0.clone())), Box::new(self))
    }
}

impl Monitor {
    /// Applies the timeouts, also whenever they change, and resolves when the client is gone. By then the
    /// socket is shut down, so that whoever waits for it wakes up.
    pub async fn client_gone(self, mut settings: watch::Receiver<Timeouts>) {
        let (mut applied, mut half_closed_at) = (None, None);
        loop {
            let timeouts = *settings.borrow_and_update();
            if applied.replace(timeouts) != Some(timeouts)
                && let Some(Err(error)) = self.with(|stream| apply(stream, &timeouts))
            {
                tracing::warn!(%error, "cannot set the TCP timeouts of a client");
            }
            // Where the kernel does not tell, its own timeouts remain.
            let Some(status) = self.with(|s| tcp::status(s.as_fd()).unwrap_or_default()) else { return };
            // Statements that were sent just before the client closed its end get one interval to finish.
            let has_left = status.is_half_closed
                && timeouts.check_interval.is_some_and(|t| *half_closed_at.get_or_insert(now()) + t <= now());
            if has_left || has_vanished(&status, &timeouts) {
                let _may_be_closed = self.with(abort);
                return;
            }
            let pause = timeouts.check_interval.unwrap_or(Duration::MAX).min(timeouts.interval);
            tokio::select! {
                biased;
                Ok(()) = settings.changed() => {}
                () = tokio::time::sleep(pause.max(CHECK_INTERVAL_MIN)) => {}
            }
        }
    }

    fn with<T>(&self, call: impl FnOnce(&TcpStream) -> T) -> Option<T> {
        self.0.upgrade().map(|stream| call(&lock(&stream)))
    }
}

fn has_vanished(status: &Status, timeouts: &Timeouts) -> bool {
    // Older kernels probe a full window only every two minutes, so one probe may just be on its way.
    let owes_answer = status.has_data_in_flight || status.unanswered_probes >= 2;
    status.is_broken
        || timeouts.user_timeout.is_none() && owes_answer && status.silence >= timeouts.silence_max()
}

fn apply(stream: &TcpStream, timeouts: &Timeouts) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(timeouts.idle).with_interval(timeouts.interval);
    socket.set_tcp_keepalive(&keepalive.with_retries(timeouts.count))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(timeouts.user_timeout)?;
    let _needs_a_recent_kernel = tcp::set_backoff_max(stream.as_fd(), timeouts.silence_max() / PROBES_MIN);
    Ok(())
}

/// Ends both directions. What is unsent is dropped when the socket is closed.
fn abort(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_linger(Some(Duration::ZERO)).and(socket.shutdown(Shutdown::Both))
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    /// A TCP stream has no buffer of its own.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_shutdown(cx)
    }
}
