//! Roles, privileges and policies as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{columns, idents, named, path, spaced};
use crate::ast::{
    Access, EtcdKeys, Grant, GrantObjects, KEY_ACCESS, MembershipOptions, ObjectRef, PolicyCommand,
    PolicyDefinition, ROLE_ATTRIBUTES, Role, RoleOption,
};
use crate::print::{clause, commas, enclosed, when};
use crate::spellings::ddl::{PLURALS, POLICY_COMMANDS};
use crate::spellings::spelling;
use crate::{quote_ident, quote_literal};

impl Display for Role {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(&quote_ident(name)),
            Self::Current => f.write_str("CURRENT_USER"),
            Self::Session => f.write_str("SESSION_USER"),
        }
    }
}

impl Display for Access {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::CreateRole(name, options) => {
                write!(f, "CREATE ROLE {}{}", quote_ident(name), spaced(options))
            }
            Self::AlterRole(role, options) => {
                let renames = matches!(options[..], [RoleOption::Name(_)]);
                write!(f, "ALTER ROLE {role}{}{}", when(!renames, " WITH"), spaced(options))
            }
            Self::AlterGroup { group, add, members } => {
                write!(
                    f,
                    "ALTER GROUP {group} {} USER {}",
                    if *add { "ADD" } else { "DROP" },
                    commas(members)
                )
            }
            Self::DropRoles { if_exists, roles } => {
                write!(f, "DROP ROLE {}{}", when(*if_exists, "IF EXISTS "), commas(roles))
            }
            Self::Setting(role, database, change) => {
                write!(f, "ALTER ROLE {}{}", when(role.is_none(), "ALL"), commas(role))?;
                write!(f, "{} {change}", named(" IN DATABASE ", database))
            }
            Self::Comment(role, None) => write!(f, "COMMENT ON ROLE {role} IS NULL"),
            Self::Comment(role, Some(text)) => write!(f, "COMMENT ON ROLE {role} IS {}", quote_literal(text)),
            Self::Membership(grant) => write_grant(f, grant, None),
            Self::Privileges(grant, objects) => write_grant(f, grant, Some(objects)),
            Self::Reassign(from, to) => write!(f, "REASSIGN OWNED BY {} TO {to}", commas(from)),
            Self::DropOwned { roles, cascade } => {
                write!(f, "DROP OWNED BY {}{}", commas(roles), when(*cascade, " CASCADE"))
            }
        }
    }
}

impl Display for RoleOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Attribute(at, on) => {
                write!(f, "{}{}", when(!on, "NO"), ROLE_ATTRIBUTES[*at].to_ascii_uppercase())
            }
            Self::Connections(limit) => write!(f, "CONNECTION LIMIT {limit}"),
            Self::Password(Some(password)) => write!(f, "PASSWORD {}", quote_literal(password)),
            Self::Password(None) => f.write_str("PASSWORD NULL"),
            Self::ValidUntil(time) => write!(f, "VALID UNTIL {}", quote_literal(time)),
            Self::MemberOf(roles) => write!(f, "IN ROLE {}", commas(roles)),
            Self::Members(roles, admin) => {
                write!(f, "{} {}", if *admin { "ADMIN" } else { "USER" }, commas(roles))
            }
            Self::SysId(id) => write!(f, "SYSID {id}"),
            Self::Etcd(access, keys) => {
                write!(
                    f,
                    "ETCD {} ",
                    access.map_or("none", |at| KEY_ACCESS[usize::from(at)]).to_ascii_uppercase()
                )?;
                match keys {
                    EtcdKeys::Prefix(prefix) => write!(f, "PREFIX {}", quote_literal(prefix)),
                    EtcdKeys::Range(key, None) => write!(f, "KEY {}", quote_literal(key)),
                    EtcdKeys::Range(key, Some(end)) => {
                        write!(f, "KEY {} TO {}", quote_literal(key), quote_literal(end))
                    }
                }
            }
            Self::Name(name) => write!(f, "RENAME TO {}", quote_ident(name)),
        }
    }
}

fn write_grant(f: &mut Formatter, grant: &Grant, objects: Option<&GrantObjects>) -> fmt::Result {
    if let Some(GrantObjects::Future(_, owners, schemas)) = objects {
        write!(
            f,
            "ALTER DEFAULT PRIVILEGES FOR ROLE {}{} ",
            commas(owners),
            clause(" IN SCHEMA ", idents(schemas))
        )?;
    }
    let what = commas(grant.what.iter().map(|(name, of)| match name.as_str() {
        "all" | "select" | "references" | "create" if objects.is_some() => format!("{name}{}", columns(of)),
        _ => format!("{}{}", quote_ident(name), columns(of)),
    }));
    let MembershipOptions { admin, inherit, set } = grant.membership;
    let options =
        [("GRANT", grant.option.then_some(true)), ("ADMIN", admin), ("INHERIT", inherit), ("SET", set)];
    let option = Vec::from_iter(options.into_iter().filter_map(|(name, value)| {
        Some(format!("{name} {}", if value? || grant.revoke { "OPTION" } else { "FALSE" }))
    }));
    let option = (!option.is_empty()).then(|| option.join(", "));
    let option = option.as_deref();
    let (on, grantees) = (clause(" ON ", objects), commas(&grant.grantees));
    match grant.revoke {
        true => write!(f, "REVOKE {}{what}{on} FROM {grantees}", enclosed("", option, " FOR "))?,
        false => write!(f, "GRANT {what}{on} TO {grantees}{}", clause(" WITH ", option))?,
    }
    write!(f, "{}{}", clause(" GRANTED BY ", &grant.by), when(grant.cascade, " CASCADE"))
}

impl Display for GrantObjects {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(objects) => {
                write!(f, "{} {}", commas(objects.first().map(ObjectRef::kind)), commas(objects))
            }
            Self::InSchemas(kind, schemas) => {
                write!(f, "ALL {} IN SCHEMA {}", spelling(&PLURALS, *kind), commas(idents(schemas)))
            }
            Self::Future(kind, ..) => f.write_str(spelling(&PLURALS, *kind)),
            Self::Unsupported(objects) => objects.fmt(f),
        }
    }
}

impl Display for PolicyDefinition {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} POLICY {}", if self.is_new { "CREATE" } else { "ALTER" }, quote_ident(&self.name))?;
        write!(f, " ON {}{}", path(&self.table), when(self.restrictive, " AS RESTRICTIVE"))?;
        if self.command != PolicyCommand::All {
            write!(f, " FOR {}", spelling(&POLICY_COMMANDS, self.command))?;
        }
        write!(f, "{}{}", clause(" TO ", &self.roles), enclosed(" USING (", &self.using, ")"))?;
        enclosed(" WITH CHECK (", &self.check, ")").fmt(f)
    }
}
