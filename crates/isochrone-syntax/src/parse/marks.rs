//! Clauses that the parser's tree has no place for. They travel in it as marked names, like those of `crate::parse::locks`.
//!
//!     INSERT INTO t (a) OVERRIDING SYSTEM VALUE       a last column, OVERRIDING + "system"
//!     ON CONFLICT (lower(a)) WHERE b                  columns KEY + "lower(a)" and PREDICATE + "b"
//!     REFERENCES p ON DELETE SET NULL (a)             a first part of the table's name, SETS + "a"
//!     a int UNIQUE NULLS NOT DISTINCT                 a collation NULLS_EQUAL
//!     AS IDENTITY (SEQUENCE NAME s)                   behind it, a collation SEQUENCE + "s"
//!     CREATE TABLE t (LIKE u INCLUDING ALL)           a column LIKE + "u INCLUDING ALL"
//!
//! Marks begin with a control character: who quotes such a name gets that clause, and nothing worse. What is not well
//! formed is left to the parser, which says so.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::OffsetCursor;

/// Marks an OVERRIDING clause.
pub const OVERRIDING: &str = "\u{1}overriding ";
/// Marks a key of ON CONFLICT.
pub const KEY: &str = "\u{1}key ";
/// Marks the index predicate of ON CONFLICT.
pub const PREDICATE: &str = "\u{1}where ";
/// Marks the sequence options of an identity column.
pub const SEQUENCE: &str = "\u{1}sequence ";
/// Marks LIKE in CREATE TABLE.
pub const LIKE: &str = "\u{1}like ";
/// Marks a column that a referential action sets.
pub const SETS: &str = "\u{1}sets ";
/// Marks NULLS NOT DISTINCT.
pub const NULLS_EQUAL: &str = "\u{1}nulls not distinct";

pub(super) fn is(token: &TokenWithSpan, word: &str) -> bool {
    match &token.token {
        Token::Word(w) => w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word),
        Token::LParen => word == "(",
        Token::RParen => word == ")",
        Token::Comma => word == ",",
        _ => false,
    }
}

pub(super) fn begins(tokens: &[TokenWithSpan], words: &[&str]) -> bool {
    tokens.len() >= words.len() && tokens.iter().zip(words).all(|(t, w)| is(t, w))
}

fn marked(mark: &str, text: &str) -> Token {
    Token::make_word(&format!("{mark}{text}"), Some('"'))
}

/// Takes the tokens, one at least, before the first of `ends` outside of brackets.
fn until<'t>(rest: &mut &'t [TokenWithSpan], ends: &[&str]) -> Option<&'t [TokenWithSpan]> {
    let mut depth = 0i64;
    let end = rest.iter().position(|t| {
        let found = depth == 0 && ends.iter().any(|end| is(t, end));
        depth += match t.token {
            Token::LParen | Token::LBracket => 1,
            Token::RParen | Token::RBracket => -1,
            _ => 0,
        };
        found
    })?;
    rest.split_off(..end).filter(|taken| !taken.is_empty())
}

/// Takes the items of a list whose opening bracket is next.
fn list<'t>(rest: &mut &'t [TokenWithSpan]) -> Option<Vec<&'t [TokenWithSpan]>> {
    let mut items = Vec::new();
    while !is(rest.split_off_first()?, ")") {
        items.push(until(rest, &[",", ")"])?);
    }
    Some(items)
}

/// The tokens of `text`, with these clauses marked.
pub(super) fn rewrite(tokens: Vec<TokenWithSpan>, text: &str) -> Vec<TokenWithSpan> {
    if !tokens.iter().any(|t| {
        ["overriding", "conflict", "references", "unique", "identity", "create"].iter().any(|w| is(t, w))
    }) {
        return tokens;
    }
    let words: Vec<_> = tokens.iter().filter(|t| !matches!(t.token, Token::Whitespace(_))).cloned().collect();
    mark(&words, text).unwrap_or(tokens)
}

