//! `pg_collation`, and the versions of collations.

use std::sync::Arc;

use isochrone_catalog::collations::{Collation, Locale};
use isochrone_catalog::oids::PG_COLLATION;
use isochrone_catalog::registry::Found;
use isochrone_catalog::snapshot::collations;
use isochrone_catalog::{Names, builtin};
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type};

use crate::depend::Address;
use crate::functions::{found, oid};
use crate::{ROLE_OID, Rows, Source};

const UTF8: i32 = 6;

pub(crate) fn pg_collation(s: &Source) -> Rows {
    let catalog = &s.names.snapshot;
    let is_used =
        |c: &Collation| catalog.tables_and_parts().any(|table| table.collations().any(|own| own == c));
    let listed = collations::listed(catalog).into_iter().filter(|(oid, collation)| {
        builtin::entry("pg_collation", *oid).is_none()
            && (s.is_postgres_18() || !collation.is_recent() || is_used(collation))
    });
    let builtin_c = Locale::builtin("C")?;
    let rows = listed.map(|(oid, collation)| {
        let is_builtin_c = s.is_postgres_18() && collation.built_in_name() == Some("ucs_basic");
        let (locale, object) = (if is_builtin_c { &builtin_c } else { collation.locale() }, catalog.objects.get(oid));
        let (libc, name) = (locale.libc_names(), locale.icu_name().or(locale.builtin_name()));
        let has_any_encoding = locale.icu_name().is_some() || object.is_some() && name == Some("C");
        let recorded = object.and_then(|object| object.as_collation()).map(|c| c.version.clone());
        row!(s; oid: oid, collname: s.names.collation_name(&collation),
            collnamespace: object.map_or(s.schema_oid("pg_catalog"), |object| object.schema),
            collowner: object.map_or(ROLE_OID, |_| s.owner(oid)), collprovider: locale.provider_letter(),
            collisdeterministic: locale.is_deterministic(), collencoding: if has_any_encoding { -1 } else { UTF8 },
            collcollate: libc.map(|names| names[0]), collctype: libc.map(|names| names[1]),
            colliculocale: name, collversion: recorded.unwrap_or_else(|| locale.version()))
    });
    Ok(rows.collect())
}

/// A collation in `pg_depend`, unless it is built in.
pub(crate) fn made(collation: &Option<Collation>) -> Option<Address> {
    collation.as_ref().filter(|c| c.built_in_name().is_none()).map(|c| (PG_COLLATION, c.oid(), 0))
}

/// `pg_collation_actual_version`, or the same for a database.
pub(crate) fn actual_version(names: &Names, of_database: bool) -> Option<Found> {
    let names = names.clone();
    let call = move |a: &[Datum], _: &EvalContext| {
        let oid = oid(&a[0]);
        if of_database {
            return Ok(Datum::from(names.catalog_of(oid).locale().and_then(|locale| locale.version())));
        }
        match collations::listed(&names.snapshot).get(&oid) {
            Some(collation) => Ok(collation.locale().version().into()),
            None => Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("collation with OID {oid} does not exist"),
            )),
        }
    };
    found(vec![Type::Oid], Type::Text, true, false, Arc::new(call))
}
