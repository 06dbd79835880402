//! Roles, their members and settings, and default privileges.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_catalog::roles::{PUBLIC, SUPERUSER};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_gateway::defaults;
use isochrone_types::{Datum, Type};

use crate::source::array;
use crate::{Rows, Source};

impl Source<'_> {
    /// The owner of an object.
    pub fn owner(&self, oid: u32) -> u32 {
        self.names.snapshot.owner(oid)
    }

    /// The name of a role.
    pub fn role_name(&self, role: u32) -> Option<&str> {
        self.names.role_name(role)
    }

    /// The privileges on an object (0) or one of its columns, unless they are the usual ones.
    pub fn acl(&self, oid: u32, column: u32) -> Option<Datum> {
        self.names.snapshot.shown_acl(oid, column, self.names.alias.as_deref())
    }
}

pub(crate) fn pg_authid(s: &Source) -> Rows {
    let rows = s.roles().into_iter().map(|r| {
        row!(s; oid: r.oid, rolname: s.role_name(r.oid), rolsuper: r.has("superuser"), rolinherit: r.has("inherit"),
            rolcreaterole: r.has("createrole"), rolcreatedb: r.has("createdb"), rolcanlogin: r.has("login"),
            rolreplication: r.has("replication"), rolbypassrls: r.has("bypassrls"), rolconnlimit: r.connections,
            rolpassword: r.verifier.as_ref(), rolvaliduntil: r.valid_until.map(Datum::Timestamptz))
    });
    Ok(rows.collect())
}

pub(crate) fn pg_auth_members(s: &Source) -> Rows {
    let all =
        s.roles().into_iter().flat_map(|r| r.member_of.iter().map(|(group, admin)| (r.oid, *group, *admin)));
    Ok(all.map(|(member, group, admin)| row!(s; roleid: group, member: member, grantor: SUPERUSER, admin_option: admin)).collect())
}

pub(crate) async fn pg_db_role_setting(s: &Source<'_>) -> Rows {
    let mut all: BTreeMap<(u32, u32), BTreeSet<String>> = BTreeMap::new();
    for (name, value) in defaults::read(s.context.store).await? {
        all.entry((FIRST_DATABASE, PUBLIC)).or_default().insert(format!("{name}={value}"));
    }
    for role in s.names.snapshot.roles.0.values() {
        for ((database, name), value) in &role.settings {
            all.entry((*database, role.oid)).or_default().insert(format!("{name}={value}"));
        }
    }
    let row = |((database, role), list)| row!(s; setdatabase: database, setrole: role, setconfig: array(Type::Text, list));
    Ok(all.into_iter().map(row).collect())
}

pub(crate) fn pg_default_acl(s: &Source) -> Rows {
    let rows = s.names.snapshot.grants.values().filter(|g| g.defaults_in.is_some()).map(|g| {
        row!(s; oid: g.oid, defaclrole: g.owner, defaclnamespace: g.defaults_in, defaclobjtype: g.kind.letter(),
            defaclacl: s.acl(g.oid, 0))
    });
    Ok(rows.collect())
}
