//! Reads the name of a locale: a BCP 47 tag, ICU's older form with `@`, or the C library's form.
//!
//! As in ICU, an unknown language has the root order, and an unknown keyword is ignored.

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::preferences::{CollationCaseFirst, CollationNumericOrdering};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::{LanguageIdentifier, Locale};

use crate::{Error, Result};

const NAME_BYTES_MAX: usize = 256;

/// The language, and the keywords with their values, of a name in lower case.
fn split(name: &str) -> (LanguageIdentifier, Vec<(&str, &str)>) {
    let (tag, older) = name.split_once('@').unwrap_or((name, ""));
    let tag = tag.split('.').next().unwrap_or_default();
    let tag = tag.split("-x-").next().unwrap_or_default();
    let (language, extension) = tag.split_once("-u-").unwrap_or((tag, ""));
    let mut keywords = Vec::new();
    for subtag in extension.split('-') {
        match keywords.last_mut() {
            _ if subtag.len() == 2 => keywords.push((subtag, "true")),
            Some((_, value)) => *value = subtag,
            None => {}
        }
    }
    keywords.extend(older.split(';').filter_map(|pair| pair.split_once('=')));
    (language.replace('_', "-").parse().unwrap_or(LanguageIdentifier::UNKNOWN), keywords)
}

fn switch(value: &str) -> Option<bool> {
    match value {
        "true" | "yes" => Some(true),
        "false" | "no" => Some(false),
        _ => None,
    }
}

/// Applies a keyword. `None`: it takes no such value.
fn apply(
    (key, value): (&str, &str),
    preferences: &mut CollatorPreferences,
    options: &mut CollatorOptions,
) -> Option<()> {
    match key {
        "ks" | "colstrength" => {
            options.strength = Some(match value {
                "level1" | "primary" => Strength::Primary,
                "level2" | "secondary" => Strength::Secondary,
                "level3" | "tertiary" => Strength::Tertiary,
                "level4" | "quaternary" => Strength::Quaternary,
                "identic" | "identical" => Strength::Identical,
                _ => return None,
            })
        }
        "ka" | "colalternate" => {
            options.alternate_handling = Some(match value {
                "shifted" => AlternateHandling::Shifted,
                "noignore" | "non-ignorable" => AlternateHandling::NonIgnorable,
                _ => return None,
            })
        }
        "kv" | "maxvariable" => {
            options.max_variable = Some(match value {
                "space" => MaxVariable::Space,
                "punct" => MaxVariable::Punctuation,
                "symbol" => MaxVariable::Symbol,
                "currency" => MaxVariable::Currency,
                _ => return None,
            })
        }
        "kf" | "colcasefirst" => {
            preferences.case_first = Some(match value {
                "upper" => CollationCaseFirst::Upper,
                "lower" => CollationCaseFirst::Lower,
                "false" | "no" => CollationCaseFirst::False,
                _ => return None,
            })
        }
        "kc" | "colcaselevel" => {
            options.case_level = Some(if switch(value)? { CaseLevel::On } else { CaseLevel::Off })
        }
        "kn" | "colnumeric" => {
            use CollationNumericOrdering::{False, True};
            preferences.numeric_ordering = Some(if switch(value)? { True } else { False })
        }
        "co" | "collation" => {
            let short = match value {
                "phonebook" => "phonebk",
                "traditional" => "trad",
                "dictionary" => "dict",
                other => other,
            };
            let tag = Locale::try_from_str(&format!("und-u-co-{short}")).ok()?;
            preferences.collation_type = CollatorPreferences::from(&tag).collation_type;
        }
        // ICU4X always normalises.
        "kk" | "colnormalization" | "kb" | "colbackwards" => _ = switch(value)?,
        _ => {}
    }
    Some(())
}

/// 22023 for a keyword with a wrong value, 0A000 for one that ICU4X lacks.
pub(super) fn open(name: &str) -> Result<(LanguageIdentifier, CollatorBorrowed<'static>)> {
    let invalid = || Error::invalid_parameter(format!("could not open collator for locale \"{name}\""));
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid_parameter("the name of the locale is too long"));
    }
    let lower = name.to_ascii_lowercase();
    let (language, keywords) = split(&lower);
    let (mut preferences, mut options) = (CollatorPreferences::from(&language), CollatorOptions::default());
    for (key, value) in keywords {
        apply((key, value), &mut preferences, &mut options).ok_or_else(invalid)?;
        let has_root_order = matches!(language.language.as_str(), "und" | "en" | "fr");
        match (key, value) {
            // Canadian French is the root order with accents compared from the end.
            ("kb" | "colbackwards", _) if has_root_order => {
                let tag = if switch(value) == Some(true) { "fr-CA" } else { "und" };
                let tag = Locale::try_from_str(tag).map_err(|_| invalid())?;
                preferences.locale_preferences = CollatorPreferences::from(&tag).locale_preferences;
            }
            ("kb" | "colbackwards", "true" | "yes")
            | ("kr" | "colreorder" | "vt" | "variabletop", _)
            | ("co" | "collation", "search" | "searchjl" | "big5han" | "gb2312" | "gb2312han") => {
                return Err(Error::unsupported(format!("keyword \"{key}\" in locale \"{name}\"")));
            }
            _ => {}
        }
    }
    Ok((language, CollatorBorrowed::try_new(preferences, options).map_err(|_| invalid())?))
}
