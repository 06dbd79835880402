//! Collations: those that are built in, those that users define, and the default of a database.
//!
//! A collation's locale never changes, so whatever uses one keeps a copy and needs the catalog only for its
//! name. A database's own locale is the object with the oid [`DEFAULT_OID`]; without it, the locale is "C".
//!
//! Failure: 42704 for an unknown name, 42804 for a type that takes no collation.

mod locale;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::hash::Fnv64;
use isochrone_syntax::ast::{Meaning, ObjectKind, ObjectName};
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::collation::Collator;
use isochrone_types::{Error, SqlState, Type};

pub use self::locale::Locale;
use crate::descriptor::TableDescriptor;
use crate::objects::{Definition, SchemaObject};
use crate::{CatalogSnapshot, Names};

/// The oid of the collation "default".
pub const DEFAULT_OID: u32 = 100;

/// Those that have no language: oid, name and locale.
const PLAIN: [(u32, &str, &str); 6] = [
    (DEFAULT_OID, "default", "C.utf8"),
    (950, "C", "C"),
    (951, "POSIX", "POSIX"),
    (12_340, "ucs_basic", "C"),
    (12_341, "C.utf8", "C.utf8"),
    (12_342, "C.UTF-8", "C.UTF-8"),
];

/// The languages that are listed even if nothing uses them.
const LISTED: &str =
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

fn missing(name: &str) -> Error {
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

impl CatalogSnapshot {
    /// The locale of the database, unless that is "C".
    pub fn locale(&self) -> Option<&Locale> {
        Some(&self.objects.get(DEFAULT_OID)?.as_collation()?.locale)
    }

    /// What orders the texts of a type under a collation; `None` if their code points do.
    pub fn collator(&self, collation: Option<&Collation>, ty: Type) -> Option<Collator> {
        let locale = match collation {
            _ if !applies(ty) => return None,
            Some(collation) if !collation.is_default() => collation.locale(),
            None if ty.element().unwrap_or(ty) == Type::Name => return None,
            _ => self.locale()?,
        };
        locale.collator().cloned()
    }
}

impl Names {
    /// The collation that a name stands for.
    pub fn collation(&self, name: &ObjectName) -> Result<Collation, Error> {
        let object = match name.meaning {
            Meaning::Object(oid) => Some(self.snapshot.objects.get(oid).ok_or_else(|| missing(&name.name))?),
            Meaning::BuiltIn => None,
            _ => {
                let found = self.find_object(ObjectKind::Collation, &name.parts, is_plain(&name.name));
                found.map(|found| self.require_usage(&name.parts).map(|()| found)).transpose()?
            }
        };
        object.and_then(|object| Collation::of(object)).map_or_else(|| Collation::built_in(&name.name), Ok)
    }

    /// What is kept of a COLLATE clause on something of this type; `None` for the default.
    pub fn declared_collation(&self, name: &ObjectName, ty: Type) -> Result<Option<Collation>, Error> {
        let collation = check_applies(ty).and_then(|()| self.collation(name))?;
        if self
            .schema_name(self.snapshot.objects.get(collation.oid()).map_or(0, |object| object.schema))
            .is_some_and(crate::schemas::is_temporary)
        {
            return Err(Error::unsupported("a temporary collation in a declaration"));
        }
        Ok(Some(collation).filter(|collation| !collation.is_default()))
    }

    /// The present name of a collation, without its schema.
    pub fn collation_name<'a>(&'a self, collation: &'a Collation) -> &'a str {
        let defined = || Some(&*self.snapshot.objects.get(collation.oid())?.name);
        collation.built_in_name().or_else(defined).unwrap_or_default()
    }

    /// The same as SQL, with its schema where it needs that.
    pub fn shown_collation(&self, collation: &Collation) -> String {
        let Some(name) = collation.built_in_name() else {
            return self
                .snapshot
                .objects
                .get(collation.oid())
                .map(|o| self.object_shown(o))
                .unwrap_or_default();
        };
        match self.find_object(ObjectKind::Collation, &Name::bare(name), is_plain(name)) {
            Some(_) => format!("pg_catalog.{}", quote_ident(name)),
            None => quote_ident(name),
        }
    }
}

/// The rows of `pg_collation`, by their oids. Of the languages, it has the common ones and those in use.
pub fn listed(catalog: &CatalogSnapshot) -> BTreeMap<u32, Collation> {
    static ALWAYS: std::sync::LazyLock<Vec<Collation>> = std::sync::LazyLock::new(|| {
        let names = LISTED.split(' ').map(|tag| format!("{tag}-x-icu")).chain(PLAIN.map(|c| c.1.to_owned()));
        names.filter_map(|name| Collation::built_in(&name).ok()).collect()
    });
    let defined = catalog.objects.all().filter_map(|object| Collation::of(object));
    let used = catalog.tables_and_parts().flat_map(|table| table.collations());
    defined.chain(used.chain(ALWAYS.iter()).cloned()).map(|collation| (collation.oid(), collation)).collect()
}
