//! What names mean at a gateway: the system's objects, and the catalog as it is, was and is about to be.

use isochrone_base::Event;
use isochrone_catalog::call::Interpreter;
use isochrone_catalog::registry::Registry;

use crate::catalog_cache::CatalogCache;
use crate::cut_off::Notes;
use crate::ids::Blocks;
use crate::new_labels::{NewLabels, Place};
use crate::past;
use crate::residency::Places;
use crate::zones::Policies;

pub(crate) struct Schema {
    /// The name of the first database.
    pub name: String,
    /// It is built at its first use.
    pub registry: fn(isochrone_catalog::dialect::Dialect) -> &'static Registry,
    pub interpreter: &'static dyn Interpreter,
    pub catalog: CatalogCache,
    pub lease_changed: Event,
    pub past: past::Cache,
    pub new_labels: NewLabels,
    pub ids: Blocks,
    pub notes: Notes,
    pub policies: Policies,
    pub places: Places,
}

impl Schema {
    pub fn new(
        name: &str,
        registry: fn(isochrone_catalog::dialect::Dialect) -> &'static Registry,
        interpreter: &'static dyn Interpreter,
    ) -> Schema {
        let (catalog, lease_changed, past, new_labels, ids, policies) = Default::default();
        Schema {
            name: name.to_string(),
            registry,
            interpreter,
            catalog,
            lease_changed,
            past,
            new_labels,
            ids,
            notes: Notes::default(),
            policies,
            places: Places::default(),
        }
    }

    /// The name of any enum label that a committed row can hold (NL1).
    pub fn newest_label(&self, place: Place) -> Option<String> {
        let root = self.catalog.current();
        let catalog = root.of(place.database);
        let labels = &catalog.enums.get(&place.ty)?.labels;
        let label = labels.iter().find(|label| label.order.to_bits() == place.order);
        label.map(|label| label.name.clone()).or_else(|| self.new_labels.find(place, root.version))
    }
}
