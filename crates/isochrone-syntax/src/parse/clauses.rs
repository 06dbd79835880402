//! Clauses of queries that the parser has no place for, carried in tokens that it accepts. The binder gives them meaning.
//!
//! | Written | Parsed as |
//! |---|---|
//! | `ROWS FROM (..)`, `GROUPING SETS (..)` | calls of [`ROWS_FROM`] and [`GROUPING_SETS`] |
//! | `()` among grouping sets | a call of [`GROUPING_SETS`] without arguments |
//! | `GROUP BY DISTINCT a` | [`DISTINCT`] as the first key |
//! | `OVER (w .. EXCLUDE TIES)` | a mark before the window's name ([`window_name`]) |
//! | `FETCH FIRST (n) ROWS` | `LIMIT (n) FETCH FIRST ROWS` |
//! | `CREATE TABLE t (a) AS` | a column of type `unknown`: the query gives it another |
//! | `TABLE t` | `SELECT * FROM t` |
//!
//! Marks begin with a control character, as those of [`crate::parse::locks`] do.

use sqlparser::ast::Ident;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::fold;

/// Marks ROWS FROM.
pub const ROWS_FROM: &str = "\u{1}rows from";
/// Marks GROUPING SETS.
pub const GROUPING_SETS: &str = "\u{1}grouping sets";
/// Marks GROUP BY DISTINCT.
pub const DISTINCT: &str = "\u{1}distinct";

const EXCLUSIONS: [(&[&str], &str, Exclusion); 4] = [
    (&["no", "others", ")"], "\u{1}n", Exclusion::NoOthers),
    (&["current", "row", ")"], "\u{1}c", Exclusion::CurrentRow),
    (&["group", ")"], "\u{1}g", Exclusion::Group),
    (&["ties", ")"], "\u{1}t", Exclusion::Ties),
];

/// The window that a specification builds on, and what its frame excludes.
pub fn window_name(name: Option<&Ident>) -> (Option<String>, Exclusion) {
    let Some(name) = name else { return (None, Exclusion::NoOthers) };
    for (_, mark, exclusion) in EXCLUSIONS {
        if let Some(rest) = name.value.strip_prefix(mark) {
            return ((!rest.is_empty()).then(|| rest.to_owned()), exclusion);
        }
    }
    (Some(fold(name)), Exclusion::NoOthers)
}

/// What an open bracket holds.
#[derive(Clone, Copy, PartialEq)]
enum Bracket {
    Other,
    Sets,
    Frame,
    Fetch,
}

/// Is the token one of these words or signs, parted by `|`? `_` is any name.
pub(super) fn is(token: Option<&TokenWithSpan>, any_of: &str) -> bool {
    any_of.split('|').any(|text| match token.map(|t| &t.token) {
        Some(Token::Word(w)) => text == "_" || w.quote_style.is_none() && w.value.eq_ignore_ascii_case(text),
        Some(Token::LParen) => text == "(",
        Some(Token::RParen) => text == ")",
        Some(Token::Comma) => text == ",",
        Some(Token::Period) => text == ".",
        Some(Token::DoubleColon) => text == "::",
        Some(Token::SemiColon) | None => text == ";",
        _ => false,
    })
}

