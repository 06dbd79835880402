//! The grammar of COPY.

use isochrone_exec::copy::CopyOptions;
use isochrone_types::Error;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

use super::{Copy, CopySource, Statement, Tokens};

pub(super) fn copy(t: &mut Tokens) -> Result<Statement, Error> {
    let mut given = Vec::new();
    let source = if t.peek() == Some(&Token::LParen) {
        let from = t.byte(t.at) + 1;
        t.bracketed()?;
        let to = t.byte(t.at - 1);
        CopySource::Query(t.text[from..to].trim().to_string())
    } else {
        if t.peek_word().as_deref() == Some("binary")
            && t.word_at(1).is_some_and(|w| w != "from" && w != "to")
        {
            t.at += 1;
            given.push(("format".to_string(), "binary".to_string()));
        }
        let name = t.name()?;
        let columns = if t.peek() == Some(&Token::LParen) { columns(t)? } else { Vec::new() };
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
    if t.eat(&["using", "delimiters"]) || t.eat(&["delimiters"]) {
        copy_option(t, "delimiter", &mut given)?;
    }
    let _ = t.eat(&["with"]);
    let mut options = CopyOptions::default();
    if t.eat_token(&Token::LParen) {
        loop {
            let name = t.ident()?;
            if name.starts_with("force_") {
                force(t, &name, &mut options)?;
            } else {
                copy_option(t, &name, &mut given)?;
            }
            if !t.eat_token(&Token::Comma) {
                break;
            }
        }
        t.expect_token(&Token::RParen)?;
    } else {
        while let Some(word) = t.peek_word().filter(|w| w != "where") {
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
                "force" if t.eat(&["quote"]) => force(t, "force_quote", &mut options)?,
                "force" if t.eat(&["null"]) => force(t, "force_null", &mut options)?,
                "force" if t.eat(&["not", "null"]) => force(t, "force_not_null", &mut options)?,
                _ => {
                    t.at -= 1;
                    return Err(t.unexpected());
                }
            }
        }
    }
    let filter = if from && t.eat(&["where"]) { Some(t.rest()?) } else { None };
    options.set_all(&given, from)?;
    Ok(Statement::Copy(Box::new(Copy { source, from, options, filter })))
}

/// A list of names, in brackets or not.
fn columns(t: &mut Tokens) -> Result<Vec<String>, Error> {
    let bracketed = t.eat_token(&Token::LParen);
    let mut names = vec![t.ident()?];
    while t.eat_token(&Token::Comma) {
        names.push(t.ident()?);
    }
    if bracketed {
        t.expect_token(&Token::RParen)?;
    }
    Ok(names)
}

fn force(t: &mut Tokens, name: &str, options: &mut CopyOptions) -> Result<(), Error> {
    let option = match name {
        "force_quote" => &mut options.force_quote,
        "force_null" => &mut options.force_null,
        "force_not_null" => &mut options.force_not_null,
        _ => return Err(Error::syntax(format!("option \"{name}\" not recognized"))),
    };
    let names = if name == "force_quote" && t.eat_token(&Token::Mul) { Vec::new() } else { columns(t)? };
    match option.named.replace(names) {
        None => Ok(()),
        Some(_) => Err(Error::syntax("conflicting or redundant options")),
    }
}

fn copy_option(t: &mut Tokens, name: &str, given: &mut Vec<(String, String)>) -> Result<(), Error> {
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
