//! What a collation or a database says of its language. ICU4X stands in for the C library too, so that all
//! nodes have the same order.

use isochrone_types::Error;
use isochrone_types::strings::collation::{Collator, Letters, VERSION};

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub struct Locale {
    /// LC_COLLATE and LC_CTYPE. A collation of ICU has none.
    libc: Option<[String; 2]>,
    is_icu: bool,
    collator: Option<Collator>,
    letters: Option<Letters>,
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
        Ok(Locale { libc, is_icu: false, collator: language(collate)?, letters })
    }

    /// One of the provider `icu`.
    pub fn icu(tag: &str, is_deterministic: bool) -> Result<Locale, Error> {
        let collator = Collator::new(tag, is_deterministic)?;
        let letters = Some(Letters::Language(collator.clone()));
        Ok(Locale { libc: None, is_icu: true, collator: Some(collator), letters })
    }

    /// The same with the LC_COLLATE and LC_CTYPE that a database of ICU also shows.
    pub fn showing(self, libc: Option<[String; 2]>) -> Locale {
        Locale { libc, ..self }
    }

    /// LC_COLLATE and LC_CTYPE.
    pub fn libc_names(&self) -> Option<[&str; 2]> {
        self.libc.as_ref().map(|names| names.each_ref().map(String::as_str))
    }

    /// The locale of ICU, if that is its provider.
    pub fn icu_name(&self) -> Option<&str> {
        self.collator().filter(|_| self.is_icu).map(Collator::locale)
    }

    /// Its order; `None` is that of code points.
    pub fn collator(&self) -> Option<&Collator> {
        self.collator.as_ref()
    }

    /// Its letters; `None` if each of Unicode's maps to one other.
    pub fn letters(&self) -> Option<Letters> {
        self.letters.clone()
    }

    /// Are only identical texts equal?
    pub fn is_deterministic(&self) -> bool {
        self.collator().is_none_or(Collator::is_deterministic)
    }

    /// The version of its order in this release.
    pub fn version(&self) -> Option<String> {
        self.collator().map(|_| VERSION.to_owned())
    }
}
