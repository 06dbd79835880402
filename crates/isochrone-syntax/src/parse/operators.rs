//! PostgreSQL's operators where the parser's own grammar binds them otherwise.
//!
//! The table of PostgreSQL 15, from loose to tight. Operators of one line group from the left, but for those marked *,
//! which do not stand beside each other without brackets (42601):
//!
//!     OR
//!     AND
//!     NOT
//!     IS, ISNULL, NOTNULL *
//!     < > = <= >= <> *
//!     BETWEEN, IN, LIKE, ILIKE, SIMILAR *
//!     all other operators, between two operands or in front of one
//!     + -
//!     * / %
//!     ^
//!     AT TIME ZONE
//!     COLLATE
//!     + - in front of an operand
//!     [ ]  ::  .
//!
//! How it fails: 42601. Missing: a comparison as the lower bound of BETWEEN needs brackets.

use std::any::TypeId;

use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use super::{forms, literals};

static POSTGRES: PostgreSqlDialect = PostgreSqlDialect {};

/// Between COLLATE (120) and subscripts (130).
const SIGN_PRECEDENCE: u8 = 125;

/// The parser's PostgreSQL, but for operators.
#[derive(Debug)]
pub(super) struct Grammar;

macro_rules! as_in_postgres {
    ($($method:ident)*) => {
        $(fn $method(&self) -> bool {
            POSTGRES.$method()
        })*
    };
}

impl Dialect for Grammar {
    fn dialect(&self) -> TypeId {
        // The parser asks this at nearly every step.
        crate::compile::step();
        TypeId::of::<PostgreSqlDialect>()
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        let other = match &parser.peek_token_ref().token {
            Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk
            | Token::Spaceship => true,
            Token::Word(w)
                if w.keyword == Keyword::MATCH
                    || w.keyword == Keyword::SIMILAR
                        && forms::keyword(&parser.peek_nth_token_ref(1).token) != Keyword::TO =>
            {
                return Some(Ok(self.prec_unknown()));
            }
            Token::Word(w) if w.keyword == Keyword::OPERATOR => {
                if parser.peek_nth_token_ref(1).token != Token::LParen {
                    return Some(Ok(self.prec_unknown()));
                }
                true
            }
            _ => false,
        };
        if other {
            return Some(Ok(self.prec_value(Precedence::PgOther)));
        }
        POSTGRES.get_next_precedence(parser)
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        // A node of the parser's tree is as large as several of ours.
        crate::compile::build(6);
        if let Some(operand) = literals::parse(parser).or_else(|| forms::prefix(parser)) {
            return Some(operand);
        }
        // Behind a schema's name, a keyword such as SUBSTRING is the name of a function.
        let next = |n| &parser.peek_nth_token_ref(n).token;
        if matches!(next(0), Token::Word(_))
            && *next(1) == Token::Period
            && *next(3) == Token::LParen
            && matches!(next(2), Token::Word(w) if w.keyword != Keyword::NoKeyword)
        {
            return Some(parser.parse_object_name(false).and_then(|name| parser.parse_function(name)));
        }
        let other = self.prec_value(Precedence::PgOther);
        let (op, precedence) = match &parser.peek_token_ref().token {
            Token::Word(w) if w.keyword == Keyword::NOT => {
                (UnaryOperator::Not, self.prec_value(Precedence::UnaryNot))
            }
            Token::Minus => (UnaryOperator::Minus, SIGN_PRECEDENCE),
            Token::Plus => (UnaryOperator::Plus, SIGN_PRECEDENCE),
            Token::Tilde => (UnaryOperator::BitwiseNot, other),
            Token::AtSign => (UnaryOperator::PGAbs, other),
            Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, other),
            Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, other),
            Token::Word(w) if ends_expression(w.keyword) => {
                return Some(parser.expected_ref("an expression", parser.peek_token_ref()));
            }
            _ => return None,
        };
        parser.next_token();
        Some(parser.parse_subexpr(precedence).map(|e| Expr::UnaryOp { op, expr: Box::new(e) }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        match check_grouping(parser, left, precedence) {
            Ok(()) => forms::infix(parser, left, precedence),
            Err(e) => Some(Err(e)),
        }
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        POSTGRES.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        POSTGRES.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        POSTGRES.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        POSTGRES.is_identifier_part(ch)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        // A CASE that cannot be parsed is no name.
        keyword == Keyword::CASE || POSTGRES.is_reserved_for_identifier(keyword)
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        use Keyword::{CONNECT, FORMAT, GLOBAL, OPEN, OUTPUT, PARTITION};
        matches!(keyword, CONNECT | FORMAT | GLOBAL | OPEN | OUTPUT | PARTITION)
            || POSTGRES.is_table_alias(keyword, parser)
    }

    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        use Keyword::{ANALYZE, CLUSTER, EXCLUDE, EXPLAIN, LATERAL, VALUES, VIEW};
        matches!(keyword, ANALYZE | CLUSTER | EXCLUDE | EXPLAIN | LATERAL | VALUES | VIEW)
            || !matches!(keyword, Keyword::FOR | Keyword::WINDOW | Keyword::ON)
                && POSTGRES.is_column_alias(keyword, parser)
    }

    fn is_custom_operator_part(&self, ch: char) -> bool {
        POSTGRES.is_custom_operator_part(ch)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        POSTGRES.prec_value(precedence)
    }

    as_in_postgres! {
        supports_unicode_string_literal supports_filter_during_aggregation supports_group_by_expr
        supports_alter_user_as_alter_role allow_extract_custom allow_extract_single_quotes
        supports_create_index_with_clause supports_explain_with_utility_options supports_listen_notify
        supports_exclude_constraint supports_factorial_operator supports_bitwise_shift_operators supports_comment_on
        supports_load_extension supports_named_fn_args_with_colon_operator supports_named_fn_args_with_expr_name
        supports_empty_projections supports_nested_comments supports_string_escape_constant
        supports_numeric_literal_underscores supports_array_typedef_with_brackets supports_geometric_types
        supports_order_by_using_operator supports_set_names supports_alter_column_type_using
        supports_left_associative_joins_without_parens supports_notnull_operator supports_interval_options
        supports_insert_table_alias supports_create_table_like_parenthesized supports_select_wildcard_with_alias
        supports_comma_separated_trim supports_xml_expressions supports_aliased_function_args
        supports_comment_optimizer_hint
    }
}

