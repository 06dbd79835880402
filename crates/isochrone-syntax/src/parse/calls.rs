//! Forms of calls that the parser has no place for.
//!
//! | Written | Parsed as |
//! |---|---|
//! | `f(VARIADIC a)` | an argument with the name [`VARIADIC`] |
//! | `f() AS (a int)` | `f() AS f (a int)` |

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Marks an argument after VARIADIC.
pub const VARIADIC: &str = "\u{1}variadic";

pub(super) fn rewrite(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    use Keyword::{AS, DELETE, INSERT, MERGE, SELECT, TABLE, UPDATE, VALUES, WITH};
    let is_blank = |t: &Token| matches!(t, Token::Whitespace(_));
    // For each open bracket the token before it; that of the last one closed; and what to put in place of some tokens.
    let (mut open, mut callee, mut last, mut changes) =
        (Vec::new(), None, &Token::EOF, std::collections::BTreeMap::new());
    for (at, token) in tokens.iter().map(|t| &t.token).enumerate().filter(|(_, t)| !is_blank(t)) {
        match (token, last) {
            (Token::LParen, _) => open.push(last),
            (Token::RParen, _) => callee = open.pop(),
            (Token::Word(w), Token::LParen | Token::Comma) if w.keyword == Keyword::VARIADIC => {
                _ = changes.insert(at, [Token::make_word(VARIADIC, Some('"')), Token::RArrow])
            }
            (Token::Word(w), Token::RParen) if w.keyword == AS => {
                let mut ahead = tokens[at + 1..].iter().map(|t| &t.token).filter(|t| !is_blank(t));
                if let [
                    Some(name @ Token::Word(_)),
                    Some(Token::LParen),
                    Some(Token::Word(column)),
                    Some(Token::Word(_)),
                ] = [callee, ahead.next(), ahead.next(), ahead.next()]
                    && !matches!(
                        column.keyword,
                        SELECT | VALUES | WITH | TABLE | INSERT | UPDATE | DELETE | MERGE
                    )
                {
                    changes.insert(at, [token.clone(), name.clone()]);
                }
            }
            _ => {}
        }
        last = token;
    }
    if changes.is_empty() {
        return tokens;
    }
    let mut out = Vec::with_capacity(tokens.len() + changes.len());
    for (at, t) in tokens.into_iter().enumerate() {
        match changes.remove(&at) {
            Some(two) => out.extend(two.map(|token| TokenWithSpan { token, span: t.span })),
            None => out.push(t),
        }
    }
    out
}
