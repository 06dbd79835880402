//! What DDL needs of the current role, checked where a statement finds its objects. Refusals are 42501.
//!
//! A check that counts comes behind [`DdlContext::begin`]: from there on the statement's catalog stays as it is.

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::etcd::ROLE_PREFIX;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::roles::{ATTRIBUTES, SUPERUSER};
use isochrone_catalog::{Names, Object};
use isochrone_syntax::ast::{Role, RoleOption};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, Type};

use crate::DdlContext;

/// What a statement needs on its relation.
#[derive(Clone, Copy)]
pub enum Need {
    /// To own it.
    Owner,
    /// To own it or its schema.
    Drop,
    /// To own it, or to have MAINTAIN.
    Maintain,
    /// One of the privileges with these letters.
    Privilege(&'static str),
}

impl DdlContext<'_> {
    /// [`DdlContext::begin`], unless the relation is temporary. A relation that is not there is the caller's business.
    pub async fn begin_with(&mut self, name: &Name, need: Need) -> Result<(), Error> {
        match self.require_on(name, need)? {
            Some(oid) if self.is_temporary(oid) => return Ok(()),
            Some(_) if !self.locks_objects() => self.lock_catalog().await?,
            _ => self.begin().await?,
        }
        self.require_on(name, need).map(drop)
    }

    /// Gives the oid of the relation, or of an index's table.
    pub(crate) fn require_on(&self, name: &Name, need: Need) -> Result<Option<u32>, Error> {
        let (oid, kind) = match self.find(name)? {
            Some(Object::Table(oid) | Object::Index(oid, _)) => (oid, Kind::Table),
            Some(Object::Sequence(oid)) => (oid, Kind::Sequence),
            None => return Ok(None),
        };
        let names = self.names();
        let schema = || names.snapshot.schema_oid(names.snapshot.name_of(oid)?.0);
        match need {
            Need::Drop if schema().is_some_and(|schema| names.snapshot.owns(names.role, schema)) => {}
            Need::Maintain if kind == Kind::Table => names.require_maintain(oid)?,
            Need::Drop | Need::Owner | Need::Maintain => names.require_owner(oid, kind)?,
            Need::Privilege(letters) => names.require(oid, kind, letters)?,
        }
        Ok(Some(oid))
    }

    /// Whether the current role owns the schema of an object, and so may drop it.
    pub(crate) fn owns_schema_of(&self, oid: u32) -> bool {
        let Names { snapshot, role, .. } = self.names();
        snapshot.roles.is_superuser(role)
            || snapshot.owned_objects().get(&oid).is_some_and(|(_, schema)| snapshot.owns(role, *schema))
    }

    pub(crate) fn require_type_owner(&self, ty: Type) -> Result<Type, Error> {
        match ty.relation().filter(|oid| self.table(*oid).is_ok()) {
            Some(table) => self.names().require_owner(table, Kind::Table),
            None => self.names().require_owner(ty.element().unwrap_or(ty).oid(), Kind::Type),
        }
        .map(|()| ty)
    }

    /// A privilege on the current database.
    pub(crate) fn require_on_database(&self, letter: &str) -> Result<(), Error> {
        self.names().require(self.database.oid, Kind::Database, letter)
    }

    /// USAGE of the types that a table did not have before.
    pub(crate) fn require_types(&self, table: &TableDescriptor) -> Result<(), Error> {
        let old = self.table(table.oid).unwrap_or_default();
        let mut new = table.columns.iter().filter(|c| {
            c.declared().is_user_defined() && old.column(c.id).is_none_or(|o| o.declared() != c.declared())
        });
        new.try_for_each(|c| self.names().require_type(c.declared()))
    }

    /// The oid of a role that the current one may take on.
    pub(super) fn require_member(&self, role: u32) -> Result<u32, Error> {
        let roles = &self.root().roles;
        if roles.can_set_role(self.role(&Role::Current)?, role) {
            return Ok(role);
        }
        let need = match self.session_settings.dialect() {
            Dialect::Postgres15 => "be member of role",
            Dialect::Postgres18 => "be able to SET ROLE",
        };
        Err(denied(format!("must {need} \"{}\"", roles.0.get(&role).map_or("", |r| &r.name))))
    }

