//! The configurations and dictionaries that every database has. Rows and definitions store their oids.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::dictionary::{DictionaryDefinition, Template, has_stop_words};
use super::parser::TokenType::{self, *};

/// The oid of the only parser, which is called `default`.
pub const PARSER: u32 = 3722;
/// The oid of the dictionary that the extension `unaccent` brings.
pub const UNACCENT: u32 = 13_702;
const SIMPLE_CONFIGURATION: u32 = 3748;
const SIMPLE_DICTIONARY: u32 = 3765;
/// Each language takes two oids from here on: that of its dictionary, and that of its configuration.
const FIRST_LANGUAGE: u32 = 13_710;

/// A new language goes at the end.
const LANGUAGES: &str = "arabic armenian basque catalan danish dutch english finnish french german greek \
    hindi hungarian indonesian irish italian lithuanian nepali norwegian portuguese romanian russian serbian \
    spanish swedish tamil turkish yiddish";

/// A configuration as the catalog has it: the oids of the dictionaries to ask, for each type of token.
pub type Mapping = BTreeMap<TokenType, Vec<u32>>;

fn languages() -> impl Iterator<Item = (&'static str, u32)> {
    LANGUAGES.split(' ').zip((FIRST_LANGUAGE..).step_by(2))
}

/// Names and definitions, by oid.
pub static DICTIONARIES: LazyLock<BTreeMap<u32, (String, DictionaryDefinition)>> = LazyLock::new(|| {
    let entry = |oid, name: &str, template, options: &[&str], value: &str| {
        let options = options.iter().map(|option| (option.to_string(), value.to_owned())).collect();
        (oid, (name.to_owned(), DictionaryDefinition { template, options }))
    };
    let stemmers = languages().map(|(language, oid)| {
        let options = &["language", "stopwords"][..=usize::from(has_stop_words(language))];
        entry(oid, &format!("{language}_stem"), Template::Snowball, options, language)
    });
    let simple = entry(SIMPLE_DICTIONARY, "simple", Template::Simple, &[], "");
    stemmers
        .chain([simple, entry(UNACCENT, "unaccent", Template::Unaccent, &["rules"], "unaccent")])
        .collect()
});

/// Names and definitions, by oid.
pub static CONFIGURATIONS: LazyLock<BTreeMap<u32, (&str, Mapping)>> = LazyLock::new(|| {
    let (_, english) = languages().find(|(name, _)| *name == "english").expect("English is in the list");
    let of_languages = languages().map(|(language, own)| {
        let for_ascii = if matches!(language, "hindi" | "russian") { english } else { own };
        (own + 1, (language, mapping(for_ascii, own)))
    });
    let simple = ("simple", mapping(SIMPLE_DICTIONARY, SIMPLE_DICTIONARY));
    of_languages.chain([(SIMPLE_CONFIGURATION, simple)]).collect()
});

fn mapping(for_ascii: u32, for_letters: u32) -> Mapping {
    let dictionary = |kind| match kind {
        Blank | Tag | Protocol | Entity => None,
        AsciiWord | AsciiHyphenated | AsciiPart => Some(for_ascii),
        Word | Hyphenated | Part => Some(for_letters),
        _ => Some(SIMPLE_DICTIONARY),
    };
    TokenType::ALL.iter().filter_map(|kind| Some((*kind, vec![dictionary(*kind)?]))).collect()
}

/// The oid of the configuration that has this name in `pg_catalog`.
pub fn configuration_named(name: &str) -> Option<u32> {
    CONFIGURATIONS.iter().find(|(_, (own, _))| *own == name).map(|(oid, _)| *oid)
}
