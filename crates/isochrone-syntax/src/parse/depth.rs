//! How deep the trees of a text will be, told from its tokens before any tree is made.
//!
//! Trees grow in depth where things stand inside each other, and where they stand in a row: `a + b + c` is a sum of a sum.
//! One pass without recursion adds up what the deepest path needs of the stack. The constants are twice what a build
//! without optimisations was seen to take; `session::tests::depth` goes to their limits.
//!
//!     SELECT a + b * (c - CASE ..)  FROM t JOIN u ON ..  UNION SELECT ..
//!            ^ item        ^ level                       ^ arm
//!
//! Invariants
//!   DP1  An item ends at a comma of its level and at words that no expression contains
//!        ([`ends_expression`]: the parser refuses them as operands). So no chain is longer than it was counted.
//!   DP2  What the parser enters by recursion it counts itself (`PARSER_STEP_BYTES`).

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::operators::{ends_expression, ends_operand};
use crate::stack::{Depth, SHALLOW_BYTES, TEXT_BYTES_MAX};

/// Stack for a bracket, CASE or prefix operator and what may stand in it, a subquery for one.
pub(super) const LEVEL_BYTES: usize = 96 << 10;
/// Stack for a joined table or a set operation.
const TABLE_BYTES: usize = 32 << 10;
/// Stack for an operator of a row.
const OPERATOR_BYTES: usize = 8 << 10;
/// More for a cast, a subscript, ANY, and operators that are words. Rows of these are bound by recursion.
const POSTFIX_BYTES: usize = 40 << 10;

/// Why a text is refused, and the token where that was seen.
pub(super) struct TooDeep {
    pub token: usize,
    pub message: String,
}

/// Something open: the statement, a bracket, a CASE.
#[derive(Default)]
struct Level {
    is_case: bool,
    /// Of this item.
    operators: usize,
    /// Prefix operators inside each other at this place, and at most in this item.
    prefixes: usize,
    prefixes_max: usize,
    /// What takes [`POSTFIX_BYTES`] since the last AND or OR, and at most in this item.
    postfixes: usize,
    postfixes_max: usize,
    /// BETWEENs whose AND is still to come.
    betweens: usize,
    /// Bytes of the deepest thing in this item.
    inside: usize,
    /// Bytes of the deepest item of this arm.
    items: usize,
    /// Of this arm.
    joins: usize,
    /// Bytes of the deepest arm.
    arms: usize,
    set_operations: usize,
}

impl Level {
    fn item(&self) -> usize {
        self.operators * OPERATOR_BYTES
            + self.prefixes_max * LEVEL_BYTES
            + self.postfixes_max * POSTFIX_BYTES
            + self.inside
    }

    fn postfix(&mut self) {
        self.operators += 1;
        self.postfixes += 1;
        self.postfixes_max = self.postfixes_max.max(self.postfixes);
    }

    /// What looks like a prefix operator may stand behind an operand with an odd name: it counts as both.
    fn prefix(&mut self) {
        self.operators += 1;
        self.prefixes += 1;
        self.prefixes_max = self.prefixes_max.max(self.prefixes);
    }

    fn end_item(&mut self) {
        self.items = self.items.max(self.item());
        self.operators = 0;
        self.prefixes = 0;
        self.prefixes_max = 0;
        (self.postfixes, self.postfixes_max, self.betweens) = (0, 0, 0);
        self.inside = 0;
    }

    fn end_arm(&mut self) {
        self.end_item();
        self.arms = self.arms.max(self.items + self.joins * TABLE_BYTES);
        self.items = 0;
        self.joins = 0;
        self.set_operations += 1;
    }

    /// Bytes of what is around the place that was reached.
    fn path(&self) -> usize {
        self.item() + (self.joins + self.set_operations) * TABLE_BYTES
    }

    /// Bytes of all of it.
    fn total(&self) -> usize {
        let arm = self.items.max(self.item()) + self.joins * TABLE_BYTES;
        self.arms.max(arm) + self.set_operations * TABLE_BYTES
    }
}

/// Is the word an operator that makes the tree of its left side deeper?
fn is_infix(keyword: Keyword) -> bool {
    use Keyword::*;
    matches!(
        keyword,
        AND | OR
            | XOR
            | NOT
            | NOTNULL
            | IS
            | IN
            | LIKE
            | ILIKE
            | RLIKE
            | REGEXP
            | MATCH
            | GLOB
            | SIMILAR
            | MEMBER
            | BETWEEN
            | COLLATE
            | AT
            | OVERLAPS
            | OPERATOR
            | DIV
    )
}

