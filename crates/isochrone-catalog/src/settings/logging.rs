//! What a session logs, counts and traces. It is parsed when a value changes, not at each statement.

use isochrone_base::trace::Context;
use isochrone_types::Error;

use super::definition::Setting;
use super::table::LOG_LEVELS;
use super::units::{Unit, parse_integer};
use super::{Settings, Values};

/// The share of statements that is traced unless `trace_sample_rate` says otherwise.
pub(super) const TRACE_RATE_DEFAULT: &str = "0.001";

/// The settings that concern every statement.
#[derive(Clone, Debug)]
pub struct Logging {
    /// Whether a setting may ask for a line on a statement that succeeds.
    pub is_on: bool,
    /// Whether statements are counted: `compute_query_id`.
    pub counts_statements: bool,
    /// `log_min_duration_statement`.
    pub min_duration_ms: Option<u64>,
    /// `log_min_duration_sample`.
    pub sample_duration_ms: Option<u64>,
    /// `log_statement_sample_rate`.
    pub statement_rate: f64,
    /// `log_transaction_sample_rate`.
    pub transaction_rate: f64,
    /// `log_temp_files`.
    pub temp_kib: Option<u64>,
    /// `log_statement`, from 0 for `none` to 3 for `all`.
    pub statement_level: usize,
    /// `log_duration` or `log_statement_stats`.
    pub durations: bool,
    /// `debug_print_plan`.
    pub plans: bool,
    /// `log_replication_commands`.
    pub replication: bool,
    /// `trace_sample_rate`.
    pub trace_rate: f64,
    /// `traceparent`, and whether it is sampled.
    pub trace_parent: Option<(Context, bool)>,
}

/// `None` for -1.
fn amount(value: &str, unit: Unit) -> Option<u64> {
    u64::try_from(parse_integer(value, Some(unit)).ok()?).ok()
}

impl Logging {
    pub(super) fn of(values: &Values) -> Logging {
        let get = |name: &str| values.get(name).map(String::as_str);
        let (is_on, limit) = (|name| get(name) == Some("on"), |name, unit| amount(get(name)?, unit));
        let rate = |name, default| get(name).unwrap_or(default).parse().unwrap_or(0.0);
        Logging {
            is_on: is_on("debug_print_plan") || values.keys().any(|name| name.starts_with("log_")),
            counts_statements: get("compute_query_id") != Some("off"),
            min_duration_ms: limit("log_min_duration_statement", Unit::MILLISECONDS),
            sample_duration_ms: limit("log_min_duration_sample", Unit::MILLISECONDS),
            statement_rate: rate("log_statement_sample_rate", "1"),
            transaction_rate: rate("log_transaction_sample_rate", "0"),
            temp_kib: limit("log_temp_files", Unit::KILOBYTES),
            statement_level: get("log_statement")
                .and_then(|set| ["none", "ddl", "mod", "all"].iter().position(|level| *level == set))
                .unwrap_or(0),
            durations: is_on("log_duration") || is_on("log_statement_stats"),
            plans: is_on("debug_print_plan"),
            replication: is_on("log_replication_commands"),
            trace_rate: rate("trace_sample_rate", TRACE_RATE_DEFAULT),
            trace_parent: get("traceparent").and_then(Context::parse),
        }
    }
}

pub(super) fn check_trace_parent(_: &Setting, _: &str, value: &str) -> Result<String, Error> {
    match value.is_empty() || Context::parse(value).is_some() {
        true => Ok(value.to_owned()),
        false => Err(Error::invalid_parameter(
            "traceparent takes 00-TRACE-SPAN-FLAGS, in 32, 16 and 2 hexadecimal digits",
        )),
    }
}

impl Settings {
    /// Whether a severity reaches the level of `log_min_messages` or `log_min_error_statement`.
    pub fn logs(&self, setting: &str, severity: &str) -> bool {
        let rank = |level: &str| LOG_LEVELS.iter().rposition(|known| known.starts_with(level));
        rank(&severity.to_ascii_lowercase()) >= self.get_opt(setting).and_then(|least| rank(&least))
    }

    /// Whether a Boolean setting whose default is off has been turned on.
    pub fn is_turned_on(&self, name: &str) -> bool {
        self.current.get(name).is_some_and(|value| value == "on")
    }

    /// The bytes that a setting allows of a parameter; `None` for all.
    pub fn parameter_bytes(&self, setting: &str) -> Option<u64> {
        amount(&self.get_opt(setting)?, Unit::BYTES)
    }
}
