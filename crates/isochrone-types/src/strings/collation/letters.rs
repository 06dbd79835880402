//! `upper`, `lower` and `initcap` under collations that do not simply map each letter to one other.

use icu_casemap::CaseMapper;

use super::{Collator, TEXT_BYTES_MAX, with_short_runs};
use crate::containers::array::Items;
use crate::strings::unicode;
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// Which letters have a case, and how it changes.
#[derive(Clone, PartialEq, Debug)]
pub enum Letters {
    /// Only those of ASCII.
    Ascii,
    /// All, by the rules of this collator's language: `ß` becomes `SS`.
    Language(Collator),
}

/// A change of case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Case {
    /// `upper`
    Upper,
    /// `lower`
    Lower,
    /// `lower`, of an operand of ILIKE whose trigrams an index can still find.
    Matched,
    /// `initcap`
    Title,
}

impl Collator {
    /// Does its language pair `I` with a dotless `ı`?
    pub fn has_dotless_i(&self) -> bool {
        matches!(self.0.language.language.as_str(), "tr" | "az")
    }

    /// Has its language the usual lower case of `I`, also with accents?
    pub fn has_usual_i(&self) -> bool {
        !self.has_dotless_i() && self.0.language.language.as_str() != "lt"
    }
}

fn ascii_title(text: &str) -> String {
    let mut is_in_word = false;
    let letter = |c: char| match std::mem::replace(&mut is_in_word, c.is_ascii_alphanumeric()) {
        true => c.to_ascii_lowercase(),
        false => c.to_ascii_uppercase(),
    };
    text.chars().map(letter).collect()
}

/// Cuts a text after each word. An apostrophe or a full stop between two letters is part of their word.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let (mut before, mut following) = (' ', text.chars().skip(1));
    text.split_inclusive(move |c: char| {
        let (before, after) = (std::mem::replace(&mut before, c), following.next().unwrap_or(' '));
        let joins =
            matches!(c, '\'' | '’' | '.') && unicode::is_alphabetic(before) && unicode::is_alphabetic(after);
        !(joins || c == '_' || unicode::is_alphanumeric(c) || super::is_combining_mark(c))
    })
}

impl Letters {
    /// Changes a text, or each text of an array.
    pub fn map(&self, case: Case, value: &Datum, settings: &Settings) -> Result<Datum> {
        settings.interrupt.check()?;
        if let Datum::Array(array) = value {
            let items = array.items.iter().map(|item| self.map(case, item, settings));
            return Items::of(items, settings)?.finish(Type::Text);
        }
        let Some(text) = value.as_str() else { return Ok(Datum::Null) };
        crate::work::admit(text.len(), settings)?;
        let Letters::Language(collator) = self else {
            return Ok(Datum::from(match case {
                Case::Upper => text.to_ascii_uppercase(),
                Case::Lower | Case::Matched => text.to_ascii_lowercase(),
                Case::Title => ascii_title(text),
            }));
        };
        if text.len() > TEXT_BYTES_MAX || with_short_runs(text).len() > text.len() {
            let message =
                "text is too long, or has too many combining marks, for the case rules of a language";
            return Err(
                Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Use COLLATE \"C.utf8\".")
            );
        }
        let (icu, language) = (CaseMapper::new(), &collator.0.language);
        let title =
            |word| icu.titlecase_segment_with_only_case_data_to_string(word, language, Default::default());
        Ok(match case {
            Case::Upper => Datum::text(icu.uppercase_to_string(text, language)),
            Case::Lower | Case::Matched => Datum::text(icu.lowercase_to_string(text, language)),
            Case::Title => Datum::from(String::from_iter(words(text).map(|word| {
                match word.starts_with(unicode::is_numeric) {
                    true => icu.lowercase_to_string(word, language),
                    false => title(word),
                }
            }))),
        })
    }
}
