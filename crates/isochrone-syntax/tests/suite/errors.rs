//! Syntax errors are where PostgreSQL has them.

use isochrone_syntax::parser::parse_statement;
use isochrone_types::SqlState;

use crate::{assert_none, read};

#[test]
fn positions_are_as_recorded() {
    let recorded = read("errors.txt");
    let lines = recorded.lines().filter(|line| !line.is_empty() && !line.starts_with("--"));
    assert_none(lines.filter_map(|line| {
        let (before, after) = line.split_once('▸').expect("the position is recorded");
        let expected = (SqlState::SYNTAX_ERROR, Some(before.chars().count() as u32 + 1));
        let found = parse_statement(&[before, after].concat()).err().map(|e| (e.sqlstate, e.position));
        (found != Some(expected)).then(|| format!("{line}: {found:?}"))
    }));
}

#[test]
fn messages_quote_the_token_unless_it_may_be_a_secret() {
    for (text, message) in [
        ("select (1", "syntax error at end of input"),
        ("select 'é', From t", "syntax error at or near \"From\""),
        ("select 'open", "unterminated quoted string at or near \"'open\""),
        ("backup into '/a' 'secret'", "syntax error"),
    ] {
        assert_eq!(parse_statement(text).unwrap_err().message, message);
    }
}
