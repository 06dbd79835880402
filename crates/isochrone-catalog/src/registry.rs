//! The system tables and functions that names can stand for. Higher crates supply their rows and their code.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_kv::BoxFuture;
use isochrone_types::{Datum, Error, Type};

use crate::Names;
use crate::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::dialect::Dialect;
use crate::relation::{SessionFunction, VirtualContext, VirtualTable};
use crate::session_state::SessionShared;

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
pub fn columns(text: &str) -> Vec<ColumnDescriptor> {
    let column = |(text, id): (&str, u32)| {
        let (name, t) = text.split_once(' ').expect("each column has a name and a type");
        ColumnDescriptor {
            not_null: t.ends_with('!'),
            ..ColumnDescriptor::new(id, name.to_string(), ty(t.trim_end_matches('!')))
        }
    };
    text.split(", ").zip(1..).map(column).collect()
}

/// PostgreSQL's catalog tables have oids below this.
pub const FIRST_VIEW_OID: u32 = 10_000;

/// Computes the rows of a system table.
pub type ReadRows =
    for<'a> fn(&'a SystemTable, VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>>;

/// A table or view of `pg_catalog`, `information_schema` or `isochrone`.
pub struct SystemTable {
    /// Its schema.
    pub schema: &'static str,
    /// Its name.
    pub name: &'static str,
    /// Its oid.
    pub oid: u32,
    /// Its columns, system columns included.
    pub columns: Vec<ColumnDescriptor>,
    /// The version of PostgreSQL whose columns and rows it has.
    pub dialect: Dialect,
    /// The names of the columns by which rows are found quickly.
    pub keys: &'static [&'static str],
    /// The query, if it is a view.
    pub query: Option<&'static str>,
    /// The source of its rows, if it is not a view.
    pub read: ReadRows,
}

impl SystemTable {
    /// Is it a table in PostgreSQL, and not a view? Those have oids that never change.
    pub fn is_catalog(&self) -> bool {
        self.oid < FIRST_VIEW_OID
    }

    /// Our own tables have none, since their oids may change.
    pub fn has_row_type(&self) -> bool {
        self.schema != "isochrone"
    }

    /// Its columns but the system columns.
    pub fn visible(&self) -> impl Iterator<Item = &ColumnDescriptor> {
        self.columns.iter().filter(|c| !c.hidden)
    }
}

impl VirtualTable for SystemTable {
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
        self.keys.contains(&&*self.columns[column].name)
    }

    fn rows<'a>(&'a self, context: VirtualContext<'a>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>, Error>> {
        (self.read)(self, context)
    }
}

/// Finds a function by its name and argument types.
pub type FindFunction = fn(&str, &[Type], &Names, &Arc<SessionShared>) -> Option<Found>;

/// All system tables and functions.
pub struct Registry {
    schemas: BTreeMap<&'static str, BTreeMap<&'static str, Arc<SystemTable>>>,
    /// The row types of PostgreSQL's relations, by the relation's oid.
    rows: BTreeMap<u32, Arc<TableDescriptor>>,
    /// Finds a function that reads the catalog or the session.
    pub function: FindFunction,
    /// Finds, by name, a subquery that system views share.
    pub query: fn(&str) -> Option<&'static str>,
}

impl Registry {
    /// A registry of these tables, functions and subqueries.
    pub fn new(
        tables: Vec<SystemTable>,
        function: FindFunction,
        query: fn(&str) -> Option<&'static str>,
    ) -> Registry {
        let mut schemas = BTreeMap::<_, BTreeMap<_, _>>::new();
        let mut rows = BTreeMap::new();
        for table in tables {
            if table.has_row_type() {
                let (schema, name, columns) = (table.schema.into(), table.name.into(), table.columns.clone());
                let parts =
                    TableDescriptor { oid: table.oid, schema, name, columns, ..TableDescriptor::default() };
                rows.insert(table.oid, Arc::new(parts));
            }
            schemas.entry(table.schema).or_default().insert(table.name, Arc::new(table));
        }
        Registry { schemas, rows, function, query }
    }

    /// The name and the fields of a type, if it is that of a system table's rows.
    pub fn row_parts(&self, ty: Type) -> Option<&Arc<TableDescriptor>> {
        self.rows.get(&ty.relation()?)
    }

    /// A table by schema and name.
    pub fn table(&self, schema: &str, name: &str) -> Option<Arc<SystemTable>> {
        self.schemas.get(schema)?.get(name).cloned()
    }

    /// All tables, ordered by schema and name.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<SystemTable>> {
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
