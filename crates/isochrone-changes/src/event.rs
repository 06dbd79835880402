//! What the readers of the log hand out, and the tables by which they decode it.

use std::sync::{Arc, OnceLock};

use isochrone_base::{ShardId, Timestamp, changes as raw};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::publication::Identity;
use isochrone_catalog::rows::{RowCodec, key_loses};
use isochrone_catalog::{CatalogSnapshot, Names, SessionView, store};
use isochrone_jobs::state;
use isochrone_log::retention;
use isochrone_plan::bind::session_names::SessionNames;
use isochrone_types::{Datum, Error, Settings};

use crate::Consumer;

/// The most that a window holds.
pub const WINDOW_BYTES_MAX: usize = 32 << 20;

/// Is a table followed?
pub(crate) type Wanted = Arc<dyn Fn(&CatalogSnapshot, &TableDescriptor) -> bool + Send + Sync>;

/// A table as it was at some time.
pub struct Table {
    /// Its definition.
    pub descriptor: Arc<TableDescriptor>,
    /// For the text forms of its values.
    pub settings: Settings,
    pub(crate) catalog: Arc<SessionView>,
    pub(crate) codec: RowCodec,
    /// The positions of the columns that are shown of an old row; `None`: it is not shown.
    pub(crate) identity: Option<Vec<usize>>,
    /// Made when a change is first wanted as JSON.
    pub(crate) json: OnceLock<Result<crate::json::Forms, Error>>,
    /// Its name, and each column's name and type, as `test_decoding` writes them.
    pub(crate) labels: OnceLock<(String, Vec<String>)>,
    /// When it got its id, if the reader saw that.
    pub(crate) since: Timestamp,
}

/// What a [`Change`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Op {
    /// It has a new row.
    Insert,
    /// It has an old and a new row. In a net effect they have the same primary key.
    Update,
    /// It has an old row.
    Delete,
    /// All rows go.
    Truncate,
    /// The table's changes are gone, from here to where it is dropped, truncated or rewritten.
    Lost,
}

impl Op {
    /// In lower case.
    pub fn name(self) -> &'static str {
        ["insert", "update", "delete", "truncate", "lost"][self as usize]
    }
}

/// What a transaction did to a row.
pub struct Change {
    /// The commit timestamp.
    pub ts: Timestamp,
    /// The first half of the transaction's id; 0 in a snapshot.
    pub txn: u64,
    /// Counts within the transaction, from 1.
    pub seq: u64,
    /// The shard that holds the row now, if it is known.
    pub shard: Option<ShardId>,
    /// The table.
    pub table: Arc<Table>,
    /// What was done.
    pub op: Op,
    /// The whole row before, hidden columns included. Consumers are shown [`Change::old_identity`].
    pub old: Option<Vec<Datum>>,
    /// The row after.
    pub new: Option<Vec<Datum>>,
}

/// What the log is made of (GL4).
pub enum Event {
    /// A change.
    Change(Change),
    /// Everything at or below was handed out. A reader that begins above it misses and repeats nothing.
    Resolved(Timestamp),
}

pub(crate) fn gone(e: Error) -> Error {
    if e.sqlstate == retention::TOO_OLD {
        Error::new(e.sqlstate, format!("changes are gone: {}", e.message))
    } else {
        e
    }
}

/// The catalog after one transaction's changes of descriptors. What rows do not depend on is not removed.
pub(crate) fn changed_catalog(
    before: &CatalogSnapshot,
    changes: &[(ShardId, raw::Change)],
) -> Result<CatalogSnapshot, Error> {
    let mut catalog = before.edit();
    for old in changes.iter().filter_map(|(_, change)| change.old.clone()) {
        match codec::decode(old)? {
            Descriptor::Table(table) => catalog.remove_table(table.oid),
            Descriptor::Sequence(sequence) => catalog.remove_sequence(sequence.oid),
            Descriptor::Publication(publication) => _ = catalog.publications.remove(&publication.oid),
            _ => {}
        }
    }
    for new in changes.iter().filter_map(|(_, change)| change.new.clone()) {
        store::add(&mut catalog, codec::decode(new)?);
    }
    Ok(catalog)
}

impl Change {
    /// The old row as REPLICA IDENTITY asks for it: the other columns are NULL, and with NOTHING there is no row.
    pub fn old_identity(&self) -> Option<Vec<Datum>> {
        let (old, shown) = (self.old.as_ref()?, self.table.identity.as_ref()?);
        let mut row = vec![Datum::Null; old.len()];
        shown.iter().for_each(|at| row[*at] = old[*at].clone());
        Some(row)
    }
}

/// Whether two values differ at all. Equal ones, such as 1.0 and 1.00, may be different keys to a consumer.
pub(crate) fn differ(old: &Datum, new: &Datum) -> bool {
    let stored = |value| {
        let mut bytes = Vec::new();
        isochrone_types::row::encode_value(value, &mut bytes);
        bytes
    };
    isochrone_types::is_distinct(old, new) || key_loses(old.natural_type()) && stored(old) != stored(new)
}

/// See [`Table::identity`]. A table without such an index is named by all its columns.
fn identity_of(table: &TableDescriptor) -> Option<Vec<usize>> {
    match table.identity_index() {
        Some(index) => Some(table.key_positions(index)),
        None if table.replication.identity == Identity::Nothing => None,
        None => Some(table.stored_positions().collect()),
    }
}

/// A catalog of the past, as a consumer sees it.
pub(crate) struct Scope {
    view: Arc<SessionView>,
    settings: Settings,
}

impl Scope {
    pub fn new(consumer: &Consumer, catalog: &Arc<CatalogSnapshot>) -> Scope {
        let names = Names { snapshot: catalog.clone(), alias: None, ..consumer.names.clone() };
        let settings = Settings { catalog: Default::default(), ..consumer.settings.clone() };
        settings.catalog.set((catalog.stamp, 0), || SessionNames(names.clone()));
        Scope { view: Arc::new(SessionView::new(names, consumer.shared.clone())), settings }
    }

    pub fn table(&self, descriptor: &Arc<TableDescriptor>, since: Timestamp) -> Result<Arc<Table>, Error> {
        Ok(Arc::new(Table {
            descriptor: descriptor.clone(),
            settings: self.settings.clone(),
            catalog: self.view.clone(),
            codec: RowCodec::new(descriptor)?,
            identity: identity_of(descriptor),
            json: OnceLock::new(),
            labels: OnceLock::new(),
            since,
        }))
    }
}

impl Table {
    /// Another table of the same catalog.
    pub(crate) fn relative(&self, descriptor: &Arc<TableDescriptor>) -> Result<Arc<Table>, Error> {
        Scope { view: self.catalog.clone(), settings: self.settings.clone() }.table(descriptor, self.since)
    }
}

impl Consumer {
    /// The catalog that its database had.
    pub(crate) async fn catalog_at(&self, ts: Timestamp) -> Result<Arc<CatalogSnapshot>, Error> {
        let root = store::load(&mut *state::at(&**self.db.store(), ts)).await.map_err(gone)?;
        Ok(Arc::new(root).of(self.names.snapshot.database))
    }

    /// The most that it may read ahead.
    pub(crate) fn window_bytes(&self) -> usize {
        WINDOW_BYTES_MAX.min(self.db.env().memory.share() / 4)
    }
}
