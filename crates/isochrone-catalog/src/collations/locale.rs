//! What a collation or a database says of its language. ICU4X stands in for the C library too, so that all
//! nodes have the same order.

use isochrone_types::Error;
use isochrone_types::strings::collation::{Collator, Letters, VERSION};

/// The version of the order of the provider `builtin`, which is that of code points.
const BUILTIN_VERSION: &str = "1";

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub struct Locale {
    /// LC_COLLATE and LC_CTYPE. A collation of another provider has none.
    libc: Option<[String; 2]>,
    provider: Provider,
    collator: Option<Collator>,
    letters: Option<Letters>,
}

#[derive(Clone, PartialEq, Debug)]
enum Provider {
    Libc,
    Icu,
    /// With the name of its locale.
    Builtin(String),
}

/// The language of a locale of the C library, such as `sv_SE.UTF-8`; 22023 for what looks like none.
fn language(name: &str) -> Result<Option<Collator>, Error> {
    let base = name.split(['.', '@']).next().unwrap_or_default();
    let first = base.split(['_', '-']).next().unwrap_or_default();
    // Windows writes `English_United States.1252`.
    let is_language = (2..=3).contains(&first.len()) || first.len() < base.len();
    match base {
        "" | "C" | "c" | "POSIX" | "posix" => Ok(None),
        _ if is_language => Collator::new(base, true).map(Some),
        _ => Err(Error::invalid_parameter(format!("invalid locale name: \"{name}\""))),
    }
}

impl Locale {
    /// One of the provider `libc`.
    pub fn libc(collate: &str, ctype: &str) -> Result<Locale, Error> {
        let letters = match ctype {
            "C" | "POSIX" => Some(Letters::Ascii),
            _ => language(ctype)?.filter(Collator::has_dotless_i).map(Letters::Language),
        };
        let libc = Some([collate, ctype].map(str::to_owned));
        Ok(Locale { libc, provider: Provider::Libc, collator: language(collate)?, letters })
    }

    /// One of the provider `icu`.
    pub fn icu(tag: &str, is_deterministic: bool) -> Result<Locale, Error> {
        let collator = Collator::new(tag, is_deterministic)?;
        let letters = Some(Letters::Language(collator.clone()));
        Ok(Locale { libc: None, provider: Provider::Icu, collator: Some(collator), letters })
    }

    /// One of the provider `builtin`. 42809 for a name that it does not have.
    pub fn builtin(name: &str) -> Result<Locale, Error> {
        let letters = Letters::of_builtin_locale(name)?;
        let name = if letters == Letters::Simple { "C.UTF-8" } else { name };
        Ok(Locale {
            libc: None,
            provider: Provider::Builtin(name.to_owned()),
            collator: None,
            letters: Some(letters),
        })
    }

    /// The same with the LC_COLLATE and LC_CTYPE that a database of another provider also shows.
    pub fn showing(self, libc: Option<[String; 2]>) -> Locale {
        Locale { libc, ..self }
    }

    /// LC_COLLATE and LC_CTYPE.
    pub fn libc_names(&self) -> Option<[&str; 2]> {
        self.libc.as_ref().map(|names| names.each_ref().map(String::as_str))
    }

    /// The locale of ICU, if that is its provider.
    pub fn icu_name(&self) -> Option<&str> {
        self.collator().filter(|_| self.provider == Provider::Icu).map(Collator::locale)
    }

    /// The locale of the provider `builtin`, if that is its provider.
    pub fn builtin_name(&self) -> Option<&str> {
        if let Provider::Builtin(name) = &self.provider { Some(name) } else { None }
    }

    /// Its provider, as `pg_collation` and `pg_database` show it.
    pub fn provider_letter(&self) -> &'static str {
        match self.provider {
            Provider::Libc => "c",
            Provider::Icu => "i",
            Provider::Builtin(_) => "b",
        }
    }

    /// Its order; `None` is that of code points.
    pub fn collator(&self) -> Option<&Collator> {
        self.collator.as_ref()
    }

    /// Its letters; `None` if each of Unicode's maps to one other.
    pub fn letters(&self) -> Option<Letters> {
        self.letters.clone()
    }

    /// The same as the locale of a database. There the C library's "C" knows all letters.
    pub fn letters_as_default(&self) -> Option<Letters> {
        self.letters().filter(|letters| *letters != Letters::Ascii || self.provider != Provider::Libc)
    }

    /// Are only identical texts equal?
    pub fn is_deterministic(&self) -> bool {
        self.collator().is_none_or(Collator::is_deterministic)
    }

    /// The version of its order in this release.
    pub fn version(&self) -> Option<String> {
        self.collator().map(|_| VERSION).or(self.builtin_name().map(|_| BUILTIN_VERSION)).map(str::to_owned)
    }
}
