//! Tables that are computed when they are read: `pg_catalog` and `information_schema` as psql and drivers look at
//! them, `isochrone` for what is our own; and the functions that know the catalog or the session.
//!
//! The catalogs proper are made from the transaction's descriptors ([`tables`] lists them, [`source`] says how rows are
//! written). `information_schema` and most views of `pg_catalog` are queries over those, so they cannot disagree. Tables
//! for things we do not have are there, with PostgreSQL's columns, and empty.

#[macro_use]
mod source;

mod access_methods;
mod activity;
mod builtin_parameters;
mod builtin_rows;
mod cluster;
mod collations;
mod conformance;
mod constraints;
mod damage;
mod databases;
mod defined_objects;
mod defined_types;
mod definitions;
mod depend;
mod etcd;
mod functions;
mod hierarchy;
mod index_faults;
mod initial_privileges;
pub mod keys;
mod locks;
mod narrowing;
mod objects;
mod opclass;
mod partition_constraint;
mod placement;
mod policies;
mod postgres_18;
mod privileges;
mod relations;
mod relpages;
mod replication;
mod roles;
mod routines;
mod rule_tree;
mod sequence;
mod session;
mod shared_depend;
mod standard;
mod statistics;
mod tables;
mod text_search;
mod topics;
mod type_functions;
mod types;
mod usage;
mod views;

use std::sync::{Arc, OnceLock};

use isochrone_catalog::Names;
use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::registry::{Found, Registry};
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::session_state::SessionShared;
use isochrone_kv::BoxFuture;
use isochrone_types::Type;

pub use index_faults::has_index_faults;

pub(crate) use self::source::{Row, Rows, Source};

pub(crate) type MakeRows = for<'a> fn(&'a Source<'a>) -> BoxFuture<'a, Rows>;

/// The tables and functions of this crate, for name resolution.
pub fn registry(dialect: Dialect) -> &'static Registry {
    static REGISTRIES: [OnceLock<Registry>; Dialect::ALL.len()] = [const { OnceLock::new() }; _];
    REGISTRIES[dialect as usize].get_or_init(|| Registry::new(tables::all(dialect), function, tables::query))
}

fn function(name: &str, args: &[Type], names: &Names, session: &Arc<SessionShared>) -> Option<Found> {
    routines::find(name, args.len(), names, || functions::find(name, args, names, session))
        .or_else(|| defined_objects::find(name, args.len(), names))
        .or_else(|| type_functions::find(name, args.len(), names))
}

/// The owner of what is built in.
pub(crate) const ROLE_OID: u32 = SUPERUSER;
/// Oid of `pg_catalog`.
pub(crate) const SYSTEM_OID: u32 = 11;
