//! Collations: those that are built in, those that users define, and the default of a database.
//!
//! A collation's locale never changes, so whatever uses one keeps a copy and needs the catalog only for its
//! name. A database's own locale is the object with the oid [`DEFAULT_OID`]; without it, the locale is "C".
//!
//! Failure: 42704 for an unknown name, 42804 for a type that takes no collation.

mod locale;

use std::sync::Arc;

use isochrone_base::hash::Fnv64;
use isochrone_types::{Error, SqlState, Type};

pub use self::locale::Locale;
use crate::descriptor::TableDescriptor;
use crate::objects::{Definition, SchemaObject};

/// The oid of the collation "default".
pub const DEFAULT_OID: u32 = 100;

/// Those that have no language: oid, name and locale.
pub(crate) const PLAIN: [(u32, &str, &str); 6] = [
    (DEFAULT_OID, "default", "C.utf8"),
    (950, "C", "C"),
    (951, "POSIX", "POSIX"),
    (12_340, "ucs_basic", "C"),
    (12_341, "C.utf8", "C.utf8"),
    (12_342, "C.UTF-8", "C.UTF-8"),
];

/// Those that PostgreSQL 16 to 18 added: oid, name, and the locale of the provider `builtin`, or else ICU's root.
/// A user's collation of such a name goes first.
pub(crate) const RECENT: [(u32, &str, Option<&str>); 3] = [
    (811, "pg_c_utf8", Some("C.UTF-8")),
    (963, "unicode", None),
    (6411, "pg_unicode_fast", Some("PG_UNICODE_FAST")),
];

/// The languages that are listed even if nothing uses them.
pub(crate) const LISTED: &str =
    "und ar cs da de el en en-GB en-US es fi fr he hi hu it ja ko nb nl pl pt ro ru sv th tr uk vi zh";

/// A collation, as a column or an expression has it.
#[derive(Clone, PartialEq, Debug)]
pub struct Collation(Arc<Parts>);

#[derive(PartialEq, Debug)]
struct Parts {
    oid: u32,
    built_in_name: Option<String>,
    locale: Locale,
}

/// CREATE COLLATION, or the locale of a database.
#[derive(Clone, PartialEq, Debug)]
pub struct CollationDefinition {
    /// What it means.
    pub locale: Locale,
    /// `collversion`, which is only shown. Each index records the version that it was built with.
    pub version: Option<String>,
}

/// Is it named like `sv-x-icu`, `de-AT-x-icu`, `en_US` or `en_US.utf8`?
fn is_linguistic(name: &str) -> bool {
    let Some((language, rest)) = name.split_once(['-', '_']) else { return false };
    let (country, encoding) = rest.split_once('.').unwrap_or((rest, "utf8"));
    (2..=3).contains(&language.len())
        && language.bytes().all(|c| c.is_ascii_lowercase())
        && (name.ends_with("-x-icu")
            || country.len() == 2
                && country.bytes().all(|c| c.is_ascii_uppercase())
                && ["utf8", "UTF-8"].contains(&encoding))
}

/// Is it the name of a built-in collation without a language? Users' collations go before the others.
pub fn is_plain(name: &str) -> bool {
    PLAIN.iter().any(|plain| plain.1 == name)
}

pub(crate) fn missing(name: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("collation \"{name}\" for encoding \"UTF8\" does not exist"),
    )
}

/// Do values of the type have a collation?
pub fn applies(ty: Type) -> bool {
    let ty = ty.element().unwrap_or(ty);
    ty.is_string() || ty == Type::Unknown
}

/// 42804 if they have none.
pub fn check_applies(ty: Type) -> Result<(), Error> {
    if applies(ty) {
        return Ok(());
    }
    Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("collations are not supported by type {ty}")))
}

impl Collation {
    /// The built-in collation of this name. The oid of a language's comes from its name.
    pub fn built_in(name: &str) -> Result<Collation, Error> {
        let mut hash = Fnv64::default();
        hash.update(name.as_bytes());
        let hashed = hash.finish() as u32 | 0xf000_0000;
        let (oid, name, locale) = match PLAIN.iter().find(|plain| plain.1.eq_ignore_ascii_case(name)) {
            Some(&(oid, name, locale)) => (oid, name, Locale::libc(locale, locale)?),
            None if let Some(&(oid, name, locale)) = RECENT.iter().find(|recent| recent.1 == name) => {
                (oid, name, locale.map_or_else(|| Locale::icu("und", true), Locale::builtin)?)
            }
            None if !is_linguistic(name) => return Err(missing(name)),
            // Earlier releases stored any such name, so each must have an order.
            None if let Some(tag) = name.strip_suffix("-x-icu") => {
                (hashed, name, Locale::icu(tag, true).or_else(|_| Locale::icu("und", true))?)
            }
            None => (hashed, name, Locale::libc(name, name)?),
        };
        Ok(Collation(Arc::new(Parts { oid, built_in_name: Some(name.to_owned()), locale })))
    }

    /// A user's.
    pub fn defined(oid: u32, locale: Locale) -> Collation {
        Collation(Arc::new(Parts { oid, built_in_name: None, locale }))
    }

    /// The collation that an object is, if it is one.
    pub fn of(object: &SchemaObject) -> Option<Collation> {
        object.as_collation().map(|definition| Collation::defined(object.oid, definition.locale.clone()))
    }

    /// Its oid.
    pub fn oid(&self) -> u32 {
        self.0.oid
    }

    /// `None` for a user's.
    pub fn built_in_name(&self) -> Option<&str> {
        self.0.built_in_name.as_deref()
    }

    /// Is it a built-in one that cluster version 3 lacks?
    pub fn is_recent(&self) -> bool {
        RECENT.iter().any(|recent| recent.0 == self.oid())
    }

    /// Does it stand for the locale of the database?
    pub fn is_default(&self) -> bool {
        self.oid() == DEFAULT_OID
    }

    /// What it means, unless it is the default.
    pub fn locale(&self) -> &Locale {
        &self.0.locale
    }
}

impl SchemaObject {
    /// Its definition, if it is a collation.
    pub fn as_collation(&self) -> Option<&CollationDefinition> {
        if let Definition::Collation(definition) = &self.definition { Some(definition) } else { None }
    }
}

impl TableDescriptor {
    /// The collations that its columns, its indexes and its partition key name.
    pub fn collations(&self) -> impl Iterator<Item = &Collation> {
        let keys = self.indexes.iter().flat_map(|i| i.keys.values()).flat_map(|key| &key.collation);
        let parts = self.inheritance.key.iter().flat_map(|key| &key.parts).flat_map(|part| &part.collation);
        self.columns.iter().flat_map(|c| &c.collation).chain(keys).chain(parts)
    }
}
