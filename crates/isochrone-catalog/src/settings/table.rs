//! All known settings, and their lookup by name. The process has one index, which sessions share.
//!
//! A few settings that PostgreSQL reserves for superusers, such as `deadlock_timeout` and `lc_messages`, are
//! open to every role, because earlier releases allowed that.

mod client;
mod diagnostics;
mod own;
mod planner;
mod recent;
mod resources;
mod server;
mod trigrams;
mod vector;

pub(super) use self::diagnostics::LOG_LEVELS;

use std::sync::LazyLock;

pub use client::SEED;
pub use own::{HISTORICAL_READS, READ_TIMESTAMP};
pub use server::{SERVER_VERSION, SERVER_VERSION_NUM};

use super::definition::Setting;

/// Other names of settings.
const SYNONYMS: &[(&str, &str)] = &[
    ("names", "client_encoding"),
    ("sort_mem", "work_mem"),
    ("time zone", "TimeZone"),
    ("vacuum_mem", "maintenance_work_mem"),
];

/// Each setting with its category, sorted by lower-case name.
pub(super) static ALL: LazyLock<Vec<(&Setting, &str)>> = LazyLock::new(|| {
    let parts = [
        client::CATEGORIES,
        diagnostics::CATEGORIES,
        own::CATEGORIES,
        planner::CATEGORIES,
        recent::CATEGORIES,
        resources::CATEGORIES,
        server::CATEGORIES,
        trigrams::CATEGORIES,
        vector::CATEGORIES,
    ];
    let mut all = Vec::new();
    for (category, settings) in parts.into_iter().flatten() {
        all.extend(settings.iter().map(|setting| (setting, *category)));
    }
    all.sort_by_cached_key(|(setting, _)| setting.name.to_ascii_lowercase());
    all
});

/// The settings that the client is sent as ParameterStatus.
pub(super) static REPORTED: LazyLock<Vec<&Setting>> =
    LazyLock::new(|| ALL.iter().map(|(setting, _)| *setting).filter(|setting| setting.is_reported).collect());

/// The settings by the length of their names. That leaves a lookup few candidates, and nothing to allocate.
static BY_LENGTH: LazyLock<Vec<Vec<&Setting>>> = LazyLock::new(|| {
    let mut index = Vec::new();
    for (setting, _) in ALL.iter() {
        index.resize(index.len().max(setting.name.len() + 1), Vec::new());
        index[setting.name.len()].push(*setting);
    }
    index
});

/// The setting of that name, in any case.
pub(super) fn find(name: &str) -> Option<&'static Setting> {
    match BY_LENGTH.get(name.len())?.iter().find(|setting| setting.name.eq_ignore_ascii_case(name)) {
        Some(setting) => Some(setting),
        None => find(SYNONYMS.iter().find(|(other, _)| other.eq_ignore_ascii_case(name))?.1),
    }
}
