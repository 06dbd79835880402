//! PostgreSQL's settings for the planner.

use crate::settings::definition::{Category, MAX, Setting, boolean, choice, integer, real};
use crate::settings::units::Unit;

pub(super) const CATEGORIES: &[Category] = &[
    ("Query Tuning / Genetic Query Optimizer", GENETIC_QUERY_OPTIMIZER),
    ("Query Tuning / Other Planner Options", OTHER_PLANNER_OPTIONS),
    ("Query Tuning / Planner Cost Constants", PLANNER_COST_CONSTANTS),
    ("Query Tuning / Planner Method Configuration", PLANNER_METHOD_CONFIGURATION),
];

const GENETIC_QUERY_OPTIMIZER: &[Setting] = &[
    boolean("geqo", "on", "Whether large joins are ordered by a genetic search.").no_effect(),
    integer("geqo_effort", "5", 1..=10, "How hard the genetic search tries.").no_effect(),
    integer("geqo_generations", "0", 0..=MAX, "The rounds of the genetic search.").no_effect(),
    integer("geqo_pool_size", "0", 0..=MAX, "The candidates of the genetic search.").no_effect(),
    real("geqo_seed", "0", 0.0..=1.0, "The random seed of the genetic search.").no_effect(),
    real("geqo_selection_bias", "2", 1.5..=2.0, "How much the genetic search favours the best.").no_effect(),
    integer("geqo_threshold", "12", 2..=MAX, "How many tables start the genetic search.").no_effect(),
];

const OTHER_PLANNER_OPTIONS: &[Setting] = &[
    choice(
        "constraint_exclusion",
        "partition",
        &["partition", "on", "off"],
        "When constraints let the planner skip a table.",
    )
    .no_effect(),
    real("cursor_tuple_fraction", "0.1", 0.0..=1.0, "The share of its rows that a cursor is planned for.")
        .no_effect(),
    integer("default_statistics_target", "100", 1..=10_000, "How detailed the statistics of a column are.")
        .no_effect(),
    integer("from_collapse_limit", "8", 1..=MAX, "The longest FROM list that subqueries are merged into.")
        .no_effect(),
    boolean("jit", "off", "Whether queries may be compiled to machine code.").no_effect(),
    integer("join_collapse_limit", "8", 1..=MAX, "The most tables of explicit joins that are reordered.")
        .no_effect(),
    choice(
        "plan_cache_mode",
        "auto",
        &["auto", "force_generic_plan", "force_custom_plan"],
        "Whether prepared statements are planned for each execution.",
    ),
    real("recursive_worktable_factor", "10", 0.001..=1_000_000.0, "The assumed growth of a recursive query.")
        .no_effect(),
];

const PLANNER_COST_CONSTANTS: &[Setting] = &[
    real("cpu_index_tuple_cost", "0.005", 0.0..=f64::MAX, "The assumed cost of one index entry.").no_effect(),
    real("cpu_operator_cost", "0.0025", 0.0..=f64::MAX, "The assumed cost of one operator call.").no_effect(),
    real("cpu_tuple_cost", "0.01", 0.0..=f64::MAX, "The assumed cost of one row.").no_effect(),
    integer("effective_cache_size", "4GB", 1..=MAX, "How much data the planner takes to be cached.")
        .unit(Unit::PAGES)
        .no_effect(),
    real("jit_above_cost", "100000", -1.0..=f64::MAX, "The cost from which a query is compiled.").no_effect(),
    real("jit_inline_above_cost", "500000", -1.0..=f64::MAX, "The cost from which compiled code is inlined.")
        .no_effect(),
    real(
        "jit_optimize_above_cost",
        "500000",
        -1.0..=f64::MAX,
        "The cost from which compiled code is optimised.",
    )
    .no_effect(),
    integer(
        "min_parallel_index_scan_size",
        "512kB",
        0..=715_827_882,
        "The smallest index that is read in parallel.",
    )
    .unit(Unit::PAGES),
    integer(
        "min_parallel_table_scan_size",
        "1MB",
        0..=715_827_882,
        "The smallest table that is read in parallel.",
    )
    .unit(Unit::PAGES),
    real("parallel_setup_cost", "1000", 0.0..=f64::MAX, "The assumed cost of starting workers.").no_effect(),
    real("parallel_tuple_cost", "0.1", 0.0..=f64::MAX, "The assumed cost of a row from a worker.")
        .no_effect(),
    real("random_page_cost", "4", 0.0..=f64::MAX, "The assumed cost of a random read.").no_effect(),
    real("seq_page_cost", "1", 0.0..=f64::MAX, "The assumed cost of a sequential read.").no_effect(),
];

const PLANNER_METHOD_CONFIGURATION: &[Setting] = &[
    boolean("enable_async_append", "on", "Whether plans may append asynchronously.").no_effect(),
    boolean("enable_bitmapscan", "on", "Whether plans may use bitmap scans."),
    boolean("enable_gathermerge", "on", "Whether plans may merge the rows of workers.").no_effect(),
    boolean("enable_hashagg", "on", "Whether plans may group by hashing."),
    boolean("enable_hashjoin", "on", "Whether plans may use hash joins."),
    boolean("enable_incremental_sort", "on", "Whether plans may sort incrementally."),
    boolean("enable_indexonlyscan", "on", "Whether plans may use index-only scans."),
    boolean("enable_indexscan", "on", "Whether plans may use index scans."),
    boolean("enable_material", "on", "Whether plans may materialize rows."),
    boolean("enable_memoize", "on", "Whether plans may cache inner results."),
    boolean("enable_mergejoin", "on", "Whether plans may use merge joins.").no_effect(),
    boolean("enable_nestloop", "on", "Whether plans may use nested loops."),
    boolean("enable_parallel_append", "on", "Whether plans may append in parallel.").no_effect(),
    boolean("enable_parallel_hash", "on", "Whether plans may hash in parallel.").no_effect(),
    boolean("enable_partition_pruning", "on", "Whether plans may skip partitions.").no_effect(),
    boolean("enable_partitionwise_aggregate", "off", "Whether plans may group by partition.").no_effect(),
    boolean("enable_partitionwise_join", "off", "Whether plans may join by partition.").no_effect(),
    boolean("enable_seqscan", "on", "Whether plans may scan whole tables."),
    boolean("enable_sort", "on", "Whether plans may sort."),
    boolean("enable_tidscan", "on", "Whether plans may fetch rows by ctid.").no_effect(),
];
