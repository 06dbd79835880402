//! Expressions with a syntax of their own, where the parser knows only some of PostgreSQL's forms.
//!
//! Each tree prints as a text that is read back the same: defaults and checks are stored so. Nothing here backtracks.
//! Failure: 42601.

use sqlparser::ast::{BinaryOperator, Expr, Ident};
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::keywords::Keyword::{self, *};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::operators::Grammar;

/// The prefix of the lower bound in BETWEEN SYMMETRIC.
pub const SYMMETRIC_BOUND: &str = "SYMMETRIC";

type Parsed = Result<Expr, ParserError>;

pub(super) fn keyword(token: &Token) -> Keyword {
    if let Token::Word(w) = token { w.keyword } else { NoKeyword }
}

/// The tokens that are left.
pub(super) fn ahead<'p>(parser: &'p Parser) -> impl Iterator<Item = &'p Token> {
    let all = (parser.index()..).map(|i| &parser.token_at(i).token).inspect(|_| crate::compile::step());
    all.filter(|t| !matches!(t, Token::Whitespace(_))).take_while(|t| **t != Token::EOF)
}

/// Is a bracket next that holds a query? `((SELECT 1) LIMIT 1)` does, `((SELECT 1) + 1)` does not.
fn query_is_next(parser: &Parser) -> bool {
    let mut tokens = ahead(parser).peekable();
    let mut open = std::iter::from_fn(|| tokens.next_if_eq(&&Token::LParen)).count();
    match tokens.next().map(keyword) {
        Some(SELECT | WITH) => {}
        Some(VALUES) if tokens.peek() == Some(&&Token::LParen) => {}
        _ => return false,
    }
    let mut inner = 0;
    while open > 1 {
        match tokens.next() {
            Some(Token::LParen) => inner += 1,
            Some(Token::RParen) if inner > 0 => inner -= 1,
            Some(Token::RParen)
                if tokens.peek().is_some_and(|t| {
                    **t == Token::RParen
                        || matches!(
                            keyword(t),
                            UNION | INTERSECT | EXCEPT | ORDER | LIMIT | OFFSET | FETCH | FOR
                        )
                }) =>
            {
                open -= 1
            }
            Some(Token::RParen) | None => return false,
            Some(_) => {}
        }
    }
    open == 1
}

fn bracketed<'a, R>(
    parser: &mut Parser<'a>,
    inside: impl FnOnce(&mut Parser<'a>) -> Result<R, ParserError>,
) -> Result<R, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let result = inside(parser)?;
    parser.expect_token(&Token::RParen).map(|_| result)
}

/// The next expression, if what announces it was there.
fn operand(announced: bool, parser: &mut Parser) -> Result<Option<Box<Expr>>, ParserError> {
    announced.then(|| parser.parse_expr().map(Box::new)).transpose()
}

/// The operand that begins here; `None` when the parser is to go on by itself.
pub(super) fn prefix(parser: &mut Parser) -> Option<Parsed> {
    let [first, second] = parser.peek_tokens_ref().map(|t| &t.token);
    let arguments = match (keyword(first), second) {
        _ if *first == Token::LParen && query_is_next(parser) => {
            return Some(bracketed(parser, Parser::parse_query).map(Expr::Subquery));
        }
        (TRIM, Token::LParen) => trim,
        (SUBSTRING, Token::LParen) => substring,
        (EXISTS, Token::LParen) => return None,
        // A literal with a precision was taken before.
        (INTERVAL, next) if super::literals::is_string(next) || matches!(next, Token::Number(..)) => {
            return None;
        }
        (TRIM | EXISTS | INTERVAL, _) => return Some(parser.parse_identifier().map(Expr::Identifier)),
        _ => return None,
    };
    parser.advance_token();
    Some(bracketed(parser, arguments))
}

fn trim(parser: &mut Parser) -> Parsed {
    let trim_where = parser
        .peek_one_of_keywords(&[BOTH, LEADING, TRAILING])
        .map(|_| parser.parse_trim_where())
        .transpose()?;
    let from = parser.parse_keyword(FROM);
    let first = Box::new(parser.parse_expr()?);
    let (expr, trim_what) = match operand(!from && parser.parse_keyword(FROM), parser)? {
        Some(string) => (string, Some(first)),
        None => (first, operand(parser.consume_token(&Token::Comma), parser)?),
    };
    Ok(Expr::Trim { expr, trim_where, trim_what, trim_characters: None })
}

fn substring(parser: &mut Parser) -> Parsed {
    let expr = Box::new(parser.parse_expr()?);
    let special = parser.consume_token(&Token::Comma);
    let (substring_from, substring_for) = if special {
        (operand(true, parser)?, operand(parser.consume_token(&Token::Comma), parser)?)
    } else if parser.parse_keyword(SIMILAR) {
        (operand(true, parser)?, parser.expect_keyword(ESCAPE).and_then(|_| operand(true, parser))?)
    } else if let length @ Some(_) = operand(parser.parse_keyword(FOR), parser)? {
        (operand(parser.parse_keyword(FROM), parser)?, length)
    } else {
        (operand(parser.parse_keyword(FROM), parser)?, operand(parser.parse_keyword(FOR), parser)?)
    };
    Ok(Expr::Substring { expr, substring_from, substring_for, special, shorthand: false })
}

