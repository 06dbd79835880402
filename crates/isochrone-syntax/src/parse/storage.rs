//! Clauses of DDL that the parser does not know, and that ask for what always holds here: there is one tablespace, one
//! table access method, no inheritance, and no page to fill. They are taken out of the tokens.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marks::{begins, is};

/// The tokens of one statement, without those clauses.
pub(super) fn rewrite(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let is_word = |t: &TokenWithSpan| !matches!(t.token, Token::Whitespace(_));
    let head: Vec<_> = tokens.iter().filter(|t| is_word(t)).take(4).collect();
    let verb = ["create", "alter", "drop"].into_iter().find(|verb| head.first().is_some_and(|t| is(t, verb)));
    let noun = head.iter().find_map(|t| ["table", "index", "sequence"].into_iter().find(|noun| is(t, noun)));
    let (Some(verb), Some(noun)) = (verb, noun) else { return tokens };
    tokens.retain(is_word);
    for token in &mut tokens {
        if let Token::Word(w) = &mut token.token
            && w.value == "pg_default"
        {
            w.quote_style = None;
        }
    }
    let (mut rest, mut out, mut depth, mut retypes) = (&tokens[..], Vec::<TokenWithSpan>::new(), 0i64, false);
    while let Some(first) = rest.first() {
        crate::compile::step();
        let has = |words: &str| {
            let words: Vec<&str> = words.split(' ').collect();
            begins(rest, &words).then_some(words.len())
        };
        let any = |list: &[&str]| list.iter().find_map(|words| has(words));
        let after = |words: &[&str]| out.last().is_some_and(|t| words.iter().any(|word| is(t, word)));
        let skipped = match (verb, noun, depth) {
            ("create", "table", 0) if is(first, "as") => break,
            ("create", "table", 1) | ("alter", "table", 0)
                if after(&[")", "key", "unique"]) && has("with (").is_some() =>
            {
                Some(rest.iter().position(|t| is(t, ")")).map_or(1, |end| end + 1))
            }
            ("create", "table", 1)
                if after(&["(", ","])
                    && is(first, "toast")
                    && rest.get(1).is_some_and(|t| t.token == Token::Period)
                    && rest.get(3).is_some_and(|t| t.token == Token::Eq) =>
            {
                // The parser takes one word as the name of a storage parameter.
                out.push(TokenWithSpan {
                    token: Token::make_word(&format!("toast.{}", rest[2]), None),
                    span: first.span,
                });
                Some(3)
            }
            // A new table has no rows that are not valid.
            ("create", "table", 1) if after(&[")"]) && is(first, "not") => has("not valid"),
            // `session::definitions` has made it an action of its own.
            ("alter", "table", 0) if retypes && is(first, "collate") => {
                let end = if rest.get(2).is_some_and(|t| t.token == Token::Period) { 3 } else { 1 };
                Some(rest.len().min(end + 1))
            }
            ("create", "table", 1) | ("alter", "table", 0) => {
                any(&["using index tablespace pg_default", "compression pglz", "compression lz4"])
            }
            ("create", "table", 0) => any(&["using heap", "without oids", "tablespace pg_default"]),
            ("create", "index", 0) => has("only").filter(|_| after(&["on"])).or(has("tablespace pg_default")),
            ("create", "sequence", 0) if out.len() == 1 => has("unlogged"),
            ("drop", "index", 0) if out.len() == 2 => has("concurrently"),
            _ => None,
        };
        if skipped.is_none() {
            depth += i64::from(is(first, "(")) - i64::from(is(first, ")"));
            retypes = is(first, "type") || retypes && !(depth == 0 && any(&[",", "using"]).is_some());
            out.push(first.clone());
        }
        rest = &rest[skipped.unwrap_or(1)..];
    }
    out.extend_from_slice(rest);
    out
}
