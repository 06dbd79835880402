//! `pg_collation`, and the versions of collations.

use std::sync::Arc;

use isochrone_catalog::collations::Collation;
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
    let listed = collations::listed(&s.names.snapshot).into_iter();
    let rows =
        listed.filter(|(oid, _)| builtin::entry("pg_collation", *oid).is_none()).map(|(oid, collation)| {
            let (locale, object) = (collation.locale(), s.names.snapshot.objects.get(oid));
            let (libc, icu) = (locale.libc_names(), locale.icu_name());
            let recorded = object.and_then(|object| object.as_collation()).map(|c| c.version.clone());
            row!(s; oid: oid, collname: s.names.collation_name(&collation),
            collnamespace: object.map_or(s.schema_oid("pg_catalog"), |object| object.schema),
            collowner: object.map_or(ROLE_OID, |_| s.owner(oid)), collprovider: icu.map_or("c", |_| "i"),
            collisdeterministic: locale.is_deterministic(), collencoding: icu.map_or(UTF8, |_| -1),
            collcollate: libc.map(|names| names[0]), collctype: libc.map(|names| names[1]),
            colliculocale: icu, collversion: recorded.unwrap_or_else(|| locale.version()))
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
