//! Storage parameters of tables and indexes. They tune nothing here; they are kept so that dumps and schema tools find them.
//!
//! Failure: 22023 for a name or a kind of value that PostgreSQL would refuse in a dump. Of the ranges of numbers only that of
//! `fillfactor` is checked. Those of the TOAST table are dropped.

use isochrone_catalog::collations::is_linguistic;
use isochrone_catalog::descriptor::{KeyOptions, TableDescriptor};
use isochrone_catalog::settings::parse_bool;
use isochrone_types::Error;

/// An access method, its parameters that are numbers, and its switches.
const KNOWN: [(&str, &str, &str); 4] = [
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
];

/// A change of parameters: names and values; `None` resets.
#[derive(Clone, PartialEq, Debug)]
pub struct Parameters(Vec<(String, Option<String>)>);

impl Parameters {
    /// From the items of WITH or SET: `name [= value]`.
    pub fn set(items: &[impl ToString]) -> Result<Parameters, Error> {
        Parameters::read(items, true)
    }

    /// The same; `set` is false for those of RESET.
    pub fn read(items: &[impl ToString], set: bool) -> Result<Parameters, Error> {
        let item = |text: String| {
            let words: String = isochrone_syntax::parse::tokenize(&text)?
                .iter()
                .filter(|t| !matches!(t.token, sqlparser::tokenizer::Token::Whitespace(_)))
                .map(|t| t.to_string().trim_matches(['\'', '"']).to_lowercase())
                .collect();
            match words.split_once('=') {
                Some(_) if !set => Err(Error::syntax("RESET must not include values for parameters")),
                Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
                None => Ok((words, set.then(|| "true".to_owned()))),
            }
        };
        items.iter().map(|text| item(text.to_string())).collect::<Result<_, _>>().map(Parameters)
    }

    /// Changes those of a relation with this access method.
    pub(crate) fn apply(&self, method: &str, kept: &mut Vec<(String, String)>) -> Result<(), Error> {
        let (_, numbers, switches) = KNOWN.into_iter().find(|known| known.0 == method).unwrap_or_default();
        for (name, value) in &self.0 {
            kept.retain(|(other, _)| other != name);
            let Some(value) = value else { continue };
            let bare = name.strip_prefix("toast.").unwrap_or(name);
            let among = |names: &str| names.split_whitespace().any(|known| known == bare);
            let valid = match bare {
                "oids" if parse_bool(value) == Some(false) => continue,
                "fillfactor" if among(numbers) => {
                    value.parse().is_ok_and(|n: f64| (10.0..=100.0).contains(&n))
                }
                _ if among(numbers) => {
                    value.parse().is_ok_and(|n: f64| (-1.0..=i32::MAX.into()).contains(&n))
                }
                _ if among(switches) => {
                    parse_bool(value).is_some() || (bare, &**value) == ("vacuum_index_cleanup", "auto")
                }
                _ => return Err(Error::invalid_parameter(format!("unrecognized parameter \"{name}\""))),
            };
            if !valid || value.len() > isochrone_syntax::IDENTIFIER_BYTES_MAX {
                return Err(Error::invalid_parameter(format!(
                    "invalid value for option \"{name}\": {value}"
                )));
            }
            kept.extend((bare == name).then(|| (name.clone(), value.clone())));
        }
        Ok(())
    }
}

/// Before an upgrade is finished: drops what changes no answer, and what the older release accepted and cannot read.
pub(crate) fn forget(table: &mut TableDescriptor) {
    let plain = |collation: &mut Option<String>| _ = collation.take_if(|name| !is_linguistic(name));
    table.parameters.clear();
    table.columns.iter_mut().for_each(|c| plain(&mut c.collation));
    for index in table.named_indexes_mut() {
        index.parameters.clear();
        index.keys.values_mut().for_each(|key| plain(&mut key.collation));
        index.keys.retain(|_, key| *key != KeyOptions::default());
    }
}
