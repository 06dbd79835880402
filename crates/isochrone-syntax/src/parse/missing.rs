//! PostgreSQL's grammar that the parser lacks. A statement that it refuses, and that has one of these, is 0A000.

use isochrone_types::Error;
use sqlparser::tokenizer::TokenWithSpan;

use super::clauses::is;

/// The statement's first word, words in a row anywhere in it, and the feature.
const FORMS: &[(&str, &[&str], &str)] = &[
    ("alter", &["attach|detach", "partition"], "a partitioned table"),
    ("create", &["table|.|exists", "_", "partition", "of"], "a partitioned table"),
    ("create", &[")", "partition", "by", "range|list|hash"], "a partitioned table"),
    ("alter", &["inherit", "_", ";|.|,"], "table inheritance"),
    ("create|alter", &["table|.|exists", "_", "of"], "a typed table"),
    ("_", &["alter|on", "large", "object"], "a large object"),
    ("_", &["xmlelement|xmlexists|xmlpi|xmlroot", "("], "XML"),
    ("_", &["is|not", "document"], "XML"),
    ("_", &["collation", "for", "("], "COLLATION FOR"),
    ("_", &["national", "character|char"], "NATIONAL CHARACTER"),
    ("_", &["select|(|,", "operator", "("], "OPERATOR() in front of an operand"),
];

pub(super) fn feature(tokens: &[TokenWithSpan]) -> Option<Error> {
    let has = |words: &[&str]| {
        (0..tokens.len())
            .inspect(|_| crate::compile::step())
            .any(|at| words.iter().zip(at..).all(|(word, n)| is(tokens.get(n), word)))
    };
    FORMS
        .iter()
        .find(|(first, words, _)| is(tokens.first(), first) && has(words))
        .map(|form| Error::unsupported(form.2))
}
