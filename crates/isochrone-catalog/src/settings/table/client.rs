//! PostgreSQL's settings for connections, statements and text forms.

use crate::settings::checks;
use crate::settings::definition::Context::{Internal, Superuser};
use crate::settings::definition::{Category, MAX, Setting, boolean, choice, integer, real, string};
use crate::settings::units::Unit;

/// The setting that seeds `random()`. It keeps no value.
pub const SEED: &str = "seed";

const ISOLATION_LEVELS: &[&str] = &["serializable", "repeatable read", "read committed", "read uncommitted"];

pub(super) const CATEGORIES: &[Category] = &[
    ("Client Connection Defaults / Locale and Formatting", LOCALE_AND_FORMATTING),
    ("Client Connection Defaults / Other Defaults", OTHER_DEFAULTS),
    ("Client Connection Defaults / Shared Library Preloading", SHARED_LIBRARY_PRELOADING),
    ("Client Connection Defaults / Statement Behavior", STATEMENT_BEHAVIOR),
    ("Connections and Authentication / Authentication", AUTHENTICATION),
    ("Connections and Authentication / Connection Settings", CONNECTION_SETTINGS),
    ("Customized Options", CUSTOMIZED_OPTIONS),
    ("Error Handling", ERROR_HANDLING),
    ("Ungrouped", UNGROUPED),
    ("Version and Platform Compatibility / Other Platforms and Clients", OTHER_PLATFORMS_AND_CLIENTS),
    ("Version and Platform Compatibility / Previous PostgreSQL Versions", PREVIOUS_POSTGRESQL_VERSIONS),
];

const LOCALE_AND_FORMATTING: &[Setting] = &[
    string("client_encoding", "UTF8", "The encoding of text to and from the client.")
        .check(checks::encoding)
        .reported(),
    string("DateStyle", "ISO, MDY", "How dates are printed, and the order of day and month.")
        .check(checks::date_style)
        .reported(),
    string(
        "default_text_search_config",
        "pg_catalog.english",
        "The configuration of text searches that name none.",
    )
    .check(checks::text_search_config),
    integer("extra_float_digits", "1", -15..=3, "How precisely floating-point values are printed."),
    choice(
        "IntervalStyle",
        "postgres",
        &["postgres", "postgres_verbose", "sql_standard", "iso_8601"],
        "How intervals are printed.",
    )
    .reported(),
    string("lc_messages", "C", "The language of messages. They are always in English.").no_effect(),
    string(
        "lc_monetary",
        "C",
        "The locale of currency symbols. The pattern L needs C, and money C or en_US.",
    ),
    string("lc_numeric", "C", "The locale of separators in numbers. The patterns D and G need C or en_US."),
    string("lc_time", "C", "The locale of day and month names. The pattern TM needs C or en_US."),
    string("TimeZone", "UTC", "The zone in which times are read and printed.")
        .check(checks::time_zone)
        .reported(),
    string("timezone_abbreviations", "Default", "The set of zone abbreviations that input may use.")
        .check(checks::abbreviations)
        .only(&["Default"]),
];

const OTHER_DEFAULTS: &[Setting] = &[
    string("dynamic_library_path", "$libdir", "Where shared libraries are looked for.")
        .context(Superuser)
        .no_effect(),
    integer("gin_fuzzy_search_limit", "0", 0..=MAX, "Roughly how many rows a GIN scan is cut to.")
        .only(&["0"]),
];

const SHARED_LIBRARY_PRELOADING: &[Setting] = &[
    string("local_preload_libraries", "", "Plugins that a session loads at its start.").only(&[""]),
    string("session_preload_libraries", "", "Libraries that a session loads at its start.")
        .context(Superuser)
        .only(&[""]),
];

