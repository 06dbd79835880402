//! `has_largeobject_privilege` and `pg_get_acl`. They wait, because the grants on a large object are a row.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::Names;
use isochrone_catalog::grants::{Grants, Kind, bits};
use isochrone_catalog::large_objects::{Header, LargeObjects, Part};
use isochrone_catalog::oids::{
    PG_CLASS, PG_DATABASE, PG_LARGEOBJECT, PG_LARGEOBJECT_METADATA, PG_NAMESPACE, PG_PROC, PG_TYPE,
};
use isochrone_catalog::roles::PUBLIC;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;

fn number(value: &Datum) -> u32 {
    value.as_i64().and_then(|number| u32::try_from(number).ok()).unwrap_or(u32::MAX)
}

fn names(x: &Exec<'_>) -> Result<Names, Error> {
    let names = x.catalog.names().ok_or_else(|| Error::unsupported("reading privileges in this place"))?;
    Ok(Names { role: x.catalog.session().map_or(names.role, |session| session.role()), ..names.clone() })
}

async fn large_object(names: &Names, oid: u32, x: &mut Exec<'_>) -> Result<Option<Grants>, Error> {
    if !x.store.has_version(SCHEMA_FEATURES) {
        return Ok(None);
    }
    let key = LargeObjects(names.snapshot.database).key(Part::Header, &[oid]);
    let row = x.txn.peek(&key).await.map_err(kv_error)?;
    Ok(row.map(Header::decode).transpose()?.map(|header| header.grants))
}

/// The bits of a list of privileges, and of those whose grant option it asks for.
fn wanted(list: &str) -> Result<(u32, u32), Error> {
    list.split(',').map(str::trim).try_fold((0, 0), |(privileges, options), name| {
        Ok(match name.to_ascii_lowercase().as_str() {
            "select" => (privileges | bits("r"), options),
            "update" => (privileges | bits("w"), options),
            "select with grant option" => (privileges, options | bits("r")),
            "update with grant option" => (privileges, options | bits("w")),
            _ => return Err(Error::invalid_parameter(format!("unrecognized privilege type: \"{name}\""))),
        })
    })
}

/// `has_largeobject_privilege`. It is NULL for an object that does not exist.
pub(crate) async fn on_large_object(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let ([user @ .., oid, list], false) = (args, args.iter().any(Datum::is_null)) else {
        return Ok(Datum::Null);
    };
    let names = names(x)?;
    let role = match user.first().map(|user| (user, user.as_str())) {
        None => names.role,
        Some((_, Some("public"))) => PUBLIC,
        Some((_, Some(name))) => names.role_oid(name)?,
        Some((oid, None)) => number(oid),
    };
    let (privileges, options) = wanted(list.as_str().unwrap_or_default())?;
    let Some(grants) = large_object(&names, number(oid), x).await? else { return Ok(Datum::Null) };
    let (held, grantable) = names.snapshot.privileges(role, &grants, |_| false);
    Ok(Datum::Bool(held & privileges != 0 || grantable & options != 0))
}

/// `pg_get_acl`: what the object's system catalog shows.
pub(crate) async fn acl(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let ([class, oid, column], false) = (args, args.iter().any(Datum::is_null)) else {
        return Ok(Datum::Null);
    };
    let (names, oid, column) = (names(x)?, number(oid), number(column));
    let catalog = &names.snapshot;
    let stored = |kinds: &[Kind]| {
        let grants = catalog.grants.get(&oid)?;
        (kinds.contains(&grants.kind) && grants.defaults_in.is_none()).then(|| Grants::clone(grants))
    };
    let grants = match number(class) {
        PG_CLASS if names.name_of(oid).is_some_and(|(schema, _)| schema == SYSTEM) => {
            Some(catalog.grants_on(oid, Kind::Table))
        }
        PG_CLASS => stored(&[Kind::Table, Kind::Sequence]),
        PG_NAMESPACE => names.schema_name(oid).map(|_| catalog.grants_on(oid, Kind::Schema)),
        PG_DATABASE => {
            Some(names.catalog_of(oid).grants_on(oid, Kind::Database)).filter(|g| g.kind == Kind::Database)
        }
        PG_PROC => stored(&[Kind::Routine]),
        PG_TYPE => stored(&[Kind::Type]),
        PG_LARGEOBJECT | PG_LARGEOBJECT_METADATA => large_object(&names, oid, x).await?,
        _ => None,
    };
    let shown = |grants: Grants| catalog.shown_grants(&grants, column, names.alias.as_deref(), names.dialect);
    Ok(grants.and_then(shown).unwrap_or_default())
}
