//! Forms of FROM, WITH and the sources of changes that the parser has no place for, as in [`super::clauses`].
//!
//! | Written | Parsed as |
//! |---|---|
//! | `ONLY t`, `ONLY (t)`, `t *` | `t`: no table has children |
//! | `a JOIN b CROSS JOIN c ON ..`; a join in USING of MERGE | the inner join in brackets |
//! | `USING (a) AS j` | `j` as a last column, qualified by [`JOIN_ALIAS`] |
//! | `SELECT` without columns and FROM | one column [`NO_COLUMNS`] |
//! | `SEARCH DEPTH FIRST BY a SET o` | a WITH query `DEPTH(a, o) AS (VALUES ..)` behind its own |
//! | `CYCLE a SET m TO x DEFAULT y USING p` | likewise `CYCLE(a, m, p) AS (VALUES (x, y))` |
//! | `INSERT INTO t (VALUES ..)` | without the brackets |
//! | `THEN INSERT DEFAULT VALUES` | `THEN INSERT VALUES (DEFAULT)` |
//! | `WHERE CURRENT OF c` | the column `c`, qualified by [`CURRENT_OF`] |
//! | `FOR READ ONLY` | nothing |
//!
//! What is not well formed is left to the parser, which says so.

use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::clauses::is;
use super::forms::keyword;

/// Marks the alias of a USING clause.
pub const JOIN_ALIAS: &str = "\u{1}join alias";
/// Marks an empty list of columns.
pub const NO_COLUMNS: &str = "\u{1}no columns";
/// Marks WHERE CURRENT OF.
pub const CURRENT_OF: &str = "\u{1}current of";
/// Marks SEARCH DEPTH FIRST.
pub const DEPTH: &str = "\u{1}depth";
/// Marks SEARCH BREADTH FIRST.
pub const BREADTH: &str = "\u{1}breadth";
/// Marks a CYCLE clause.
pub const CYCLE: &str = "\u{1}cycle";

/// A statement, or an open bracket.
#[derive(Default)]
struct Level {
    /// Where its content begins in the output.
    start: usize,
    /// The last word that began a clause in it.
    clause: Option<K>,
    /// Joins that wait for their condition: where the right side begins, and whether that is a join itself.
    joins: Vec<(usize, bool)>,
}

fn mark(name: &str) -> Token {
    Token::make_word(name, Some('"'))
}

