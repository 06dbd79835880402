//! A label of a path, and a pattern for one.

use std::fmt;

use crate::strings::unicode::{is_alphanumeric, lower};
use crate::{Error, Result, SqlState};

pub(super) const COUNT_MAX: usize = 65_535;
const CHARS_MAX: usize = 255;
const MODIFIERS: [char; 3] = ['%', '@', '*'];

pub(super) fn syntax_error(near: &str) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, format!("ltree syntax error at \"{near:.40}\""))
}

pub(super) fn check(label: &str) -> Result<()> {
    if label.is_empty() || !label.chars().all(|c| is_alphanumeric(c) || c == '_') {
        return Err(syntax_error(label).with_hint("A label consists of letters, digits and underscores."));
    }
    if label.chars().count() > CHARS_MAX {
        return Err(Error::new(
            SqlState::NAME_TOO_LONG,
            format!("a label has at most {CHARS_MAX} characters"),
        ));
    }
    Ok(())
}

pub(super) fn check_count(labels: usize) -> Result<usize> {
    if labels > COUNT_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("a path has at most {COUNT_MAX} labels"),
        ));
    }
    Ok(labels)
}

/// A label with modifiers: `%` matches its words one by one, `@` ignores case, and `*` makes it a prefix.
pub(crate) struct LabelPattern<'a> {
    text: &'a str,
    modifiers: [bool; 3],
}

impl<'a> LabelPattern<'a> {
    pub(super) fn parse(source: &'a str) -> Result<Self> {
        let text = source.trim_end_matches(MODIFIERS);
        check(text)?;
        Ok(LabelPattern { text, modifiers: MODIFIERS.map(|modifier| source.contains(modifier)) })
    }

    pub(super) fn matches(&self, label: &str) -> bool {
        let [by_words, ignores_case, is_prefix] = self.modifiers;
        let fold = |c| if ignores_case { lower(c) } else { c };
        let fits = |wanted: &str, found: &str| {
            let length = if is_prefix { wanted.chars().count() } else { usize::MAX };
            wanted.chars().map(fold).eq(found.chars().take(length).map(fold))
        };
        if !by_words {
            return fits(self.text, label);
        }
        self.text
            .split('_')
            .all(|wanted| wanted.is_empty() || label.split('_').any(|word| fits(wanted, word)))
    }
}

impl fmt::Display for LabelPattern<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let modifiers =
            MODIFIERS.into_iter().zip(self.modifiers).filter_map(|(c, is_set)| is_set.then_some(c));
        write!(f, "{}{}", self.text, String::from_iter(modifiers))
    }
}
