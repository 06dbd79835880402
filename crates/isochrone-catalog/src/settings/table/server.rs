//! PostgreSQL's settings that a session can only read. Those that describe machinery which Isochrone lacks
//! are left out, unless clients depend on them.

use crate::dialect::Dialect;
use crate::settings::definition::Context::{Internal, Postmaster, Sighup};
use crate::settings::definition::{Category, Setting, boolean, choice, integer, real, string};
use crate::settings::units::Unit;

/// What `server_version` says. Clients parse the number in front.
pub const SERVER_VERSION: &str = Dialect::Postgres15.server_version();
/// What `server_version_num` says.
pub const SERVER_VERSION_NUM: &str = Dialect::Postgres15.server_version_num();

pub(super) const CATEGORIES: &[Category] = &[
    ("Autovacuum", AUTOVACUUM),
    ("Client Connection Defaults / Shared Library Preloading", SHARED_LIBRARY_PRELOADING),
    ("Connections and Authentication / Authentication", AUTHENTICATION),
    ("Connections and Authentication / Connection Settings", CONNECTION_SETTINGS),
    ("Connections and Authentication / SSL", SSL),
    ("Developer Options", DEVELOPER_OPTIONS),
    ("Error Handling", ERROR_HANDLING),
    ("Preset Options", PRESET_OPTIONS),
    ("Replication / Primary Server", PRIMARY_SERVER),
    ("Replication / Sending Servers", SENDING_SERVERS),
    ("Replication / Standby Servers", STANDBY_SERVERS),
    ("Reporting and Logging / What to Log", WHAT_TO_LOG),
    ("Reporting and Logging / Where to Log", WHERE_TO_LOG),
    ("Resource Usage / Memory", MEMORY),
    ("Statistics / Cumulative Query and Index Statistics", CUMULATIVE_QUERY_AND_INDEX_STATISTICS),
    ("Write-Ahead Log / Archiving", ARCHIVING),
    ("Write-Ahead Log / Settings", WRITE_AHEAD_LOG),
];

/// Job queues and monitors compute with these.
const AUTOVACUUM: &[Setting] = &[
    boolean("autovacuum", "on", "Whether old row versions are removed without VACUUM.").context(Sighup),
    integer("autovacuum_naptime", "1min", 1..=2_147_483, "A nominal time between two vacuums.")
        .unit(Unit::SECONDS)
        .context(Sighup)
        .no_effect(),
    real(
        "autovacuum_vacuum_scale_factor",
        "0.2",
        0.0..=100.0,
        "A nominal share of dead rows before a vacuum.",
    )
    .context(Sighup)
    .no_effect(),
    integer(
        "autovacuum_vacuum_threshold",
        "50",
        0..=2_147_483_647,
        "A nominal number of dead rows before a vacuum.",
    )
    .context(Sighup)
    .no_effect(),
];

const SHARED_LIBRARY_PRELOADING: &[Setting] =
    &[string("shared_preload_libraries", "", "Libraries that the node loads at its start.")
        .context(Postmaster)];

const AUTHENTICATION: &[Setting] =
    &[boolean("db_user_namespace", "off", "Whether each database has its own users.").context(Sighup)];

const CONNECTION_SETTINGS: &[Setting] = &[
    boolean("bonjour", "off", "Whether the node announces itself by Bonjour.").context(Postmaster),
    integer("max_connections", "100", 1..=262_143, "A nominal number of sessions, for clients that ask.")
        .context(Postmaster)
        .no_effect(),
];

const SSL: &[Setting] = &[boolean("ssl", "off", "Whether this session uses TLS.").context(Sighup)];

const DEVELOPER_OPTIONS: &[Setting] =
    &[boolean("ignore_invalid_pages", "off", "Whether recovery passes over damage.").context(Postmaster)];

const ERROR_HANDLING: &[Setting] =
    &[boolean("data_sync_retry", "off", "Whether the node goes on after a failed sync.").context(Postmaster)];

