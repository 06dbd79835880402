//! The settings of a client's socket. As in PostgreSQL, 0 selects the default, and SHOW gives the value in
//! effect as a bare number.

use std::time::Duration;

use isochrone_env::tcp::Timeouts;

use super::{Settings, parse_ms};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unit {
    Probes,
    Seconds,
    Milliseconds,
}

impl Unit {
    pub fn name(self) -> Option<&'static str> {
        match self {
            Unit::Probes => None,
            Unit::Seconds => Some("s"),
            Unit::Milliseconds => Some("ms"),
        }
    }

    /// The value in this unit, lowered to the most that Linux takes.
    pub fn parse(self, value: &str) -> Option<i64> {
        let (number, is_bare) = (parse_ms(value)?, value.trim().parse::<f64>().is_ok());
        match self {
            Unit::Probes => is_bare.then_some(number.min(127)),
            Unit::Seconds => Some(if is_bare { number } else { (number + 500) / 1_000 }.min(32_767)),
            Unit::Milliseconds => Some(number),
        }
    }
}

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
            user_timeout: self.duration("tcp_user_timeout"),
            check_interval: self.duration("client_connection_check_interval"),
        }
    }
}
