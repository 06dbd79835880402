//! Storage parameters of tables and indexes. They tune nothing here; they are kept so that dumps and schema tools find them.
//!
//! Failure: 22023 for a name or a kind of value that PostgreSQL would refuse in a dump. Of the ranges of numbers only those in
//! `RANGES` are checked. Those of the TOAST table are dropped.

use isochrone_catalog::settings::parse_bool;
use isochrone_syntax::ast::{Parameter, ParameterChange};
use isochrone_types::Error;
use isochrone_types::strings::unicode;

/// Parameters with their smallest and largest values.
const RANGES: &[(&str, f64, f64)] = &[
    ("fillfactor", 10.0, 100.0),
    ("pages_per_range", 1.0, 131_072.0),
    ("siglen", 1.0, 2024.0),
    ("numranges", 1.0, 252.0),
    ("m", 2.0, 100.0),
    ("ef_construction", 4.0, 1_000.0),
    ("lists", 1.0, 32_768.0),
    ("false_positive_rate", 0.0001, 0.25),
    ("values_per_range", 8.0, 256.0),
];

/// An access method, a kind of operator class or `column`, its parameters that are numbers, and its switches.
const KNOWN: &[(&str, &str, &str)] = &[
    ("column", "n_distinct n_distinct_inherited", ""),
    (
        "heap",
        "fillfactor toast_tuple_target parallel_workers log_autovacuum_min_duration autovacuum_vacuum_threshold \
         autovacuum_vacuum_scale_factor autovacuum_vacuum_insert_threshold autovacuum_vacuum_insert_scale_factor \
         autovacuum_analyze_threshold autovacuum_analyze_scale_factor autovacuum_vacuum_cost_delay \
         autovacuum_vacuum_cost_limit autovacuum_freeze_min_age autovacuum_freeze_max_age autovacuum_freeze_table_age \
         autovacuum_multixact_freeze_min_age autovacuum_multixact_freeze_max_age autovacuum_multixact_freeze_table_age",
        "autovacuum_enabled vacuum_index_cleanup vacuum_truncate user_catalog_table",
    ),
    ("btree", "fillfactor vacuum_cleanup_index_scale_factor", "deduplicate_items"),
    ("hash", "fillfactor", ""),
    ("gin", "gin_pending_list_limit", "fastupdate"),
    ("gist", "fillfactor", "buffering"),
    ("spgist", "fillfactor", ""),
    ("brin", "pages_per_range", "autosummarize"),
    ("hnsw", "m ef_construction", ""),
    ("ivfflat", "lists", ""),
    ("signature", "siglen", ""),
    ("ranges", "numranges", ""),
    ("bloom", "n_distinct_per_range false_positive_rate", ""),
    ("minmax_multi", "values_per_range", ""),
];

/// Names and values, in the order in which they were set.
type Parameters = Vec<(String, String)>;

/// Each name with its namespace, and its value unless it is reset.
pub(crate) fn read(written: &[Parameter], reset: bool) -> Result<Vec<(String, Option<String>)>, Error> {
    let item = |Parameter { namespace, name, value }: &Parameter| {
        let name = namespace.as_ref().map_or_else(|| name.clone(), |namespace| format!("{namespace}.{name}"));
        match value {
            Some(_) if reset => Err(Error::syntax("RESET must not include values for parameters")),
            _ => Ok((name, (!reset).then(|| unicode::lowercase(value.as_deref().unwrap_or("true"))))),
        }
    };
    written.iter().map(item).collect()
}

/// Those of a new relation with this access method.
pub(crate) fn new(method: &str, written: &[Parameter]) -> Result<Parameters, Error> {
    let mut kept = Vec::new();
    change(method, &ParameterChange { reset: false, parameters: written.to_vec() }, &mut kept).map(|()| kept)
}

/// SET or RESET.
pub(crate) fn change(method: &str, change: &ParameterChange, kept: &mut Parameters) -> Result<(), Error> {
    let (_, numbers, switches) = KNOWN.iter().copied().find(|known| known.0 == method).unwrap_or_default();
    for (name, value) in &read(&change.parameters, change.reset)? {
        kept.retain(|(other, _)| other != name);
        let Some(value) = value else { continue };
        let bare = name.strip_prefix("toast.").unwrap_or(name);
        let among = |names: &str| names.split_whitespace().any(|known| known == bare);
        let valid = match bare {
            "oids" if parse_bool(value) == Some(false) => continue,
            _ if let Some(&(_, low, high)) =
                RANGES.iter().find(|range| range.0 == bare && among(numbers)) =>
            {
                value.parse().is_ok_and(|n: f64| (low..=high).contains(&n))
            }
            _ if among(numbers) => value.parse().is_ok_and(|n: f64| (-1.0..=i32::MAX.into()).contains(&n)),
            _ if among(switches) => {
                parse_bool(value).is_some()
                    || value == "auto" && matches!(bare, "vacuum_index_cleanup" | "buffering")
            }
            _ => return Err(Error::invalid_parameter(format!("unrecognized parameter \"{name}\""))),
        };
        if !valid || value.len() > isochrone_syntax::IDENTIFIER_BYTES_MAX {
            return Err(Error::invalid_parameter(format!("invalid value for option \"{name}\": {value}")));
        }
        kept.extend((bare == name).then(|| (name.clone(), value.clone())));
    }
    Ok(())
}

/// The options of a plain view as they are stored.
pub(crate) fn of_view(written: &[Parameter]) -> Result<Parameters, Error> {
    let mut kept = Parameters::new();
    for (name, value) in read(written, false)? {
        let value = match name.as_str() {
            _ if kept.iter().any(|(n, _)| *n == name) => {
                return Err(Error::invalid_parameter(format!(
                    "parameter \"{name}\" specified more than once"
                )));
            }
            "check_option" => value.filter(|v| v == "local" || v == "cascaded"),
            "security_barrier" | "security_invoker" => {
                value.as_deref().and_then(parse_bool).map(|on| on.to_string())
            }
            _ => return Err(Error::invalid_parameter(format!("unrecognized parameter \"{name}\""))),
        };
        let value =
            value.ok_or_else(|| Error::invalid_parameter(format!("invalid value for option \"{name}\"")))?;
        kept.push((name, value));
    }
    Ok(kept)
}
