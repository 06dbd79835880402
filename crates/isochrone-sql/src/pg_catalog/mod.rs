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
pub(crate) mod builtin;
pub(crate) mod calls;
mod cluster;
mod constraints;
mod damage;
mod databases;
mod defined_types;
mod definitions;
pub mod deparse;
mod depend;
pub mod functions;
mod index_faults;
pub mod keys;
mod objects;
pub mod opclass;
mod placement;
mod policies;
mod privileges;
mod relations;
pub(crate) mod replication;
mod roles;
pub(crate) mod routines;
pub mod sequence;
mod session;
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

pub(crate) use self::source::{Row, Rows, Source};
use crate::catalog::{CatalogSnapshot, Names};
use crate::descriptor::ColumnDescriptor;
use crate::relation::{VirtualContext, VirtualTable};
use crate::settings::{Settings, isolation_name};

/// What a transaction is like: the settings `transaction_isolation`, `transaction_read_only`, `transaction_deferrable`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Characteristics {
    /// The level.
    pub isolation: Isolation,
    /// It was named READ UNCOMMITTED.
    pub uncommitted: bool,
    /// READ ONLY.
    pub read_only: bool,
    /// DEFERRABLE.
    pub deferrable: bool,
}

impl Characteristics {
    /// The setting of that name, if it is one of these.
    pub fn get(&self, name: &str) -> Option<&'static str> {
        let word = |on: bool| if on { "on" } else { "off" };
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" if self.uncommitted => Some(crate::settings::UNCOMMITTED),
            "transaction_isolation" => Some(isolation_name(self.isolation)),
            "transaction_read_only" => Some(word(self.read_only)),
            "transaction_deferrable" => Some(word(self.deferrable)),
            _ => None,
        }
    }
}

/// What functions may know of their session.
pub struct SessionShared {
    /// `pg_backend_pid()`.
    pub pid: i32,
    pub(crate) objects: crate::session::Objects,
    pub(crate) log: crate::log::SessionLog,
    settings: Mutex<Settings>,
    /// Generation of `settings`.
    generation: AtomicU64,
    /// What set_config set: name, value, local.
    changes: Mutex<Vec<(String, Option<String>, bool)>>,
    transaction: Mutex<Characteristics>,
    /// The timestamp at which the running statement reads.
    snapshot: AtomicU64,
    /// The last one that a function has told.
    told: AtomicU64,
}

impl SessionShared {
    /// For a new session.
    pub fn new(pid: i32, settings: &Settings) -> SessionShared {
        SessionShared {
            pid,
            objects: Default::default(),
            log: Default::default(),
            settings: Mutex::new(settings.clone()),
            generation: AtomicU64::new(settings.generation()),
            changes: Mutex::default(),
            transaction: Mutex::default(),
            snapshot: AtomicU64::new(0),
            told: AtomicU64::new(0),
        }
    }

    /// The settings have changed.
    pub fn set_settings(&self, settings: &Settings) {
        *self.settings.lock().expect("no panic while the lock is held") = settings.clone();
        self.generation.store(settings.generation(), Ordering::Relaxed);
    }

    /// Are these other settings than the ones known here?
    pub fn is_stale(&self, settings: &Settings) -> bool {
        self.generation.load(Ordering::Relaxed) != settings.generation()
    }

    /// What the running transaction is like.
    pub fn set_transaction(&self, transaction: Characteristics) {
        *self.transaction.lock().expect("no panic while the lock is held") = transaction;
    }

    /// All settings of the session: name, value.
    pub fn settings(&self) -> Vec<(String, String)> {
        let transaction = *self.transaction.lock().expect("no panic while the lock is held");
        let mut all = self.settings.lock().expect("no panic while the lock is held").all();
        for (name, value) in &mut all {
            if let Some(now) = transaction.get(name) {
                *value = now.to_string();
            }
        }
        all
    }

    /// `max_slot_retention`, and `max_slot_retention_size` in bytes unless it is -1.
    pub(crate) fn slot_retention(&self) -> (std::time::Duration, Option<u64>) {
        let settings = crate::log::lock(&self.settings);
        let kib = settings.get_opt("max_slot_retention_size").and_then(|kib| kib.parse::<u64>().ok());
        (settings.duration_or_default("max_slot_retention").unwrap_or_default(), kib.map(|kib| kib << 10))
    }

    /// A statement reads at this timestamp.
    pub fn set_snapshot(&self, ts: Timestamp) {
        self.snapshot.store(ts.0, Ordering::Relaxed);
    }

    /// The timestamp at which the running statement reads.
    pub fn snapshot(&self) -> Timestamp {
        let snapshot = self.snapshot.load(Ordering::Relaxed);
        self.told.store(snapshot, Ordering::Relaxed);
        Timestamp(snapshot)
    }

    /// Was this the last answer of [`SessionShared::snapshot`]? Then the client may count on it.
    pub(crate) fn has_told(&self, snapshot: Timestamp) -> bool {
        self.told.load(Ordering::Relaxed) == snapshot.0
    }

    fn get(&self, name: &str) -> Result<Option<String>, Error> {
        let transaction = *self.transaction.lock().expect("no panic while the lock is held");
        if let Some(value) = transaction.get(name) {
            return Ok(Some(value.to_string()));
        }
        Ok(self.settings.lock().expect("no panic while the lock is held").get_opt(name))
    }

    /// See [`Settings::require_historical_reads`].
    pub(crate) fn require_historical_reads(&self, catalog: &CatalogSnapshot) -> Result<(), Error> {
        crate::log::lock(&self.settings).require_historical_reads(catalog)
    }

