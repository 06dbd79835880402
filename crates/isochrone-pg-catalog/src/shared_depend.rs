//! `pg_shdepend`: the objects of all databases that a role owns, has privileges on, or is named by.

use std::collections::BTreeSet;

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::oids::{
    FIRST_USER_OID, PG_CLASS, PG_DATABASE, PG_LARGEOBJECT, PG_NAMESPACE, PG_PROC, PG_TYPE,
};

use crate::depend::Address;
use crate::policies::PG_POLICY;
use crate::{Rows, Source};

const PG_DEFAULT_ACL: u32 = 826;

fn class(catalog: &CatalogSnapshot, oid: u32, kind: Kind) -> u32 {
    match kind {
        Kind::Table | Kind::Sequence => PG_CLASS,
        Kind::Schema => PG_NAMESPACE,
        Kind::Database => PG_DATABASE,
        Kind::Routine => PG_PROC,
        Kind::Type => PG_TYPE,
        Kind::Object => catalog.objects.get(oid).map_or(0, |object| object.definition.class()),
        Kind::LargeObject => PG_LARGEOBJECT,
    }
}

/// Objects, each with a role and the type of its dependency.
fn of_database(catalog: &CatalogSnapshot) -> BTreeSet<(Address, u32, &'static str)> {
    let mut out = BTreeSet::new();
    for (oid, (kind, _)) in catalog.owned_objects() {
        out.insert(((class(catalog, oid, kind), oid, 0), catalog.owner(oid), "o"));
    }
    for grants in catalog.grants.values() {
        let class = grants.defaults_in.map_or(class(catalog, grants.oid, grants.kind), |_| PG_DEFAULT_ACL);
        out.insert(((class, grants.oid, 0), grants.owner, "o"));
        for (column, acl) in &grants.acls {
            let roles = acl.0.iter().flat_map(|[grantee, .., grantor]| [*grantee, *grantor]);
            let others = roles.filter(|role| *role != grants.owner);
            out.extend(others.map(|role| ((class, grants.oid, *column), role, "a")));
        }
    }
    for policy in catalog.tables().flat_map(|table| &table.row_security.policies) {
        out.extend(policy.roles.iter().map(|role| ((PG_POLICY, policy.oid, 0), *role, "r")));
    }
    // Nothing is listed as depending on a built-in role, and nothing that no system catalog has.
    out.retain(|((class, ..), role, _)| *class != 0 && *role >= FIRST_USER_OID);
    out
}

pub(crate) fn pg_shdepend(s: &Source) -> Rows {
    let mut out = Vec::new();
    for (_, database) in s.names.databases() {
        for ((class, oid, column), role, kind) in of_database(&s.names.catalog_of(database)) {
            out.push(row!(s; dbid: if class == PG_DATABASE { 0 } else { database }, classid: class,
                objid: oid, objsubid: column as i32, refclassid: isochrone_catalog::oids::PG_AUTHID, refobjid: role, deptype: kind));
        }
    }
    Ok(out)
}
