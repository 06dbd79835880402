//! Dictionaries, which turn a token into a lexeme. `data/README.md` credits the word lists.

use std::borrow::Cow;
use std::sync::LazyLock;

use rustc_hash::{FxHashMap, FxHashSet};

use super::characters::lower_case;
use super::stemmers::Stemmer;
use crate::{Error, Result, Settings, SqlState, Type};

/// A longer word is its own stem.
const STEMMED_BYTES_MAX: usize = 1000;

static STOP_WORDS: LazyLock<FxHashMap<&str, FxHashSet<&str>>> = LazyLock::new(|| {
    let lists = include_str!("data/stop_words.txt").split("\n\n").map(str::split_ascii_whitespace);
    lists.filter_map(|mut words| Some((words.next()?, words.collect()))).collect()
});

static UNACCENTED: LazyLock<FxHashMap<char, &str>> = LazyLock::new(|| {
    let rules = include_str!("data/unaccent.txt").lines().map(|l| l.split_once(' ').unwrap_or((l, "")));
    rules.flat_map(|(all, plain)| all.chars().map(move |c| (c, plain))).collect()
});

/// The kind of a dictionary. Its number is its oid, which is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Template {
    /// Makes a word lower case.
    Simple = 3727,
    /// Also stems it.
    Snowball = 13_700,
    /// Removes accents, and passes the word on to the next dictionary.
    Unaccent = 13_701,
}

impl Template {
    /// By ascending oid.
    pub const ALL: [Template; 3] = [Template::Simple, Template::Snowball, Template::Unaccent];

    /// The one with this oid.
    pub fn from_oid(oid: u32) -> Option<Template> {
        Template::ALL.into_iter().find(|template| *template as u32 == oid)
    }

    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Template::Simple => "simple",
            Template::Snowball => "snowball",
            Template::Unaccent => "unaccent",
        }
    }
}

/// A dictionary as the catalog has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DictionaryDefinition {
    /// Its kind.
    pub template: Template,
    /// Names and values.
    pub options: Vec<(String, String)>,
}

/// What a dictionary makes of a token.
pub(crate) enum Lookup<'a> {
    Unknown,
    StopWord,
    Lexeme(Cow<'a, str>),
    /// The next dictionary gets this text instead.
    Replaced(String),
}

impl Lookup<'_> {
    pub fn into_owned(self) -> Lookup<'static> {
        match self {
            Lookup::Unknown => Lookup::Unknown,
            Lookup::StopWord => Lookup::StopWord,
            Lookup::Lexeme(lexeme) => Lookup::Lexeme(lexeme.into_owned().into()),
            Lookup::Replaced(text) => Lookup::Replaced(text),
        }
    }
}

/// A dictionary that is ready for use.
#[derive(Clone, Copy)]
pub struct Dictionary {
    template: Template,
    stop_words: Option<&'static FxHashSet<&'static str>>,
    stemmer: Option<Stemmer>,
    /// Whether it knows the words that are no stop words.
    accepts: bool,
}

impl Dictionary {
    /// 22023 for options that the template does not take, and 0A000 for those that name a file.
    pub fn new(DictionaryDefinition { template, options }: &DictionaryDefinition) -> Result<Dictionary> {
        use Template::*;
        let mut new = Dictionary { template: *template, stop_words: None, stemmer: None, accepts: true };
        let invalid = |name: &str, fault: &str| {
            let message = format!("parameter \"{name}\" of a {} dictionary is {fault}", template.name());
            Err(Error::invalid_parameter(message))
        };
        for (n, (name, value)) in options.iter().enumerate() {
            let no_file = || Error::unsupported(format!("reading the {name} \"{value}\" from a file"));
            match (template, name.as_str()) {
                _ if options[..n].iter().any(|other| other.0 == *name) => return invalid(name, "repeated"),
                (Simple | Snowball, "stopwords") if value.is_empty() => {}
                (Simple | Snowball, "stopwords") => {
                    new.stop_words = Some(STOP_WORDS.get(value.as_str()).ok_or_else(no_file)?);
                }
                (Simple, "accept") => {
                    let value = crate::text::parse_text(&Type::Bool, value, &Settings::default());
                    new.accepts =
                        value.map_err(|_| Error::syntax("accept requires a Boolean value"))?.is_true();
                }
                (Snowball, "language") => {
                    new.stemmer =
                        Some(Stemmer::of_language(&value.to_ascii_lowercase()).ok_or_else(|| {
                            let message = format!("there is no Snowball stemmer for language \"{value}\"");
                            Error::new(SqlState::UNDEFINED_OBJECT, message)
                        })?);
                }
                (Unaccent, "rules") if value == "unaccent" => {}
                (Unaccent, "rules") => return Err(no_file()),
                _ => return invalid(name, "not recognized"),
            }
        }
        match template {
            Snowball if new.stemmer.is_none() => invalid("language", "missing"),
            Unaccent if options.is_empty() => invalid("rules", "missing"),
            _ => Ok(new),
        }
    }

    pub(crate) fn look_up<'a>(&self, token: &'a str) -> Lookup<'a> {
        if self.template == Template::Unaccent {
            let plain = (!token.is_ascii()).then(|| unaccent(token));
            return plain.filter(|plain| plain != token).map_or(Lookup::Unknown, Lookup::Replaced);
        }
        let word = lower_case(token);
        if word.is_empty() || self.stop_words.is_some_and(|all| all.contains(&*word)) {
            return Lookup::StopWord;
        } else if !self.accepts {
            return Lookup::Unknown;
        }
        let stem = self.stemmer.filter(|_| token.len() <= STEMMED_BYTES_MAX).map(|s| s.stem(&word));
        let stem = stem.filter(|stem| !stem.is_empty() && *stem != word).map(Cow::into_owned);
        Lookup::Lexeme(stem.map_or(word, Cow::Owned))
    }
}

pub(super) fn has_stop_words(language: &str) -> bool {
    STOP_WORDS.contains_key(language)
}

pub(crate) fn unaccent(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match if c.is_ascii() { None } else { UNACCENTED.get(&c) } {
            Some(plain) => out.push_str(plain),
            None => out.push(c),
        }
    }
    out
}
