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
use isochrone_syntax::{IDENTIFIER_BYTES_MAX, quote_ident, quote_literal};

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
    Ok(quote_ident(name).to_string())
}

/// It is hashed here: SQL would take a text that looks like a verifier for one, and might log it.
fn password_option(frontend: &Frontend, password: &str) -> Result<String> {
    if password.is_empty() {
        return Err(invalid("the password is empty"));
    }
    let salt = frontend.env().random.next_u128().to_be_bytes();
    let verifier =
        isochrone_pgwire::password::hashed(password, &salt).map_err(|error| invalid(&error.message))?;
    Ok(format!("PASSWORD {}", quote_literal(&verifier)))
}

fn keys_option(access: &str, Permission { key, range_end, .. }: &Permission) -> String {
    let literal =
        |bytes: &[u8]| format!("'\\x{}'", String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))));
    let end = if range_end.is_empty() { String::new() } else { format!(" TO {}", literal(range_end)) };
    format!("ETCD {access} KEY {}{end}", literal(key))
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

    fn grant_root(&self, user: &RoleDescriptor) -> Result<String> {
        const ALL_KEYS: &str = "ETCD READWRITE PREFIX ''";
        let role = quote_ident(etcd::ROOT_ROLE);
        let grant = format!("GRANT {role} TO {}", quote_ident(&user.name));
        match self.0.named(etcd::ROOT_ROLE) {
            _ if user.oid == SUPERUSER || self.is_member_of_root(user) => Ok(String::new()),
            None => Ok(format!("CREATE ROLE {role} {ALL_KEYS}; {grant}")),
            Some(oid) if self.0.0[&oid].is_etcd_root() => Ok(grant),
            Some(_) => Err(Error::new(
                Code::FAILED_PRECONDITION,
                format_args!(
                    "check the members of the SQL role {role}, and run ALTER ROLE {role} {ALL_KEYS}"
                ),
            )),
        }
    }

    /// Earlier releases have granted it as the attribute SUPERUSER.
    fn revoke_root(&self, user: &RoleDescriptor) -> String {
        let (role, name) = (quote_ident(etcd::ROOT_ROLE), quote_ident(&user.name));
        let membership = self.is_member_of_root(user).then(|| format!("REVOKE {role} FROM {name};"));
        let attribute = user.has("superuser").then(|| format!("ALTER ROLE {name} NOSUPERUSER"));
        membership.into_iter().chain(attribute).collect()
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
    fn statements(&self, frontend: &Frontend, call: AuthCall) -> Result<String> {
        let root_has_password = self.0.0[&SUPERUSER].verifier.is_some();
        let [user_name, role_name] = [Directory::user, Directory::role]
            .map(|find| move |name: &str| find(self, name).map(|found| quote_ident(&found.name).to_string()));
        let switch_off = format!("ALTER ROLE root SET {AUTH_SETTING} = 'off'");
        Ok(match call {
            AuthCall::Enable(true) if !root_has_password => return Err(Error::NO_ROOT_USER),
            AuthCall::Enable(true) => format!("ALTER ROLE root RESET {AUTH_SETTING}"),
            AuthCall::Enable(false) if root_has_password => switch_off,
            AuthCall::UserAdd { user, .. } if user.is_empty() => return Err(Error::USER_EMPTY),
            // As in etcd, nobody has to log in before the call that enables it.
            AuthCall::UserAdd { user, password: Some(password) }
                if user == SUPERUSER_NAME && !root_has_password =>
            {
                format!("ALTER ROLE root {}; {switch_off}", password_option(frontend, &password)?)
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
                format!(
                    "CREATE ROLE {name} LOGIN {password}; ALTER ROLE {name} SET {} = 'on'",
                    quote_ident(USER_SETTING)
                )
            }
            AuthCall::UserDelete(user) if user == SUPERUSER_NAME => {
                return Err(Error::INVALID_AUTH_MANAGEMENT);
            }
            AuthCall::UserDelete(user) => format!("DROP ROLE {}", user_name(&user)?),
            AuthCall::UserChangePassword { user, password } => {
                format!("ALTER ROLE {} {}", user_name(&user)?, password_option(frontend, &password)?)
            }
            AuthCall::UserGrantRole { user, role } if role == ROOT_ROLE => {
                self.grant_root(self.user(&user)?)?
            }
            AuthCall::UserGrantRole { user, role } if self.roles_of(self.user(&user)?).contains(&role) => {
                String::new()
            }
            AuthCall::UserGrantRole { user, role } => {
                format!("GRANT {1} TO {0}", user_name(&user)?, role_name(&role)?)
            }
            AuthCall::UserRevokeRole { user, role } => match role == ROOT_ROLE {
                _ if !self.roles_of(self.user(&user)?).contains(&role) => {
                    return Err(Error::ROLE_NOT_GRANTED);
                }
                true if user == SUPERUSER_NAME => return Err(Error::INVALID_AUTH_MANAGEMENT),
                true => self.revoke_root(self.user(&user)?),
                false => format!("REVOKE {} FROM {}", role_name(&role)?, user_name(&user)?),
            },
            AuthCall::RoleAdd(role) if role.is_empty() => return Err(Error::ROLE_EMPTY),
            AuthCall::RoleAdd(role) if self.role(&role).is_ok() => return Err(Error::ROLE_EXISTS),
            AuthCall::RoleAdd(role) if role != ROOT_ROLE => {
                format!("CREATE ROLE {}", new_name(&format!("{ROLE_PREFIX}{role}"))?)
            }
            AuthCall::RoleDelete(role) if role == ROOT_ROLE => return Err(Error::INVALID_AUTH_MANAGEMENT),
            AuthCall::RoleDelete(role) => format!("DROP ROLE {}", role_name(&role)?),
            AuthCall::RoleGrantPermission(role, granted) if role != ROOT_ROLE => {
                let is_valid =
                    !granted.key.is_empty() && !key_range(&granted.key, &granted.range_end).is_empty();
                let access = KEY_ACCESS.get(granted.perm_type as usize).filter(|_| is_valid);
                let option = keys_option(access.ok_or(Error::INVALID_AUTH_MANAGEMENT)?, &granted);
                format!("ALTER ROLE {} {option}", role_name(&role)?)
            }
            AuthCall::RoleRevokePermission(role, revoked) => {
                if !self.role(&role)?.keys.contains_key(&(revoked.key.to_vec(), revoked.range_end.to_vec())) {
                    return Err(Error::PERMISSION_NOT_GRANTED);
                }
                format!("ALTER ROLE {} {}", role_name(&role)?, keys_option("NONE", &revoked))
            }
            _ => String::new(),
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
        own_sql::run(session, &statements).await
    };
    match run.await {
        Ok(_) => Ok(AuthAnswer::default()),
        Err(error) if matches!(&error.sqlstate.code()[..2], "40" | "53" | "57") => Err(unavailable(error)),
        Err(error) => Err(Error::new(Code::FAILED_PRECONDITION, &error.message)),
    }
}
