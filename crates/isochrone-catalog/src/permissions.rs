//! May a role do this? The questions that the binder, DDL and sessions ask of one catalog. Every refusal is 42501.
//!
//! Privileges are given by their letters, as `\dp` shows them. Where there are several, one is enough.

use std::collections::BTreeSet;

use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::descriptor::TableDescriptor;
use crate::grants::{Grants, Kind, bits};
use crate::roles::{DATABASE_OWNER, MONITOR, READ_ALL_STATS, Roles, SIGNAL_BACKEND, SUPERUSER};
use crate::schemas::is_temporary;
use crate::settings::Settings;
use crate::snapshot::PUBLIC_OID;
use crate::store::FIRST_USER_OID;
use crate::{CatalogSnapshot, Names};

/// Tables of the schema `isochrone` that `pg_monitor` may read. The others show keys or values.
const MONITORED: [&str; 10] = [
    "nodes",
    "replicas",
    "clocks",
    "sessions",
    "transactions",
    "topics",
    "topic_partitions",
    "consumer_groups",
    "consumer_offsets",
    "kafka_privileges",
];

/// 42501.
pub fn denied(message: impl Into<String>) -> Error {
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

/// Is this relation of the system closed until it is granted? `pg_authid`, `pg_largeobject`, `pg_shadow`,
/// and all of the schema `isochrone`.
pub(crate) fn is_restricted(oid: u32) -> bool {
    matches!(oid, 1_260 | 2_613 | 12_005 | 15_000..FIRST_USER_OID)
}

impl CatalogSnapshot {
    /// Is this relation out of the reach of `pg_read_all_data` and `pg_write_all_data`?
    pub(crate) fn needs_own_grant(&self, oid: u32) -> bool {
        is_restricted(oid) || self.is_change_topic(oid) || self.owner_only.get(&oid).is_some()
    }

    /// Is one of these columns (ids) gone from today's relation, and the role not its owner? Then neither the
    /// owner's views nor its routines show it to that role (PT1).
    pub fn hides_lost_columns(&self, role: u32, oid: u32, columns: impl Fn(&u32) -> bool) -> bool {
        self.owner_only.get(&oid).is_some_and(|lost| lost.iter().any(columns)) && !self.owns(role, oid)
    }

    /// A change topic has all rows of its table, so only a grant that names it opens it.
    pub fn is_change_topic(&self, oid: u32) -> bool {
        self.table_by_oid(oid).is_some_and(|entry| entry.table.topic_source().is_some())
    }

    /// The role, and those whose privileges it has in this database.
    pub fn effective_roles(&self, role: u32) -> BTreeSet<u32> {
        let mut roles = self.roles.memberships(role, true);
        roles.extend(roles.contains(&self.owner(self.database)).then_some(DATABASE_OWNER));
        roles
    }

    /// May it act as the owner of an object? `public` is the database owner's until it is given away.
    pub fn owns(&self, role: u32, oid: u32) -> bool {
        let owner = self.owner(oid);
        self.roles.is_superuser(role) || {
            let roles = self.effective_roles(role);
            roles.contains(&owner)
                || (oid, owner) == (PUBLIC_OID, SUPERUSER) && roles.contains(&DATABASE_OWNER)
        }
    }

    /// Has it a privilege on the whole object?
    pub fn allows(&self, role: u32, oid: u32, kind: Kind, letters: &str) -> bool {
        self.roles.is_superuser(role)
            || self.privileges(role, &self.grants_on(oid, kind), |_| false).0 & bits(letters) != 0
    }

    /// Has it a privilege on each of these columns (ids) of a table; without any, on some column?
    pub fn allows_columns(&self, role: u32, oid: u32, letters: &str, columns: &[u32]) -> bool {
        self.allows(role, oid, Kind::Table, letters) || {
            let grants = self.grants_on(oid, Kind::Table);
            let on =
                |column: &dyn Fn(u32) -> bool| self.privileges(role, &grants, column).0 & bits(letters) != 0;
            on(&|_| true) && columns.iter().all(|column| on(&|id| id == *column))
        }
    }

    /// May it read this system table without a grant, as a member of `pg_monitor`?
    pub fn allows_as_monitor(&self, role: u32, schema: &str, table: &str) -> bool {
        schema == "isochrone" && MONITORED.contains(&table) && self.roles.has_privileges_of(role, MONITOR)
    }

    /// Do the table's policies bind this role?
    pub fn policies_apply(&self, role: u32, table: &TableDescriptor) -> bool {
        table.row_security.enabled
            && !self.roles.has(role, "bypassrls")
            && (table.row_security.forced || !self.owns(role, table.oid))
    }
}

impl Names {
    /// The role of that name; 42704 if there is none.
    pub fn role_oid(&self, name: &str) -> Result<u32, Error> {
        self.snapshot.roles.oid(name, self.alias.as_deref())
    }

    /// The name of a role, unless it was dropped.
    pub fn role_name(&self, role: u32) -> Option<&str> {
        self.snapshot.roles.name(role, self.alias.as_deref())
    }

    /// Is the current role a superuser?
    pub fn is_superuser(&self) -> bool {
        self.snapshot.roles.is_superuser(self.role)
    }

    /// The current role is a superuser or has this attribute, such as `replication`. `action` follows "to" in the message.
    pub fn require_attribute(&self, attribute: &str, action: &str) -> Result<(), Error> {
        if self.snapshot.roles.has(self.role, attribute) {
            return Ok(());
        }
        Err(denied(format!("permission denied to {action}"))
            .with_detail(format!("It needs {}.", attribute.to_ascii_uppercase())))
    }

    /// Kind and name, for messages.
    fn describe(&self, oid: u32, kind: Kind) -> String {
        let catalog = &self.snapshot;
        let relation = || self.name_of(oid).map(|(_, name)| name);
        let (word, name) = match kind {
            Kind::Table => (catalog.table_by_oid(oid).map_or("table", |e| e.table.kind()), relation()),
            Kind::Sequence => ("sequence", relation()),
            Kind::Schema => ("schema", self.schema_name(oid).map(str::to_owned)),
            Kind::Database => {
                ("database", self.databases().iter().find(|d| d.1 == oid).map(|d| d.0.to_string()))
            }
            Kind::Routine => {
                catalog.routines.get(oid).map_or(("routine", None), |r| (r.kind(), Some(r.name.clone())))
            }
            Kind::Object => catalog.objects.get(oid).map_or(("object", None), |object| {
                (crate::objects::noun(object.definition.kind()), Some(object.name.clone()))
            }),
            Kind::LargeObject => ("large object", Some(oid.to_string())),
            Kind::Type => ("type", Type::from_oid(oid).map(|ty| self.type_name(ty).1)),
        };
        format!("{word} {}", name.unwrap_or_default())
    }

    /// The error for a privilege that is missing.
    pub fn no_privilege(&self, oid: u32, kind: Kind) -> Error {
        denied(format!("permission denied for {}", self.describe(oid, kind)))
    }

    /// The current role has a privilege on an object.
    pub fn require(&self, oid: u32, kind: Kind, letters: &str) -> Result<(), Error> {
        if self.snapshot.allows(self.role, oid, kind, letters) {
            Ok(())
        } else {
            Err(self.no_privilege(oid, kind))
        }
    }

    /// The current role may act as the owner of an object.
    pub fn require_owner(&self, oid: u32, kind: Kind) -> Result<(), Error> {
        let owns = if kind == Kind::Database { self.catalog_of(oid) } else { self.snapshot.clone() }
            .owns(self.role, oid);
        if owns { Ok(()) } else { Err(denied(format!("must be owner of {}", self.describe(oid, kind)))) }
    }

    /// Whether the current role may act as the owner of the object that these grants are on.
    pub fn owns_grants(&self, grants: &Grants) -> bool {
        match grants.kind {
            Kind::LargeObject => {
                self.is_superuser() || self.snapshot.effective_roles(self.role).contains(&grants.owner)
            }
            kind => grants.defaults_in.is_some() || self.require_owner(grants.oid, kind).is_ok(),
        }
    }

    /// The current role has a privilege on a schema, if there is one of that name. The temporary one is the session's own.
    pub fn require_on_schema(&self, schema: &str, letters: &str) -> Result<(), Error> {
        if self.is_superuser() || is_temporary(schema) {
            return Ok(());
        }
        self.snapshot.schema_oid(schema).map_or(Ok(()), |oid| self.require(oid, Kind::Schema, letters))
    }

    /// USAGE of the schema that a name is written with. Others are not on the search path.
    pub fn require_usage(&self, name: &Name) -> Result<(), Error> {
        name.schema.as_ref().map_or(Ok(()), |schema| self.require_on_schema(schema, "U"))
    }

    /// USAGE of a type, for something that will depend on it.
    pub fn require_type(&self, ty: Type) -> Result<(), Error> {
        self.require(ty.element().unwrap_or(ty).oid(), Kind::Type, "U")
    }

    /// The current role may call `nextval`, `currval` or `setval` of a sequence.
    pub fn require_sequence(&self, oid: u32, function: &str) -> Result<(), Error> {
        self.require(
            oid,
            Kind::Sequence,
            match function {
                "nextval" => "Uw",
                "currval" => "Ur",
                _ => "w",
            },
        )
    }

    /// May the current role see what the sessions of this user do?
    pub fn sees_sessions_of(&self, user: u32) -> bool {
        let roles = &self.snapshot.roles;
        self.is_superuser()
            || [user, MONITOR, READ_ALL_STATS].iter().any(|r| roles.has_privileges_of(self.role, *r))
    }

    /// The current role may cancel or end the sessions of the role `target`.
    pub fn require_signal(&self, target: u32) -> Result<(), Error> {
        let roles = &self.snapshot.roles;
        if roles.is_superuser(target)
            || ![target, SIGNAL_BACKEND].iter().any(|r| roles.has_privileges_of(self.role, *r))
        {
            self.require_attribute("superuser", "signal this session")?;
        }
        Ok(())
    }

    /// The current role may change this setting.
    pub fn require_setting(&self, name: &str) -> Result<(), Error> {
        self.snapshot.roles.require_setting(self.role, name)
    }
}

impl Roles {
    /// The role may change this setting.
    pub fn require_setting(&self, role: u32, name: &str) -> Result<(), Error> {
        if Settings::needs_superuser(name) && !self.is_superuser(role) {
            return Err(denied(format!("permission denied to set parameter \"{name}\""))
                .with_detail("It needs SUPERUSER."));
        }
        Ok(())
    }
}
