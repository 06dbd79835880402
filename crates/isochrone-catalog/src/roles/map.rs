//! The roles by oid, with what is derived from them: an index of names, and the memberships at any distance.
//!
//! Invariant
//!   RM1  No membership is remembered across a change of any role.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock};

use super::{DATABASE_OWNER, RoleDescriptor, RoleGrant};
use crate::links::{Link, Linked, Links};

/// The most oids in all remembered memberships. At this bound they are forgotten.
const REMEMBERED_OIDS_MAX: usize = 1 << 18;

/// Which groups of a role are meant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Reach {
    All,
    /// Those whose privileges it has.
    Inherited,
    /// Those, and `pg_database_owner`.
    AsDatabaseOwner,
    /// Those that it may take on.
    Settable,
}

#[derive(Default, Debug)]
struct Remembered {
    groups: BTreeMap<(u32, Reach), Arc<BTreeSet<u32>>>,
    oids: usize,
}

/// It is read like a `BTreeMap`, and changed only by its own methods (RM1).
#[derive(Clone, Default, Debug)]
pub struct RoleMap {
    by_oid: BTreeMap<u32, Arc<RoleDescriptor>>,
    names: Links,
    remembered: Arc<RwLock<Remembered>>,
}

impl Deref for RoleMap {
    type Target = BTreeMap<u32, Arc<RoleDescriptor>>;

    fn deref(&self) -> &Self::Target {
        &self.by_oid
    }
}

impl PartialEq for RoleMap {
    fn eq(&self, other: &RoleMap) -> bool {
        self.by_oid == other.by_oid
    }
}

impl Linked for RoleDescriptor {
    fn links(&self) -> Vec<Link> {
        vec![Link::name(&self.name)]
    }
}

impl RoleMap {
    /// Adds or replaces a role, and gives the one that had the oid.
    pub fn insert(&mut self, oid: u32, role: Arc<RoleDescriptor>) -> Option<Arc<RoleDescriptor>> {
        let old = self.remove(&oid);
        self.names.replace(oid, None, Some(&*role));
        self.by_oid.insert(oid, role);
        old
    }

    /// Takes out a role.
    pub fn remove(&mut self, oid: &u32) -> Option<Arc<RoleDescriptor>> {
        let old = self.by_oid.remove(oid);
        self.names.replace(*oid, old.as_deref(), None);
        self.remembered = Arc::default();
        old
    }

    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = u32> {
        self.names.get(Link::name(name)).filter(move |oid| self.by_oid[oid].name == name)
    }

    /// The role and its groups, at any distance.
    pub(crate) fn groups(&self, oid: u32, reach: Reach) -> Arc<BTreeSet<u32>> {
        if self.by_oid.get(&oid).is_none_or(|role| role.member_of.is_empty()) {
            return self.walk(oid, reach);
        }
        let known = self.remembered.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(groups) = known.groups.get(&(oid, reach)) {
            return groups.clone();
        }
        drop(known);
        let groups = self.walk(oid, reach);
        let mut known = self.remembered.write().unwrap_or_else(PoisonError::into_inner);
        if known.oids + groups.len() > REMEMBERED_OIDS_MAX {
            *known = Remembered::default();
        }
        known.oids += groups.len();
        known.groups.insert((oid, reach), groups.clone());
        groups
    }

    fn walk(&self, oid: u32, reach: Reach) -> Arc<BTreeSet<u32>> {
        let (mut found, mut todo) = (BTreeSet::from([oid]), vec![oid]);
        while let Some(oid) = todo.pop() {
            let Some(role) = self.by_oid.get(&oid) else { continue };
            let leads_on = |grant: &RoleGrant| match reach {
                Reach::All => true,
                Reach::Inherited | Reach::AsDatabaseOwner => role.inherits(grant),
                Reach::Settable => grant.set,
            };
            let groups = role.member_of.iter().filter(|(_, grants)| grants.0.values().any(leads_on));
            todo.extend(groups.map(|(group, _)| *group).filter(|group| found.insert(*group)));
        }
        found.extend((reach == Reach::AsDatabaseOwner).then_some(DATABASE_OWNER));
        Arc::new(found)
    }
}

impl Extend<(u32, Arc<RoleDescriptor>)> for RoleMap {
    fn extend<I: IntoIterator<Item = (u32, Arc<RoleDescriptor>)>>(&mut self, roles: I) {
        roles.into_iter().for_each(|(oid, role)| _ = self.insert(oid, role));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roles::Membership;

    fn role(oid: u32, name: &str, groups: &[u32]) -> (u32, Arc<RoleDescriptor>) {
        let member_of = groups.iter().map(|group| (*group, Membership::plain())).collect();
        (oid, Arc::new(RoleDescriptor { member_of, ..RoleDescriptor::new(oid, name) }))
    }

    #[test]
    fn memberships_are_computed_once_for_each_version_of_the_roles() {
        let mut roles = RoleMap::default();
        roles.extend([role(1, "a", &[2]), role(2, "b", &[3]), role(3, "c", &[])]);
        let (before, groups) = (roles.clone(), roles.groups(1, Reach::Inherited));
        assert!(Arc::ptr_eq(&groups, &roles.groups(1, Reach::Inherited)));
        roles.extend([role(2, "c", &[]), role(3, "b", &[])]);
        assert_eq!(*roles.groups(1, Reach::Inherited), [1, 2].into());
        assert_eq!(*before.groups(1, Reach::Inherited), [1, 2, 3].into());
        assert!(roles.named("b").eq([3]) && before.named("b").eq([2]));
    }
}