/// Refuses the next operator if it cannot stand beside that of `left`.
pub(super) fn check_grouping(parser: &Parser, left: &Expr, precedence: u8) -> Result<(), ParserError> {
    let line = match left {
        Expr::BinaryOp { op, .. } if is_comparison(op) => Precedence::Eq,
        Expr::Like { .. } | Expr::ILike { .. } | Expr::SimilarTo { .. } | Expr::Between { .. } => {
            Precedence::Between
        }
        Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..) => Precedence::Is,
        _ => return Ok(()),
    };
    if precedence == Grammar.prec_value(line) {
        return parser.expected_ref("an operator that binds otherwise", parser.peek_token_ref());
    }
    Ok(())
}

fn is_comparison(op: &BinaryOperator) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

/// Words that are never an operand: an expression ends before them.
pub(super) fn ends_expression(keyword: Keyword) -> bool {
    use Keyword::{ELSE, END, EXCEPT, FROM, INTERSECT, SELECT, THEN, UNION, WHEN, WHERE};
    matches!(keyword, SELECT | FROM | WHERE | WHEN | THEN | ELSE | END | UNION | INTERSECT | EXCEPT)
}

/// Can an operand end with this token, so that an operator behind it stands between two?
pub(super) fn ends_operand(token: &Token) -> bool {
    use Keyword::*;
    match token {
        Token::Word(w) => !matches!(
            w.keyword,
            ADD | ALL
                | AND
                | AS
                | BETWEEN
                | BY
                | CASE
                | COLLATE
                | COLUMN
                | DEFAULT
                | DISTINCT
                | DROP
                | ELSE
                | ESCAPE
                | EXCEPT
                | FROM
                | HAVING
                | ILIKE
                | IN
                | INTERSECT
                | INTERVAL
                | INTO
                | IS
                | JOIN
                | LIKE
                | LIMIT
                | NOT
                | OFFSET
                | ON
                | OR
                | RETURNING
                | SELECT
                | SET
                | TABLE
                | THEN
                | TO
                | UNION
                | UPDATE
                | USING
                | VALUES
                | WHEN
                | WHERE
                | ZONE
        ),
        Token::RParen
        | Token::RBracket
        | Token::Number(..)
        | Token::Placeholder(_)
        | Token::SingleQuotedString(_)
        | Token::DollarQuotedString(_)
        | Token::EscapedStringLiteral(_)
        | Token::NationalStringLiteral(_)
        | Token::HexStringLiteral(_)
        | Token::UnicodeStringLiteral(_)
        | Token::SingleQuotedByteStringLiteral(_) => true,
        _ => false,
    }
}