    /// The oid of a role whose privileges the current one has.
    pub(super) fn require_privileges_of(&self, role: &Role) -> Result<u32, Error> {
        let role = self.role(role)?;
        if !self.root().roles.has_privileges_of(self.role(&Role::Current)?, role) {
            return Err(denied("permission denied for the objects of this role"));
        }
        Ok(role)
    }

    /// To change or drop a role. CREATEROLE reaches no superuser or member of one, and no role with
    /// REPLICATION or with access to etcd's keys. Under the `rules` of 18 it also needs the ADMIN OPTION.
    pub(super) fn require_role_admin(&self, rules: Dialect, role: u32) -> Result<(), Error> {
        let roles = &self.root().roles;
        let strong = roles.memberships(role, false).iter().any(|role| roles.is_superuser(*role))
            || roles.has(role, "replication")
            || roles.reaches_keys(role);
        self.names()
            .require_attribute(if strong { "superuser" } else { "createrole" }, "change this role")?;
        let current = self.names().role;
        if rules == Dialect::Postgres18 && !roles.is_superuser(current) && !roles.is_admin(current, role) {
            return Err(needs_admin_option("change this role"));
        }
        Ok(())
    }

    /// To give a role these options. Everybody may change their own password.
    pub(super) fn require_role_options(
        &self,
        rules: Dialect,
        role: u32,
        options: &[RoleOption],
    ) -> Result<(), Error> {
        if role == self.role(&Role::Current)? && matches!(options, [RoleOption::Password(_)]) {
            return Ok(());
        }
        for option in options {
            if matches!(option, RoleOption::Name(name) if name.starts_with(ROLE_PREFIX)) {
                self.names().require_attribute("superuser", "name a role of etcd's API")?;
            }
            let &RoleOption::Attribute(at, on) = option else { continue };
            let needed = match (ATTRIBUTES[at], rules) {
                (own @ ("createdb" | "bypassrls"), Dialect::Postgres18) => Some(own),
                ("superuser" | "replication" | "bypassrls", _) => Some("superuser"),
                _ => None,
            };
            if let Some(needed) = needed.filter(|_| on != self.root().roles.has(role, ATTRIBUTES[at])) {
                let action = format!("change {}", ATTRIBUTES[at].to_ascii_uppercase());
                self.names().require_attribute(needed, &action)?;
            }
            if (role, ATTRIBUTES[at], on) == (SUPERUSER, "superuser", false) {
                return Err(denied("the first superuser must stay one"));
            }
        }
        self.require_role_admin(rules, role)
    }

    /// To change the members of a role.
    pub(super) fn require_group_admin(&self, rules: Dialect, group: u32) -> Result<(), Error> {
        const ACTION: &str = "change the members of this role";
        let (roles, current) = (&self.root().roles, self.role(&Role::Current)?);
        // A membership without INHERIT and SET passes on no ADMIN OPTION.
        let usable = [roles.memberships(current, true), roles.settable(current)];
        let is_admin =
            usable.iter().flat_map(|all| all.iter()).any(|role| roles.is_direct_admin(*role, group));
        let strong = roles.memberships(group, false).iter().any(|role| roles.is_superuser(*role));
        if roles.is_superuser(current) || is_admin && !strong {
            Ok(())
        } else if strong || roles.reaches_keys(group) {
            self.names().require_attribute("superuser", ACTION)
        } else if rules == Dialect::Postgres15 {
            self.names().require_attribute("createrole", ACTION)
        } else {
            Err(needs_admin_option(ACTION))
        }
    }
}

fn needs_admin_option(action: &str) -> Error {
    denied(format!("permission denied to {action}")).with_detail("It needs the ADMIN OPTION on the role.")
}
