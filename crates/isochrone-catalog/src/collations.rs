//! Collations by name. All are deterministic, so equality is the same under each. Some order by code points, as Isochrone
//! does. Those of languages are kept for columns and indexes, but nothing is ordered by them (`bind::collation`).
//!
//! Failure: 42704 for a name that is none of these, 42804 for a type that takes no collation.

use std::collections::BTreeMap;

use isochrone_base::hash::Fnv64;
use isochrone_types::{Error, SqlState, Type};

use crate::CatalogSnapshot;

/// Those that order by code points, and their oids.
const PLAIN: [(u32, &str); 6] = [
    (100, "default"),
    (950, "C"),
    (951, "POSIX"),
    (12_340, "ucs_basic"),
    (12_341, "C.utf8"),
    (12_342, "C.UTF-8"),
];

/// Is it named like `sv-x-icu`, `de-AT-x-icu`, `en_US` or `en_US.utf8`?
pub fn is_linguistic(name: &str) -> bool {
    let Some((language, rest)) = name.split_once(['-', '_']) else { return false };
    let (country, encoding) = rest.split_once('.').unwrap_or((rest, "utf8"));
    (2..=3).contains(&language.len())
        && language.bytes().all(|c| c.is_ascii_lowercase())
        && (name.ends_with("-x-icu")
            || country.len() == 2
                && country.bytes().all(|c| c.is_ascii_uppercase())
                && ["utf8", "UTF-8"].contains(&encoding))
}

/// Do only ASCII letters have a case under it?
pub fn has_ascii_case(name: &str) -> bool {
    ["C", "POSIX", "ucs_basic"].iter().any(|plain| plain.eq_ignore_ascii_case(name))
}

/// Is there such a collation?
pub fn check(name: &str) -> Result<(), Error> {
    if is_linguistic(name) || PLAIN.iter().any(|(_, plain)| plain.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("collation \"{name}\" for encoding \"UTF8\" does not exist"),
    ))
}

/// Do values of the type have a collation?
pub fn applies(ty: Type) -> bool {
    let ty = ty.element().unwrap_or(ty);
    ty.is_string() || matches!(ty, Type::Citext | Type::Unknown)
}

/// What is kept of a COLLATE clause on something of this type; `None` for the default.
pub fn declared(name: &str, ty: Type) -> Result<Option<String>, Error> {
    if !applies(ty) {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("collations are not supported by type {ty}"),
        ));
    }
    check(name)?;
    let name = PLAIN.iter().map(|c| c.1).find(|plain| plain.eq_ignore_ascii_case(name)).unwrap_or(name);
    Ok((name != "default").then(|| name.to_owned()))
}

/// That of a language comes from its name.
pub fn oid(name: &str) -> u32 {
    let mut hash = Fnv64::default();
    hash.update(name.as_bytes());
    PLAIN.iter().find(|c| c.1 == name).map_or(hash.finish() as u32 | 0xf000_0000, |c| c.0)
}

/// By their oids: those that order by code points, and the others that are in use.
pub fn listed(catalog: &CatalogSnapshot) -> BTreeMap<u32, &str> {
    let used = catalog.tables().flat_map(|t| {
        let keys = t.indexes.iter().flat_map(|i| i.keys.values()).flat_map(|key| &key.collation);
        t.columns.iter().flat_map(|c| &c.collation).chain(keys)
    });
    used.map(|name| (oid(name), name.as_str())).chain(PLAIN).collect()
}