/// Where the statement's trees need a stack of their own, or [`TooDeep`].
pub(super) fn measure(tokens: &[TokenWithSpan]) -> Result<Depth, TooDeep> {
    Ok(if bytes(tokens)? > SHALLOW_BYTES { Depth::Deep } else { Depth::Shallow })
}

/// Bytes of stack that its trees need.
pub(super) fn bytes(tokens: &[TokenWithSpan]) -> Result<usize, TooDeep> {
    let mut levels = vec![Level::default()];
    // Bytes of the levels around the innermost one.
    let mut around = 0;
    let mut deepest = 0;
    let mut previous = &Token::EOF;
    for (i, t) in tokens.iter().enumerate() {
        let token = &t.token;
        let level = levels.last_mut().expect("the statement's own level stays");
        let mut grows = true;
        match token {
            Token::Whitespace(_) => continue,
            Token::EOF => break,
            Token::SemiColon => {
                deepest = deepest.max(levels[0].total());
                levels = vec![Level::default()];
                around = 0;
            }
            Token::LParen | Token::LBracket | Token::LBrace => {
                if *token == Token::LBracket {
                    level.postfix();
                }
                around += level.path() + LEVEL_BYTES;
                levels.push(Level::default());
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                // A CASE without its END is an error that the parser will find.
                while levels.len() > 1 && close(&mut levels, &mut around) {}
            }
            Token::Comma => level.end_item(),
            Token::DoubleColon => level.postfix(),
            Token::Word(w) if *previous == Token::Period || w.keyword == Keyword::NoKeyword => grows = false,
            Token::Word(w) => match w.keyword {
                Keyword::CASE => {
                    around += level.path() + LEVEL_BYTES;
                    levels.push(Level { is_case: true, ..Level::default() });
                }
                Keyword::END if level.is_case => {
                    close(&mut levels, &mut around);
                }
                Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT if ends_operand(previous) => {
                    level.end_arm();
                }
                Keyword::WHEN | Keyword::THEN | Keyword::ELSE if !level.is_case => grows = false,
                Keyword::JOIN => level.joins += 1,
                Keyword::BETWEEN => {
                    level.betweens += 1;
                    level.postfix();
                }
                Keyword::AND if level.betweens > 0 => level.betweens -= 1,
                Keyword::ANY | Keyword::ALL | Keyword::SOME => level.postfix(),
                Keyword::AND | Keyword::OR => {
                    level.operators += 1;
                    (level.prefixes, level.postfixes) = (0, 0);
                }
                Keyword::NOT if !ends_operand(previous) => level.prefix(),
                k if ends_expression(k) && ends_operand(previous) => level.end_item(),
                k if is_infix(k) => level.postfix(),
                _ => grows = false,
            },
            // A sign takes one operand: only others before that make it deeper.
            Token::Plus | Token::Minus if !ends_operand(previous) => {
                if !matches!(previous, Token::Plus | Token::Minus) {
                    level.prefixes = 0;
                }
                level.prefix();
            }
            Token::Tilde | Token::AtSign | Token::PGSquareRoot | Token::PGCubeRoot
                if !ends_operand(previous) =>
            {
                level.prefix();
            }
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::DollarQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::HexStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::DoubleQuotedString(_)
            | Token::Placeholder(_)
            | Token::Period => grows = false,
            _ => level.operators += 1,
        }
        previous = token;
        if !grows {
            continue;
        }
        let needs = around + levels.last().map_or(0, Level::total);
        deepest = deepest.max(needs);
        if needs > TEXT_BYTES_MAX {
            let message =
                "statement is nested too deep, or has too many operators, joins or set operations in a row";
            return Err(TooDeep { token: i, message: message.to_owned() });
        }
    }
    Ok(deepest)
}

/// Ends the innermost level; was it a CASE?
fn close(levels: &mut Vec<Level>, around: &mut usize) -> bool {
    let inner = levels.pop().expect("there is an inner level");
    let outer = levels.last_mut().expect("and one around it");
    *around = around.saturating_sub(outer.path() + LEVEL_BYTES);
    outer.inside = outer.inside.max(inner.total() + LEVEL_BYTES);
    inner.is_case
}
