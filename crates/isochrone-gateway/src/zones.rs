//! The zones as a gateway knows them: the [`Policy`] of the current settings under a catalog.
//!
//! Invariant ZN1: once a statement that configures a zone has returned, every gateway that serves has its
//! settings. The statement tells all gateways that hold a schema lease, and each reads the settings before it
//! answers. A gateway with a new lease reads them before it serves.
//!
//! Failure: the statement fails if a gateway can neither be told nor waited out, although its settings are
//! stored. Every node also reads them every few seconds, which is all that happens before cluster version 4,
//! and for settings of the whole cluster that cannot change where pinned rows may be.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::{bank, version};
use isochrone_catalog::CatalogSnapshot;
use isochrone_placement::{Policy, Settings, Target, ZONE_SETTINGS};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::database::Database;
use crate::gateways::announce_zones;
use crate::placement::spans;

/// Policies that a gateway keeps. Beyond that, the one that was made first is dropped.
const POLICIES_MAX: usize = 16;

/// What a policy was made of.
struct Source {
    settings: Arc<Settings>,
    /// Of the committed root catalog, and of the catalog that stood in for its part of that.
    stamps: [u64; 2],
}

/// The policies that were made last, newest first.
#[derive(Default)]
pub(crate) struct Policies(Mutex<VecDeque<(Source, Arc<Policy>)>>);

impl Database {
    /// The policy of the current settings under the committed catalog (ZN1). It knows no dropped tables.
    pub fn policy(&self) -> Arc<Policy> {
        self.policy_under(&self.catalog().current())
    }

    /// The same under a transaction's own catalog, which is that of one database or a root.
    pub fn policy_under(&self, catalog: &CatalogSnapshot) -> Arc<Policy> {
        static NO_SETTINGS: LazyLock<Arc<Settings>> = LazyLock::new(Arc::default);
        let settings = self.store().placement().and_then(|placement| placement.known_settings());
        let (settings, root) = (settings.unwrap_or_else(|| NO_SETTINGS.clone()), self.catalog().current());
        let is_committed = root.of(catalog.database).stamp == catalog.stamp;
        let stamps = [root.stamp, if is_committed { root.stamp } else { catalog.stamp }];
        let is_wanted = |source: &Source| source.stamps == stamps && Arc::ptr_eq(&source.settings, &settings);
        if let Some((_, policy)) = lock(&self.schema.policies.0).iter().find(|(source, _)| is_wanted(source))
        {
            return policy.clone();
        }
        let zones = settings.zones();
        let spans = match is_committed || zones.is_empty() {
            true => spans(&root, &[], zones),
            false => spans(&root.with(catalog.clone()), &[], zones),
        };
        let policy = Arc::new(Policy::new(Settings::clone(&settings), &spans));
        let mut policies = lock(&self.schema.policies.0);
        policies.truncate(POLICIES_MAX - 1);
        policies.push_front((Source { settings, stamps }, policy.clone()));
        policy
    }

    /// Sets all of these values or none, and returns when every gateway has them (ZN1).
    pub async fn configure_zone(
        self: &Arc<Database>,
        target: Target,
        values: &[(String, Option<String>)],
    ) -> Result<(), Error> {
        let placement = self.store().placement();
        let placement = placement.ok_or_else(|| Error::unsupported("placement in a store without nodes"))?;
        let had_pinned = self.policy().has_pinned();
        placement.configure(target, values).await.map_err(kv_error)?;
        // Operators change the cluster's settings while nodes are down, and should not wait for their leases.
        let is_zone = |(name, _): &(String, _)| ZONE_SETTINGS.iter().any(|(known, _)| known == name);
        let matters = target != Target::Cluster
            || (values.iter().any(is_zone) && (had_pinned || self.policy().has_pinned()));
        let is_told = matters && self.store().has_version(version::REGIONS) && !bank::has("zones-not-told");
        if !is_told || announce_zones(self).await {
            return Ok(());
        }
        let message = "the settings are stored, but not every node has read them yet";
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("Run the statement again."))
    }

    /// Brings [`Database::policy`] up to date.
    pub(crate) async fn read_zones(&self) -> Result<(), Error> {
        let Some(placement) = self.store().placement() else { return Ok(()) };
        placement.settings().await.map(drop).map_err(kv_error)
    }
}
