//! The grammar of DECLARE, FETCH and MOVE.

use isochrone_types::Error;
use sqlparser::tokenizer::Token;

use super::{Fetch, Statement, Tokens};

pub(super) fn declare(t: &mut Tokens) -> Result<Statement, Error> {
    let name = t.ident()?;
    loop {
        if t.eat(&["binary"]) {
            return Err(Error::unsupported("binary cursors"));
        } else if t.eat(&["scroll"]) {
            return Err(Error::unsupported("scrollable cursors"));
        } else if !(t.eat(&["insensitive"]) || t.eat(&["asensitive"]) || t.eat(&["no", "scroll"])) {
            break;
        }
    }
    t.expect(&["cursor"])?;
    let hold = t.eat(&["with", "hold"]);
    let _ = t.eat(&["without", "hold"]);
    t.expect(&["for"])?;
    Ok(Statement::Declare { name, hold, body: t.rest()? })
}

pub(super) fn fetch(t: &mut Tokens, skip: bool) -> Result<Statement, Error> {
    let count = |t: &mut Tokens| -> Result<Option<usize>, Error> {
        match t.peek() {
            Some(Token::Number(n, _)) => {
                let n = n.parse().map_err(|_| t.unexpected())?;
                t.at += 1;
                Ok(Some(n))
            }
            _ => Ok(None),
        }
    };
    let mut how = Fetch::Rows(1);
    if t.eat(&["next"]) {
    } else if t.eat(&["all"]) || t.eat(&["forward", "all"]) {
        how = Fetch::All;
    } else if let Some(n) = count(t)? {
        how = Fetch::Rows(n);
    } else if t.eat(&["forward"]) {
        how = Fetch::Rows(count(t)?.unwrap_or(1));
    } else if ["prior", "first", "last", "absolute", "relative", "backward"]
        .iter()
        .any(|w| t.peek_word().as_deref() == Some(*w))
        || t.peek() == Some(&Token::Minus)
    {
        return Err(Error::unsupported("scrollable cursors"));
    }
    let _ = t.eat(&["from"]) || t.eat(&["in"]);
    Ok(Statement::Fetch { name: t.ident()?, fetch: how, skip })
}
