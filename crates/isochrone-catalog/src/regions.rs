//! The regions of a database. They are one [`SchemaObject`](crate::objects::SchemaObject) of its catalog, so
//! they change in transactions, and go with it into copies and backups.

use std::sync::Arc;

use isochrone_kv::KvStore;
use isochrone_types::{Error, SqlState};

use crate::CatalogSnapshot;
use crate::descriptor::{TableDescriptor, TableLocality};
use crate::objects::Definition;

/// The oid of that object.
pub const REGIONS_OID: u32 = 13_600;
/// Regions of one database; more are 54000.
pub const REGIONS_MAX: usize = 12;

/// One region of a database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Region {
    /// That of its partition, in each table that is regional by row.
    pub oid: u32,
    /// The value of `region` in the localities of its nodes.
    pub name: String,
}

/// Where regional rows have their replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replicas {
    /// All are in their region.
    Pinned,
    /// PLACEMENT DEFAULT: the voters are, and each other region has a replica without a vote.
    ReadEverywhere,
    /// SURVIVE REGION FAILURE: no region has the majority of these voters.
    Spread(u8),
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Regions {
    /// The primary one is first. It is never empty.
    pub list: Vec<Region>,
    /// The user has said PLACEMENT DEFAULT.
    pub has_default_placement: bool,
    /// Under SURVIVE REGION FAILURE: the voters of each shard.
    pub surviving_voters: Option<u8>,
}

impl Regions {
    /// The name of the primary one.
    pub fn primary(&self) -> &str {
        &self.list[0].name
    }

    /// All names.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.list.iter().map(|region| region.name.as_str())
    }

    /// Is this one of them?
    pub fn has(&self, name: &str) -> bool {
        self.names().any(|own| own == name)
    }

    /// Do both place rows alike?
    pub fn is_like(&self, other: &Regions) -> bool {
        (self.primary(), self.replicas(), self.list.len())
            == (other.primary(), other.replicas(), other.list.len())
            && self.names().all(|name| other.has(name))
    }

    /// 42704 unless this is one of them.
    pub fn require(&self, name: &str) -> Result<(), Error> {
        if self.has(name) {
            return Ok(());
        }
        let hint = format!(
            "Its regions are {}. ALTER DATABASE .. ADD REGION adds one.",
            Vec::from_iter(self.names()).join(", ")
        );
        Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("the database has no region \"{name}\""))
            .with_hint(hint))
    }

    /// What its survival goal and its placement mean together.
    pub fn replicas(&self) -> Replicas {
        match self.surviving_voters {
            Some(voters) => Replicas::Spread(voters),
            None if self.has_default_placement => Replicas::ReadEverywhere,
            None => Replicas::Pinned,
        }
    }
}

impl CatalogSnapshot {
    /// That of a table, or else of the nearest that it is a partition of.
    pub fn locality_of(&self, table: &Arc<TableDescriptor>) -> TableLocality {
        let mut lineage = std::iter::once(table).chain(self.partition_ancestors(table));
        let deciding = lineage.find(|table| table.locality != TableLocality::Inherited);
        deciding.unwrap_or(table).locality.clone()
    }

    /// Those of its database, if it has any.
    pub fn regions(&self) -> Option<&Regions> {
        match &self.objects.get(REGIONS_OID)?.definition {
            Definition::Regions(regions) => Some(regions),
            _ => None,
        }
    }
}

/// The region of this node, if it has one.
pub fn gateway_region(store: &dyn KvStore) -> Option<String> {
    store.placement()?.region_of(store.node())
}
