//! Strings with a type in front that the parser's own grammar reads otherwise: `interval(0) '1.5 s'` loses its digits
//! there, and a name that is no keyword (`name 'x'`, `oid '1'`) would be a column.

use sqlparser::ast::{CastKind, DataType, Expr, ObjectName};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, Word};

fn is_string(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::UnicodeStringLiteral(_)
    )
}

/// Is there a type in front of a string, of which the parser needs to be told?
fn is_typed(parser: &Parser, word: &Word) -> bool {
    let next = |n| &parser.peek_nth_token_ref(n).token;
    match word.keyword {
        Keyword::INTERVAL => {
            *next(1) == Token::LParen
                && matches!(next(2), Token::Number(..))
                && *next(3) == Token::RParen
                && is_string(next(4))
        }
        Keyword::NoKeyword | Keyword::NAME => is_string(next(1)),
        _ => false,
    }
}

/// The literal that begins here, as a cast; `None` when the parser is to go on by itself.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let word = match &parser.peek_token_ref().token {
        Token::Word(w) if w.quote_style.is_none() && is_typed(parser, w) => w.clone(),
        _ => return None,
    };
    let mut cast = || {
        let data_type = if word.keyword == Keyword::INTERVAL {
            parser.parse_data_type()?
        } else {
            let name = parser.parse_identifier()?;
            DataType::Custom(ObjectName::from(vec![name]), Vec::new())
        };
        let expr = Box::new(Expr::Value(parser.parse_value()?));
        Ok(Expr::Cast { kind: CastKind::DoubleColon, expr, data_type, format: None })
    };
    Some(cast())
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
