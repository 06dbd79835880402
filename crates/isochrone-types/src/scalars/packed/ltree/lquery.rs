//! `lquery`: a pattern for a whole path. A match takes one pass over the path for each item of the pattern.

use std::fmt;

use super::label::{COUNT_MAX, LabelPattern, check_count, syntax_error};
use crate::work::Room;
use crate::{Result, Settings};

pub(crate) struct Pattern<'a>(Vec<Item<'a>>);

/// What stands between two dots. `*` is the negation of no alternatives.
struct Item<'a> {
    is_negated: bool,
    alternatives: Vec<LabelPattern<'a>>,
    /// The fewest and the most labels that it takes, unless that is the default.
    quantifier: Option<(usize, usize)>,
}

/// Reads what follows `{`.
fn quantifier(text: &str) -> Result<(usize, usize)> {
    let inner = text.strip_suffix('}').filter(|inner| !inner.is_empty()).ok_or_else(|| syntax_error(text))?;
    let number = |digits: &str, default| match digits {
        "" => Ok(default),
        _ if digits.bytes().all(|c| c.is_ascii_digit()) => check_count(digits.parse().unwrap_or(usize::MAX)),
        _ => Err(syntax_error(text)),
    };
    let (min, max) = inner.split_once(',').unwrap_or((inner, inner));
    Some((number(min, 0)?, number(max, COUNT_MAX)?))
        .filter(|(min, max)| min <= max)
        .ok_or_else(|| syntax_error(text))
}

impl<'a> Item<'a> {
    fn parse(text: &'a str, room: &mut Room<'_>) -> Result<Self> {
        let (body, quantifier) = match text.split_once('{') {
            Some((body, rest)) => (body, Some(quantifier(rest)?)),
            None => (text, None),
        };
        room.grow(size_of::<Item>() + body.len() * size_of::<LabelPattern>())?;
        if body == "*" {
            let quantifier = quantifier.filter(|bounds| *bounds != (0, COUNT_MAX));
            return Ok(Item { is_negated: true, alternatives: Vec::new(), quantifier });
        }
        let alternatives = body.strip_prefix('!').unwrap_or(body).split('|').map(LabelPattern::parse);
        Ok(Item {
            is_negated: body.starts_with('!'),
            alternatives: alternatives.collect::<Result<_>>()?,
            quantifier,
        })
    }

    fn takes(&self, label: &str, settings: &Settings) -> Result<bool> {
        for alternative in &self.alternatives {
            settings.interrupt.check()?;
            if alternative.matches(label) {
                return Ok(!self.is_negated);
            }
        }
        Ok(self.is_negated)
    }
}

impl<'a> Pattern<'a> {
    pub fn parse(text: &'a str, settings: &Settings) -> Result<Self> {
        let mut room = Room::new(settings);
        text.split('.').map(|item| Item::parse(item, &mut room)).collect::<Result<_>>().map(Pattern)
    }

    pub fn matches(&self, labels: &[&str], settings: &Settings) -> Result<bool> {
        // The numbers of leading labels that the items so far can take, in ascending order.
        let mut ends = vec![0];
        for item in &self.0 {
            settings.interrupt.check()?;
            let (min, max) =
                item.quantifier.unwrap_or(if item.alternatives.is_empty() { (0, COUNT_MAX) } else { (1, 1) });
            let mut reach = 0;
            for start in std::mem::take(&mut ends) {
                reach = start.max(reach);
                while reach < labels.len().min(start + max) && item.takes(labels[reach], settings)? {
                    reach += 1;
                }
                ends.extend(ends.last().map_or(0, |last| last + 1).max(start + min)..=reach);
            }
        }
        Ok(ends.last() == Some(&labels.len()))
    }
}

impl fmt::Display for Pattern<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, item) in self.0.iter().enumerate() {
            f.write_str(if n > 0 { "." } else { "" })?;
            if item.is_negated {
                f.write_str(if item.alternatives.is_empty() { "*" } else { "!" })?;
            }
            for (n, alternative) in item.alternatives.iter().enumerate() {
                write!(f, "{}{alternative}", if n > 0 { "|" } else { "" })?;
            }
            let shown =
                |bound: usize, default| if bound == default { String::new() } else { bound.to_string() };
            match item.quantifier {
                Some((min, max)) if min == max => write!(f, "{{{min}}}")?,
                Some((min, max)) => write!(f, "{{{},{}}}", shown(min, 0), shown(max, COUNT_MAX))?,
                None => {}
            }
        }
        Ok(())
    }
}
