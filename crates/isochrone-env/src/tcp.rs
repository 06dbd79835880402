//! The timeouts of a client's TCP connection, and what the kernel knows about its other end.

use std::io;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use crate::kernel;

/// When a client counts as gone. Each field stands for one of PostgreSQL's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// `tcp_keepalives_idle`: the silence before the first probe.
    pub idle: Duration,
    /// `tcp_keepalives_interval`: the pause between probes.
    pub interval: Duration,
    /// `tcp_keepalives_count`: the probes that may go unanswered.
    pub count: u32,
    /// `tcp_user_timeout`: how long data may stay undelivered, even to a client that answers probes.
    pub user_timeout: Option<Duration>,
    /// `client_connection_check_interval`: how often to check whether the client has closed its end.
    pub check_interval: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        let [idle, interval] = [30, 5].map(Duration::from_secs);
        Timeouts { idle, interval, count: 5, user_timeout: None, check_interval: None }
    }
}

impl Timeouts {
    /// The silence after which keepalive gives up.
    pub fn silence_max(&self) -> Duration {
        self.idle + self.interval * self.count
    }
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// It was reset, or has timed out.
    pub is_broken: bool,
    /// The other end has finished sending.
    pub is_half_closed: bool,
    /// Some data was sent and is not acknowledged yet.
    pub has_data_in_flight: bool,
    /// Keepalive or zero-window probes since the last answer.
    pub unanswered_probes: u8,
    /// The time since anything came from the other end.
    pub silence: Duration,
}

/// Asks the kernel about a connection.
#[cfg(target_os = "linux")]
pub fn status(socket: BorrowedFd<'_>) -> io::Result<Status> {
    const CLOSE: u8 = 7;
    const CLOSE_WAIT: u8 = 8;
    let info = kernel::tcp_info(socket)?;
    Ok(Status {
        is_broken: info.tcpi_state == CLOSE,
        is_half_closed: info.tcpi_state == CLOSE_WAIT,
        has_data_in_flight: info.tcpi_unacked > 0,
        unanswered_probes: info.tcpi_probes,
        silence: Duration::from_millis(info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv).into()),
    })
}

/// Only Linux is asked.
#[cfg(not(target_os = "linux"))]
pub fn status(_: BorrowedFd<'_>) -> io::Result<Status> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Bounds the pause between retransmissions and between zero-window probes. Fails before Linux 6.15.
pub fn set_backoff_max(socket: BorrowedFd<'_>, pause: Duration) -> io::Result<()> {
    kernel::set_tcp_rto_max(socket, pause.as_millis().clamp(1_000, 120_000) as i32)
}
