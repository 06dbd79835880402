//! The output plugin `pgoutput`: PostgreSQL's logical replication messages, for the publications as of each transaction.
//!
//! The log has committed transactions only, so protocol versions 1 to 4 send the same. PostgreSQL refuses to update or delete
//! published rows that have no replica identity. Here, those are sent as with REPLICA IDENTITY FULL.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BufMut;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::publication::{Identity, flag};
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::settings::split_path;
use isochrone_log::lsn::Lsn;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_types::{Datum, Error, SqlState, binary, text};

use crate::event::{Wanted, differ};
use crate::journals::{Action, Transaction};
use crate::plugin::{Options, Plugin};
use crate::{Change, Op, Table};

#[derive(Default)]
pub(crate) struct Pgoutput {
    publications: Vec<String>,
    binary: bool,
    messages: bool,
    only_local: bool,
    /// By oid.
    relations: BTreeMap<u32, Relation>,
}

/// What is published of a table.
struct Relation {
    table: Arc<Table>,
    /// Positions of the columns that are sent, and of the identity; `None`: all are.
    columns: Vec<usize>,
    key: Option<Vec<usize>>,
    /// The operations and the row filter of each publication.
    filters: Vec<([bool; 4], Option<Formula>)>,
    /// Whether it was last described with the whole row as its identity.
    described: Option<bool>,
}

