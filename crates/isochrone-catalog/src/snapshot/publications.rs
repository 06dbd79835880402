//! Which tables of a catalog a publication has.

use std::sync::Arc;

use isochrone_types::{Error, SqlState};

use crate::CatalogSnapshot;
use crate::descriptor::TableDescriptor;
use crate::publication::{Listing, Publication};

/// All rows and columns.
static WHOLE: Listing = Listing { oid: 0, columns: Vec::new(), filter: None };

impl Publication {
    /// The table under whose name it publishes a table's changes, and what it publishes of them.
    pub fn published_as<'a>(
        &self,
        catalog: &'a CatalogSnapshot,
        table: &'a TableDescriptor,
    ) -> Option<(&'a TableDescriptor, &'a Listing)> {
        let path = std::iter::once(table).chain(catalog.partition_ancestors(table).map(|above| &**above));
        let highest = path.filter_map(|table| Some((table, self.membership(catalog, table)?))).last()?;
        match table {
            _ if !table.is_publishable() => None,
            _ if self.via_root => Some(highest),
            _ if table.is_partitioned() => None,
            _ => Some((table, self.membership(catalog, table).unwrap_or(&WHOLE))),
        }
    }

    /// What it publishes under a table's own name, if anything.
    pub fn listing<'a>(
        &self,
        catalog: &'a CatalogSnapshot,
        table: &'a TableDescriptor,
    ) -> Option<&'a Listing> {
        self.published_as(catalog, table).filter(|(named, _)| named.oid == table.oid).map(|found| found.1)
    }

    /// How it lists a table, by name or with its schema.
    fn membership<'a>(&self, catalog: &CatalogSnapshot, table: &'a TableDescriptor) -> Option<&'a Listing> {
        let whole = self.all_tables
            || catalog.schema_oid(&table.schema).is_some_and(|oid| self.schemas.contains(&oid));
        if whole && table.is_publishable() { Some(&WHOLE) } else { table.replication.listings.get(&self.oid) }
    }
}

impl CatalogSnapshot {
    /// The publication of that name; 42704 if there is none.
    pub fn publication(&self, name: &str) -> Result<&Arc<Publication>, Error> {
        let missing =
            || Error::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"));
        self.publications.values().find(|p| p.name == name).ok_or_else(missing)
    }
}
