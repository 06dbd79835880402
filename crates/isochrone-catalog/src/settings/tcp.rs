//! The settings of a client's socket.

use std::time::Duration;

use isochrone_env::tcp::Timeouts;

use super::Settings;

impl Settings {
    /// When the session's client counts as gone.
    pub fn tcp_timeouts(&self) -> Timeouts {
        let number = |name: &str| self.current.get(name)?.parse::<u32>().ok();
        let seconds = |name| number(name).map(|n| Duration::from_secs(n.into()));
        let default = Timeouts::default();
        Timeouts {
            idle: seconds("tcp_keepalives_idle").unwrap_or(default.idle),
            interval: seconds("tcp_keepalives_interval").unwrap_or(default.interval),
            count: number("tcp_keepalives_count").unwrap_or(default.count),
            user_timeout: self.duration_or_default("tcp_user_timeout"),
            check_interval: self.duration_or_default("client_connection_check_interval"),
        }
    }
}
