//! The output plugin `pgoutput`: PostgreSQL's logical replication messages, for the publications as of each transaction.
//!
//! The log has committed transactions only, so protocol versions 1 to 3 send the same. A table without an identity index is sent
//! as with REPLICA IDENTITY FULL.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BufMut;
use isochrone_base::Timestamp;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::publication::flag;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::settings::split_path;
use isochrone_log::lsn::time_of;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_types::{Datum, Error, SqlState, binary, text};

use crate::plugin::{Options, Plugin};
use crate::reader::Wanted;
use crate::{Change, Op, Table};

pub(crate) struct Pgoutput {
    publications: Vec<String>,
    binary: bool,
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
    described: bool,
}

impl Pgoutput {
    pub fn new(options: &Options, catalog: &CatalogSnapshot) -> Result<Pgoutput, Error> {
        let (mut plugin, mut version) =
            (Pgoutput { publications: Vec::new(), binary: false, relations: BTreeMap::new() }, "0");
        for (name, value) in options {
            match name.as_str() {
                "proto_version" => version = value,
                "publication_names" => plugin.publications = split_path(value),
                "binary" => plugin.binary = flag(name, value)?,
                // They allow messages that never occur.
                "messages" | "streaming" | "two_phase" => _ = flag(name, value)?,
                _ => return Err(Error::invalid_parameter(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        if !matches!(version, "1" | "2" | "3") {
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
        Box::new(move |catalog, table| {
            catalog
                .publications
                .values()
                .any(|p| names.contains(&p.name) && p.listing(catalog, table).is_some())
        })
    }
}

impl Relation {
    fn new(table: &Arc<Table>, publications: &[String]) -> Result<Relation, Error> {
        let (catalog, descriptor) = (table.catalog.snapshot(), &table.descriptor);
        let (mut columns, mut filters) = (None, Vec::new());
        for publication in catalog.publications.values().filter(|p| publications.contains(&p.name)) {
            let Some(listing) = publication.listing(catalog, descriptor) else { continue };
            if *columns.get_or_insert_with(|| listing.positions(descriptor)) != listing.positions(descriptor)
            {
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
            described: false,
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

    /// Appends the messages Type and Relation.
    fn describe(&self, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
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
        message.extend(if self.key.is_some() { table.replication.identity.letter() } else { "f" }.bytes());
        message.put_u16(self.columns.len() as u16);
        for &at in &self.columns {
            let column = &table.columns[at];
            if let Some(names) = self.table.catalog.names().filter(|_| column.ty.oid() >= 10_000) {
                let (schema, name) = names.type_name(column.ty);
                out.push(head(b'Y', column.ty.oid(), schema, &name)?);
            }
            message.put_u8(self.is_key(at).into());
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

impl Plugin for Pgoutput {
    fn begin(&self, ts: Timestamp, xid: u32) -> Vec<u8> {
        [&b"B"[..], &ts.0.to_be_bytes(), &time_of(ts).to_be_bytes(), &xid.to_be_bytes()].concat()
    }

    fn change(&mut self, change: &Change, out: &mut Vec<Vec<u8>>) -> Result<bool, Error> {
        let oid = change.table.descriptor.oid;
        if !self.relations.get(&oid).is_some_and(|known| Arc::ptr_eq(&known.table, &change.table)) {
            self.relations.retain(|_, known| Arc::ptr_eq(&known.table.catalog, &change.table.catalog));
            self.relations.insert(oid, Relation::new(&change.table, &self.publications)?);
        }
        let relation = self.relations.get_mut(&oid).expect("it was just made");
        // An update that crosses a filter is an insertion or a deletion.
        let (old, new) = (relation.filter(change.op, &change.old)?, relation.filter(change.op, &change.new)?);
        let truncates = change.op == Op::Truncate
            && relation.filters.iter().any(|(operations, _)| operations[Op::Truncate as usize]);
        if (truncates || old.or(new).is_some()) && !std::mem::replace(&mut relation.described, true) {
            relation.describe(out)?;
        }
        let (tag, old) = match (old, new) {
            (None, None) => return Ok(truncates),
            (None, Some(_)) => (b'I', None),
            (Some(_), None) => (b'D', old),
            (Some(a), Some(b)) => (
                b'U',
                old.filter(|_| relation.key.as_ref().is_none_or(|key| key.iter().any(|at| a[*at] != b[*at]))),
            ),
        };
        let mut message = vec![tag];
        message.put_u32(oid);
        if let Some(old) = old {
            relation.tuple(
                &mut message,
                if relation.key.is_some() { b'K' } else { b'O' },
                old,
                self.binary,
            )?;
        }
        if let Some(new) = new {
            relation.tuple(&mut message, b'N', new, self.binary)?;
        }
        out.push(message);
        Ok(true)
    }

    fn truncate(&self, tables: &[Arc<Table>]) -> Vec<u8> {
        let mut message = vec![b'T'];
        message.put_u32(tables.len() as u32);
        message.put_u8(0);
        tables.iter().for_each(|table| message.put_u32(table.descriptor.oid));
        message
    }

    fn commit(&self, ts: Timestamp, _: u32) -> Vec<u8> {
        [&b"C\0"[..], &ts.0.to_be_bytes(), &ts.next().0.to_be_bytes(), &time_of(ts).to_be_bytes()].concat()
    }
}
