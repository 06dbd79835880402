//! Keeps etcd's calls for users and roles from raising a privilege in SQL (ADR 83).
//!
//! Nobody can grant a role here that has privileges in SQL. A caller who is no superuser can delete, or
//! change the password of, only a user who was added here and has been given nothing in SQL since.

use isochrone_base::version::ETCD_ROLES;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::etcd::{ROLE_PREFIX, ROOT_ROLE, USER_SETTING};
use isochrone_catalog::large_objects::LargeObjects;
use isochrone_catalog::roles::{ATTRIBUTES, RoleDescriptor, Roles, SUPERUSER, SUPERUSER_NAME};
use isochrone_etcd::{AuthCall, Code, Error, Result};
use isochrone_gateway::database::Database;
use isochrone_gateway::kafka_resources::Resources;
use isochrone_kv::TxnOptions;

use super::login::unavailable;
use super::root;

/// Who makes a call.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub role: u32,
    /// False for a client that counts as `root` only because authentication is not enabled.
    pub has_logged_in: bool,
    /// Only its token lets it in.
    pub needs_token: bool,
}

impl Caller {
    /// Could it act as a superuser at the SQL port too?
    pub fn is_superuser(self, roles: &Roles) -> bool {
        roles.is_superuser(self.role) && (self.has_logged_in || roles.0[&SUPERUSER].verifier.is_none())
    }
}

/// Whether the role, or one that it can take on, has an attribute or is named in a grant or a policy. A
/// membership in any role other than etcd's counts too, since a policy may ask for it.
pub(crate) fn has_catalog_privileges(root: &CatalogSnapshot, role: u32) -> bool {
    let is_named_in = |catalog: &CatalogSnapshot, oid: u32| {
        let mut policies = catalog.tables().flat_map(|table| &table.row_security.policies);
        catalog.grants.values().any(|grants| grants.mentions(oid)) || policies.any(|p| p.roles.contains(&oid))
    };
    root.roles.memberships(role, false).iter().filter_map(|oid| root.roles.0.get(oid)).any(|each| {
        ATTRIBUTES.iter().any(|attribute| !["login", "inherit"].contains(attribute) && each.has(attribute))
            || each.oid != role && !each.name.starts_with(ROLE_PREFIX)
            || root.everywhere().any(|catalog| is_named_in(catalog, each.oid))
    })
}

async fn has_sql_privileges(db: &Database, role: u32) -> Result<bool> {
    let root = db.catalog().current();
    if has_catalog_privileges(&root, role) {
        return Ok(true);
    }
    let roles = root.roles.memberships(role, false);
    let mut txn = db.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    let databases = Vec::from_iter(root.everywhere().map(|catalog| catalog.database));
    for database in databases {
        let found =
            LargeObjects(database).find(&mut *txn, 1, |grants| roles.iter().any(|r| grants.mentions(*r)));
        if !found.await.map_err(unavailable)?.is_empty()
            || Resources::of(&root.of(database)).has_one_of(&mut *txn, &roles).await.map_err(unavailable)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Has it the mark of the port, and no setting or limit that adding it again would lift?
fn is_as_added(user: &RoleDescriptor) -> bool {
    user.settings.keys().map(|(_, name)| name).eq([USER_SETTING])
        && (user.connections, user.valid_until) == (-1, None)
}

fn denied(why: impl std::fmt::Display) -> Result<()> {
    Err(Error::new(Code::PERMISSION_DENIED, format_args!("permission denied: {why}")))
}

async fn check_user(db: &Database, user: &RoleDescriptor) -> Result<()> {
    if is_as_added(user) && !has_sql_privileges(db, user.oid).await? {
        return Ok(());
    }
    denied(format_args!("user \"{}\" is managed in SQL, so this needs the login of a superuser", user.name))
}

async fn check_role(db: &Database, roles: &Roles, role: &str) -> Result<()> {
    match roles.named(&format!("{ROLE_PREFIX}{role}")) {
        Some(oid) if has_sql_privileges(db, oid).await? => {
            denied(format_args!("role \"{ROLE_PREFIX}{role}\" has privileges in SQL, so do this in SQL"))
        }
        _ => Ok(()),
    }
}

async fn check_grant(db: &Database, roles: &Roles, user: &RoleDescriptor, role: &str) -> Result<()> {
    // CREATEROLE may have joined the user while that had no access to keys.
    let has_members = roles.iter().any(|other| other.member_of.contains_key(&user.oid));
    if has_members && !user.has("superuser") && !roles.reaches_keys(user.oid) {
        return denied(format_args!("user \"{}\" has members in SQL, so do this in SQL", user.name));
    }
    // Nodes of version 3 do not honour the role, and let CREATEROLE grant it.
    if ROOT_ROLE.strip_prefix(ROLE_PREFIX) == Some(role)
        && user.oid != SUPERUSER
        && !db.store().has_version(ETCD_ROLES)
    {
        let why = isochrone_base::version::refusal_with_hint("granting the role root");
        return Err(Error::new(Code::FAILED_PRECONDITION, why));
    }
    check_role(db, roles, role).await
}

/// Checks a call that would change something, of a caller who has etcd's role `root`.
pub(super) async fn check(db: &Database, roles: &Roles, caller: Caller, call: &AuthCall) -> Result<()> {
    let named = |user: &str| root::user(roles, user).ok_or(Error::USER_NOT_FOUND);
    match call {
        AuthCall::UserGrantRole { user, role } => check_grant(db, roles, named(user)?, role).await,
        _ if caller.is_superuser(roles) => Ok(()),
        // Nodes of version 3 make a superuser of every trusted client then.
        AuthCall::Enable(false) if caller.has_logged_in && !db.store().has_version(ETCD_ROLES) => denied(
            "until the upgrade of the cluster is finished, only a superuser can disable authentication",
        ),
        // That would be the first password of SQL's `root`.
        AuthCall::UserAdd { user, password: Some(_) } if user == SUPERUSER_NAME && root::is_shared(roles) => {
            check_user(db, &roles.0[&SUPERUSER]).await
        }
        // SQL's `root` only ceases to be etcd's.
        AuthCall::UserDelete(user) if named(user)?.oid == SUPERUSER => Ok(()),
        AuthCall::UserChangePassword { .. } if !caller.has_logged_in => {
            denied("changing a password needs a login, so enable authentication first")
        }
        AuthCall::UserChangePassword { user, .. } if named(user)?.oid == caller.role => Ok(()),
        AuthCall::UserChangePassword { user, .. } | AuthCall::UserDelete(user) => {
            check_user(db, named(user)?).await
        }
        AuthCall::UserRevokeRole { user, .. } if named(user)?.has("superuser") => {
            check_user(db, named(user)?).await
        }
        // A policy may restrict the members of the role.
        AuthCall::UserRevokeRole { role, .. } | AuthCall::RoleDelete(role) => {
            check_role(db, roles, role).await
        }
        AuthCall::Enable(_)
        | AuthCall::Status
        | AuthCall::UserAdd { .. }
        | AuthCall::UserGet(_)
        | AuthCall::UserList
        | AuthCall::RoleAdd(_)
        | AuthCall::RoleGet(_)
        | AuthCall::RoleList
        | AuthCall::RoleGrantPermission(..)
        | AuthCall::RoleRevokePermission(..) => Ok(()),
    }
}
