//! `upper`, `lower`, `initcap` and `casefold` under collations that have rules of their own for them.

use icu_casemap::CaseMapper;
use icu_locale_core::LanguageIdentifier;
use icu_properties::CodePointMapData;
use icu_properties::props::GeneralCategory;

use super::{Collator, TEXT_BYTES_MAX, with_short_runs};
use crate::containers::array::Items;
use crate::strings::unicode;
use crate::work::Text;
use crate::{Datum, Error, Result, Settings, SqlState, Type};

/// Which letters have a case, and how it changes.
#[derive(Clone, PartialEq, Debug)]
pub enum Letters {
    /// Only those of ASCII.
    Ascii,
    /// All, by the rules of this collator's language: `ß` becomes `SS`.
    Language(Collator),
    /// All, by Unicode's simple mappings, which give one letter for each. This is the built-in locale
    /// `C.UTF-8`.
    Simple,
    /// All, by Unicode's full mappings, for no language. This is the built-in locale `PG_UNICODE_FAST`.
    Full,
}

/// Which characters have a case in a regular expression, and which belong to its classes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Alphabet {
    /// All, as the C library has them.
    #[default]
    Usual,
    /// Only those of ASCII.
    Ascii,
    /// All, by Unicode's properties, with the digits and the punctuation of POSIX.
    Posix,
    /// All, by Unicode's properties.
    Unicode,
}

impl Alphabet {
    /// All of them, in the order of their numbers.
    pub(crate) const ALL: [Alphabet; 4] =
        [Alphabet::Usual, Alphabet::Ascii, Alphabet::Posix, Alphabet::Unicode];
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
    /// `casefold`
    Fold,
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

fn simple_case(case: Case, text: &str, settings: &Settings) -> Result<Datum> {
    let (icu, mut out, mut is_in_word) = (CaseMapper::new(), Text::new(settings), false);
    let mut letter = |c: char| match case {
        Case::Upper => icu.simple_uppercase(c),
        Case::Lower | Case::Matched => icu.simple_lowercase(c),
        Case::Fold => icu.simple_fold(c),
        Case::Title => {
            match std::mem::replace(&mut is_in_word, unicode::is_alphabetic(c) || c.is_ascii_digit()) {
                true => icu.simple_lowercase(c),
                false => icu.simple_uppercase(c),
            }
        }
    };
    out.push_mapped(text, |piece| piece.chars().map(&mut letter).collect())?;
    out.finish()
}

/// `initcap` by the full mappings. A word is a run of letters and decimal digits.
fn full_title(text: &str) -> String {
    let (icu, root) = (CaseMapper::new(), &LanguageIdentifier::UNKNOWN);
    let categories = CodePointMapData::<GeneralCategory>::new();
    let ends_word = |c| !unicode::is_alphabetic(c) && categories.get(c) != GeneralCategory::DecimalNumber;
    let has_case = |c| unicode::is_lowercase(c) || icu.simple_lowercase(c) != c;
    let title = |word| icu.titlecase_segment_with_only_case_data_to_string(word, root, Default::default());
    String::from_iter(text.split_inclusive(ends_word).map(|word| match word.starts_with(|c| !has_case(c)) {
        true => icu.lowercase_to_string(word, root),
        false => title(word),
    }))
}

impl Letters {
    /// Those of a locale of the provider `builtin`, all of which order texts by code points. 42809 for
    /// another name.
    pub fn of_builtin_locale(name: &str) -> Result<Letters> {
        match name {
            "C" => Ok(Letters::Ascii),
            "C.UTF-8" | "C.UTF8" => Ok(Letters::Simple),
            "PG_UNICODE_FAST" => Ok(Letters::Full),
            _ => {
                let message = format!("invalid locale name \"{name}\" for builtin provider");
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
        }
    }

    /// The alphabet of regular expressions that goes with them.
    pub fn alphabet(&self) -> Alphabet {
        match self {
            Letters::Ascii => Alphabet::Ascii,
            Letters::Language(_) => Alphabet::Usual,
            Letters::Simple => Alphabet::Posix,
            Letters::Full => Alphabet::Unicode,
        }
    }

    /// Changes a text, or each text of an array.
    pub fn map(&self, case: Case, value: &Datum, settings: &Settings) -> Result<Datum> {
        settings.interrupt.check()?;
        if let Datum::Array(array) = value {
            let items = array.items.iter().map(|item| self.map(case, item, settings));
            return Items::of(items, settings)?.finish(Type::Text);
        }
        let Some(text) = value.as_str() else { return Ok(Datum::Null) };
        crate::work::admit(text.len(), settings)?;
        let collator = match self {
            Letters::Ascii => {
                return Ok(Datum::from(match case {
                    Case::Upper => text.to_ascii_uppercase(),
                    Case::Lower | Case::Matched | Case::Fold => text.to_ascii_lowercase(),
                    Case::Title => ascii_title(text),
                }));
            }
            Letters::Simple => return simple_case(case, text, settings),
            Letters::Full => None,
            Letters::Language(collator) => Some(collator),
        };
        if text.len() > TEXT_BYTES_MAX || with_short_runs(text).len() > text.len() {
            let message =
                "text is too long, or has too many combining marks, for the case rules of a language";
            return Err(
                Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Use COLLATE \"C.utf8\".")
            );
        }
        let (icu, root) = (CaseMapper::new(), LanguageIdentifier::UNKNOWN);
        let language = collator.map_or(&root, |collator| &collator.0.language);
        let title =
            |word| icu.titlecase_segment_with_only_case_data_to_string(word, language, Default::default());
        Ok(match case {
            Case::Upper => Datum::text(icu.uppercase_to_string(text, language)),
            Case::Lower | Case::Matched => Datum::text(icu.lowercase_to_string(text, language)),
            Case::Fold if collator.is_some_and(Collator::has_dotless_i) => {
                Datum::text(icu.fold_turkic_string(text))
            }
            Case::Fold => Datum::text(icu.fold_string(text)),
            Case::Title if collator.is_none() => Datum::from(full_title(text)),
            Case::Title => Datum::from(String::from_iter(words(text).map(|word| {
                match word.starts_with(unicode::is_numeric) {
                    true => icu.lowercase_to_string(word, language),
                    false => title(word),
                }
            }))),
        })
    }
}
