//! etcd's users and roles are the cluster's roles. Its calls read the catalog, and change it by SQL, so they
//! are audited as any statement is. [`super::confinement`] decides which of them may run.
//!
//! A user is a role with LOGIN, and etcd's role `r` is the role `etcd:r`. Superusers have etcd's role `root`
//! without being its members, and so has the user `root` ([`super::root`]).

use std::sync::Arc;

use isochrone_base::version::ETCD_ROLES;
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
use super::root::{self, ROOT_SETTING};
use crate::own_sql;
use crate::server::DATABASE;

const ROOT_ROLE: &str = "root";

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

fn all_keys() -> RoleOption {
    RoleOption::Etcd(Some(Permission::READWRITE as u8), EtcdKeys::Prefix(String::new()))
}

fn create_role_root() -> Access {
    Access::CreateRole(etcd::ROOT_ROLE.into(), vec![all_keys()])
}

/// The statements that add a user as the role `name`.
fn create_user(frontend: &Frontend, name: &str, password: Option<String>) -> Result<Vec<Access>> {
    // Trusted clients can log in as a role without a password, so it gets one that nobody knows.
    let password = password.map_or_else(isochrone_net::certs::secret, Ok);
    let password = password.map_err(|error| Error::new(Code::UNAVAILABLE, error))?;
    let options =
        vec![attribute("login", name != root::SEPARATE_ROLE), password_option(frontend, &password)?];
    Ok(vec![Access::CreateRole(new_name(name)?, options), set(name, USER_SETTING, Some("on"))])
}

/// Nodes of version 3 would go on taking SQL's `root` for etcd's.
fn require_separate_root(frontend: &Frontend, what: &str) -> Result<()> {
    let refusal = || Error::new(Code::FAILED_PRECONDITION, isochrone_base::version::refusal_with_hint(what));
    frontend.store().has_version(ETCD_ROLES).then_some(()).ok_or_else(refusal)
}

