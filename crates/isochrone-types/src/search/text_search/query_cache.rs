//! The queries that a thread has parsed last. A statement calls `to_tsquery($1)` for each row that it checks.

use super::configuration::Configuration;
use super::{Operator, query_parser};
use crate::recent::Recent;
use crate::{Datum, Result, Settings};

/// A query that is larger together with its text is not kept.
const QUERY_BYTES_MAX: usize = 64 << 10;

/// How a text becomes a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// That of `to_tsquery`.
    Operators,
    /// This operator joins all words.
    Words(Operator),
    WebSearch,
}

struct Parsed {
    text: String,
    syntax: Syntax,
    configuration: Configuration,
    query: Datum,
}

thread_local! {
    static RECENT: Recent<Parsed, 8> = const { Recent::new() };
}

pub(crate) fn parse(
    text: &str,
    syntax: Syntax,
    configuration: &Configuration,
    settings: &Settings,
) -> Result<Datum> {
    let is_same = |p: &Parsed| p.syntax == syntax && p.configuration.is_same(configuration) && p.text == text;
    let parse = || {
        let query = match syntax {
            Syntax::Operators => query_parser::parse(text, Some(configuration), settings),
            Syntax::Words(operator) => query_parser::of_words(text, configuration, operator, settings),
            Syntax::WebSearch => query_parser::web_search(text, configuration, settings),
        }?;
        Ok(Parsed { text: text.into(), syntax, configuration: configuration.clone(), query })
    };
    let is_small = |p: &Parsed| text.len() + p.query.memory_bytes() <= QUERY_BYTES_MAX;
    Recent::with(&RECENT, is_same, parse, is_small, |p| Ok(p.query.clone()))
}
