//! Who a session is. `session_authorization` and `role` are names, and follow transactions as all settings do.
//!
//! A name counts only once the session has admitted it, and stands for that role even after a rename or a drop. So a way to
//! set them that skips the check gives nobody's privileges.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Settings;
use crate::catalog::roles::NOBODY;

/// Oid and name of the owner whose code runs, in place of the current role.
pub(crate) type Definer = Option<(u32, String)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Users {
    admitted: Arc<BTreeMap<String, u32>>,
    pub definer: Definer,
    session: u32,
    current: u32,
}

impl Users {
    pub fn resolve(&mut self, session: &str, current: &str) {
        let oid = |name| self.admitted.get(name).copied().unwrap_or(NOBODY);
        (self.session, self.current) = (oid(session), self.definer.as_ref().map_or(oid(current), |d| d.0));
    }
}

impl Settings {
    /// The names of the session's user and of the current one.
    pub fn users(&self) -> [String; 2] {
        let user = self.get_opt("session_authorization").unwrap_or_default();
        let current = self.users.definer.as_ref().map(|d| &d.1).or(self.current.get("role"));
        [user.clone(), current.cloned().unwrap_or(user)]
    }

    /// The oid of `current_user`.
    pub fn role(&self) -> u32 {
        self.users.current
    }

    /// The oid of `session_user`.
    pub fn session_role(&self) -> u32 {
        self.users.session
    }

    /// From the next change on, the name stands for this role.
    pub(crate) fn admit(&mut self, name: &str, role: u32) {
        Arc::make_mut(&mut self.users.admitted).insert(name.to_owned(), role);
    }

    pub(crate) fn definer(&self) -> &Definer {
        &self.users.definer
    }

    pub(crate) fn set_definer(&mut self, definer: Definer) {
        self.users.definer = definer;
        self.derive();
    }
}