/// Signs at the end of an operator belong to the operand (`a>=-1`), unless it has a character that SQL's own lack.
fn split_signs(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    fn signed(t: &TokenWithSpan) -> Option<&str> {
        let Token::CustomBinaryOperator(op) = &t.token else { return None };
        (op.ends_with(['+', '-']) && op.chars().all(|c| "+-*/<>=".contains(c))).then_some(op)
    }
    if !tokens.iter().any(|t| signed(t).is_some()) {
        return tokens;
    }
    let mut out = Vec::with_capacity(tokens.len() + 1);
    for t in tokens {
        let Some(op) = signed(&t) else {
            out.push(t);
            continue;
        };
        let (head, signs) = op.split_at(op.trim_end_matches(['+', '-']).len());
        let head = Tokenizer::new(&Grammar, head).tokenize().unwrap_or_else(|_| vec![t.token.clone()]);
        let signs = signs.chars().map(|c| if c == '+' { Token::Plus } else { Token::Minus });
        out.extend(head.into_iter().chain(signs).map(|token| TokenWithSpan { token, span: t.span }));
    }
    out
}

/// ISNULL and NOTNULL behind an operand become IS NULL and IS NOT NULL, which the parser knows.
pub(super) fn rewrite(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let tokens = split_signs(tokens);
    let test = |token: &Token| match token {
        Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case("isnull") => Some(false),
        Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case("notnull") => Some(true),
        _ => None,
    };
    if !tokens.iter().any(|t| test(&t.token).is_some()) {
        return tokens;
    }
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len() + 2);
    let mut behind_operand = false;
    for (i, t) in tokens.iter().enumerate() {
        if matches!(t.token, Token::Whitespace(_)) {
            out.push(t.clone());
            continue;
        }
        let called = || {
            let mut next = tokens[i + 1..].iter().filter(|t| !matches!(t.token, Token::Whitespace(_)));
            next.next().is_some_and(|t| t.token == Token::LParen)
        };
        match test(&t.token) {
            Some(negated) if behind_operand && !called() => {
                let words = if negated { &["IS", "NOT", "NULL"][..] } else { &["IS", "NULL"] };
                out.extend(
                    words.iter().map(|w| TokenWithSpan { token: Token::make_keyword(w), span: t.span }),
                );
            }
            _ => out.push(t.clone()),
        }
        behind_operand = ends_operand(&t.token);
    }
    out
}

#[cfg(test)]
mod tests {
    use sqlparser::ast::{self, Expr};

    use crate::parse::parse_expression;

