//! The system tables and functions that names can stand for. Higher crates supply their rows and their code.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_kv::BoxFuture;
use isochrone_types::{Error, Type};

use crate::descriptor::ColumnDescriptor;
use crate::pg_catalog::source::{self, Rows, Source};
use crate::pg_catalog::{MakeRows, keys, session, tables};
use crate::relation::{SessionFunction, VirtualContext, VirtualTable};

/// The type of that name in `pg_type`, or what stands for it here.
fn ty(name: &str) -> Type {
    match name {
        "char" => Type::InternalChar,
        "xid" => Type::Int8,
        "_aclitem" => Type::Array(&Type::Text),
        _ => Type::from_sql_name(name).unwrap_or(match name {
            _ if name.starts_with('_') => Type::Array(&Type::Text),
            _ => Type::Text,
        }),
    }
}

/// The columns of a line of the list.
pub(crate) fn columns(text: &str) -> Vec<ColumnDescriptor> {
    let column = |(text, id): (&str, u32)| {
        let (name, t) = text.split_once(' ').expect("each column has a name and a type");
        ColumnDescriptor {
            not_null: t.ends_with('!'),
            ..ColumnDescriptor::new(id, name.to_string(), ty(t.trim_end_matches('!')))
        }
    };
    text.split(", ").zip(1..).map(column).collect()
}

pub(crate) const FIRST_VIEW_OID: u32 = 10_000;

/// A table of this module.
pub struct Computed {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    pub(crate) oid: u32,
    pub(crate) columns: Vec<ColumnDescriptor>,
    /// Of a view.
    pub(crate) query: Option<&'static str>,
    pub(crate) parts: Vec<MakeRows>,
}

impl Computed {
    /// Is it a table in PostgreSQL, and not a view? Those have oids that never change.
    pub(crate) fn is_catalog(&self) -> bool {
        self.oid < FIRST_VIEW_OID
    }

    /// Its columns but the system columns.
    pub(crate) fn visible(&self) -> impl Iterator<Item = &ColumnDescriptor> {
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
            let mut rows = crate::pg_catalog::builtin_rows::rows(&source);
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
    pub(crate) schemas: BTreeMap<&'static str, BTreeMap<&'static str, Arc<Computed>>>,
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

/// A function, and whether a plan with it is for one session only.
pub struct Found {
    /// The function.
    pub function: SessionFunction,
    /// See above.
    pub session_bound: bool,
}
