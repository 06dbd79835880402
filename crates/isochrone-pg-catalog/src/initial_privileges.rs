//! The privileges that built-in objects begin with. `pg_dump` writes what differs from them.

use isochrone_catalog::grants::{Grants, Kind};
use isochrone_catalog::oids::{PG_CLASS, PG_NAMESPACE, PUBLIC_OID};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_types::Datum;

use crate::{ROLE_OID, Rows, SYSTEM_OID, Source};

fn acl(s: &Source, oid: u32, kind: Kind) -> Option<Datum> {
    s.names.snapshot.shown_grants(
        &Grants::initial(oid, kind, ROLE_OID),
        0,
        s.names.alias.as_deref(),
        s.table.dialect,
    )
}

/// The first ACL of `pg_catalog` or of a relation in it, unless only the owner has privileges.
pub(crate) fn of(s: &Source, schema: &str, oid: u32, kind: Kind) -> Option<Datum> {
    (schema == SYSTEM).then(|| acl(s, oid, kind))?
}

pub(crate) fn pg_init_privs(s: &Source) -> Rows {
    let schemas = s.names.snapshot.schemas().filter(|(_, oid)| [SYSTEM_OID, PUBLIC_OID].contains(oid));
    let schemas = schemas.map(|(_, oid)| (PG_NAMESPACE, oid, acl(s, oid, Kind::Schema)));
    let relations = s.system().map(|t| (PG_CLASS, t.oid, of(s, t.schema, t.oid, Kind::Table)));
    let rows = schemas.chain(relations).filter(|(.., acl)| acl.is_some());
    Ok(rows
        .map(|(class, oid, acl)| row!(s; objoid: oid, classoid: class, privtype: "i", initprivs: acl))
        .collect())
}