/// `None`: nothing to mark, or not well formed.
fn mark(words: &[TokenWithSpan], text: &str) -> Option<Vec<TokenWithSpan>> {
    let mut offsets = OffsetCursor::new(text);
    let mut source = |tokens: &[TokenWithSpan]| {
        text.get(offsets.byte(tokens.first()?.span.start)..offsets.byte(tokens.last()?.span.end))
    };
    let (mut rest, mut out, mut referenced) = (words, Vec::<TokenWithSpan>::new(), None);
    while let Some(first) = rest.first() {
        let here = |token: Token| TokenWithSpan { token, span: first.span };
        if let Some(whose) =
            ["system", "user"].into_iter().find(|w| begins(rest, &["overriding", w, "value"]))
        {
            let opening = if out.pop_if(|t| is(t, ")")).is_some() { Token::Comma } else { Token::LParen };
            out.extend([opening, marked(OVERRIDING, whose), Token::RParen].map(here));
            rest = &rest[3..];
        } else if begins(rest, &["on", "conflict", "("]) {
            out.extend_from_slice(&rest[..3]);
            rest = &rest[2..];
            for item in list(&mut rest)? {
                out.push(match item {
                    [column] => column.clone(),
                    _ => here(marked(KEY, source(item)?)),
                });
                out.push(here(Token::Comma));
            }
            if begins(rest, &["where"]) {
                rest = &rest[1..];
                out.push(here(marked(PREDICATE, source(until(&mut rest, &["do"])?)?)));
            } else {
                out.pop();
            }
            out.push(here(Token::RParen));
        } else if ["null", "default"].iter().any(|w| begins(rest, &["on", "delete", "set", w, "("])) {
            out.extend_from_slice(rest.split_off(..4)?);
            let behind = out.split_off(referenced.take().filter(|at| *at <= out.len())?);
            for item in list(&mut rest)? {
                let [TokenWithSpan { token: Token::Word(column), span }] = item else { return None };
                out.extend([marked(SETS, &crate::fold(&column.to_ident(*span))), Token::Period].map(here));
            }
            out.extend(behind);
        } else if begins(rest, &["unique", "nulls", "not", "distinct"]) && !begins(&rest[4..], &["("]) {
            out.push(first.clone());
            out.extend(
                [Token::make_keyword("COLLATE"), marked(NULLS_EQUAL, "")]
                    .map(|token| TokenWithSpan { token, span: rest[3].span }),
            );
            rest = &rest[4..];
        } else if begins(rest, &["as", "identity", "("]) {
            out.extend_from_slice(rest.split_off(..3)?);
            let options = until(&mut rest, &[")"])?;
            let (before, named) = options.split_at(
                (0..options.len())
                    .find(|at| begins(&options[*at..], &["sequence", "name"]))
                    .unwrap_or(options.len()),
            );
            out.extend_from_slice(before);
            if !named.is_empty() {
                let end =
                    3 + 2 * named.iter().skip(3).step_by(2).take_while(|t| t.token == Token::Period).count();
                out.extend(named.get(end..)?.iter().chain(rest.split_off_first()).cloned());
                out.extend(
                    [Token::make_keyword("COLLATE"), marked(SEQUENCE, source(&named[2..end])?)].map(here),
                );
            }
        } else if is(&words[0], "create")
            && is(first, "like")
            && !begins(&rest[1..], &["("])
            && out.last().is_some_and(|t| is(t, "(") || is(t, ","))
        {
            rest = &rest[1..];
            let clause = until(&mut rest, &[",", ")"])?
                .iter()
                .map(|t| source(std::slice::from_ref(t)))
                .collect::<Option<Vec<_>>>()?;
            out.extend([marked(LIKE, &clause.join(" ")), Token::make_keyword("INT")].map(here));
        } else if out.is_empty() && begins(rest, &["create", "extension"]) {
            // The parser needs the WITH in front of the options.
            let name = if begins(&rest[2..], &["if", "not", "exists"]) { 5 } else { 2 };
            out.extend_from_slice(rest.split_off(..=name)?);
            if !begins(rest, &["with"]) {
                out.push(here(Token::make_keyword("WITH")));
            }
        } else if begins(rest, &["unique", "nulls", "distinct"]) {
            out.push(first.clone());
            rest = &rest[3..];
        } else {
            out.push(first.clone());
            if is(first, "references") {
                referenced = Some(out.len());
            }
            rest = &rest[1..];
        }
    }
    out.iter().map(|t| &t.token).ne(words.iter().map(|t| &t.token)).then_some(out)
}
