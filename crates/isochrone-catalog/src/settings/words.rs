//! Values of settings that are made of words: Booleans, isolation levels, date styles and lists of names.

use std::time::Duration;

use isochrone_kv::Isolation;

use super::units::parse_ms;
use crate::setting_text::split_path;

/// How old the state may be that a read-only statement or transaction sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Everything that was acknowledged before it began.
    Strong,
    /// What this node has, if that is not older.
    Bounded(Duration),
    /// What this node has.
    Any,
}

/// `strong`, `any`, `bounded(5s)`, `bounded('5s')`.
pub(super) fn parse_freshness(value: &str) -> Option<Freshness> {
    let v = value.trim().to_ascii_lowercase();
    match v.as_str() {
        "strong" => Some(Freshness::Strong),
        "any" => Some(Freshness::Any),
        _ => {
            let by = v.strip_prefix("bounded")?.trim().strip_prefix('(')?.strip_suffix(')')?;
            let ms = parse_ms(by.trim().trim_matches(['\'', '"']))?;
            Some(Freshness::Bounded(Duration::from_millis(ms)))
        }
    }
}

/// The level that a name means; `None` for others.
pub fn parse_isolation(value: &str) -> Option<Isolation> {
    match value.to_ascii_lowercase().as_str() {
        "serializable" => Some(Isolation::Serializable),
        "repeatable read" => Some(Isolation::RepeatableRead),
        "read committed" | "read uncommitted" => Some(Isolation::ReadCommitted),
        _ => None,
    }
}

/// Another name of READ COMMITTED, shown as it was set.
pub const UNCOMMITTED: &str = "read uncommitted";

/// The name of a level.
pub fn isolation_name(level: Isolation) -> &'static str {
    match level {
        Isolation::Serializable => "serializable",
        Isolation::RepeatableRead => "repeatable read",
        Isolation::ReadCommitted => "read committed",
    }
}

/// `DateStyle` after a list of words; the half that they do not name stays. Returns `None` for unknown or
/// conflicting words.
pub(super) fn merge_date_style(old: &str, value: &str) -> Option<String> {
    let (mut style, mut order, mut rest) = (None, None, old.split_once(", ")?);
    for word in split_path(value) {
        let (half, new) = match word.to_ascii_lowercase().as_str() {
            "iso" => (&mut style, "ISO"),
            "sql" => (&mut style, "SQL"),
            "postgres" | "postgresql" => (&mut style, "Postgres"),
            "german" => {
                rest.1 = "DMY";
                (&mut style, "German")
            }
            "mdy" | "us" | "noneuro" | "noneuropean" => (&mut order, "MDY"),
            "dmy" | "euro" | "european" => (&mut order, "DMY"),
            "ymd" => (&mut order, "YMD"),
            "default" => {
                rest = ("ISO", "MDY");
                continue;
            }
            _ => return None,
        };
        if *half.get_or_insert(new) != new {
            return None;
        }
    }
    Some(format!("{}, {}", style.unwrap_or(rest.0), order.unwrap_or(rest.1)))
}
