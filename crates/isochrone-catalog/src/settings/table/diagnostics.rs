//! PostgreSQL's settings for logging, statistics and debugging.

use crate::settings::checks;
use crate::settings::definition::Context::{Backend, Superuser, SuperuserBackend};
use crate::settings::definition::{Category, MAX, Setting, boolean, choice, integer, real, string};
use crate::settings::units::Unit;

pub const LOG_LEVELS: &[&str] = &[
    "debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log", "fatal",
    "panic",
];

pub(super) const CATEGORIES: &[Category] = &[
    ("Developer Options", DEVELOPER_OPTIONS),
    ("Reporting and Logging / Process Title", PROCESS_TITLE),
    ("Reporting and Logging / What to Log", WHAT_TO_LOG),
    ("Reporting and Logging / When to Log", WHEN_TO_LOG),
    ("Statistics / Cumulative Query and Index Statistics", CUMULATIVE_QUERY_AND_INDEX_STATISTICS),
    ("Statistics / Monitoring", MONITORING),
];

const DEVELOPER_OPTIONS: &[Setting] = &[
    boolean("allow_in_place_tablespaces", "off", "Whether tablespaces may lie in the data directory.")
        .context(Superuser)
        .no_effect(),
    boolean("allow_system_table_mods", "off", "Whether system tables may be altered.")
        .context(Superuser)
        .only(&["off"]),
    string("backtrace_functions", "", "The server functions whose errors log a backtrace.")
        .context(Superuser)
        .no_effect(),
    choice(
        "composite_type_mismatch",
        "error",
        &["error", "warn", "disabled"],
        "What happens to a value whose row type has changed.",
    )
    .context(Superuser)
    .only(&["error"]),
    integer("debug_discard_caches", "0", 0..=0, "How often catalog caches are dropped for testing.")
        .context(Superuser)
        .no_effect(),
    choice(
        "force_parallel_mode",
        "off",
        &["off", "on", "regress"],
        "Whether plans are parallel even without a gain.",
    ),
    boolean("ignore_checksum_failure", "off", "Whether data with a wrong checksum is read.")
        .context(Superuser)
        .only(&["off"]),
    boolean("ignore_system_indexes", "off", "Whether catalogs are read without their indexes.")
        .context(Backend)
        .no_effect(),
    boolean("jit_debugging_support", "off", "Whether a debugger is told of compiled code.")
        .context(SuperuserBackend)
        .no_effect(),
    boolean("jit_dump_bitcode", "off", "Whether compiled code is saved to files.")
        .context(Superuser)
        .no_effect(),
    boolean("jit_expressions", "on", "Whether expressions are compiled.").no_effect(),
    boolean("jit_profiling_support", "off", "Whether a profiler is told of compiled code.")
        .context(SuperuserBackend)
        .no_effect(),
    boolean("jit_tuple_deforming", "on", "Whether the decoding of rows is compiled.").no_effect(),
    integer("post_auth_delay", "0", 0..=2_147, "How long a new session waits for a debugger.")
        .unit(Unit::SECONDS)
        .context(Backend)
        .no_effect(),
    boolean("trace_notify", "off", "Whether notifications are traced in the log.").no_effect(),
    boolean("trace_sort", "off", "Whether sorts are traced in the log.").no_effect(),
    string("wal_consistency_checking", "", "The log records that are verified at replay.")
        .context(Superuser)
        .no_effect(),
    boolean("zero_damaged_pages", "off", "Whether damaged pages are read as empty.")
        .context(Superuser)
        .only(&["off"]),
];

const PROCESS_TITLE: &[Setting] =
    &[boolean("update_process_title", "on", "Whether the process title names the statement.")
        .context(Superuser)
        .no_effect()];

