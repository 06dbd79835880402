//! The collations of a catalog.

use std::collections::BTreeMap;

use isochrone_types::Type;
use isochrone_types::strings::collation::Collator;

use crate::CatalogSnapshot;
use crate::collations::{Collation, DEFAULT_OID, LISTED, Locale, PLAIN, RECENT, applies};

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

/// The rows of `pg_collation`, by their oids. Of the languages, it has the common ones and those in use.
pub fn listed(catalog: &CatalogSnapshot) -> BTreeMap<u32, Collation> {
    static ALWAYS: std::sync::LazyLock<Vec<Collation>> = std::sync::LazyLock::new(|| {
        let names = LISTED.split(' ').map(|tag| format!("{tag}-x-icu")).chain(PLAIN.map(|c| c.1.to_owned()));
        let names = names.chain(RECENT.map(|c| c.1.to_owned()));
        names.filter_map(|name| Collation::built_in(&name).ok()).collect()
    });
    let defined = catalog.objects.all().filter_map(|object| Collation::of(object));
    let used = catalog.tables_and_parts().flat_map(|table| table.collations());
    defined.chain(used.chain(ALWAYS.iter()).cloned()).map(|collation| (collation.oid(), collation)).collect()
}
