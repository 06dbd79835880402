//! PostgreSQL's settings for memory, disks, locks and the write-ahead log.

use crate::settings::definition::Context::Superuser;
use crate::settings::definition::{Category, MAX, Setting, boolean, choice, integer, real, string};
use crate::settings::units::Unit;

pub(super) const CATEGORIES: &[Category] = &[
    ("Lock Management", LOCK_MANAGEMENT),
    ("Replication / Sending Servers", SENDING_SERVERS),
    ("Resource Usage / Asynchronous Behavior", ASYNCHRONOUS_BEHAVIOR),
    ("Resource Usage / Cost-Based Vacuum Delay", COST_BASED_VACUUM_DELAY),
    ("Resource Usage / Disk", DISK),
    ("Resource Usage / Memory", MEMORY),
    ("Write-Ahead Log / Settings", WRITE_AHEAD_LOG),
];

const LOCK_MANAGEMENT: &[Setting] =
    &[integer("deadlock_timeout", "1s", 1..=MAX, "How long a wait lasts before deadlocks are looked for.")
        .unit(Unit::MILLISECONDS)];

const SENDING_SERVERS: &[Setting] = &[
    string(
        "output_plugin_libraries",
        "pgoutput, test_decoding",
        "The output plugins of PostgreSQL that slots may use.",
    )
    .context(Superuser)
    .only(&["pgoutput, test_decoding"]),
    integer("wal_sender_timeout", "1min", 0..=MAX, "How long a replication client may be silent.")
        .unit(Unit::MILLISECONDS),
];

const ASYNCHRONOUS_BEHAVIOR: &[Setting] = &[
    integer("backend_flush_after", "0", 0..=256, "How much a session writes before it starts writeback.")
        .unit(Unit::PAGES)
        .no_effect(),
    integer("effective_io_concurrency", "1", 0..=1_000, "How many reads a query issues at once.").no_effect(),
    integer("maintenance_io_concurrency", "10", 0..=1_000, "How many reads maintenance issues at once.")
        .no_effect(),
    integer(
        "max_parallel_maintenance_workers",
        "2",
        0..=1_024,
        "The most workers of one index build or vacuum.",
    )
    .no_effect(),
    integer("max_parallel_workers", "1024", 0..=1_024, "The most workers of all statements of a gateway."),
    integer(
        "max_parallel_workers_per_gather",
        "256",
        0..=1_024,
        "The most workers of one scan, at all nodes.",
    ),
    boolean("parallel_leader_participation", "on", "Whether a session works beside its workers.").no_effect(),
];

const COST_BASED_VACUUM_DELAY: &[Setting] = &[
    real("vacuum_cost_delay", "0", 0.0..=100.0, "How long a vacuum pauses.")
        .unit(Unit::MILLISECONDS)
        .no_effect(),
    integer("vacuum_cost_limit", "200", 1..=10_000, "The work of a vacuum between pauses.").no_effect(),
    integer("vacuum_cost_page_dirty", "20", 0..=10_000, "The work counted for a changed page.").no_effect(),
    integer("vacuum_cost_page_hit", "1", 0..=10_000, "The work counted for a cached page.").no_effect(),
    integer("vacuum_cost_page_miss", "2", 0..=10_000, "The work counted for a page from disk.").no_effect(),
];

const DISK: &[Setting] =
    &[integer("temp_file_limit", "-1", -1..=MAX, "How much a session may spill to disk.")
        .unit(Unit::KILOBYTES)
        .context(Superuser)
        .only(&["-1"])];

const MEMORY: &[Setting] = &[
    real("hash_mem_multiplier", "2", 1.0..=1_000.0, "The memory of a hash table, relative to work_mem.")
        .no_effect(),
    integer("logical_decoding_work_mem", "64MB", 64..=MAX, "The memory for decoding changes.")
        .unit(Unit::KILOBYTES)
        .no_effect(),
    integer("maintenance_work_mem", "64MB", 1_024..=MAX, "The memory for an index build or a vacuum.")
        .unit(Unit::KILOBYTES)
        .no_effect(),
    integer("max_stack_depth", "2MB", 100..=MAX, "How much stack a statement may use.")
        .unit(Unit::KILOBYTES)
        .context(Superuser)
        .no_effect(),
    integer("temp_buffers", "8MB", 100..=1_073_741_823, "The cache for temporary tables.")
        .unit(Unit::PAGES)
        .no_effect(),
    integer("work_mem", "4MB", 64..=MAX, "The memory of one sort or hash table.")
        .unit(Unit::KILOBYTES)
        .no_effect(),
];

const WRITE_AHEAD_LOG: &[Setting] = &[
    integer("commit_delay", "0", 0..=100_000, "The microseconds that a commit waits for others.")
        .context(Superuser)
        .no_effect(),
    integer("commit_siblings", "5", 0..=1_000, "How many open transactions justify commit_delay.")
        .no_effect(),
    choice(
        "synchronous_commit",
        "on",
        &["local", "remote_write", "remote_apply", "on", "off"],
        "What a commit waits for. It always waits for a quorum.",
    )
    .no_effect(),
    choice(
        "wal_compression",
        "off",
        &["pglz", "lz4", "zstd", "on", "off"],
        "How pages in the log are compressed.",
    )
    .aliases(&[("on", "pglz")])
    .context(Superuser)
    .no_effect(),
    boolean("wal_init_zero", "on", "Whether new log files are filled with zeros.")
        .context(Superuser)
        .no_effect(),
    boolean("wal_recycle", "on", "Whether old log files are reused.").context(Superuser).no_effect(),
    integer("wal_skip_threshold", "2MB", 0..=MAX, "The size from which a new table bypasses the log.")
        .unit(Unit::KILOBYTES)
        .no_effect(),
];