const STATEMENT_BEHAVIOR: &[Setting] = &[
    string("createrole_self_grant", "", "The options with which a role is granted to its creator.")
        .check(checks::self_grant),
    choice("bytea_output", "hex", &["escape", "hex"], "The text form of bytea values."),
    boolean("check_function_bodies", "on", "Whether a routine's body is checked when it is created."),
    choice(
        "client_min_messages",
        "notice",
        &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"],
        "The lowest severity that the client receives.",
    )
    .aliases(&[("debug", "debug2"), ("info", "info"), ("fatal", "fatal"), ("panic", "panic")]),
    string("default_table_access_method", "heap", "The access method of new tables.")
        .check(checks::access_method)
        .no_effect(),
    string("default_tablespace", "", "The tablespace of new relations.")
        .check(checks::tablespace)
        .no_effect(),
    choice("default_toast_compression", "pglz", &["pglz", "lz4"], "How large values are compressed.")
        .no_effect(),
    boolean("default_transaction_deferrable", "off", "Whether transactions begin as DEFERRABLE."),
    choice(
        "default_transaction_isolation",
        "serializable",
        ISOLATION_LEVELS,
        "The isolation level that transactions begin with.",
    ),
    boolean("default_transaction_read_only", "off", "Whether transactions begin as READ ONLY.").reported(),
    integer("gin_pending_list_limit", "4MB", 64..=MAX, "How much a GIN index may leave unmerged.")
        .unit(Unit::KILOBYTES)
        .no_effect(),
    integer(
        "idle_in_transaction_session_timeout",
        "0",
        0..=MAX,
        "How long a session may idle inside a transaction.",
    )
    .unit(Unit::MILLISECONDS),
    integer("idle_session_timeout", "0", 0..=MAX, "How long a session may idle outside a transaction.")
        .unit(Unit::MILLISECONDS),
    integer("lock_timeout", "0", 0..=MAX, "How long a statement may wait for one lock.")
        .unit(Unit::MILLISECONDS),
    integer(
        "transaction_timeout",
        "0",
        0..=MAX,
        "How long a transaction may last before its session is ended.",
    )
    .unit(Unit::MILLISECONDS),
    // pg_dump sets this to a value that is refused if pg_settings lists it.
    string("restrict_nonsystem_relation_kind", "", "The kinds of relations that queries may not use.")
        .check(checks::relation_kinds)
        .only(&["", "foreign-table"])
        .hidden(),
    boolean("row_security", "on", "Whether policies filter rows. If not, such queries fail."),
    string("search_path", "\"$user\", public", "The schemas in which unqualified names are looked up."),
    choice(
        "session_replication_role",
        "origin",
        &["origin", "replica", "local"],
        "Which triggers fire, and whether foreign keys are checked.",
    )
    .context(Superuser),
    integer("statement_timeout", "0", 0..=MAX, "How long a statement may run.").unit(Unit::MILLISECONDS),
    string("temp_tablespaces", "", "The tablespaces of temporary data.")
        .check(checks::tablespaces)
        .no_effect(),
    boolean("transaction_deferrable", "off", "Whether this transaction is DEFERRABLE."),
    choice(
        "transaction_isolation",
        "serializable",
        ISOLATION_LEVELS,
        "The isolation level of this transaction.",
    ),
    boolean("transaction_read_only", "off", "Whether this transaction is READ ONLY."),
    integer(
        "vacuum_failsafe_age",
        "1600000000",
        0..=2_100_000_000,
        "The transaction age at which a vacuum hurries.",
    )
    .no_effect(),
    integer(
        "vacuum_freeze_min_age",
        "50000000",
        0..=1_000_000_000,
        "The transaction age at which rows are frozen.",
    )
    .no_effect(),
    integer(
        "vacuum_freeze_table_age",
        "150000000",
        0..=2_000_000_000,
        "The transaction age at which whole tables are frozen.",
    )
    .no_effect(),
    integer(
        "vacuum_multixact_failsafe_age",
        "1600000000",
        0..=2_100_000_000,
        "The multixact age at which a vacuum hurries.",
    )
    .no_effect(),
    integer(
        "vacuum_multixact_freeze_min_age",
        "5000000",
        0..=1_000_000_000,
        "The multixact age at which rows are frozen.",
    )
    .no_effect(),
    integer(
        "vacuum_multixact_freeze_table_age",
        "150000000",
        0..=2_000_000_000,
        "The multixact age at which whole tables are frozen.",
    )
    .no_effect(),
    choice("xmlbinary", "base64", &["base64", "hex"], "The form of bytea values in XML.").no_effect(),
    choice("xmloption", "content", &["content", "document"], "Whether XML input must be a whole document.")
        .no_effect(),
];

