//! etcd's users and roles are the cluster's roles. Its calls read the catalog, and change it by SQL, so they
//! are audited as any statement is. [`super::confinement`] decides which of them may run.
//!
//! A user is a role with LOGIN, and etcd's role `r` is the role `etcd:r`. Superusers have etcd's role `root`
//! without being its members.

use std::sync::Arc;

use isochrone_catalog::etcd::{self, AUTH_SETTING, KEY_ACCESS, ROLE_PREFIX, USER_SETTING};
use isochrone_catalog::roles::{RoleDescriptor, Roles, SUPERUSER, SUPERUSER_NAME};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_etcd::messages::{Permission, key_range};
use isochrone_etcd::{AuthAnswer, AuthCall, Code, Error, Result};
use isochrone_sql::session::Frontend;
use isochrone_syntax::ast::{
    Access, Ddl, EtcdKeys, Grant, ROLE_ATTRIBUTES, Role, RoleOption, SettingChange, SettingValue,
};
use isochrone_syntax::{IDENTIFIER_BYTES_MAX, quote_ident};

use super::confinement::{self, Caller};
use super::login::{permission, unavailable};
use crate::own_sql;
use crate::server::DATABASE;

const ROOT_ROLE: &str = "root";

/// Do trusted clients have to log in?
pub(super) fn is_enabled(roles: &Roles) -> bool {
    let root = &roles.0[&SUPERUSER];
    root.verifier.is_some()
        && !root
            .settings
            .iter()
            .any(|((of, name), value)| (*of, &name[..], &value[..]) == (0, AUTH_SETTING, "off"))
}

fn invalid(why: impl std::fmt::Display) -> Error {
    Error::new(Code::INVALID_ARGUMENT, why)
}

/// A new name in SQL, which would truncate a long one.
fn new_name(name: &str) -> Result<String> {
    if name.len() > IDENTIFIER_BYTES_MAX || name.contains('\0') {
        return Err(invalid(format_args!(
            "the name of a user may have {IDENTIFIER_BYTES_MAX} bytes and that of a role {}, none of them zero",
            IDENTIFIER_BYTES_MAX - ROLE_PREFIX.len()
        )));
    }
    Ok(name.to_owned())
}

/// It is hashed here: SQL would take a text that looks like a verifier for one, and might log it.
fn password_option(frontend: &Frontend, password: &str) -> Result<RoleOption> {
    if password.is_empty() {
        return Err(invalid("the password is empty"));
    }
    let salt = frontend.env().random.next_u128().to_be_bytes();
    let verifier =
        isochrone_auth::password::hashed(password, &salt).map_err(|error| invalid(&error.message))?;
    Ok(RoleOption::Password(Some(verifier)))
}

fn keys_option(access: Option<u8>, Permission { key, range_end, .. }: &Permission) -> RoleOption {
    let bytea =
        |bytes: &[u8]| format!("\\x{}", String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))));
    RoleOption::Etcd(access, EtcdKeys::Range(bytea(key), (!range_end.is_empty()).then(|| bytea(range_end))))
}

fn attribute(name: &str, is_on: bool) -> RoleOption {
    let at = ROLE_ATTRIBUTES.iter().position(|known| *known == name);
    RoleOption::Attribute(at.expect("this module names only attributes that exist"), is_on)
}

fn alter(role: &str, option: RoleOption) -> Access {
    Access::AlterRole(Role::Named(role.into()), vec![option])
}

fn drop_role(role: &RoleDescriptor) -> Access {
    Access::DropRoles { if_exists: false, roles: vec![Role::Named(role.name.clone())] }
}

/// `None` resets the setting.
fn set(role: &str, name: &str, value: Option<&str>) -> Access {
    let change = match value {
        Some(value) => SettingChange::Set(name.into(), vec![SettingValue::Text(value.into())]),
        None => SettingChange::Reset(name.into()),
    };
    Access::Setting(Some(Role::Named(role.into())), None, change)
}

/// GRANT or REVOKE.
fn membership(user: &RoleDescriptor, role: &str, is_member: bool) -> Access {
    let (what, grantees) = (vec![(role.into(), Vec::new())], vec![Role::Named(user.name.clone())]);
    Access::Membership(Grant {
        revoke: !is_member,
        option: false,
        membership: Default::default(),
        what,
        grantees,
        by: None,
        cascade: false,
    })
}

struct Directory<'a>(&'a Roles);

