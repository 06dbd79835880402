//! The rules of single settings. Each takes the old and the new value, and returns the value to show.

use isochrone_syntax::name::Name;
use isochrone_types::planner::Rule;
use isochrone_types::search::text_search::built_in::configuration_named;
use isochrone_types::{Encoding, Error, SqlState, TimeZone};

use super::definition::Setting;
use super::units::{Unit, parse_integer, show_integer};
use super::words::{Freshness, merge_date_style, parse_freshness};
use crate::setting_text::split_path;

const NAME_BYTES_MAX: usize = 63;
/// The largest keepalive options that Linux takes.
const PROBES_MAX: u32 = 127;
const KEEPALIVE_SECONDS_MAX: u32 = 32_767;

/// The name is cut as an identifier is, and keeps only printable ASCII.
pub(super) fn application_name(_: &Setting, _: &str, value: &str) -> Result<String, Error> {
    let kept = (0..=NAME_BYTES_MAX).rev().find_map(|end| value.get(..end)).unwrap_or_default();
    Ok(kept.bytes().map(|byte| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '?' }).collect())
}

pub(super) fn encoding(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    let encoding =
        Encoding::named(value).map_err(|e| setting.invalid(value).with_detail(e.message.clone()))?;
    Ok(encoding.name().to_string())
}

pub(super) fn date_style(setting: &Setting, old: &str, value: &str) -> Result<String, Error> {
    merge_date_style(old, value).ok_or_else(|| setting.invalid(value))
}

pub(super) fn time_zone(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    match value.to_ascii_lowercase().as_str() {
        "local" | "default" => Ok(setting.default.to_owned()),
        _ => Ok(TimeZone::parse(value)?.name().to_string()),
    }
}

pub(super) fn self_grant(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    let is_option =
        |word: &str| ["inherit", "set"].iter().any(|known| word.trim().eq_ignore_ascii_case(known));
    accept_if(value.trim().is_empty() || value.split(',').all(is_option), setting, value)
}

pub(super) fn abbreviations(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(matches!(value, "Default" | "Australia" | "India"), setting, value)
}

pub(super) fn access_method(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(value == "heap", setting, value)
}

pub(super) fn tablespace(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(is_tablespace(value), setting, value)
        .map_err(|e| e.with_detail(format!("Tablespace \"{value}\" does not exist.")))
}

pub(super) fn tablespaces(_: &Setting, _: &str, value: &str) -> Result<String, Error> {
    match split_path(value).iter().find(|name| !is_tablespace(name)) {
        Some(name) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("tablespace \"{name}\" does not exist")))
        }
        None => Ok(value.to_owned()),
    }
}

/// The session checks other names than the built-in ones, since that needs a catalog.
pub(super) fn text_search_config(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    let Name { schema, name, .. } = Name::parse(value).map_err(|_| setting.invalid(value))?;
    let is_built_in = schema.is_none_or(|s| s == "pg_catalog") && configuration_named(&name).is_some();
    Ok(if is_built_in { format!("pg_catalog.{name}") } else { value.to_owned() })
}

pub(super) fn relation_kinds(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(split_path(value).iter().all(|kind| kind == "view" || kind == "foreign-table"), setting, value)
}

pub(super) fn extra_checks(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(super::ExtraChecks::parse(value).is_some(), setting, value)
}

/// A ring of buffers has at least 128 kB, unless it has no limit.
pub(super) fn buffer_usage_limit(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    accept_if(!matches!(parse_integer(value, setting.unit), Ok(1..128)), setting, value)
}

/// As in PostgreSQL, 0 selects the default, and SHOW gives the value in effect.
pub(super) fn keepalive(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    let most = if setting.unit.is_some() { KEEPALIVE_SECONDS_MAX } else { PROBES_MAX };
    match value.parse::<u32>().map_err(|_| setting.invalid(value))? {
        0 => Ok(setting.default.to_owned()),
        number => Ok(number.min(most).to_string()),
    }
}

pub(super) fn planner_rules(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    Rule::parse_list(value).map(|_| value.to_ascii_lowercase()).ok_or_else(|| setting.invalid(value))
}

pub(super) fn freshness(setting: &Setting, _: &str, value: &str) -> Result<String, Error> {
    Ok(match parse_freshness(value).ok_or_else(|| setting.invalid(value))? {
        Freshness::Strong => "strong".to_owned(),
        Freshness::Bounded(by) => {
            format!("bounded({})", show_integer(by.as_millis() as i32, Some(Unit::MILLISECONDS)))
        }
        Freshness::Any => "any".to_owned(),
    })
}

fn is_tablespace(name: &str) -> bool {
    matches!(name, "" | "pg_default" | "pg_global")
}

fn accept_if(is_valid: bool, setting: &Setting, value: &str) -> Result<String, Error> {
    if is_valid { Ok(value.to_owned()) } else { Err(setting.invalid(value)) }
}
