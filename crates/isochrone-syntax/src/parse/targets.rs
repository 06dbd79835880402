//! Fields and subscripts where the parser takes none, as marked names like those of [`super::marks`].
//!
//!     SET a[1].f = ..   INSERT INTO t (a[1].f)      a second part of the column's name, PART + "[1].f"
//!     (e).*                                         a field ALL_FIELDS

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::OffsetCursor;

/// Marks a field or subscript of an assignment target.
pub const PART: &str = "\u{1}part ";
/// Marks `(row).*`.
pub const ALL_FIELDS: &str = "\u{1}*";

/// Where we are within one pair of brackets.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Other,
    AfterUpdate,
    AfterInsert,
    Targets,
}

fn keyword(token: Option<&TokenWithSpan>) -> Keyword {
    if let Some(Token::Word(w)) = token.map(|t| &t.token) { w.keyword } else { Keyword::NoKeyword }
}

/// How many of the first tokens are fields and subscripts.
fn part_length(tokens: &[TokenWithSpan]) -> usize {
    let (mut depth, mut dotted) = (0, false);
    let belongs = |t: &&TokenWithSpan| {
        let inside = std::mem::replace(&mut dotted, t.token == Token::Period) || depth > 0;
        depth += i64::from(t.token == Token::LBracket) - i64::from(t.token == Token::RBracket);
        inside || dotted || depth > 0
    };
    tokens.iter().take_while(belongs).count()
}

pub(super) fn rewrite(mut tokens: Vec<TokenWithSpan>, text: &str) -> Vec<TokenWithSpan> {
    use Keyword::{DISTINCT, FROM, INSERT, RETURNING, SELECT, SET, UPDATE, VALUES, WITH};
    let changes = || tokens.iter().any(|t| matches!(keyword(Some(t)), INSERT | UPDATE));
    if !(text.contains(".*") || text.contains(['.', '[']) && changes()) {
        return tokens;
    }
    tokens.retain(|t| !matches!(t.token, Token::Whitespace(_)));
    let (mut out, mut rest) = (Vec::<TokenWithSpan>::with_capacity(tokens.len()), tokens.into_iter());
    let (mut offsets, mut outer, mut place, mut at_target) =
        (OffsetCursor::new(text), Vec::new(), Place::Other, false);
    while let Some(mut t) = rest.next() {
        crate::compile::step();
        let (is_target, word) = (std::mem::take(&mut at_target), keyword(Some(&t)));
        match (&t.token, place) {
            (Token::Word(_), _) if is_target && !matches!(word, SELECT | VALUES | WITH) => {
                if let part @ [first, .., last] = &rest.as_slice()[..part_length(rest.as_slice())] {
                    let source = &text[offsets.byte(first.span.start)..offsets.byte(last.span.end)];
                    let mark = TokenWithSpan::new(
                        Token::make_word(&format!("{PART}{source}"), Some('"')),
                        last.span,
                    );
                    out.extend([
                        std::mem::replace(&mut t, mark),
                        TokenWithSpan::new(Token::Period, first.span),
                    ]);
                    rest.nth(part.len() - 1);
                }
            }
            (Token::LParen | Token::LBracket, _) => {
                at_target = t.token == Token::LParen && (is_target || place == Place::AfterInsert);
                outer.push(if place == Place::AfterInsert { Place::Other } else { place });
                place = if at_target { Place::Targets } else { Place::Other };
            }
            (Token::RParen | Token::RBracket | Token::SemiColon, _) => {
                place = outer.pop().unwrap_or(Place::Other)
            }
            (Token::Comma, Place::Targets) => at_target = true,
            (Token::Mul, _) if out.last().is_some_and(|t| t.token == Token::Period) => {
                let mut dotted = out
                    .rchunks_exact(2)
                    .take_while(|pair| pair[1].token == Token::Period)
                    .map(|pair| &pair[0].token);
                if matches!(
                    dotted.find(|t| !matches!(t, Token::Word(_))),
                    Some(Token::RParen | Token::RBracket)
                ) {
                    t.token = Token::make_word(ALL_FIELDS, Some('"'));
                }
            }
            (_, Place::AfterUpdate) if word == SET => (place, at_target) = (Place::Targets, true),
            _ if word == UPDATE => place = Place::AfterUpdate,
            _ if word == INSERT
                && (keyword(rest.as_slice().first()) == Keyword::INTO
                    || keyword(out.last()) == Keyword::THEN) =>
            {
                place = Place::AfterInsert
            }
            _ if matches!(word, SELECT | VALUES | WITH | RETURNING | FROM)
                && keyword(out.last()) != DISTINCT =>
            {
                place = Place::Other
            }
            _ => {}
        }
        out.push(t);
    }
    out
}