impl Pgoutput {
    pub fn new(options: &Options, catalog: &CatalogSnapshot) -> Result<Pgoutput, Error> {
        let (mut plugin, mut version) = (Pgoutput::default(), "0");
        for (name, value) in options {
            match name.as_str() {
                "proto_version" => version = value,
                "publication_names" => plugin.publications = split_path(value),
                "binary" => plugin.binary = flag(name, value)?,
                "messages" => plugin.messages = flag(name, value)?,
                "origin" => plugin.only_local = crate::plugin::is_only_local(value)?,
                // They allow messages that never occur.
                "streaming" if value == "parallel" => {}
                "streaming" | "two_phase" => _ = flag(name, value)?,
                _ => return Err(Error::invalid_parameter(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        if !matches!(version, "1" | "2" | "3" | "4") {
            return Err(Error::unsupported(format!("proto_version {version}")));
        }
        if plugin.publications.is_empty() {
            return Err(Error::invalid_parameter("publication_names parameter missing"));
        }
        plugin.publications.iter().try_for_each(|name| catalog.publication(name).map(drop))?;
        Ok(plugin)
    }

    pub fn wanted(&self) -> Wanted {
        let names = self.publications.clone();
        Arc::new(move |catalog, table| {
            catalog
                .publications
                .values()
                .any(|p| names.contains(&p.name) && p.published_as(catalog, table).is_some())
        })
    }
}

impl Relation {
    fn new(table: &Arc<Table>, publications: &[String]) -> Result<Relation, Error> {
        let (catalog, descriptor) = (table.catalog.snapshot(), &table.descriptor);
        let (mut columns, mut filters) = (None, Vec::new());
        for publication in catalog.publications.values().filter(|p| publications.contains(&p.name)) {
            let Some(listing) = publication.listing(catalog, descriptor) else { continue };
            let sent = listing.positions(descriptor, publication);
            if *columns.get_or_insert_with(|| sent.clone()) != sent {
                let message = format!(
                    "cannot use different column lists for table \"{}\" in different publications",
                    table.name()
                );
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            let filter = listing
                .filter
                .as_ref()
                .map(|text| Formula::fixed(&*table.catalog, descriptor, text, Yields::Condition));
            filters.push((publication.operations, filter.transpose()?));
        }
        let key = descriptor.identity_index().map(|index| descriptor.key_positions(index));
        Ok(Relation {
            table: table.clone(),
            columns: columns.unwrap_or_default(),
            key,
            filters,
            described: None,
        })
    }

    fn is_key(&self, at: usize) -> bool {
        self.key.as_ref().is_none_or(|key| key.contains(&at))
    }

    /// The row, if some publication of this operation lets it through.
    fn filter<'a>(&self, op: Op, row: &'a Option<Vec<Datum>>) -> Result<Option<&'a [Datum]>, Error> {
        let Some(row) = row else { return Ok(None) };
        for (_, filter) in self.filters.iter().filter(|(operations, _)| operations[op as usize]) {
            if filter
                .as_ref()
                .map_or(Ok(true), |f| f.compute(row, &self.table.settings).map(|v| v.is_true()))?
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Appends the messages Type and Relation, unless the consumer has them. `has_old`: an old row is to be named.
    fn describe(&mut self, has_old: bool, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        let identity = self.table.descriptor.replication.identity;
        let is_full =
            identity == Identity::Full || self.key.is_none() && has_old || self.described == Some(true);
        if self.described.replace(is_full) == Some(is_full) {
            return Ok(());
        }
        let table = &self.table.descriptor;
        let put_name = |out: &mut Vec<u8>, name: &str| {
            let from = out.len();
            out.extend(name.bytes().chain([0]));
            self.table.settings.client_encoding.encode_tail(out, from)
        };
        let head = |tag: u8, oid: u32, schema: &str, name: &str| {
            let mut out = vec![tag];
            out.put_u32(oid);
            put_name(&mut out, schema).and(put_name(&mut out, name)).map(|()| out)
        };
        let mut message = head(b'R', table.oid, &table.schema, &table.name)?;
        message.extend(if is_full { Identity::Full } else { identity }.letter().bytes());
        message.put_u16(self.columns.len() as u16);
        for &at in &self.columns {
            let column = &table.columns[at];
            if let Some(names) = self.table.catalog.names().filter(|_| column.ty.oid() >= 10_000) {
                let (schema, name) = names.type_name(column.ty);
                out.push(head(b'Y', column.ty.oid(), schema, &name)?);
            }
            message.put_u8((is_full || self.key.is_some() && self.is_key(at)).into());
            put_name(&mut message, &column.name)?;
            message.put_u32(column.ty.oid());
            message.put_i32(column.ty.typmod());
        }
        out.push(message);
        Ok(())
    }

    /// Appends a row. Behind the tag `K`, what is not of the identity is NULL.
    fn tuple(&self, out: &mut Vec<u8>, tag: u8, row: &[Datum], binary: bool) -> Result<(), Error> {
        out.put_u8(tag);
        out.put_u16(self.columns.len() as u16);
        for &at in &self.columns {
            if row[at].is_null() || tag == b'K' && !self.is_key(at) {
                out.put_u8(b'n');
                continue;
            }
            out.extend([if binary { b'b' } else { b't' }, 0, 0, 0, 0]);
            let (from, ty, settings) =
                (out.len(), &self.table.descriptor.columns[at].ty, &self.table.settings);
            if binary {
                binary::write_binary(&row[at], ty, settings, out)?;
            } else {
                text::write_text(&row[at], ty, settings, out)?;
                settings.client_encoding.encode_tail(out, from)?;
            }
            let length = (out.len() - from) as u32;
            out[from - 4..from].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }
}

impl Pgoutput {
    fn relation(&mut self, table: &Arc<Table>) -> Result<&mut Relation, Error> {
        let oid = table.descriptor.oid;
        if !self.relations.get(&oid).is_some_and(|known| Arc::ptr_eq(&known.table, table)) {
            self.relations.retain(|_, known| Arc::ptr_eq(&known.table.catalog, &table.catalog));
            self.relations.insert(oid, Relation::new(table, &self.publications)?);
        }
        Ok(self.relations.get_mut(&oid).expect("it was just made"))
    }

    /// The highest ancestor under whose name one of the publications sends a partition's changes.
    fn published_ancestor(&self, table: &Table) -> Result<Option<Arc<Table>>, Error> {
        let catalog = table.catalog.snapshot();
        let named = catalog.partition_ancestors(&table.descriptor).filter(|ancestor| {
            let mut all = catalog.publications.values();
            all.any(|p| self.publications.contains(&p.name) && p.listing(catalog, ancestor).is_some())
        });
        let Some(ancestor) = named.last() else { return Ok(None) };
        match self.relations.get(&ancestor.oid).map(|known| &known.table) {
            Some(known) if Arc::ptr_eq(&known.catalog, &table.catalog) => Ok(Some(known.clone())),
            _ => table.relative(ancestor).map(Some),
        }
    }

    fn change(&mut self, change: &Change, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        let Some(table) = self.published_ancestor(&change.table)? else { return self.send(change, out) };
        let [old, new] = [&change.old, &change.new].map(|row| {
            let places =
                table.descriptor.columns.iter().map(|c| change.table.descriptor.position_of(&c.name));
            row.as_ref().map(|row| places.map(|at| at.map_or(Datum::Null, |at| row[at].clone())).collect())
        });
        self.send(&Change { table, old, new, ..*change }, out)
    }

    fn send(&mut self, change: &Change, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        let (oid, binary, relation) =
            (change.table.descriptor.oid, self.binary, self.relation(&change.table)?);
        // An update that crosses a filter is an insertion or a deletion.
        let (old, new) = (relation.filter(change.op, &change.old)?, relation.filter(change.op, &change.new)?);
        let (tag, old) = match (old, new) {
            (None, None) => return Ok(()),
            (None, Some(_)) => (b'I', None),
            (Some(_), None) => (b'D', old),
            (Some(a), Some(b)) => (
                b'U',
                old.filter(|_| {
                    relation.key.as_ref().is_none_or(|key| key.iter().any(|at| differ(&a[*at], &b[*at])))
                }),
            ),
        };
        relation.describe(old.is_some(), out)?;
        let mut message = vec![tag];
        message.put_u32(oid);
        if let Some(old) = old {
            relation.tuple(&mut message, if relation.key.is_some() { b'K' } else { b'O' }, old, binary)?;
        }
        if let Some(new) = new {
            relation.tuple(&mut message, b'N', new, binary)?;
        }
        out.push(message);
        Ok(())
    }

    fn truncate(&mut self, tables: &[Arc<Table>], options: u8, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        let mut oids = Vec::new();
        for table in tables {
            // The subscriber may have no such partition.
            if self.published_ancestor(table)?.is_some() {
                continue;
            }
            let relation = self.relation(table)?;
            if relation.filters.iter().any(|(operations, _)| operations[Op::Truncate as usize]) {
                relation.describe(false, out)?;
                oids.push(table.descriptor.oid.to_be_bytes());
            }
        }
        if !oids.is_empty() {
            out.push(
                [&b"T"[..], &(oids.len() as u32).to_be_bytes(), &[options], oids.as_flattened()].concat(),
            );
        }
        Ok(())
    }
}

impl Plugin for Pgoutput {
    fn is_only_local(&self) -> bool {
        self.only_local
    }

    fn begin(&self, t: &Transaction) -> Vec<Vec<u8>> {
        let begin =
            [&b"B"[..], &t.commit.0.to_be_bytes(), &t.time().to_be_bytes(), &t.xid().to_be_bytes()].concat();
        let origin =
            t.origin.iter().map(|o| [&b"O"[..], &o.remote.0.to_be_bytes(), o.name.as_bytes(), &[0]].concat());
        [begin].into_iter().chain(origin).collect()
    }

    fn action(&mut self, lsn: Lsn, action: &Action, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        match action {
            Action::Change(change) => self.change(change, out)?,
            Action::Truncate(tables, options) => self.truncate(tables, *options, out)?,
            Action::Message(is_transactional, [prefix, content]) if self.messages => {
                let (head, length) =
                    ([b'M', (*is_transactional).into()], (content.len() as u32).to_be_bytes());
                out.push([&head[..], &lsn.0.to_be_bytes(), prefix, &[0], &length, content].concat());
            }
            Action::Message(..) => {}
        }
        Ok(())
    }

    fn commit(&self, t: &Transaction) -> Vec<u8> {
        [&b"C\0"[..], &t.commit.0.to_be_bytes(), &t.commit.next().0.to_be_bytes(), &t.time().to_be_bytes()]
            .concat()
    }
}