    /// The current role, after the statement's calls of `set_config` so far.
    pub(crate) fn role(&self) -> u32 {
        crate::log::lock(&self.settings).role()
    }

    /// See [`Settings::user_name`].
    pub(crate) fn user_name(&self, of_session: bool) -> Result<String, Error> {
        crate::log::lock(&self.settings).user_name(of_session)
    }

    /// `set_config`. It is checked at once, because the rest of the statement can read the value.
    fn set(&self, names: &Names, name: &str, value: Option<&str>, local: bool) -> Result<String, Error> {
        let mut settings = self.settings.lock().expect("no panic while the lock is held");
        settings.follow_roles(&names.snapshot.roles);
        settings.set_checked(&names.snapshot.roles, name, value, local)?;
        // If the statement fails, the session must overwrite this copy.
        self.generation.store(u64::MAX, Ordering::Relaxed);
        let shown = settings.get(name)?;
        self.changes.lock().expect("no panic while the lock is held").push((
            name.to_string(),
            value.map(str::to_owned),
            local,
        ));
        Ok(shown)
    }

    /// What set_config did since the last call.
    pub fn take_changes(&self) -> Vec<(String, Option<String>, bool)> {
        let mut changes = self.changes.lock().expect("no panic while the lock is held");
        if changes.is_empty() { Vec::new() } else { std::mem::take(&mut *changes) }
    }
}

pub(crate) type MakeRows = for<'a> fn(&'a Source<'a>) -> BoxFuture<'a, Rows>;

/// A table of this module.
pub struct Computed {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    pub(crate) oid: u32,
    columns: Vec<ColumnDescriptor>,
    /// Of a view.
    query: Option<&'static str>,
    parts: Vec<MakeRows>,
}

impl Computed {
    /// Is it a table in PostgreSQL, and not a view? Those have oids that never change.
    fn is_catalog(&self) -> bool {
        self.oid < FIRST_VIEW_OID
    }

    /// Its columns but the system columns.
    fn visible(&self) -> impl Iterator<Item = &ColumnDescriptor> {
        self.columns.iter().filter(|c| !c.hidden)
    }
}

impl VirtualTable for Computed {
    fn oid(&self) -> Option<u32> {
        Some(self.oid)
    }

    fn schema(&self) -> &str {
        self.schema
    }

    fn name(&self) -> &str {
        self.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.columns
    }

    fn query(&self) -> Option<&'static str> {
        self.query
    }

    fn is_key(&self, column: usize) -> bool {
        source::RELATION_KEYS
            .iter()
            .any(|(table, keys)| *table == self.name && keys.contains(&&*self.columns[column].name))
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Rows> {
        Box::pin(async move {
            let names = context.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
            if (self.schema, self.name) == (tables::OWN, "wal") {
                let session =
                    context.catalog.session().ok_or_else(|| Error::internal("there is no session"))?;
                session.require_historical_reads(&names.snapshot)?;
            }
            let source = Source::new(self, context, names);
            let mut rows = builtin::rows(&source);
            for part in &self.parts {
                rows.append(&mut part(&source).await?);
            }
            if self.schema == tables::OWN {
                rows = rows.into_iter().map(|row| source.whole(row)).collect();
            }
            // An interrupt cuts the rows short.
            context.eval.settings.interrupt.check()?;
            source.finish(rows)
        })
    }
}

/// All computed tables of a node.
pub struct VirtualTables {
    schemas: BTreeMap<&'static str, BTreeMap<&'static str, Arc<Computed>>>,
}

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

impl VirtualTables {
    /// A table by schema and name.
    pub fn get(&self, schema: &str, name: &str) -> Option<Arc<Computed>> {
        self.schemas.get(schema)?.get(name).cloned()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Computed>> {
        self.schemas.values().flat_map(BTreeMap::values)
    }
}

const FIRST_VIEW_OID: u32 = 10_000;
/// The owner of what is built in.
pub(crate) const ROLE_OID: u32 = crate::catalog::roles::SUPERUSER;
/// Oid of `pg_catalog`.
pub(crate) const SYSTEM_OID: u32 = 11;
/// Oids of system catalogs.
pub(crate) const PG_TYPE: u32 = 1247;
pub(crate) const PG_ATTRDEF: u32 = 2604;
pub(crate) const PG_CONSTRAINT: u32 = 2606;
pub(crate) const PG_LANGUAGE: u32 = 2612;
pub(crate) const PG_REWRITE: u32 = 2618;
pub(crate) const PG_CLASS: u32 = 1259;
pub(crate) const PG_NAMESPACE: u32 = 2615;
pub(crate) const PG_EXTENSION: u32 = 3079;
pub(crate) const PG_DATABASE: u32 = 1262;

/// `format_type`.
pub(crate) fn format_type(oid: u32, typmod: Option<i32>) -> String {
    match Type::from_oid_typmod(oid, typmod.unwrap_or(-1)) {
        // Without quotes it would mean bit(1).
        Some(ty @ (Type::Bit(None) | Type::Array(Type::Bit(None)))) if typmod.is_some() => {
            ty.sql_name().replace("bit", "\"bit\"")
        }
        Some(Type::Char(None)) if typmod.is_none() => "character".to_string(),
        Some(Type::Array(Type::Char(None))) if typmod.is_some() => "bpchar[]".to_string(),
        Some(ty) => ty.sql_name().to_string(),
        None if oid == 0 => "-".to_string(),
        None => "???".to_string(),
    }
}