const WHAT_TO_LOG: &[Setting] = &[
    string("application_name", "", "A label for the session in the lists of sessions.")
        .check(checks::application_name)
        .reported(),
    boolean("debug_pretty_print", "on", "Whether logged trees are indented.").no_effect(),
    boolean("debug_print_parse", "off", "Whether syntax trees are logged.").no_effect(),
    boolean("debug_print_plan", "off", "Whether plans are logged."),
    boolean("debug_print_rewritten", "off", "Whether rewritten queries are logged.").no_effect(),
    boolean("log_connections", "off", "Whether the start of a session is logged.").context(SuperuserBackend),
    boolean("log_disconnections", "off", "Whether the end of a session is logged.").context(SuperuserBackend),
    boolean("log_duration", "off", "Whether the time of every statement is logged.").context(Superuser),
    choice(
        "log_error_verbosity",
        "default",
        &["terse", "default", "verbose"],
        "How many fields of an error are logged.",
    )
    .context(Superuser),
    boolean("log_lock_waits", "off", "Whether long waits for locks are logged.").context(Superuser),
    integer("log_parameter_max_length", "0", -1..=1_073_741_823, "How much of a parameter is logged.")
        .unit(Unit::BYTES)
        .context(Superuser),
    integer(
        "log_parameter_max_length_on_error",
        "0",
        -1..=1_073_741_823,
        "How much of a parameter is logged with an error.",
    )
    .unit(Unit::BYTES),
    boolean("log_replication_commands", "off", "Whether commands of replication clients are logged.")
        .context(Superuser),
    choice(
        "log_statement",
        "none",
        &["none", "ddl", "mod", "all"],
        "Which statements are logged. With mod or all, every statement also goes to the audit log.",
    )
    .context(Superuser),
    integer("log_temp_files", "-1", -1..=MAX, "The size from which temporary files are logged.")
        .unit(Unit::KILOBYTES)
        .context(Superuser),
];

const WHEN_TO_LOG: &[Setting] = &[
    integer("log_min_duration_sample", "-1", -1..=MAX, "The time from which some statements are logged.")
        .unit(Unit::MILLISECONDS)
        .context(Superuser),
    integer("log_min_duration_statement", "-1", -1..=MAX, "The time from which every statement is logged.")
        .unit(Unit::MILLISECONDS),
    choice(
        "log_min_error_statement",
        "error",
        LOG_LEVELS,
        "The lowest severity that is logged with its statement.",
    )
    .context(Superuser)
    .aliases(&[("debug", "debug2")]),
    choice("log_min_messages", "warning", LOG_LEVELS, "The lowest severity that is logged.")
        .context(Superuser)
        .aliases(&[("debug", "debug2")]),
    real("log_statement_sample_rate", "1", 0.0..=1.0, "The share of slow statements that is logged.")
        .context(Superuser),
    real("log_transaction_sample_rate", "0", 0.0..=1.0, "The share of transactions that is logged.")
        .context(Superuser),
];

const CUMULATIVE_QUERY_AND_INDEX_STATISTICS: &[Setting] = &[
    choice(
        "stats_fetch_consistency",
        "cache",
        &["none", "cache", "snapshot"],
        "How long a transaction keeps counters that it has read.",
    )
    .no_effect(),
    boolean("track_activities", "on", "Whether the session's statement is shown to others.")
        .context(Superuser)
        .only(&["on"]),
    boolean("track_counts", "on", "Whether accesses to tables are counted.").context(Superuser).no_effect(),
    choice("track_functions", "none", &["none", "pl", "all"], "Which routines have their calls counted.")
        .context(Superuser)
        .no_effect(),
    boolean("track_io_timing", "off", "Whether reads and writes of data are timed.")
        .context(Superuser)
        .no_effect(),
    boolean("track_wal_io_timing", "off", "Whether writes of the log are timed.")
        .context(Superuser)
        .no_effect(),
];

const MONITORING: &[Setting] = &[
    choice(
        "compute_query_id",
        "auto",
        &["auto", "regress", "on", "off"],
        "Whether pg_stat_statements counts statements.",
    )
    .context(Superuser),
    boolean("log_executor_stats", "off", "Whether the executor's use of resources is logged.")
        .context(Superuser)
        .no_effect(),
    boolean("log_parser_stats", "off", "Whether the parser's use of resources is logged.")
        .context(Superuser)
        .no_effect(),
    boolean("log_planner_stats", "off", "Whether the planner's use of resources is logged.")
        .context(Superuser)
        .no_effect(),
    boolean("log_statement_stats", "off", "Whether a statement's use of resources is logged.")
        .context(Superuser),
];
