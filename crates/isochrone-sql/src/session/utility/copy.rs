//! The grammar of COPY.

use isochrone_types::Error;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

use super::{Copy, CopySource, Statement, Tokens};
use crate::copy::CopyOptions;

pub(super) fn copy(t: &mut Tokens) -> Result<Statement, Error> {
    let source = if t.peek() == Some(&Token::LParen) {
        let from = t.byte(t.at) + 1;
        t.bracketed()?;
        let to = t.byte(t.at - 1);
        CopySource::Query(t.text[from..to].trim().to_string())
    } else {
        if t.peek_word().as_deref() == Some("binary")
            && t.word_at(1).is_some_and(|w| w != "from" && w != "to")
        {
            return Err(Error::unsupported("COPY BINARY"));
        }
        let name = t.name()?;
        let mut columns = Vec::new();
        if t.eat_token(&Token::LParen) {
            loop {
                columns.push(t.ident()?);
                if !t.eat_token(&Token::Comma) {
                    break;
                }
            }
            t.expect_token(&Token::RParen)?;
        }
        CopySource::Table(name, columns)
    };
    let from = if t.eat(&["from"]) {
        true
    } else {
        t.expect(&["to"])?;
        false
    };
    if from && matches!(source, CopySource::Query(_)) {
        return Err(Error::syntax("a query cannot be copied into"));
    }
    if t.eat(&["program"]) || t.string().is_some() {
        return Err(Error::unsupported("COPY with files or programs of the server"));
    }
    if !(t.eat(&["stdin"]) || t.eat(&["stdout"])) {
        return Err(t.unexpected());
    }
    let _ = t.eat(&["with"]);
    let mut options = CopyOptions::default();
    let mut given = Vec::new();
    if t.eat_token(&Token::LParen) {
        loop {
            let name = t.ident()?;
            copy_option(t, &name, &mut given)?;
            if !t.eat_token(&Token::Comma) {
                break;
            }
        }
        t.expect_token(&Token::RParen)?;
    } else {
        while let Some(word) = t.peek_word() {
            t.at += 1;
            let _ = t.eat(&["as"]);
            match word.as_str() {
                "csv" => given.push(("format".to_string(), "csv".to_string())),
                "binary" => given.push(("format".to_string(), "binary".to_string())),
                "freeze" | "header" => given.push((word, "on".to_string())),
                "delimiter" | "null" | "quote" | "escape" | "encoding" => {
                    let v = t.string().ok_or_else(|| t.unexpected())?;
                    given.push((word, v));
                }
                "where" => return Err(Error::unsupported("COPY FROM .. WHERE")),
                "force" => return Err(Error::unsupported("COPY .. FORCE")),
                _ => {
                    t.at -= 1;
                    return Err(t.unexpected());
                }
            }
        }
    }
    if t.eat(&["where"]) {
        return Err(Error::unsupported("COPY FROM .. WHERE"));
    }
    options.set_all(&given, from)?;
    Ok(Statement::Copy(Box::new(Copy { source, from, options })))
}

fn copy_option(t: &mut Tokens, name: &str, given: &mut Vec<(String, String)>) -> Result<(), Error> {
    if matches!(name, "force_quote" | "force_not_null" | "force_null") {
        return Err(Error::unsupported(format!("COPY option {}", name.to_uppercase())));
    }
    let value = match t.peek() {
        Some(Token::Comma | Token::RParen) => "on".to_string(),
        Some(Token::Number(n, _)) => {
            let n = n.clone();
            t.at += 1;
            n
        }
        Some(Token::Word(w)) if w.keyword != Keyword::NoKeyword || w.quote_style.is_none() => {
            let v = w.value.to_lowercase();
            t.at += 1;
            v
        }
        _ => t.string().ok_or_else(|| t.unexpected())?,
    };
    given.push((name.to_string(), value));
    Ok(())
}
