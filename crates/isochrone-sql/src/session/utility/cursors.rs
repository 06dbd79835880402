//! The grammar of DECLARE, FETCH and MOVE.

use isochrone_catalog::session_objects::CursorOptions;
use isochrone_types::{Error, SqlState};
use sqlparser::tokenizer::Token;

use super::{Fetch, Statement, Tokens};

pub(super) fn declare(t: &mut Tokens) -> Result<Statement, Error> {
    let name = t.ident()?;
    let mut options = CursorOptions::default();
    while !t.eat(&["cursor"]) {
        if t.eat(&["binary"]) {
            options.binary = true;
        } else if !(t.eat(&["insensitive"]) || t.eat(&["asensitive"])) {
            let scroll = !t.eat(&["no"]);
            t.expect(&["scroll"])?;
            if *options.scroll.get_or_insert(scroll) != scroll {
                return Err(Error::new(SqlState("42P11"), "cannot specify both SCROLL and NO SCROLL"));
            }
        }
    }
    options.hold = !t.eat(&["without", "hold"]) && t.eat(&["with", "hold"]);
    t.expect(&["for"])?;
    Ok(Statement::Declare { name, options, body: t.rest()? })
}

fn signed(t: &mut Tokens) -> Result<i64, Error> {
    let sign = if !t.eat_token(&Token::Plus) && t.eat_token(&Token::Minus) { -1 } else { 1 };
    Ok(sign * i64::try_from(t.number()?).map_err(|_| Error::out_of_range("bigint"))?)
}

/// A number, ALL, or nothing for one row.
fn count(t: &mut Tokens) -> Result<i64, Error> {
    match t.peek() {
        Some(Token::Number(..) | Token::Minus | Token::Plus) => signed(t),
        _ => Ok(if t.eat(&["all"]) { i64::MAX } else { 1 }),
    }
}

pub(super) fn fetch(t: &mut Tokens, skip: bool) -> Result<Statement, Error> {
    // The last word is the cursor's name, whatever it looks like.
    let word = t.peek_word().filter(|_| t.at + 1 < t.tokens.len());
    t.at += 1;
    let fetch = match word.as_deref() {
        Some("next") => Fetch::Rows(1),
        Some("prior") => Fetch::Rows(-1),
        Some("first") => Fetch::Absolute(1),
        Some("last") => Fetch::Absolute(-1),
        Some("absolute") => Fetch::Absolute(signed(t)?),
        Some("relative") => Fetch::Relative(signed(t)?),
        Some("forward") => Fetch::Rows(count(t)?),
        Some("backward") => Fetch::Rows(-count(t)?),
        _ => {
            t.at -= 1;
            Fetch::Rows(count(t)?)
        }
    };
    let _ = t.eat(&["from"]) || t.eat(&["in"]);
    Ok(Statement::Fetch { name: t.ident()?, fetch, skip })
}