const AUTHENTICATION: &[Setting] = &[choice(
    "password_encryption",
    "scram-sha-256",
    &["md5", "scram-sha-256"],
    "How passwords are hashed. The server always uses SCRAM.",
)
.no_effect()];

const CONNECTION_SETTINGS: &[Setting] = &[
    integer(
        "client_connection_check_interval",
        "0",
        0..=MAX,
        "How often a running statement looks for a lost client.",
    )
    .unit(Unit::MILLISECONDS),
    integer("tcp_keepalives_count", "5", 0..=MAX, "How many unanswered probes end a connection.")
        .bare()
        .check(checks::keepalive),
    integer("tcp_keepalives_idle", "30", 0..=MAX, "How long a connection is silent before a probe.")
        .unit(Unit::SECONDS)
        .bare()
        .check(checks::keepalive),
    integer("tcp_keepalives_interval", "5", 0..=MAX, "The time between two probes.")
        .unit(Unit::SECONDS)
        .bare()
        .check(checks::keepalive),
    integer("tcp_user_timeout", "0", 0..=MAX, "How long sent data may stay unacknowledged.")
        .unit(Unit::MILLISECONDS)
        .bare(),
];

const CUSTOMIZED_OPTIONS: &[Setting] = &[
    boolean("plpgsql.check_asserts", "on", "Whether ASSERT statements run."),
    string("plpgsql.extra_errors", "none", "The doubtful constructs that are errors.")
        .check(checks::extra_checks),
    string("plpgsql.extra_warnings", "none", "The doubtful constructs that draw a warning.")
        .check(checks::extra_checks),
    boolean("plpgsql.print_strict_params", "off", "Whether errors of INTO STRICT show parameters."),
    choice(
        "plpgsql.variable_conflict",
        "error",
        &["error", "use_variable", "use_column"],
        "What a name means that is both a variable and a column.",
    )
    .only(&["error"]),
];

const ERROR_HANDLING: &[Setting] =
    &[boolean("exit_on_error", "off", "Whether every error ends the session.").only(&["off"])];

const UNGROUPED: &[Setting] = &[
    boolean("default_with_oids", "off", "Whether new tables have oids.").only(&["off"]).hidden(),
    boolean("is_superuser", "on", "Whether the role is a superuser.").context(Internal).reported(),
    string("role", "none", "The role that the session has taken."),
    real(SEED, "unavailable", -1.0..=1.0, "The seed of random().").hidden(),
    string("session_authorization", "root", "The user of the session.").reported(),
    integer("ssl_renegotiation_limit", "0", 0..=0, "TLS is never renegotiated.").no_effect().hidden(),
];

const OTHER_PLATFORMS_AND_CLIENTS: &[Setting] =
    &[boolean("transform_null_equals", "off", "Whether = NULL means IS NULL.").only(&["off"])];

const PREVIOUS_POSTGRESQL_VERSIONS: &[Setting] = &[
    boolean("array_nulls", "on", "Whether NULL without quotes in an array literal is a null or an error."),
    choice(
        "backslash_quote",
        "safe_encoding",
        &["safe_encoding", "on", "off"],
        "Whether a backslash can escape a quote in a string.",
    )
    .no_effect(),
    boolean("escape_string_warning", "on", "Whether escapes in plain strings draw a warning.").no_effect(),
    boolean("lo_compat_privileges", "off", "Whether large objects are open to all roles.").no_effect(),
    boolean("quote_all_identifiers", "off", "Whether quote_ident and format quote every name."),
    boolean("standard_conforming_strings", "on", "Whether a backslash in a plain string stands for itself.")
        .reported()
        .only(&["on"]),
    boolean("synchronize_seqscans", "on", "Whether scans of one table share their reads.").no_effect(),
];
