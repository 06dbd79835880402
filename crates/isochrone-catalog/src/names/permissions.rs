//! Checks the privileges of the current role, and words the refusals.

use isochrone_syntax::name::Name;
use isochrone_types::{Error, Type};

use crate::Names;
use crate::dialect::Dialect;
use crate::grants::{Grants, Kind};
use crate::permissions::denied;
use crate::roles::{MONITOR, READ_ALL_STATS, SIGNAL_BACKEND};
use crate::schemas::is_temporary;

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

    /// The current role owns a relation, or has MAINTAIN on it.
    pub fn require_maintain(&self, oid: u32) -> Result<(), Error> {
        match self.dialect {
            _ if self.snapshot.maintains(self.role, oid) => Ok(()),
            Dialect::Postgres15 => self.require_owner(oid, Kind::Table),
            Dialect::Postgres18 => Err(self.no_privilege(oid, Kind::Table)),
        }
    }

    /// Whether the current role may act as the owner of the object that these grants are on.
    pub fn owns_grants(&self, grants: &Grants) -> bool {
        match grants.kind {
            _ if grants.defaults_in.is_some() => true,
            Kind::LargeObject => {
                self.is_superuser() || self.snapshot.effective_roles(self.role).contains(&grants.owner)
            }
            kind => self.require_owner(grants.oid, kind).is_ok(),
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
