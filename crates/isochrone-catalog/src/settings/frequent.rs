//! The settings that most statements ask for. They are parsed when a value changes, not at each use.

use std::time::Duration;

use isochrone_kv::Isolation;

use super::logging::Logging;
use super::units::parse_ms;
use super::words::{Freshness, UNCOMMITTED, parse_freshness, parse_isolation};
use super::{Settings, Values};
use crate::dialect::{self, Dialect};

#[derive(Clone, Debug)]
pub(super) struct Frequent {
    statement_timeout: Option<Duration>,
    transaction_timeout: Option<Duration>,
    idle_in_transaction_timeout: Option<Duration>,
    idle_session_timeout: Option<Duration>,
    lock_timeout: Option<Duration>,
    isolation: Isolation,
    is_uncommitted: bool,
    is_deferrable: bool,
    is_read_only: bool,
    is_external: bool,
    is_replica: bool,
    freshness: Freshness,
    logging: Logging,
    extra_errors: super::ExtraChecks,
    extra_warnings: super::ExtraChecks,
    dialect: Dialect,
}

impl Frequent {
    pub fn of(values: &Values) -> Frequent {
        let get = |name: &str| values.get(name).map(String::as_str);
        let timeout = |name| get(name).and_then(parse_ms).filter(|ms| *ms > 0).map(Duration::from_millis);
        let level = get("default_transaction_isolation");
        let checks = |name| get(name).and_then(super::ExtraChecks::parse).unwrap_or_default();
        Frequent {
            extra_errors: checks("plpgsql.extra_errors"),
            extra_warnings: checks("plpgsql.extra_warnings"),
            statement_timeout: timeout("statement_timeout"),
            transaction_timeout: timeout("transaction_timeout"),
            idle_in_transaction_timeout: timeout("idle_in_transaction_session_timeout"),
            idle_session_timeout: timeout("idle_session_timeout"),
            lock_timeout: timeout("lock_timeout"),
            isolation: level.and_then(parse_isolation).unwrap_or(Isolation::Serializable),
            logging: Logging::of(values),
            dialect: Dialect::named(get(dialect::SETTING)),
            is_uncommitted: level == Some(UNCOMMITTED),
            is_deferrable: get("default_transaction_deferrable") == Some("on"),
            is_read_only: get("default_transaction_read_only") == Some("on"),
            is_external: get("transaction_consistency") == Some("external"),
            is_replica: get("session_replication_role") == Some("replica"),
            freshness: get("read_freshness").and_then(parse_freshness).unwrap_or(Freshness::Strong),
        }
    }
}

impl Settings {
    /// `postgres_version`.
    pub fn dialect(&self) -> Dialect {
        self.frequent.dialect
    }

    /// `plpgsql.extra_errors`.
    pub fn extra_errors(&self) -> super::ExtraChecks {
        self.frequent.extra_errors
    }

    /// `plpgsql.extra_warnings`.
    pub fn extra_warnings(&self) -> super::ExtraChecks {
        self.frequent.extra_warnings
    }

    /// `statement_timeout`, if set.
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.frequent.statement_timeout
    }

    /// `transaction_timeout`, if set.
    #[inline]
    pub fn transaction_timeout(&self) -> Option<Duration> {
        self.frequent.transaction_timeout
    }

    /// `idle_in_transaction_session_timeout`, if set.
    pub fn idle_in_transaction_timeout(&self) -> Option<Duration> {
        self.frequent.idle_in_transaction_timeout
    }

    /// `idle_session_timeout`, if set.
    pub fn idle_session_timeout(&self) -> Option<Duration> {
        self.frequent.idle_session_timeout
    }

    /// `lock_timeout`, if set.
    pub fn lock_timeout(&self) -> Option<Duration> {
        self.frequent.lock_timeout
    }

    /// The level of transactions that do not say.
    pub fn default_isolation(&self) -> Isolation {
        self.frequent.isolation
    }

    /// Was that level named READ UNCOMMITTED?
    pub fn default_uncommitted(&self) -> bool {
        self.frequent.is_uncommitted
    }

    /// Are read-only serializable transactions that do not say deferrable?
    pub fn default_deferrable(&self) -> bool {
        self.frequent.is_deferrable
    }

    /// Are transactions that do not say read-only?
    pub fn default_read_only(&self) -> bool {
        self.frequent.is_read_only
    }

    /// R24: is the session to be externally consistent?
    pub fn externally_consistent(&self) -> bool {
        self.frequent.is_external
    }

    /// Is `session_replication_role` that of a replica?
    pub fn is_replica(&self) -> bool {
        self.frequent.is_replica
    }

    /// See [`Logging`].
    #[inline]
    pub fn logging(&self) -> &Logging {
        &self.frequent.logging
    }

    /// `read_freshness`.
    pub fn read_freshness(&self) -> Freshness {
        self.frequent.freshness
    }
}