impl Directory<'_> {
    fn user(&self, name: &str) -> Result<&RoleDescriptor> {
        let user = self.0.named(name).map(|oid| &*self.0.0[&oid]);
        user.filter(|user| user.has("login")).ok_or(Error::USER_NOT_FOUND)
    }

    /// Any role but `root`, which cannot be changed.
    fn role(&self, name: &str) -> Result<&RoleDescriptor> {
        let oid = self.0.named(&format!("{ROLE_PREFIX}{name}")).filter(|_| name != ROOT_ROLE);
        oid.map(|oid| &*self.0.0[&oid]).ok_or(Error::ROLE_NOT_FOUND)
    }

    /// etcd's names of those roles that pass a test.
    fn role_names(&self, has_root: bool, test: impl Fn(u32) -> bool) -> Vec<String> {
        let names = self
            .0
            .iter()
            .filter(|role| test(role.oid) && role.name != etcd::ROOT_ROLE)
            .filter_map(|role| role.name.strip_prefix(ROLE_PREFIX));
        names.chain(has_root.then_some(ROOT_ROLE)).map(String::from).collect()
    }

    fn roles_of(&self, user: &RoleDescriptor) -> Vec<String> {
        let has_root = user.has("superuser") || self.is_member_of_root(user);
        self.role_names(has_root, |oid| user.member_of.contains_key(&oid))
    }

    fn is_member_of_root(&self, user: &RoleDescriptor) -> bool {
        user.member_of.keys().filter_map(|oid| self.0.0.get(oid)).any(|role| role.is_etcd_root())
    }

    fn grant_root(&self, user: &RoleDescriptor) -> Result<Vec<Access>> {
        let all_keys = RoleOption::Etcd(Some(Permission::READWRITE as u8), EtcdKeys::Prefix(String::new()));
        let (role, grant) = (quote_ident(etcd::ROOT_ROLE), membership(user, etcd::ROOT_ROLE, true));
        match self.0.named(etcd::ROOT_ROLE) {
            _ if user.oid == SUPERUSER || self.is_member_of_root(user) => Ok(Vec::new()),
            None => Ok(vec![Access::CreateRole(etcd::ROOT_ROLE.into(), vec![all_keys]), grant]),
            Some(oid) if self.0.0[&oid].is_etcd_root() => Ok(vec![grant]),
            Some(_) => Err(Error::new(
                Code::FAILED_PRECONDITION,
                format_args!(
                    "check the members of the SQL role {role}, and run ALTER ROLE {role} {all_keys}"
                ),
            )),
        }
    }

    /// Earlier releases have granted it as the attribute SUPERUSER.
    fn revoke_root(&self, user: &RoleDescriptor) -> Vec<Access> {
        let revoke = self.is_member_of_root(user).then(|| membership(user, etcd::ROOT_ROLE, false));
        let demote = user.has("superuser").then(|| alter(&user.name, attribute("superuser", false)));
        revoke.into_iter().chain(demote).collect()
    }

    /// `None`: the call changes something.
    fn read(&self, call: &AuthCall) -> Result<Option<AuthAnswer>> {
        let mut answer = AuthAnswer::default();
        match call {
            AuthCall::UserGet(user) => answer.names = self.roles_of(self.user(user)?),
            AuthCall::UserList => {
                answer.names.extend(self.0.iter().filter(|r| r.has("login")).map(|r| r.name.clone()))
            }
            AuthCall::RoleList => answer.names = self.role_names(true, |_| true),
            AuthCall::RoleGet(role) if role == ROOT_ROLE => {
                answer.permissions = vec![Permission {
                    perm_type: Permission::READWRITE,
                    key: vec![].into(),
                    range_end: vec![0].into(),
                }];
            }
            AuthCall::RoleGet(role) => {
                answer
                    .permissions
                    .extend(self.role(role)?.keys.iter().map(|(keys, access)| permission((keys, *access))));
            }
            _ => return Ok(None),
        }
        answer.names.sort();
        Ok(Some(answer))
    }

    /// The statements of a call that changes something. There are none if all is as it asks.
    fn statements(&self, frontend: &Frontend, call: AuthCall) -> Result<Vec<Access>> {
        let root_has_password = self.0.0[&SUPERUSER].verifier.is_some();
        let switch_off = set(SUPERUSER_NAME, AUTH_SETTING, Some("off"));
        Ok(match call {
            AuthCall::Enable(true) if !root_has_password => return Err(Error::NO_ROOT_USER),
            AuthCall::Enable(true) => vec![set(SUPERUSER_NAME, AUTH_SETTING, None)],
            AuthCall::Enable(false) if root_has_password => vec![switch_off],
            AuthCall::UserAdd { user, .. } if user.is_empty() => return Err(Error::USER_EMPTY),
            // As in etcd, nobody has to log in before the call that enables it.
            AuthCall::UserAdd { user, password: Some(password) }
                if user == SUPERUSER_NAME && !root_has_password =>
            {
                vec![alter(SUPERUSER_NAME, password_option(frontend, &password)?), switch_off]
            }
            AuthCall::UserAdd { user, .. } if self.0.named(&user).is_some() => {
                return Err(Error::USER_EXISTS);
            }
            AuthCall::UserAdd { user, .. } if user.starts_with(ROLE_PREFIX) => {
                return Err(invalid(format_args!("the name of a user does not begin with {ROLE_PREFIX}")));
            }
            AuthCall::UserAdd { user, password } => {
                // Trusted clients can log in as a role without a password, so it gets one that nobody knows.
                let password = password.map_or_else(isochrone_net::certs::secret, Ok);
                let password = password.map_err(|error| Error::new(Code::UNAVAILABLE, error))?;
                let (name, password) = (new_name(&user)?, password_option(frontend, &password)?);
                let create = Access::CreateRole(name, vec![attribute("login", true), password]);
                vec![create, set(&user, USER_SETTING, Some("on"))]
            }
            AuthCall::UserDelete(user) if user == SUPERUSER_NAME => {
                return Err(Error::INVALID_AUTH_MANAGEMENT);
            }
            AuthCall::UserDelete(user) => vec![drop_role(self.user(&user)?)],
            AuthCall::UserChangePassword { user, password } => {
                vec![alter(&self.user(&user)?.name, password_option(frontend, &password)?)]
            }
            AuthCall::UserGrantRole { user, role } if role == ROOT_ROLE => {
                self.grant_root(self.user(&user)?)?
            }
            AuthCall::UserGrantRole { user, role } if self.roles_of(self.user(&user)?).contains(&role) => {
                Vec::new()
            }
            AuthCall::UserGrantRole { user, role } => {
                vec![membership(self.user(&user)?, &self.role(&role)?.name, true)]
            }
            AuthCall::UserRevokeRole { user, role } => match role == ROOT_ROLE {
                _ if !self.roles_of(self.user(&user)?).contains(&role) => {
                    return Err(Error::ROLE_NOT_GRANTED);
                }
                true if user == SUPERUSER_NAME => return Err(Error::INVALID_AUTH_MANAGEMENT),
                true => self.revoke_root(self.user(&user)?),
                false => vec![membership(self.user(&user)?, &self.role(&role)?.name, false)],
            },
            AuthCall::RoleAdd(role) if role.is_empty() => return Err(Error::ROLE_EMPTY),
            AuthCall::RoleAdd(role) if self.role(&role).is_ok() => return Err(Error::ROLE_EXISTS),
            AuthCall::RoleAdd(role) if role != ROOT_ROLE => {
                vec![Access::CreateRole(new_name(&format!("{ROLE_PREFIX}{role}"))?, Vec::new())]
            }
            AuthCall::RoleDelete(role) if role == ROOT_ROLE => return Err(Error::INVALID_AUTH_MANAGEMENT),
            AuthCall::RoleDelete(role) => vec![drop_role(self.role(&role)?)],
            AuthCall::RoleGrantPermission(role, granted) if role != ROOT_ROLE => {
                let is_valid =
                    !granted.key.is_empty() && !key_range(&granted.key, &granted.range_end).is_empty();
                let access = u8::try_from(granted.perm_type)
                    .ok()
                    .filter(|at| is_valid && usize::from(*at) < KEY_ACCESS.len());
                let option = keys_option(Some(access.ok_or(Error::INVALID_AUTH_MANAGEMENT)?), &granted);
                vec![alter(&self.role(&role)?.name, option)]
            }
            AuthCall::RoleRevokePermission(role, revoked) => {
                if !self.role(&role)?.keys.contains_key(&(revoked.key.to_vec(), revoked.range_end.to_vec())) {
                    return Err(Error::PERMISSION_NOT_GRANTED);
                }
                vec![alter(&self.role(&role)?.name, keys_option(None, &revoked))]
            }
            _ => Vec::new(),
        })
    }
}

