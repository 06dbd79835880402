//! Tables that are computed when they are read: `pg_catalog` and `information_schema` as psql and drivers look at
//! them, `isochrone` for what is our own; and the functions that know the catalog or the session.
//!
//! The catalogs proper are made from the transaction's descriptors ([`tables`] lists them, [`source`] says how rows are
//! written). `information_schema` and most views of `pg_catalog` are queries over those, so they cannot disagree. Tables
//! for things we do not have are there, with PostgreSQL's columns, and empty.
//!
//! Not here: the counters of statistics views.

#[macro_use]
pub(crate) mod source;

mod activity;
pub mod builtin_rows;
mod cluster;
mod constraints;
mod damage;
mod databases;
mod defined_types;
mod definitions;
mod depend;
pub mod functions;
mod index_faults;
pub mod keys;
pub(crate) mod objects;
pub mod opclass;
mod placement;
mod policies;
mod privileges;
mod relations;
pub(crate) mod replication;
mod roles;
pub(crate) mod routines;
pub mod sequence;
pub(crate) mod session;
mod standard;
mod statistics;
pub(crate) mod tables;
pub(crate) mod types;
mod views;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use isochrone_base::Timestamp;
use isochrone_kv::{BoxFuture, Isolation};
use isochrone_types::{Error, Type};

use crate::catalog::registry::{Computed, VirtualTables};
use crate::catalog::{CatalogSnapshot, Names};
use crate::descriptor::ColumnDescriptor;
use crate::relation::{VirtualContext, VirtualTable};
use crate::settings::{Settings, isolation_name};

pub(crate) use self::source::{Row, Rows, Source};

pub(crate) type MakeRows = for<'a> fn(&'a Source<'a>) -> BoxFuture<'a, Rows>;

impl Default for VirtualTables {
    /// All there are.
    fn default() -> VirtualTables {
        let mut schemas: BTreeMap<&'static str, BTreeMap<&'static str, Arc<Computed>>> = BTreeMap::new();
        for table in tables::all() {
            schemas.entry(table.schema).or_default().insert(table.name, Arc::new(table));
        }
        VirtualTables { schemas }
    }
}

/// The owner of what is built in.
pub(crate) const ROLE_OID: u32 = crate::catalog::roles::SUPERUSER;
/// Oid of `pg_catalog`.
pub(crate) const SYSTEM_OID: u32 = 11;
