//! The characters that a match of an expression must have, for trigram indexes.
//!
//! An outline is a sequence of characters in lower case, with gaps. Every match fits one of the outlines of
//! its expression. A part with too many alternatives becomes a gap.

use super::Options;
use super::parse::{Assert, Ast, parse};
use super::set::CharSet;
use crate::search::trigram::Piece;
use crate::strings::unicode::lower;
use crate::{Interrupt, Result};

const OUTLINES_MAX: usize = 32;
/// A set of more characters is a gap, and so is a longer pattern.
const SET_CHARS_MAX: usize = 8;
const PATTERN_BYTES_MAX: usize = 1024;

pub(crate) fn outlines(pattern: &str, options: Options, interrupt: &Interrupt) -> Result<Vec<Vec<Piece>>> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Ok(gap());
    }
    let parsed = parse(pattern, options, interrupt)?;
    Ok(of(&parsed.ast, &parsed.sets))
}

fn gap() -> Vec<Vec<Piece>> {
    vec![vec![Piece::Gap]]
}

fn of(ast: &Ast, sets: &[CharSet]) -> Vec<Vec<Piece>> {
    let mut all = Vec::new();
    match ast {
        Ast::Set(n) => all = of_set(&sets[*n]),
        Ast::Concat(parts) => {
            all.push(Vec::new());
            for part in parts {
                all = product(&all, of(part, sets));
            }
        }
        Ast::Alternate(branches) => {
            for branch in branches {
                all.extend(of(branch, sets));
            }
        }
        Ast::Group(_, inner) => all = of(inner, sets),
        Ast::Repeat(inner, count) if count.max == Some(1) => {
            all = of(inner, sets);
            all.extend((count.min == 0).then(Vec::new));
        }
        Ast::Repeat(inner, count) if count.min > 0 => all = product(&of(inner, sets), gap()),
        Ast::Repeat(..) | Ast::Back(..) => all = gap(),
        Ast::Assert(Assert::Start | Assert::End | Assert::LineStart | Assert::LineEnd) => {
            all.push(vec![Piece::Edge]);
        }
        Ast::Assert(_) | Ast::Look(_) => all.push(Vec::new()),
    }
    if (1..=OUTLINES_MAX).contains(&all.len()) { all } else { gap() }
}

fn of_set(set: &CharSet) -> Vec<Vec<Piece>> {
    let chars = set.ranges().iter().flat_map(|(from, to)| *from..=*to).filter_map(char::from_u32);
    let mut all = Vec::from_iter(chars.take(SET_CHARS_MAX + 1).map(|c| vec![Piece::Char(lower(c))]));
    if all.len() > SET_CHARS_MAX {
        return gap();
    }
    all.sort_unstable();
    all.dedup();
    all
}

/// Each of the heads followed by each of the tails.
fn product(heads: &[Vec<Piece>], tails: Vec<Vec<Piece>>) -> Vec<Vec<Piece>> {
    let tails = if heads.len() * tails.len() > OUTLINES_MAX { gap() } else { tails };
    heads.iter().flat_map(|head| tails.iter().map(move |tail| [&head[..], tail].concat())).collect()
}