fn switch_off() -> Access {
    set(SUPERUSER_NAME, AUTH_SETTING, Some("off"))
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
        root::user(self.0, name).ok_or(Error::USER_NOT_FOUND)
    }

    /// Any role but `root`, which cannot be changed.
    fn role(&self, name: &str) -> Result<&RoleDescriptor> {
        let oid = self.0.named(&format!("{ROLE_PREFIX}{name}")).filter(|_| !["", ROOT_ROLE].contains(&name));
        oid.map(|oid| &*self.0.0[&oid]).ok_or(Error::ROLE_NOT_FOUND)
    }

    /// etcd's names of those roles that pass a test.
    fn role_names(&self, has_root: bool, test: impl Fn(u32) -> bool) -> Vec<String> {
        let names = self
            .0
            .iter()
            .filter(|role| {
                test(role.oid) && ![etcd::ROOT_ROLE, root::SEPARATE_ROLE].contains(&&role.name[..])
            })
            .filter_map(|role| role.name.strip_prefix(ROLE_PREFIX));
        names.chain(has_root.then_some(ROOT_ROLE)).map(String::from).collect()
    }

    fn roles_of(&self, user: &RoleDescriptor) -> Vec<String> {
        let has_root = user.has("superuser") || self.is_user_root(user) || self.is_member_of_root(user);
        self.role_names(has_root, |oid| user.member_of.contains_key(&oid))
    }

    fn is_user_root(&self, user: &RoleDescriptor) -> bool {
        user.oid == SUPERUSER || root::is_separate(self.0, user.oid)
    }

    fn is_member_of_root(&self, user: &RoleDescriptor) -> bool {
        user.member_of.keys().filter_map(|oid| self.0.0.get(oid)).any(|role| role.is_etcd_root())
    }

    fn grant_root(&self, user: &RoleDescriptor) -> Result<Vec<Access>> {
        let (role, grant) = (quote_ident(etcd::ROOT_ROLE), membership(user, etcd::ROOT_ROLE, true));
        match self.0.named(etcd::ROOT_ROLE) {
            _ if self.is_user_root(user) || self.is_member_of_root(user) => Ok(Vec::new()),
            None => Ok(vec![create_role_root(), grant]),
            Some(oid) if self.0.0[&oid].is_etcd_root() => Ok(vec![grant]),
            Some(_) => Err(Error::new(
                Code::FAILED_PRECONDITION,
                format_args!(
                    "check the members of the SQL role {role}, and run ALTER ROLE {role} {}",
                    all_keys()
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

    fn add_user_root(&self, frontend: &Frontend, password: Option<String>) -> Result<Vec<Access>> {
        let mut statements = match password {
            _ if root::exists(self.0) => return Err(Error::USER_EXISTS),
            Some(password) if root::is_shared(self.0) => {
                vec![alter(SUPERUSER_NAME, password_option(frontend, &password)?)]
            }
            password => {
                require_separate_root(frontend, "a user root apart from that of SQL")?;
                let mut statements = create_user(frontend, root::SEPARATE_ROLE, password)?;
                statements.push(set(SUPERUSER_NAME, ROOT_SETTING, Some(root::SEPARATE)));
                statements
            }
        };
        // As in etcd, nobody has to log in before the call that enables it.
        statements.extend((!root::is_enabled(self.0)).then(switch_off));
        Ok(statements)
    }

    fn delete_user_root(&self, frontend: &Frontend) -> Result<Vec<Access>> {
        if !root::exists(self.0) {
            return Err(Error::USER_NOT_FOUND);
        }
        require_separate_root(frontend, "deleting the user root")?;
        let separate = Some(self.user(SUPERUSER_NAME)?).filter(|user| user.oid != SUPERUSER);
        if separate.is_none() && self.0.named(root::SEPARATE_ROLE).is_some() {
            let why = format_args!(
                "a new root would need the name of the role \"{}\"; rename that in SQL",
                root::SEPARATE_ROLE
            );
            return Err(Error::new(Code::FAILED_PRECONDITION, why));
        }
        let mark = set(SUPERUSER_NAME, ROOT_SETTING, Some(root::DELETED));
        // A call that enables authentication meanwhile must not leave it on without a root.
        Ok(separate.map(drop_role).into_iter().chain([mark, switch_off()]).collect())
    }

    /// `None`: the call changes something.
    fn read(&self, call: &AuthCall) -> Result<Option<AuthAnswer>> {
        let mut answer = AuthAnswer::default();
        match call {
            AuthCall::UserGet(user) if user == SUPERUSER_NAME && !root::exists(self.0) => {
                return Err(Error::USER_NOT_FOUND);
            }
            AuthCall::UserGet(user) => answer.names = self.roles_of(self.user(user)?),
            AuthCall::UserList => {
                let others = self.0.iter().filter(|user| user.has("login") && !self.is_user_root(user));
                answer.names.extend(others.map(|user| user.name.clone()));
                answer.names.extend(root::exists(self.0).then(|| SUPERUSER_NAME.into()));
            }
            AuthCall::RoleList => {
                let has_root = root::exists(self.0) || self.0.named(etcd::ROOT_ROLE).is_some();
                answer.names = self.role_names(has_root, |_| true);
            }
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
        let is_enabled = root::is_enabled(self.0);
        let role_root = self.0.named(etcd::ROOT_ROLE).map(|oid| &*self.0.0[&oid]);
        Ok(match call {
            AuthCall::Enable(true) if is_enabled => Vec::new(),
            AuthCall::Enable(true) if !root::exists(self.0) => return Err(Error::NO_ROOT_USER),
            AuthCall::Enable(true) => vec![set(SUPERUSER_NAME, AUTH_SETTING, None)],
            AuthCall::Enable(false) if is_enabled => vec![switch_off()],
            AuthCall::UserAdd { user, .. } if user.is_empty() => return Err(Error::USER_EMPTY),
            AuthCall::UserAdd { user, password } if user == SUPERUSER_NAME => {
                self.add_user_root(frontend, password)?
            }
            AuthCall::UserAdd { user, .. } if self.0.named(&user).is_some() => {
                return Err(Error::USER_EXISTS);
            }
            AuthCall::UserAdd { user, .. } if user.starts_with(ROLE_PREFIX) => {
                return Err(invalid(format_args!("the name of a user does not begin with {ROLE_PREFIX}")));
            }
            AuthCall::UserAdd { user, password } => create_user(frontend, &user, password)?,
            AuthCall::UserDelete(user) if user == SUPERUSER_NAME => match is_enabled {
                true => return Err(Error::INVALID_AUTH_MANAGEMENT),
                false => self.delete_user_root(frontend)?,
            },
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
                true if user == SUPERUSER_NAME && is_enabled => return Err(Error::INVALID_AUTH_MANAGEMENT),
                // Scripts do it before they delete the user, who has the role as long as it exists.
                true if user == SUPERUSER_NAME => Vec::new(),
                true => self.revoke_root(self.user(&user)?),
                false => vec![membership(self.user(&user)?, &self.role(&role)?.name, false)],
            },
            AuthCall::RoleAdd(role) if role.is_empty() => return Err(Error::ROLE_EMPTY),
            AuthCall::RoleAdd(role) if self.role(&role).is_ok() => return Err(Error::ROLE_EXISTS),
            AuthCall::RoleAdd(role) if role != ROOT_ROLE => {
                vec![Access::CreateRole(new_name(&format!("{ROLE_PREFIX}{role}"))?, Vec::new())]
            }
            AuthCall::RoleAdd(_) if role_root.is_none() && frontend.store().has_version(ETCD_ROLES) => {
                vec![create_role_root()]
            }
            AuthCall::RoleDelete(role) if role == ROOT_ROLE => match is_enabled {
                true => return Err(Error::INVALID_AUTH_MANAGEMENT),
                false => Vec::from_iter(role_root.map(drop_role)),
            },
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
    if !is_own && !root::has_role_root(roles, caller.role) {
        return Err(Error::PERMISSION_DENIED);
    }
    if let Some(answer) = directory.read(&call)? {
        return Ok(answer);
    }
    let statements = directory.statements(frontend, call.clone())?;
    let deletes_root = matches!(&call, AuthCall::UserDelete(user) if user == SUPERUSER_NAME);
    if deletes_root && caller.needs_token && directory.is_user_root(own) {
        let why = "root cannot delete itself from a client that is not trusted, which could not add it again";
        return Err(Error::new(Code::FAILED_PRECONDITION, why));
    }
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