pub(super) fn rewrite(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    use Keyword::{FETCH, GROUP, OVER, RECURSIVE, ROWS, TABLE, WINDOW};
    let keyword =
        |t: &TokenWithSpan| if let Token::Word(w) = &t.token { w.keyword } else { Keyword::NoKeyword };
    if !tokens.iter().any(|t| matches!(keyword(t), FETCH | GROUP | OVER | RECURSIVE | ROWS | TABLE | WINDOW))
    {
        return tokens;
    }
    tokens.retain(|t| !matches!(t.token, Token::Whitespace(_)));
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // What each open bracket holds, and where in `out` that begins.
    let mut open: Vec<(Bracket, usize)> = Vec::new();
    let mut next_bracket = Bracket::Other;
    let mut rest = tokens.into_iter();
    while let Some(t) = rest.next() {
        let put = |token| TokenWithSpan { token, span: t.span };
        let (mark, word) =
            (|name: &str| put(Token::make_word(name, Some('"'))), |w| put(Token::make_keyword(w)));
        let ahead = |pattern: &[&str]| pattern.iter().enumerate().all(|(i, p)| is(rest.as_slice().get(i), p));
        let after = |any_of| is(out.last(), any_of);
        let (inside, start) = open.last().copied().unwrap_or((Bracket::Other, 0));
        match (&t.token, keyword(&t)) {
            (Token::LParen, _) => {
                if inside == Bracket::Sets && after("(|,") && ahead(&[")"]) {
                    out.push(mark(GROUPING_SETS));
                }
                out.push(t);
                open.push((std::mem::replace(&mut next_bracket, Bracket::Other), out.len()));
            }
            (Token::RParen, _) => {
                let names =
                    || out[start..].iter().zip(["_", ","].iter().cycle()).all(|(t, p)| is(Some(t), p));
                if open.len() == 1
                    && ahead(&["as"])
                    && is(out.first(), "create")
                    && out.iter().take(3).any(|t| is(Some(t), "table"))
                    && !out.iter().any(|t| is(Some(t), "as"))
                    && names()
                {
                    for t in out.split_off(start) {
                        let ty = (t.token != Token::Comma).then(|| word("unknown"));
                        out.extend([t].into_iter().chain(ty));
                    }
                }
                open.pop();
                out.push(put(Token::RParen));
                if inside == Bracket::Fetch {
                    out.extend(["FETCH", "FIRST"].map(word));
                }
            }
            // The parser would take it for an interval.
            (Token::SingleQuotedString(_), _)
                if inside == Bracket::Frame
                    && after("between|and|range|rows|groups")
                    && ahead(&["::|preceding|following"]) =>
            {
                out.extend([put(Token::LParen), t.clone(), put(Token::RParen)]);
            }
            (_, ROWS)
                if after("from|join|lateral|using|,|(")
                    && (ahead(&["from", "(", "_", "("]) || ahead(&["from", "(", "_", ".", "_", "("]))
                    && !ahead(&["from", "(", "select|values"]) =>
            {
                out.push(mark(ROWS_FROM));
                rest.next();
            }
            (_, ROWS | Keyword::RANGE | Keyword::GROUPS) => {
                if let Some((bracket @ Bracket::Other, _)) = open.last_mut() {
                    *bracket = Bracket::Frame;
                }
                out.push(t);
            }
            (_, Keyword::EXCLUDE) if inside == Bracket::Frame && after("preceding|following|row") => {
                let Some((words, prefix, _)) = EXCLUSIONS.iter().find(|e| ahead(e.0)) else {
                    out.push(t);
                    continue;
                };
                let span = out[start].span;
                let base = match &out[start].token {
                    Token::Word(w) if !is(out.get(start), "partition|order|rows|range|groups") => {
                        fold(&w.to_ident(span))
                    }
                    _ => String::new(),
                };
                let name = TokenWithSpan { span, ..mark(&format!("{prefix}{base}")) };
                out.splice(start..start + usize::from(!base.is_empty()), [name]);
                rest.nth(words.len() - 2);
            }
            (_, Keyword::GROUPING) if ahead(&["sets", "("]) && !ahead(&["sets", "(", ")"]) => {
                out.push(mark(GROUPING_SETS));
                next_bracket = Bracket::Sets;
                rest.next();
            }
            (_, Keyword::BY) if after("group") && ahead(&["distinct|all"]) => {
                out.push(word("BY"));
                if is(rest.next().as_ref(), "distinct") {
                    out.extend([mark(DISTINCT), put(Token::Comma)]);
                }
            }
            (_, FETCH) if ahead(&["first|next", "("]) => {
                out.push(word("LIMIT"));
                next_bracket = Bracket::Fetch;
                rest.next();
            }
            (_, TABLE)
                if (after(";|(|)|as|union|intersect|except|all|explain")
                    || after("_") && is(out.iter().nth_back(1), "into|."))
                    && ahead(&["_"])
                    && !ahead(&["from|union"]) =>
            {
                out.extend([word("SELECT"), put(Token::Mul), word("FROM")]);
            }
            _ => out.push(t),
        }
    }
    out
}

/// What EXCLUDE takes out of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exclusion {
    /// Nothing.
    NoOthers,
    /// The row.
    CurrentRow,
    /// The row and its peers.
    Group,
    /// Its peers.
    Ties,
}
