//! `allow_historical_reads`: whether a session may read rows as they were in the past.
//!
//! Only a superuser can change the setting. A role's default is also looked up in the catalog at each read,
//! so switching it off holds for open sessions and after SET ROLE.

use isochrone_types::Error;

use super::{HISTORICAL_READS, Settings};
use crate::CatalogSnapshot;
use crate::permissions::denied;
use crate::roles::PUBLIC;

/// Whether the most specific default for this role says `off`.
fn is_off_for(catalog: &CatalogSnapshot, role: u32) -> bool {
    let default =
        |(role, database)| catalog.roles.0.get(&role)?.settings.get(&(database, HISTORICAL_READS.to_owned()));
    let scopes = [(role, catalog.database), (role, 0), (PUBLIC, catalog.database), (PUBLIC, 0)];
    // A dropped role has lost its defaults.
    !catalog.roles.0.contains_key(&role)
        || scopes.into_iter().find_map(default).is_some_and(|value| value == "off")
}

impl Settings {
    /// 42501 unless both the session's user and the role that it has set may read the past.
    pub fn require_historical_reads(&self, catalog: &CatalogSnapshot) -> Result<(), Error> {
        let is_off = self.current.get(HISTORICAL_READS).is_some_and(|value| value == "off");
        let may = |role| catalog.roles.is_superuser(role) || !is_off && !is_off_for(catalog, role);
        if may(self.session_role()) && may(self.users.outer) {
            return Ok(());
        }
        Err(denied("permission denied to read the past")
            .with_detail(format!("{HISTORICAL_READS} is off for this role.")))
    }
}
