//! Tables that are computed when they are read: `pg_catalog` and `information_schema` as psql and drivers look at
//! them, `isochrone` for what is our own; and the functions that know the catalog or the session.
//!
//! A table is a line of text that names its columns ([`tables`]) and a function that makes its rows from the
//! transaction's catalog. Tables for things we do not have are there, with PostgreSQL's columns, and empty: clients
//! ask for them and take "none" for an answer.
//!
//! Not here: the counters of statistics views, access rights (everybody may do everything).

mod constraints;
mod damage;
mod definitions;
pub mod deparse;
pub mod functions;
pub mod keys;
pub mod opclass;
mod privileges;
mod rows;
pub mod sequence;
mod tables;
pub(crate) mod types;
mod views;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use isochrone_base::Timestamp;
use isochrone_txn::kv::{BoxFuture, Isolation};
use isochrone_types::{Datum, Error, Type};

use crate::catalog::Names;
use crate::descriptor::ColumnDescriptor;
use crate::relation::{VirtualContext, VirtualTable};
use crate::settings::{Settings, isolation_name};

/// What a transaction is like: the settings `transaction_isolation`, `transaction_read_only`, `transaction_deferrable`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Characteristics {
    /// The level.
    pub isolation: Isolation,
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
    settings: Mutex<Settings>,
    /// Generation of `settings`.
    generation: AtomicU64,
    /// What set_config set: name, value, local.
    changes: Mutex<Vec<(String, String, bool)>>,
    transaction: Mutex<Characteristics>,
    /// The timestamp at which the running statement reads.
    snapshot: AtomicU64,
}

impl SessionShared {
    /// For a new session.
    pub fn new(pid: i32, settings: &Settings) -> SessionShared {
        SessionShared {
            pid,
            settings: Mutex::new(settings.clone()),
            generation: AtomicU64::new(settings.generation()),
            changes: Mutex::default(),
            transaction: Mutex::default(),
            snapshot: AtomicU64::new(0),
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

    /// A statement reads at this timestamp.
    pub fn set_snapshot(&self, ts: Timestamp) {
        self.snapshot.store(ts.0, Ordering::Relaxed);
    }

    /// The timestamp at which the running statement reads.
    pub fn snapshot(&self) -> Timestamp {
        Timestamp(self.snapshot.load(Ordering::Relaxed))
    }

    fn get(&self, name: &str) -> Result<Option<String>, Error> {
        let transaction = *self.transaction.lock().expect("no panic while the lock is held");
        if let Some(value) = transaction.get(name) {
            return Ok(Some(value.to_string()));
        }
        Ok(self.settings.lock().expect("no panic while the lock is held").get_opt(name))
    }

    fn set(&self, name: &str, value: &str, local: bool) -> Result<String, Error> {
        let mut settings = self.settings.lock().expect("no panic while the lock is held");
        settings.set(name, Some(value), local)?;
        let shown = settings.get(name)?;
        self.changes.lock().expect("no panic while the lock is held").push((
            name.to_string(),
            value.to_string(),
            local,
        ));
        Ok(shown)
    }

    /// What set_config did since the last call.
    pub fn take_changes(&self) -> Vec<(String, String, bool)> {
        let mut changes = self.changes.lock().expect("no panic while the lock is held");
        if changes.is_empty() { Vec::new() } else { std::mem::take(&mut *changes) }
    }
}

/// What the rows of a table are made from.
pub(crate) struct Source<'a> {
    pub context: VirtualContext<'a>,
    pub names: &'a Names,
}

pub(crate) type Rows = Result<Vec<Vec<Datum>>, Error>;
pub(crate) type MakeRows = for<'a> fn(&'a Source<'a>) -> BoxFuture<'a, Rows>;

/// A table of this module.
pub struct Computed {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    pub(crate) oid: u32,
    columns: Vec<ColumnDescriptor>,
    /// Which column each value of a row of `make` belongs to.
    places: Vec<usize>,
    make: MakeRows,
}

impl Computed {
    /// Is it a table in PostgreSQL, and not a view? Those have oids that never change.
    fn is_catalog(&self) -> bool {
        self.oid < 10_000
    }

    /// Its columns but `tableoid`, which is the last.
    fn visible(&self) -> impl Iterator<Item = &ColumnDescriptor> {
        self.columns.iter().filter(|c| !c.hidden)
    }

    fn complete(&self, given: Vec<Datum>) -> Vec<Datum> {
        let mut row = vec![Datum::Null; self.columns.len()];
        row[self.columns.len() - 1] = Datum::Oid(self.oid);
        self.places.iter().zip(given).for_each(|(at, value)| row[*at] = value);
        row
    }
}

impl VirtualTable for Computed {
    fn schema(&self) -> &str {
        self.schema
    }

    fn name(&self) -> &str {
        self.name
    }

    fn columns(&self) -> &[ColumnDescriptor] {
        &self.columns
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Rows> {
        Box::pin(async move {
            let names = context.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
            let source = Source { context, names };
            let rows = (self.make)(&source).await?;
            debug_assert!(rows.iter().all(|r| r.len() == self.places.len()), "{}.{}", self.schema, self.name);
            types::with_vectors(rows.into_iter().map(|row| self.complete(row)).collect(), &self.columns)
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

/// Oid of the one role.
pub(crate) const ROLE_OID: u32 = 10;
/// Oids of system catalogs.
pub(crate) const PG_CLASS: u32 = 1259;
pub(crate) const PG_NAMESPACE: u32 = 2615;
pub(crate) const PG_EXTENSION: u32 = 3079;

/// A name, quoted where SQL needs it.
pub(crate) fn quote_ident(name: &str) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if plain && isochrone_types::function::RESERVED.binary_search(&name).is_err() {
        name.to_string()
    } else {
        crate::descriptor::quoted(name)
    }
}

/// `format_type`.
pub(crate) fn format_type(oid: u32, typmod: Option<i32>) -> String {
    match Type::from_oid_typmod(oid, typmod.unwrap_or(-1)) {
        Some(Type::Char(None)) => "bpchar".to_string(),
        Some(ty) => ty.sql_name().to_string(),
        None if oid == 0 => "-".to_string(),
        None => "???".to_string(),
    }
}
