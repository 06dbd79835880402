//! What the catalog knows of publications and replica identities: plain data.
//!
//! A table's descriptor names the publications that list it, so that its filters follow its columns and go with it.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_types::containers::array::Array;
use isochrone_types::{Datum, Error, Type};

use crate::descriptor::{IndexDescriptor, TableDescriptor};
use crate::schemas::is_temporary;
use crate::setting_text::parse_bool;
use crate::stored::node;

/// The words of [`Publication::operations`].
pub const OPERATIONS: [&str; 4] = ["insert", "update", "delete", "truncate"];

/// A publication.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Publication {
    /// Its oid.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The role that is shown as its owner.
    pub owner: u32,
    /// FOR ALL TABLES.
    pub all_tables: bool,
    /// Which of [`OPERATIONS`] it publishes.
    pub operations: [bool; 4],
    /// `publish_via_partition_root`: a partition's changes go out as those of its highest published ancestor.
    pub via_root: bool,
    /// `publish_generated_columns = stored`: a table without a column list sends those columns too.
    pub sends_generated: bool,
    /// Oids of TABLES IN SCHEMA.
    pub schemas: BTreeSet<u32>,
}

/// How a publication lists a table.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Listing {
    /// Of its row in `pg_publication_rel`.
    pub oid: u32,
    /// Column ids; empty: all.
    pub columns: Vec<u32>,
    /// WHERE, as SQL text.
    pub filter: Option<String>,
}

/// REPLICA IDENTITY.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum Identity {
    /// The primary key.
    #[default]
    Default,
    /// No column.
    Nothing,
    /// All columns.
    Full,
    /// Those of the index with this id.
    Index(u32),
}

impl Identity {
    /// `relreplident`.
    pub fn letter(self) -> &'static str {
        match self {
            Identity::Default => "d",
            Identity::Nothing => "n",
            Identity::Full => "f",
            Identity::Index(_) => "i",
        }
    }
}

/// A table's part in logical replication.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Replication {
    /// What names a row that was updated or deleted.
    pub identity: Identity,
    /// UNLOGGED. Such a table is as durable as any other, but no slot sends its rows.
    pub is_unlogged: bool,
    /// By the oid of the publication.
    pub listings: BTreeMap<u32, Listing>,
}

impl Listing {
    /// Positions of the columns that are sent. A subscriber computes generated ones itself, unless stored
    /// ones are asked for.
    pub fn positions(&self, table: &TableDescriptor, publication: &Publication) -> Vec<usize> {
        let sends_generated = publication.sends_generated || !self.columns.is_empty();
        let listed = |at: &usize| self.columns.is_empty() || self.columns.contains(&table.columns[*at].id);
        let is_sent = |at: &usize| match &table.columns[*at] {
            column if column.is_generated() => sends_generated && !column.is_virtual(),
            _ => true,
        };
        table.visible_positions().filter(listed).filter(is_sent).collect()
    }
}

impl TableDescriptor {
    /// Are its changes in the log?
    pub fn is_logged(&self) -> bool {
        self.view.is_none() && self.topic.is_none() && !is_temporary(&self.schema)
    }

    /// Do slots send its changes?
    pub fn is_publishable(&self) -> bool {
        self.is_logged() && !self.replication.is_unlogged
    }

    /// Positions of the columns of `*`.
    pub fn visible_positions(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|at| !self.columns[*at].hidden)
    }

    /// Those of them that rows hold, which leaves out virtual ones.
    pub fn stored_positions(&self) -> impl Iterator<Item = usize> {
        self.visible_positions().filter(|at| !self.columns[*at].is_virtual())
    }

    /// Positions of the key columns of one of its indexes.
    pub fn key_positions(&self, index: &IndexDescriptor) -> Vec<usize> {
        index.columns.iter().filter_map(|(id, _)| self.position(*id)).collect()
    }

    /// The index that is its replica identity.
    pub fn identity_index(&self) -> Option<&IndexDescriptor> {
        match self.replication.identity {
            Identity::Default if !self.has_row_id() => Some(&self.primary),
            Identity::Default => self.indexes.iter().find(|index| index.primary && !index.deferrable),
            Identity::Index(id) => self.named_indexes().find(|index| index.id == id),
            Identity::Nothing | Identity::Full => None,
        }
    }
}

/// `prattrs` and `prqual`.
pub fn listed(table: &TableDescriptor, publication: u32, listing: &Listing) -> Result<[Datum; 2], Error> {
    let ids = Vec::from_iter(listing.columns.iter().map(|id| Datum::Int2(*id as i16)));
    let columns = if ids.is_empty() { Datum::Null } else { Array::new(Type::Int2, ids).to_vector()? };
    Ok([columns, listing.filter.as_ref().map_or(Datum::Null, |_| node("FILTER", table.oid, publication))])
}

/// The value of an option that is on or off.
pub fn flag(name: &str, value: &str) -> Result<bool, Error> {
    parse_bool(value).ok_or_else(|| {
        Error::invalid_parameter(format!("could not parse value \"{value}\" for parameter \"{name}\""))
    })
}
