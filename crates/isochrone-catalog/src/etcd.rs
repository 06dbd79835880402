//! The roles of etcd's API, and their permissions on keys.

use isochrone_base::KeyRange;

use crate::roles::{Keys, RoleDescriptor, Roles};

/// The words for what a role may do with some keys. etcd numbers them in this order.
pub const KEY_ACCESS: [&str; 3] = isochrone_syntax::ast::KEY_ACCESS;

/// The setting of `root` that keeps the port open to trusted clients although it has a password, if it is `off`.
pub const AUTH_SETTING: &str = "etcd.auth";

/// The setting of `root` that says that it is not etcd's user of that name.
pub const ROOT_SETTING: &str = "etcd.root";

/// Its value while that user is the role whose name is [`ROLE_PREFIX`].
pub const SEPARATE: &str = "separate";

/// The setting that marks a user who was added at the port.
pub const USER_SETTING: &str = "etcd.user";

/// What the names of etcd's roles begin with in SQL. etcd keeps them apart from the names of users.
pub const ROLE_PREFIX: &str = "etcd:";

/// etcd's role `root`. It is created when it is first granted.
pub const ROOT_ROLE: &str = "etcd:root";

/// Some keys as a range.
pub fn range_of((key, end): &Keys) -> KeyRange {
    match end[..] {
        [] => KeyRange::point(key),
        [0] => KeyRange::new(&key[..], []),
        _ => KeyRange::new(&key[..], &end[..]),
    }
}

impl RoleDescriptor {
    /// Is it etcd's role `root`? The name is not enough, since earlier releases let CREATEROLE take it. Only
    /// superusers could ever give the permission on all keys.
    pub fn is_etcd_root(&self) -> bool {
        self.name == ROOT_ROLE
            && self
                .keys
                .get(&(vec![0], vec![0]))
                .is_some_and(|at| KEY_ACCESS[usize::from(*at)] == "readwrite")
    }
}

impl Roles {
    /// May the role do everything with keys, and administer etcd's users?
    pub fn has_etcd_root(&self, role: u32) -> bool {
        self.is_superuser(role)
            || self.memberships(role, true).iter().filter_map(|oid| self.0.get(oid)).any(|r| r.is_etcd_root())
    }

    /// Is it a role of etcd, a role with permissions on keys, or a member of either?
    pub fn reaches_keys(&self, role: u32) -> bool {
        let groups = self.memberships(role, false);
        let mut roles = groups.iter().filter_map(|oid| self.0.get(oid));
        roles.any(|role| role.name.starts_with(ROLE_PREFIX) || !role.keys.is_empty())
    }

    /// The permissions on keys that a role has or inherits, each with its place in [`KEY_ACCESS`].
    pub fn key_permissions(&self, role: u32) -> impl Iterator<Item = (&Keys, u8)> {
        let roles = Vec::from_iter(self.memberships(role, true).iter().filter_map(|oid| self.0.get(oid)));
        roles.into_iter().flat_map(|role| role.keys.iter().map(|(keys, access)| (keys, *access)))
    }
}