pub(super) fn rewrite(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.retain(|t| !matches!(t.token, Token::Whitespace(_)));
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    let (mut level, mut outer) = (Level::default(), Vec::new());
    let mut rest = tokens.into_iter();
    while let Some(t) = rest.next() {
        crate::compile::step();
        let (span, word) = (t.span, Token::make_keyword);
        let put = |token| TokenWithSpan { token, span };
        let ahead = |pattern: &[&str]| pattern.iter().enumerate().all(|(i, p)| is(rest.as_slice().get(i), p));
        let after = |any_of| is(out.last(), any_of);
        let in_from = level.clause == Some(K::FROM);
        match (&t.token, keyword(&t.token)) {
            (Token::SemiColon, _) => (level, outer) = Default::default(),
            (Token::LParen | Token::LBracket, _) => {
                outer.push(std::mem::replace(&mut level, Level { start: out.len() + 1, ..Level::default() }))
            }
            (Token::RParen | Token::RBracket, _) if let Some(around) = outer.pop() => {
                let start = std::mem::replace(&mut level, around).start;
                let before = start.checked_sub(2).and_then(|at| out.get(at));
                let is_source = || {
                    level.clause == Some(K::INSERT)
                        && is(out.get(start), "values|with")
                        && ahead(&[";|)|on|returning"])
                };
                if t.token == Token::RParen && (is(before, "only") || is_source()) {
                    out.drain(start - 1 - usize::from(is(before, "only"))..start);
                    out.last_mut().into_iter().for_each(|last| last.span.end = span.end);
                    continue;
                } else if is(before, "using")
                    && level.joins.last().is_none_or(|j| j.0 != start - 1)
                    && !is(out.get(start), "select|values|with")
                    && out[start..].iter().skip(1).step_by(2).all(|t| t.token == Token::Comma)
                    && ahead(&["as", "_"])
                {
                    out.extend([Token::Comma, mark(JOIN_ALIAS), Token::Period].map(put));
                    out.extend(rest.nth(1));
                } else if is(before, "as|materialized") {
                    out.push(t);
                    while let Some((length, query)) = search_or_cycle(rest.as_slice()) {
                        out.extend(query.into_iter().map(put));
                        rest.nth(length - 1);
                    }
                    continue;
                }
            }
            (Token::Mul, _)
                if after("_") && (in_from || level.clause == Some(K::UPDATE)) && follows_table(&out) =>
            {
                continue;
            }
            (_, K::NoKeyword) => {}
            // Any word is a name here.
            (_, k) if after(".") || after("as") && k != K::SELECT => {}
            (_, K::ONLY) if after("from|join|update|into|using|,|(") && ahead(&["_"]) => continue,
            (_, K::CURRENT) if after("where") && ahead(&["of", "_", ";|)|returning"]) => {
                rest.next();
                out.extend([mark(CURRENT_OF), Token::Period].map(put));
                continue;
            }
            (_, K::FOR) if ahead(&["read", "only"]) => {
                rest.nth(1);
                continue;
            }
            (_, K::SELECT)
                if !after("as")
                    && ahead(&[";|)|where|group|having|order|limit|offset|union|intersect|except"]) =>
            {
                out.extend([t, put(mark(NO_COLUMNS))]);
                continue;
            }
            (_, K::INSERT) if after("then") && ahead(&["default", "values"]) => {
                out.extend([t.token, word("VALUES"), Token::LParen, word("DEFAULT")].map(put));
                out.extend(rest.nth(1).map(|last| TokenWithSpan { token: Token::RParen, ..last }));
                continue;
            }
            (_, K::JOIN) => {
                level.joins.last_mut().into_iter().for_each(|waiting| waiting.1 = true);
                if !is(out.iter().rfind(|t| !is(Some(t), "inner|left|right|full|outer")), "cross|natural") {
                    level.joins.push((out.len() + 1, false));
                }
            }
            (_, K::USING) if level.clause == Some(K::MERGE) => {
                level.clause = Some(K::FROM);
                level.joins.push((out.len() + 1, false));
            }
            (_, K::ON | K::USING) => {
                if let Some((start, true)) = level.joins.pop()
                    && let Some(first) = out.get(start)
                {
                    out.insert(start, TokenWithSpan { token: Token::LParen, span: first.span });
                    out.push(put(Token::RParen));
                }
            }
            (_, K::FROM)
                if after("delete")
                    || !after("distinct") && matches!(level.clause, Some(K::SELECT | K::SET)) =>
            {
                level.clause = Some(K::FROM)
            }
            (_, k @ (K::INSERT | K::MERGE)) if ahead(&["into"]) => level.clause = Some(k),
            (_, K::UPDATE) if level.clause.is_none() && ahead(&["_"]) && !ahead(&["from"]) => {
                level.clause = Some(K::UPDATE)
            }
            (_, K::SET) if level.clause == Some(K::UPDATE) => level.clause = Some(K::SET),
            (_, K::VALUES) if ahead(&["("]) => level.clause = Some(K::VALUES),
            (_, K::MATCHED) if after("when|not") && in_from => level.clause = Some(K::WHEN),
            (_, k @ (K::SELECT | K::WHERE | K::GROUP | K::ORDER | K::RETURNING)) if !after("within") => {
                level.clause = Some(k)
            }
            _ => {}
        }
        out.push(t);
    }
    out
}

/// In a FROM clause: do the tokens end with the name of a table?
fn follows_table(mut tokens: &[TokenWithSpan]) -> bool {
    while let [before @ .., dot, _] = tokens
        && dot.token == Token::Period
    {
        tokens = before;
    }
    is(tokens.iter().nth_back(1), "from|join|update|,") && !is(tokens.iter().nth_back(2), "distinct")
}

/// The number of tokens of the clause that begins here, and what stands for it.
fn search_or_cycle(tokens: &[TokenWithSpan]) -> Option<(usize, Vec<Token>)> {
    let at = |n: usize, words| is(tokens.get(n), words);
    let copy = |from: usize, to: usize| Some(tokens.get(from..to)?.iter().map(|t| t.token.clone()));
    let (name, first) = match at(0, "search") && at(2, "first") && at(3, "by") {
        true if at(1, "depth") => (DEPTH, 4),
        true if at(1, "breadth") => (BREADTH, 4),
        _ if at(0, "cycle") => (CYCLE, 1),
        _ => return None,
    };
    let set = (first + 1..).step_by(2).find(|n| !at(*n, ",")).filter(|n| at(*n, "set"))?;
    let mut out = vec![Token::Comma, mark(name), Token::LParen];
    out.extend(copy(first, set)?.chain([Token::Comma]).chain(copy(set + 1, set + 2)?));
    let (mut end, mut values) =
        (set + 2, vec![Token::make_keyword("TRUE"), Token::Comma, Token::make_keyword("FALSE")]);
    if name == CYCLE {
        // Two literals, perhaps with the names of their types.
        let using = (end..end + 32).find(|n| at(*n, "using"))?;
        if using > end {
            let default = (end..using).find(|n| at(end, "to") && at(*n, "default"))?;
            values = copy(end + 1, default)?.chain([Token::Comma]).chain(copy(default + 1, using)?).collect();
        }
        end = using + 2;
        out.extend([Token::Comma].into_iter().chain(copy(using + 1, end)?));
    }
    out.extend([
        Token::RParen,
        Token::make_keyword("AS"),
        Token::LParen,
        Token::make_keyword("VALUES"),
        Token::LParen,
    ]);
    out.extend(values.into_iter().chain([Token::RParen, Token::RParen]));
    Some((end, out))
}
