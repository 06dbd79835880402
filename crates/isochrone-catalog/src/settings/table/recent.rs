//! The settings that PostgreSQL 16 to 18 added, under either value of `postgres_version`. Those that describe
//! machinery which Isochrone lacks are left out, unless a session can set them or clients show them.

use crate::settings::checks;
use crate::settings::definition::Context::{Internal, Postmaster, Sighup, Superuser};
use crate::settings::definition::{Category, MAX, Setting, boolean, choice, integer, real};
use crate::settings::units::Unit;

pub(super) const CATEGORIES: &[Category] = &[
    ("Client Connection Defaults / Locale and Formatting", LOCALE_AND_FORMATTING),
    ("Client Connection Defaults / Statement Behavior", STATEMENT_BEHAVIOR),
    ("Connections and Authentication / Authentication", AUTHENTICATION),
    ("Connections and Authentication / Connection Settings", CONNECTION_SETTINGS),
    ("Developer Options", DEVELOPER_OPTIONS),
    ("Preset Options", PRESET_OPTIONS),
    ("Query Tuning / Planner Method Configuration", PLANNER_METHOD_CONFIGURATION),
    ("Replication / Subscribers", SUBSCRIBERS),
    ("Reporting and Logging / What to Log", WHAT_TO_LOG),
    ("Resource Usage / Asynchronous Behavior", ASYNCHRONOUS_BEHAVIOR),
    ("Resource Usage / Memory", MEMORY),
    ("Statistics / Cumulative Query and Index Statistics", CUMULATIVE_QUERY_AND_INDEX_STATISTICS),
    ("Vacuuming", VACUUMING),
    ("Version and Platform Compatibility / Other Platforms and Clients", OTHER_PLATFORMS_AND_CLIENTS),
];

const LOCALE_AND_FORMATTING: &[Setting] = &[choice(
    "icu_validation_level",
    "warning",
    &["disabled", "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"],
    "The severity of the message for an unknown language in a locale.",
)
.only(&["disabled", "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning"])];

const STATEMENT_BEHAVIOR: &[Setting] =
    &[boolean("event_triggers", "on", "Whether event triggers fire.").context(Superuser).no_effect()];

const AUTHENTICATION: &[Setting] = &[
    boolean("md5_password_warnings", "on", "Whether an MD5 password draws a warning.").no_effect(),
    integer("scram_iterations", "4096", 1..=MAX, "The rounds of hashing for a new password.").only(&["4096"]),
];

const CONNECTION_SETTINGS: &[Setting] =
    &[integer("reserved_connections", "0", 0..=262_143, "The connections that are kept for chosen roles.")
        .context(Postmaster)];

const DEVELOPER_OPTIONS: &[Setting] = &[
    choice(
        "debug_logical_replication_streaming",
        "buffered",
        &["buffered", "immediate"],
        "When the changes of an open transaction are streamed.",
    )
    .no_effect(),
    choice(
        "debug_parallel_query",
        "off",
        &["off", "on", "regress"],
        "Whether plans are parallel even without a gain.",
    ),
];

const PRESET_OPTIONS: &[Setting] = &[choice(
    "huge_pages_status",
    "off",
    &["off", "on", "unknown"],
    "Whether shared memory lies in huge pages.",
)
.context(Internal)];

const PLANNER_METHOD_CONFIGURATION: &[Setting] = &[
    boolean("enable_distinct_reordering", "on", "Whether plans may reorder the keys of DISTINCT.")
        .no_effect(),
    boolean("enable_group_by_reordering", "on", "Whether plans may reorder the keys of GROUP BY.")
        .no_effect(),
    boolean("enable_presorted_aggregate", "on", "Whether plans may sort ahead of an ordered aggregate.")
        .no_effect(),
    boolean(
        "enable_self_join_elimination",
        "on",
        "Whether plans may leave out the join of a table with itself.",
    )
    .no_effect(),
];

const SUBSCRIBERS: &[Setting] = &[integer(
    "max_parallel_apply_workers_per_subscription",
    "0",
    0..=1_024,
    "The most workers that apply the open transactions of one subscription.",
)
.context(Sighup)];

const WHAT_TO_LOG: &[Setting] =
    &[boolean("log_lock_failures", "off", "Whether a lock that NOWAIT misses is logged in detail.")
        .context(Superuser)
        .no_effect()];

const ASYNCHRONOUS_BEHAVIOR: &[Setting] = &[
    integer("io_combine_limit", "128kB", 1..=128, "The size up to which reads are combined.")
        .unit(Unit::PAGES)
        .no_effect(),
    choice("io_method", "sync", &["sync", "worker", "io_uring"], "How data is read.").context(Postmaster),
];

const MEMORY: &[Setting] = &[integer(
    "vacuum_buffer_usage_limit",
    "2MB",
    0..=16_777_216,
    "How much of the cache VACUUM and ANALYZE may use.",
)
.unit(Unit::KILOBYTES)
.check(checks::buffer_usage_limit)
.no_effect()];

const CUMULATIVE_QUERY_AND_INDEX_STATISTICS: &[Setting] =
    &[boolean("track_cost_delay_timing", "off", "Whether the pauses of a vacuum are timed.")
        .context(Superuser)
        .no_effect()];

const VACUUMING: &[Setting] = &[
    real(
        "vacuum_max_eager_freeze_failure_rate",
        "0.03",
        0.0..=1.0,
        "The share of pages that a vacuum may fail to freeze early.",
    )
    .no_effect(),
    boolean("vacuum_truncate", "on", "Whether a vacuum gives back the empty end of a table.").no_effect(),
];

const OTHER_PLATFORMS_AND_CLIENTS: &[Setting] =
    &[boolean("allow_alter_system", "off", "Whether ALTER SYSTEM is allowed.").context(Sighup)];
