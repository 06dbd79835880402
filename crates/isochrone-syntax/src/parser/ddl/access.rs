//! Roles, privileges and policies.

use isochrone_types::{Error, SqlState};

use crate::ast::{
    Access, Ddl, EtcdKeys, Grant, GrantObjects, KEY_ACCESS, MembershipOptions, ObjectKind, PolicyCommand,
    PolicyDefinition, ROLE_ATTRIBUTES, Role, RoleOption,
};
use crate::keywords::Category;
use crate::name::Name;
use crate::parser::{Parser, Result};
use crate::spellings::ddl::{PLURALS, POLICY_COMMANDS};

fn attribute(word: &str) -> Option<RoleOption> {
    let bare = word.strip_prefix("no").unwrap_or(word);
    ROLE_ATTRIBUTES.iter().position(|known| *known == bare).map(|at| RoleOption::Attribute(at, bare == word))
}

impl Parser<'_> {
    /// A statement on roles or privileges, if one comes next.
    pub(super) fn access(&mut self) -> Result<Option<Access>> {
        Ok(Some(match (self.key(), self.key_at(1)) {
            ("grant" | "revoke", _) => self.grant(|p| p.after("on", Self::grant_objects))?,
            ("reassign", _) => Access::Reassign(
                self.roles_after("reassign owned by")?,
                self.expect("to").and_then(|()| self.role())?,
            ),
            ("drop", "owned") => {
                Access::DropOwned { roles: self.roles_after("drop owned by")?, cascade: self.cascade() }
            }
            ("comment", _) if self.eat("comment on role") => {
                let role = Role::Named(self.word()?);
                self.expect("is")?;
                Access::Comment(role, if self.eat("null") { None } else { Some(self.string()?) })
            }
            ("alter", "default") => self.default_privileges()?,
            (_, "user") if self.key_at(2) == "mapping" && matches!(self.key_at(3), "for" | "if") => {
                return Ok(None);
            }
            (verb @ ("create" | "alter" | "drop"), noun @ ("role" | "user" | "group")) => {
                self.seek(self.index() + 2);
                match verb {
                    "create" => self.create_role(noun == "user")?,
                    "alter" => self.alter_role()?,
                    _ => Access::DropRoles {
                        if_exists: self.eat("if exists"),
                        roles: self.short_list(Self::role)?,
                    },
                }
            }
            _ => return Ok(None),
        }))
    }

    /// A role's name, or a word that stands for one.
    pub fn role(&mut self) -> Result<Role> {
        if self.is_lenient() && self.category_at(1) == Some(Category::Unreserved) {
            self.eat("group");
        }
        let words = [
            ("current_user", Role::Current),
            ("current_role", Role::Current),
            ("session_user", Role::Session),
        ];
        if let Some(role) = self.choose(&words) {
            return Ok(role);
        }
        if self.is_string() || self.key() == "all" {
            return Err(self.unexpected());
        }
        let name = self.unreserved_word()?;
        if name.value == "none" {
            return Err(
                self.locate(Error::new(SqlState::RESERVED_NAME, "role name \"none\" is reserved"), name.span)
            );
        }
        Ok(Role::Named(name.value))
    }

    fn roles_after(&mut self, pattern: &str) -> Result<Vec<Role>> {
        self.expect(pattern)?;
        self.short_list(Self::role)
    }

    fn new_role_name(&mut self) -> Result<String> {
        let (start, word) = (self.index(), self.key());
        if let Role::Named(name) = self.role()? {
            return Ok(name);
        }
        let message = format!("{} cannot be used as a role name here", word.to_ascii_uppercase());
        self.refuse(start, Error::new(SqlState::RESERVED_NAME, message))
    }

    fn create_role(&mut self, is_user: bool) -> Result<Access> {
        let (name, mut options) = (self.new_role_name()?, self.role_options()?);
        let is_given = |word| attribute(word).is_some_and(|option| options.contains(&option));
        if is_user && !is_given("login") && !is_given("nologin") {
            options.extend(attribute("login"));
        }
        Ok(Access::CreateRole(name, options))
    }

    fn alter_role(&mut self) -> Result<Access> {
        let role = if self.eat("all") { None } else { Some(self.role()?) };
        Ok(match (role, self.key()) {
            (role @ None, _) | (role, "in" | "set" | "reset") => {
                Access::Setting(role, self.after("in database", Self::word)?, self.setting_change()?)
            }
            (Some(group), "add" | "drop") => Access::AlterGroup {
                group,
                add: self.advance().is("add"),
                members: self.roles_after("user")?,
            },
            (Some(role), _) if self.eat("rename to") => {
                Access::AlterRole(role, vec![RoleOption::Name(self.new_role_name()?)])
            }
            (Some(role), _) => Access::AlterRole(role, self.role_options()?),
        })
    }

    fn role_options(&mut self) -> Result<Vec<RoleOption>> {
        self.eat("with");
        self.repeated(|p| (!p.is_statement_end()).then(|| p.role_option()).transpose())
    }

    fn etcd_option(&mut self) -> Result<RoleOption> {
        let access = KEY_ACCESS.iter().position(|word| self.eat(word)).map(|at| at as u8);
        if access.is_none() {
            self.expect("none")?;
        }
        if self.eat("prefix") {
            return Ok(RoleOption::Etcd(access, EtcdKeys::Prefix(self.string()?)));
        }
        self.expect("key")?;
        let key = self.string()?;
        Ok(RoleOption::Etcd(
            access,
            EtcdKeys::Range(key, if self.eat("to") { Some(self.string()?) } else { None }),
        ))
    }

    fn role_option(&mut self) -> Result<RoleOption> {
        let start = self.index();
        let words = self.eat_any(&[
            "password",
            "encrypted password",
            "unencrypted password",
            "valid until",
            "connection limit",
            "sysid",
            "in role",
            "in group",
            "role",
            "user",
            "admin",
            "etcd",
        ]);
        Ok(match words {
            Some("password" | "encrypted password") => {
                RoleOption::Password(if self.eat("null") { None } else { Some(self.string()?) })
            }
            Some("unencrypted password") => {
                return self.refuse(start, Error::unsupported("UNENCRYPTED PASSWORD"));
            }
            Some("valid until") => RoleOption::ValidUntil(self.string()?),
            Some("connection limit") => RoleOption::Connections(self.integer()?),
            Some("sysid") => RoleOption::SysId(self.integer()?),
            Some("in role" | "in group") => RoleOption::MemberOf(self.short_list(Self::role)?),
            Some("etcd") => self.etcd_option()?,
            Some(word) => RoleOption::Members(self.short_list(Self::role)?, word == "admin"),
            None if self.keyword_at(0).is_some() && self.key() != "inherit" => return Err(self.unexpected()),
            None => {
                let word = self.label()?;
                attribute(&word).ok_or_else(|| {
                    self.error_at(format!("unrecognized role option \"{}\"", word.value), word.span)
                })?
            }
        })
    }

    /// GRANT or REVOKE. It is one of roles if the rule finds no objects.
    fn grant(&mut self, objects: impl FnOnce(&mut Self) -> Result<Option<GrantObjects>>) -> Result<Access> {
        let revoke = self.expect_any(&["grant", "revoke"])? == "revoke";
        let (start, mut membership) = (self.index(), MembershipOptions::default());
        let mut option = revoke && self.eat_any(&["grant option for", "admin option for"]).is_some();
        if revoke && !option && self.is_at(1, "option for") {
            *self.membership_option(&mut membership)? = Some(false);
            self.expect("option for")?;
        }
        let what = self.short_list(|p| {
            let name =
                match p.eat_any(&["all privileges", "all", "select", "references", "create", "alter system"])
                {
                    Some(words) => words.trim_end_matches(" privileges").to_owned(),
                    None => p.word()?,
                };
            Ok((name, p.optional_words()?))
        })?;
        let objects = objects(self)?;
        if objects.is_some() && membership != MembershipOptions::default() {
            self.seek(start);
            return Err(self.unexpected());
        }
        self.expect(if revoke { "from" } else { "to" })?;
        let grantees = self.short_list(|p| {
            p.eat("group");
            p.role()
        })?;
        if objects.is_some() {
            option |= !revoke && self.eat("with grant option");
        } else if std::mem::take(&mut option) {
            membership.admin = Some(false);
        } else if !revoke && self.eat("with") {
            self.short_list(|p| {
                let value = p.membership_option(&mut membership)?;
                *value = Some(p.expect_any(&["option", "true", "false"])? != "false");
                Ok(())
            })?;
        }
        let by = self.after("granted by", Self::role)?;
        let grant =
            Grant { revoke, option, membership, what, grantees, by, cascade: revoke && self.cascade() };
        Ok(match objects {
            Some(objects) => Access::Privileges(grant, objects),
            None => Access::Membership(grant),
        })
    }

    /// The option that the next word names.
    fn membership_option<'o>(&mut self, options: &'o mut MembershipOptions) -> Result<&'o mut Option<bool>> {
        let word = self.label()?;
        match word.value.as_str() {
            "admin" => Ok(&mut options.admin),
            "inherit" => Ok(&mut options.inherit),
            "set" => Ok(&mut options.set),
            other => Err(self.error_at(format!("unrecognized role option \"{other}\""), word.span)),
        }
    }

    fn grant_objects(&mut self) -> Result<GrantObjects> {
        use ObjectKind::*;
        if self.eat("all") {
            if matches!(self.key(), "types" | "schemas" | "large") {
                return Err(self.unexpected());
            }
            let kind = self.expect_choice(&PLURALS)?;
            self.expect("in schema")?;
            return Ok(GrantObjects::InSchemas(kind, self.short_list(Self::word)?));
        }
        // A table may be named like a kind of object.
        let (start, has_kind) = (self.index(), !matches!(self.key_at(1), "to" | "from" | "," | "."));
        let unbuilt = ["foreign data wrapper", "foreign server", "language", "parameter", "tablespace"];
        if has_kind && let Some(kind) = self.eat_any(&unbuilt) {
            self.list(Self::dotted_words)?;
            let feature = format!("a privilege ON {}", kind.to_ascii_uppercase());
            return Ok(GrantObjects::Unsupported(self.unsupported_from(start, feature)));
        }
        let kind = match has_kind {
            true if self.is_lenient()
                && let Some(kind) = self.kind_among(&[View, MaterializedView]) =>
            {
                Some(kind)
            }
            true => self.kind_among(&[
                Table,
                Sequence,
                Function,
                Procedure,
                Routine,
                Database,
                Domain,
                Schema,
                Type,
                LargeObject,
                Topic,
                ConsumerGroup,
                TransactionalId,
            ]),
            false => None,
        };
        self.short_list(|p| p.object(kind.unwrap_or(Table))).map(GrantObjects::Named)
    }

    fn default_privileges(&mut self) -> Result<Access> {
        self.expect("alter default privileges")?;
        let (mut owners, mut schemas) = (None, Vec::new());
        for _ in 0..2 {
            if owners.is_none() && self.eat_any(&["for role", "for user"]).is_some() {
                owners = Some(self.short_list(Self::role)?);
            } else if schemas.is_empty() && self.eat("in schema") {
                schemas = self.short_list(Self::word)?;
            }
        }
        self.grant(|p| {
            p.expect("on")?;
            Ok(Some(GrantObjects::Future(
                p.expect_choice(&PLURALS)?,
                owners.unwrap_or(vec![Role::Current]),
                schemas,
            )))
        })
    }

    /// What follows the names of a policy and its table.
    pub(super) fn policy(&mut self, is_new: bool, name: String, table: Name) -> Result<Ddl> {
        Ok(Ddl::Policy(Box::new(PolicyDefinition {
            is_new,
            name,
            table,
            restrictive: is_new
                && self.eat("as")
                && self.expect_any(&["permissive", "restrictive"])? == "restrictive",
            command: if is_new && self.eat("for") {
                self.expect_choice(&POLICY_COMMANDS)?
            } else {
                PolicyCommand::All
            },
            roles: self.after("to", |p| p.short_list(Self::role))?.unwrap_or_default(),
            using: self.condition_after("using")?,
            check: self.condition_after("with check")?,
        })))
    }
}