const PRESET_OPTIONS: &[Setting] = &[
    integer("block_size", "8192", 8_192..=8_192, "The bytes of a page, where sizes are counted in pages.")
        .context(Internal),
    boolean("data_checksums", "on", "Whether stored data has checksums.").context(Internal),
    integer("data_directory_mode", "0700", 0..=511, "The permissions of the data directory.")
        .context(Internal),
    boolean("in_hot_standby", "off", "Whether the node is a read-only standby.").context(Internal).reported(),
    boolean("integer_datetimes", "on", "Whether times are stored as integers.").context(Internal).reported(),
    string("lc_collate", "C", "The locale by which text is sorted.").context(Internal),
    string("lc_ctype", "C", "The locale by which characters are classified.").context(Internal),
    integer("max_function_args", "100", 100..=100, "The most arguments of a call.").context(Internal),
    integer("max_identifier_length", "63", 63..=63, "The most bytes of a name.").context(Internal),
    integer("max_index_keys", "32", 32..=32, "The most columns of an index.").context(Internal),
    string("server_encoding", "UTF8", "The encoding of stored text.").context(Internal).reported(),
    string("server_version", SERVER_VERSION, "The versions of PostgreSQL's dialect and of Isochrone.")
        .context(Internal)
        .reported(),
    integer(
        "server_version_num",
        SERVER_VERSION_NUM,
        150_000..=150_000,
        "The version of PostgreSQL's dialect, as a number.",
    )
    .context(Internal),
];

const PRIMARY_SERVER: &[Setting] =
    &[string("synchronous_standby_names", "", "The replication clients that commits wait for.")
        .context(Sighup)];

const SENDING_SERVERS: &[Setting] = &[
    integer("max_replication_slots", "1000", 0..=262_143, "The most replication slots.").context(Postmaster),
    boolean("track_commit_timestamp", "off", "Whether commit times can be looked up by transaction id.")
        .context(Postmaster),
];

const STANDBY_SERVERS: &[Setting] =
    &[boolean("hot_standby_feedback", "off", "Whether the node reports its snapshots to a primary.")
        .context(Sighup)];

const WHAT_TO_LOG: &[Setting] = &[
    boolean("log_hostname", "off", "Whether the addresses of clients are resolved for the log.")
        .context(Sighup),
    string("log_timezone", "UTC", "The zone of times in the node's messages.").context(Sighup),
];

const WHERE_TO_LOG: &[Setting] =
    &[boolean("logging_collector", "off", "Whether the node writes its messages to rotated files.")
        .context(Postmaster)];

const MEMORY: &[Setting] = &[
    integer(
        "max_prepared_transactions",
        "0",
        0..=262_143,
        "How many transactions may await COMMIT PREPARED.",
    )
    .context(Postmaster),
    integer(
        "shared_buffers",
        "128MB",
        16..=1_073_741_823,
        "A nominal size of the cache, for clients that ask.",
    )
    .unit(Unit::PAGES)
    .context(Postmaster)
    .no_effect(),
];

const CUMULATIVE_QUERY_AND_INDEX_STATISTICS: &[Setting] = &[integer(
    "track_activity_query_size",
    "1kB",
    100..=1_048_576,
    "How much of a statement the lists of sessions show.",
)
.unit(Unit::BYTES)
.context(Postmaster)];

const ARCHIVING: &[Setting] = &[choice(
    "archive_mode",
    "off",
    &["always", "on", "off"],
    "Whether log files are handed to an archiver.",
)
.context(Postmaster)];

const WRITE_AHEAD_LOG: &[Setting] = &[
    boolean("fsync", "on", "Whether commits are synced to disk.").context(Sighup),
    choice(
        "wal_level",
        "logical",
        &["minimal", "replica", "logical"],
        "Which kinds of replication the log allows.",
    )
    .context(Postmaster),
];