    /// Every operator with brackets around it.
    fn shape(e: &Expr) -> String {
        let two = |a: &Expr, op: &str, b: &Expr| format!("({} {op} {})", shape(a), shape(b));
        let one = |a: &Expr, op: &str| format!("({} {op})", shape(a));
        let not = |negated: &bool, op: &str| if *negated { format!("not {op}") } else { op.to_owned() };
        match e {
            Expr::Nested(e) => shape(e),
            Expr::BinaryOp { left, op, right } => two(left, &op.to_string(), right),
            Expr::UnaryOp { op, expr } => format!("({op} {})", shape(expr)),
            Expr::IsDistinctFrom(a, b) => two(a, "distinct", b),
            Expr::IsNotDistinctFrom(a, b) => two(a, "same", b),
            Expr::Between { expr, negated, high, .. } => two(expr, &not(negated, "between"), high),
            Expr::Like { negated, expr, pattern, .. } => two(expr, &not(negated, "like"), pattern),
            Expr::ILike { negated, expr, pattern, .. } => two(expr, &not(negated, "ilike"), pattern),
            Expr::SimilarTo { negated, expr, pattern, .. } => two(expr, &not(negated, "similar"), pattern),
            Expr::AtTimeZone { timestamp, time_zone } => two(timestamp, "zone", time_zone),
            Expr::IsNull(e) => one(e, "is null"),
            Expr::IsNotNull(e) => one(e, "is not null"),
            Expr::IsNotTrue(e) => one(e, "is not true"),
            Expr::InList { expr, negated, .. } => one(expr, &not(negated, "in")),
            Expr::AnyOp { left, .. } => one(left, "any"),
            Expr::Cast { expr, data_type, .. } => one(expr, &data_type.to_string()),
            Expr::Identifier(i) => i.value.clone(),
            Expr::Value(v) if matches!(v.value, ast::Value::Boolean(_)) => "true".to_owned(),
            other => panic!("an expression that the table does not have: {other:?}"),
        }
    }

    fn parsed(text: &str) -> String {
        match parse_expression(text) {
            Ok(e) => shape(&e),
            Err(e) if e.sqlstate == isochrone_types::SqlState::SYNTAX_ERROR => "error".to_owned(),
            Err(e) => panic!("{text}: {e:?}"),
        }
    }

    #[test]
    fn neighbours_bind_as_in_postgresql() {
        let (pairs, between) =
            include_str!("operators_pg15.txt").split_once("# A prefix").expect("two parts");
        let lines: Vec<(&str, &str)> = pairs
            .lines()
            .filter(|l| !l.starts_with('#') && !l.is_empty())
            .map(|l| {
                l.rsplit_once(' ').map(|(op, how)| (op.trim_end(), how)).expect("an operator and letters")
            })
            .collect();
        let with = |op: &str, a: &str, b: &str| op.replacen("{}", a, 1).replacen("{}", b, 1);
        let seconds: Vec<&str> = lines.iter().map(|(op, _)| *op).filter(|op| op.starts_with("{}")).collect();
        let mut wrong = Vec::new();
        let mut check = |text: &str, expected: String| {
            let got = parsed(text);
            if got != expected {
                wrong.push(format!("{text}: {got}, and not {expected}"));
            }
        };
        for (first, how) in &lines {
            assert_eq!(how.len(), seconds.len(), "{first}");
            for (second, how) in seconds.iter().zip(how.chars()) {
                // The last operand of the first operator is the first one of the second.
                let (head, tail) = first.rsplit_once("{}").expect("an operator has an operand");
                let head = head.replace("{}", "a");
                let text = format!("{}{}", head, with(second, &format!("b{tail}"), "c"));
                let expected = match how {
                    'l' => parsed(&with(second, &format!("({head}b{tail})"), "c")),
                    'r' => parsed(&format!("{head}({}){tail}", with(second, "b", "c"))),
                    _ => "error".to_owned(),
                };
                check(&text, expected);
            }
        }
        for line in between.lines().skip(1).filter(|l| !l.is_empty()) {
            let (text, expected) = line.split_once("  ").expect("a text and its meaning");
            let expected = expected.trim();
            check(text, if expected == "error" { expected.to_owned() } else { parsed(expected) });
        }
        assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
    }

    #[test]
    fn tests_for_null_are_operators_only_behind_an_operand() {
        assert_eq!(parsed("not a isnull or b notnull"), "((NOT (a is null)) OR (b is not null))");
        assert_eq!(parsed("isnull"), "isnull");
        assert!(parse_expression("isnull(a)").is_ok());
        assert!(crate::parse::parse("select 1 as isnull, t.notnull, \"isnull\" from t").is_ok());
    }
}
