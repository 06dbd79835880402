//! The names and defaults of the parameters of built-in functions, for calls in named notation.

use isochrone_types::{Datum, Error, Type};

use super::overloads::{Argument, no_match};
use crate::expr::Expr;

/// The parameters in their order. The text of a default follows `=`.
fn listed(function: &str) -> &'static str {
    let of_json = function.strip_prefix("json_").or(function.strip_prefix("jsonb_"));
    match (function, of_json.unwrap_or_default()) {
        (_, "array_element" | "array_element_text") => "from_json element_index",
        (_, "array_elements" | "array_elements_text" | "each" | "each_text") => "from_json",
        (_, "extract_path" | "extract_path_text") => "from_json path_elems",
        (_, "object_field" | "object_field_text") => "from_json field_name",
        ("json_populate_record" | "json_populate_recordset", _) => "base from_json",
        ("jsonb_insert", _) => "jsonb_in path replacement insert_after=false",
        ("jsonb_set", _) => "jsonb_in path replacement create_if_missing=true",
        ("jsonb_set_lax", _) => {
            "jsonb_in path replacement create_if_missing=true null_value_treatment=use_json_null"
        }
        (_, rest) if rest.starts_with("path_") && !rest.ends_with("_opr") => {
            "target path vars={} silent=false"
        }
        (_, "strip_nulls") => "target strip_in_arrays",
        ("aclexplode", _) => "acl",
        ("array_sort", _) => "array descending nulls_first",
        ("make_date", _) => "year month day",
        ("make_interval", _) => "years=0 months=0 weeks=0 days=0 hours=0 mins=0 secs=0",
        ("make_time", _) => "hour min sec",
        ("make_timestamp" | "make_timestamptz", _) => "year month mday hour min sec timezone",
        ("normalize" | "is_normalized", _) => " =NFC",
        ("parse_ident", _) => "str strict=true",
        ("pg_create_logical_replication_slot", _) => "slot_name plugin temporary=false twophase=false",
        ("pg_get_publication_tables", _) => "pubname",
        ("pg_options_to_table", _) => "options_array",
        ("pg_partition_ancestors", _) => "partitionid",
        ("pg_partition_tree", _) => "rootrelid",
        ("pg_replication_slot_advance", _) => "slot_name upto_lsn",
        ("pg_sequence_parameters", _) => "sequence_oid",
        ("pg_terminate_backend", _) => "pid timeout=0",
        ("random", _) => "min max",
        ("random_normal", _) => "mean=0 stddev=1",
        ("regexp_count", _) => "string pattern start flags",
        ("regexp_instr", _) => "string pattern start N endoption flags subexpr",
        ("regexp_replace", _) => "string pattern replacement flags",
        ("regexp_substr", _) => "string pattern start N flags subexpr",
        _ if function.starts_with("regexp_") => "string pattern flags",
        ("uuidv7", _) => "shift",
        ("ts_stat", _) => "query weights",
        _ if function.starts_with("pg_logical_slot_") => "slot_name upto_lsn upto_nchanges",
        _ => "",
    }
}

/// Whether earlier releases knew no names for the function's parameters.
pub(super) fn has_recent_names(function: &str) -> bool {
    function.starts_with("regexp_") || function.ends_with("_strip_nulls")
}

/// The default of the parameter at this position.
pub(super) fn default(function: &str, at: usize) -> Option<&'static str> {
    Some(listed(function).split(' ').nth(at)?.split_once('=')?.1)
}

/// The position of each argument's parameter; `None` if a name is unknown or its parameter has a value already.
pub(super) fn positions(function: &str, arguments: &[Argument]) -> Option<Vec<usize>> {
    let unnamed = arguments.iter().take_while(|a| a.name.is_none()).count();
    let has_start = arguments.len() > 4 || arguments.iter().any(|a| a.name.as_deref() == Some("start"));
    let listed = match function {
        "regexp_replace" if has_start => "string pattern replacement start N flags",
        _ => listed(function),
    };
    let position = |(n, argument): (usize, &Argument)| {
        let Some(name) = argument.name.as_deref() else { return Some(n) };
        listed.split(' ').position(|p| p.split('=').next() == Some(name)).filter(|at| *at >= unnamed)
    };
    arguments.iter().enumerate().map(position).collect()
}

/// The values of the arguments in the order of the parameters, with defaults in the gaps.
pub(super) fn by_position(function: &str, arguments: Vec<Argument>) -> Result<Vec<Expr>, Error> {
    // Other functions have an overload for each number of arguments.
    let is_interval = function == "make_interval";
    if !is_interval && arguments.iter().all(|a| a.name.is_none()) {
        return Ok(arguments.into_iter().map(|a| a.value).collect());
    }
    let missing = no_match(function, &arguments);
    let Some(positions) = positions(function, &arguments) else { return Err(missing) };
    let least = if is_interval { listed(function).split(' ').count() } else { 0 };
    let count = positions.iter().map(|at| at + 1).fold(least, usize::max);
    let literal = |text| Expr::constant(Datum::text(text), Type::Unknown);
    let mut values = Vec::from_iter((0..count).map(|at| default(function, at).map(literal)));
    for (argument, at) in arguments.into_iter().zip(positions) {
        values[at] = Some(argument.value);
    }
    values.into_iter().collect::<Option<_>>().ok_or(missing)
}
