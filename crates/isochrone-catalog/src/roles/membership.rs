//! One role's membership in another: a grant for each grantor, with its options.
//!
//! The first superuser may always grant. Every other grantor needs the ADMIN OPTION, from a chain of grants that
//! begins with that superuser.

use std::collections::{BTreeMap, BTreeSet};

use super::{Roles, SUPERUSER};

/// What a grant of a role allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoleGrant {
    /// To grant the role to others.
    pub admin: bool,
    /// To use its privileges. `None` follows the member's attribute INHERIT, as in PostgreSQL 15.
    pub inherit: Option<bool>,
    /// To take it on with SET ROLE, and to give it objects.
    pub set: bool,
}

impl RoleGrant {
    /// A grant without options.
    pub const PLAIN: RoleGrant = RoleGrant { admin: false, inherit: None, set: true };
}

/// The grants by their grantors. It is never empty.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership(pub BTreeMap<u32, RoleGrant>);

impl Membership {
    /// One grant without options, by the first superuser.
    pub fn plain() -> Membership {
        Membership([(SUPERUSER, RoleGrant::PLAIN)].into())
    }

    /// Has one of the grants the ADMIN OPTION?
    pub fn is_admin(&self) -> bool {
        self.0.values().any(|grant| grant.admin)
    }

    /// Is it more than cluster version 3 can store?
    pub fn is_recent(&self) -> bool {
        self.0.iter().any(|(grantor, grant)| *grantor != SUPERUSER || grant.inherit.is_some() || !grant.set)
    }
}

impl Roles {
    /// The members and grantors of the grants of `group` that no chain leads to, or that only a chain through the
    /// member `without` leads to.
    pub fn abandoned_grants(&self, group: u32, without: Option<u32>) -> BTreeSet<(u32, u32)> {
        let mut by_grantor: BTreeMap<u32, Vec<(u32, bool)>> = BTreeMap::new();
        for member in self.iter() {
            for (grantor, grant) in member.member_of.get(&group).into_iter().flat_map(|all| &all.0) {
                by_grantor.entry(*grantor).or_default().push((member.oid, grant.admin));
            }
        }
        let mut todo = vec![SUPERUSER];
        while let Some(grantor) = todo.pop() {
            let granted = by_grantor.remove(&grantor).unwrap_or_default().into_iter();
            todo.extend(granted.filter(|&(member, admin)| admin && Some(member) != without).map(|to| to.0));
        }
        let left = by_grantor.into_iter();
        left.flat_map(|(grantor, all)| all.into_iter().map(move |(member, _)| (member, grantor))).collect()
    }

    /// The groups and members of the grants that a role has made.
    pub fn granted_by(&self, grantor: u32) -> impl Iterator<Item = (u32, u32)> {
        self.iter().flat_map(move |member| {
            let granted = member.member_of.iter().filter(move |(_, all)| all.0.contains_key(&grantor));
            granted.map(move |(group, _)| (*group, member.oid))
        })
    }
}