/// The operations on `left` that begin here and bind as tightly as the first; `None` when the parser is to go on by itself.
///
/// The parser only lends `left`. It is copied once for such a chain, and the copy counts against the statement's size.
pub(super) fn infix(parser: &mut Parser, left: &Expr, precedence: u8) -> Option<Parsed> {
    let (form, negated) = take_form(parser)?;
    crate::compile::build(left.to_string().len() / TEXT_BYTES_PER_NODE);
    Some(form.parse(parser, Box::new(left.clone()), negated).and_then(|mut expr| {
        loop {
            let next = parser.get_next_precedence()?;
            if next < precedence || parser.peek_token_ref().token == Token::Period {
                return Ok(expr);
            }
            super::operators::check_grouping(parser, &expr, next)?;
            expr = match take_form(parser) {
                Some((form, negated)) => form.parse(parser, Box::new(expr), negated)?,
                None => parser.parse_infix(expr, next)?,
            };
        }
    }))
}

/// Takes the words of a form that the parser does not read well. Says whether it is negated.
fn take_form(parser: &mut Parser) -> Option<(Form, bool)> {
    let negated = parser.peek_keyword(NOT);
    let next = |n: usize| &parser.peek_nth_token_ref(n + usize::from(negated)).token;
    let quantifier = |n| matches!(keyword(next(n)), ANY | SOME | ALL) && *next(n + 1) == Token::LParen;
    let is = |n, word: &str| matches!(next(n), Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word));
    let not = if negated { "!" } else { "" };
    let (form, words) = match keyword(next(0)) {
        COLLATE if !negated => (Form::Collate, 1),
        IN if *next(2) == Token::LParen || keyword(next(2)) == VALUE => (Form::In, 1),
        BETWEEN if is(1, "symmetric") || is(1, "asymmetric") => (Form::Between(is(1, "symmetric")), 2),
        LIKE if quantifier(1) => (Form::Quantified(format!("{not}~~")), 1),
        ILIKE if quantifier(1) => (Form::Quantified(format!("{not}~~*")), 1),
        OPERATOR if is(2, "pg_catalog") && *next(5) == Token::RParen && quantifier(6) => {
            (Form::Quantified(next(4).to_string()), 6)
        }
        NoKeyword
            if quantifier(1)
                && (!matches!(next(0), Token::Eq | Token::Neq)
                    || *next(3) == Token::LParen
                    || keyword(next(3)) == VALUES) =>
        {
            (Form::Quantified(next(0).to_string()), 1)
        }
        _ => return None,
    };
    (0..words + usize::from(negated)).for_each(|_| parser.advance_token());
    Some((form, negated))
}

/// The size of an operand is told from its text.
const TEXT_BYTES_PER_NODE: usize = 4;

enum Form {
    Collate,
    In,
    /// Is it symmetric?
    Between(bool),
    /// ANY or ALL behind this operator.
    Quantified(String),
}

impl Form {
    fn parse(self, parser: &mut Parser, expr: Box<Expr>, negated: bool) -> Parsed {
        Ok(match self {
            Form::Collate => Expr::Collate { expr, collation: parser.parse_object_name(false)? },
            Form::In if query_is_next(parser) => {
                Expr::InSubquery { expr, subquery: bracketed(parser, Parser::parse_query)?, negated }
            }
            Form::In => Expr::InList {
                expr,
                list: bracketed(parser, |p| p.parse_comma_separated(Parser::parse_expr))?,
                negated,
            },
            Form::Between(symmetric) => {
                let precedence = Grammar.prec_value(Precedence::Between);
                let mut low = Box::new(parser.parse_subexpr(precedence)?);
                if symmetric {
                    low = Box::new(Expr::Prefixed { prefix: Ident::new(SYMMETRIC_BOUND), value: low });
                }
                parser.expect_keyword(AND)?;
                Expr::Between { expr, negated, low, high: Box::new(parser.parse_subexpr(precedence)?) }
            }
            Form::Quantified(symbol) => {
                let compare_op = match &*symbol {
                    "=" => BinaryOperator::Eq,
                    "<>" => BinaryOperator::NotEq,
                    _ => BinaryOperator::Custom(symbol),
                };
                let all = keyword(&parser.next_token().token) == ALL;
                let right = Box::new(match query_is_next(parser) {
                    true => Expr::Subquery(bracketed(parser, Parser::parse_query)?),
                    false => bracketed(parser, Parser::parse_expr)?,
                });
                match all {
                    true => Expr::AllOp { left: expr, compare_op, right },
                    false => Expr::AnyOp { left: expr, compare_op, right, is_some: false },
                }
            }
        })
    }
}
