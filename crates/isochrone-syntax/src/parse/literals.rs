//! Strings with a type in front that the parser's own grammar reads otherwise: `interval(0) '1.5 s'` loses its digits
//! there, and a name that is no keyword (`name 'x'`, `oid '1'`) would be a column.

use sqlparser::ast::{CastKind, Expr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

pub(super) fn is_string(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::UnicodeStringLiteral(_)
    )
}

/// Is a type next, of which the parser needs to be told, and behind it a string?
fn is_typed(parser: &Parser) -> bool {
    let mut tokens = super::forms::ahead(parser).peekable();
    let Some(Token::Word(first)) = tokens.next() else { return false };
    let qualified = tokens.next_if_eq(&&Token::Period).is_some() && tokens.next().is_some();
    let modified = tokens.next_if_eq(&&Token::LParen).is_some();
    if modified && tokens.find(|t| !matches!(t, Token::Number(..) | Token::Comma)) != Some(&Token::RParen) {
        return false;
    }
    let unknown = qualified
        || matches!(
            (first.keyword, modified),
            (Keyword::NoKeyword | Keyword::NAME, _) | (Keyword::INTERVAL, true)
        );
    unknown && tokens.next().is_some_and(is_string)
}

/// The literal that begins here, as a cast; `None` when the parser is to go on by itself.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    is_typed(parser).then(|| {
        let data_type = parser.parse_data_type()?;
        let expr = Box::new(Expr::Value(parser.parse_value()?));
        Ok(Expr::Cast { kind: CastKind::DoubleColon, expr, data_type, format: None })
    })
}

#[cfg(test)]
mod tests {
    use crate::parse::parse_expression;

    #[test]
    fn typed_strings_are_casts_that_read_back() {
        for (text, shown) in [
            ("interval(0) '1.5 s'", "'1.5 s'::INTERVAL(0)"),
            ("name 'x' || 'y'", "'x'::name || 'y'"),
            ("interval '1' second(2)", "INTERVAL '1' SECOND (2)"),
        ] {
            let e = parse_expression(text).expect("an expression");
            assert_eq!(e.to_string(), shown);
            assert_eq!(parse_expression(shown).expect("an expression").to_string(), shown);
        }
    }
}
