//! The queries that a thread has parsed last. A statement calls `to_tsquery($1)` for each row that it checks
//! or ranks, and parsing costs several times as much as those.

use std::cell::RefCell;

use super::configuration::Configuration;
use super::{Operator, query_parser};
use crate::{Datum, Result, Settings};

/// With more queries, the oldest goes.
const QUERIES_MAX: usize = 8;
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
    static RECENT: RefCell<Vec<Parsed>> = const { RefCell::new(Vec::new()) };
}

pub(crate) fn parse(
    text: &str,
    syntax: Syntax,
    configuration: &Configuration,
    settings: &Settings,
) -> Result<Datum> {
    let is_same =
        |p: &&Parsed| p.syntax == syntax && p.configuration.is_same(configuration) && p.text == text;
    if let Some(query) = RECENT.with_borrow(|recent| Some(recent.iter().find(is_same)?.query.clone())) {
        return Ok(query);
    }
    let query = match syntax {
        Syntax::Operators => query_parser::parse(text, Some(configuration), settings),
        Syntax::Words(operator) => query_parser::of_words(text, configuration, operator, settings),
        Syntax::WebSearch => query_parser::web_search(text, configuration, settings),
    }?;
    if text.len() + query.memory_bytes() <= QUERY_BYTES_MAX {
        let parsed =
            Parsed { text: text.into(), syntax, configuration: configuration.clone(), query: query.clone() };
        RECENT.with_borrow_mut(|recent| {
            recent.truncate(QUERIES_MAX - 1);
            recent.insert(0, parsed);
        });
    }
    Ok(query)
}
