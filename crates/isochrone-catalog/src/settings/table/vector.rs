//! The settings of the extension `vector`. A search always goes on until it has enough rows, and sorts them.
//! So the settings that turn this on in pgvector, and those that limit it, have no effect.

use crate::settings::definition::{Category, MAX, Setting, choice, integer, real};

pub(super) const CATEGORIES: &[Category] = &[("Customized Options", VECTOR)];

const ITERATIVE: &str = "Whether a search goes on when a filter leaves too few rows.";

const VECTOR: &[Setting] = &[
    integer("hnsw.ef_search", "40", 1..=1_000, "How many lists of an hnsw index a search reads first."),
    choice("hnsw.iterative_scan", "off", &["off", "relaxed_order", "strict_order"], ITERATIVE).no_effect(),
    integer("hnsw.max_scan_tuples", "20000", 1..=MAX, "How many rows a search may visit.").no_effect(),
    real("hnsw.scan_mem_multiplier", "1", 1.0..=1_000.0, "How many times work_mem a search may use.")
        .no_effect(),
    choice("ivfflat.iterative_scan", "off", &["off", "relaxed_order"], ITERATIVE).no_effect(),
    integer("ivfflat.max_probes", "32768", 1..=32_768, "How many lists a search may read.").no_effect(),
    integer("ivfflat.probes", "1", 1..=32_768, "How many lists of an ivfflat index a search reads first."),
];