/// It needs etcd's role `root`, but all may read their own user and its roles. For a caller who is no
/// superuser, the statements run in a session of the server, whose pid is passed to `audit`.
pub(super) async fn administer(
    frontend: &Arc<Frontend>,
    roles: &Roles,
    caller: Caller,
    call: AuthCall,
    audit: impl FnOnce(&str),
) -> Result<AuthAnswer> {
    let (directory, own) = (Directory(roles), &roles.0[&caller.role]);
    let is_own = match &call {
        AuthCall::UserGet(user) => *user == own.name,
        AuthCall::RoleGet(role) => directory.roles_of(own).contains(role),
        _ => false,
    };
    if !is_own && !roles.has_etcd_root(caller.role) {
        return Err(Error::PERMISSION_DENIED);
    }
    if let Some(answer) = directory.read(&call)? {
        return Ok(answer);
    }
    let statements = directory.statements(frontend, call.clone())?;
    if statements.is_empty() {
        return Ok(AuthAnswer::default());
    }
    confinement::check(frontend, roles, caller, &call).await?;
    let run = async {
        let session = if caller.is_superuser(roles) {
            let mut session = frontend.connect(&own.name, DATABASE).await?;
            session.check_login(caller.role)?;
            session
        } else {
            let session = frontend.own_session(FIRST_DATABASE).await?;
            audit(&session.pid().to_string());
            session
        };
        let statements = Vec::from_iter(statements.into_iter().map(|access| Ddl::Access(access).into()));
        own_sql::execute(session, &statements).await
    };
    match run.await {
        Ok(()) => Ok(AuthAnswer::default()),
        Err(error) if matches!(&error.sqlstate.code()[..2], "40" | "53" | "57") => Err(unavailable(error)),
        Err(error) => Err(Error::new(Code::FAILED_PRECONDITION, &error.message)),
    }
}
