//! What rows are made from, and how they are written: by the names of their columns, with [`row!`].
//!
//! A row has only the columns that the query reads, and the values of the others are not computed. A column that a row
//! does not name is NULL, or zero, false or empty where it is NOT NULL.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::{ColumnDescriptor, SequenceDescriptor, TableDescriptor};
use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::links::{Indexed, Linked};
use isochrone_catalog::registry::SystemTable;
use isochrone_catalog::relation::VirtualContext;
use isochrone_catalog::roles::{PUBLIC, RoleDescriptor};
use isochrone_catalog::routines::Routine;
use isochrone_catalog::types::{EnumDescriptor, TypeDescriptor};
use isochrone_gateway::database::Database;
use isochrone_types::{Datum, Error, Type};

use crate::postgres_18;

pub(crate) type Row = Vec<Datum>;
pub(crate) type Rows = Result<Vec<Row>, Error>;

/// `row!(s; oid: 1_u32, relname: "t")`. A value's Rust type gives its SQL type: see [`Cell`].
macro_rules! row {
    ($s:expr; $($column:ident: $value:expr),* $(,)?) => {{
        let mut row = $s.blank();
        set!($s, row; $($column: $value),*);
        row
    }};
}

/// `set!(s, row; relkind: "v")` changes a row.
macro_rules! set {
    ($s:expr, $row:expr; $($column:ident: $value:expr),* $(,)?) => {{
        $(if let Some(at) = $s.place(stringify!($column)) {
            $row[at] = $crate::source::Cell::datum($value);
        })*
    }};
}

/// A value of a column.
pub(crate) trait Cell {
    fn datum(self) -> Datum;
}

macro_rules! cells {
    ($($rust:ty => $make:expr),*) => {
        $(impl Cell for $rust {
            fn datum(self) -> Datum {
                $make(self)
            }
        })*
    };
}

cells!(u32 => Datum::Oid, i16 => Datum::Int2, i32 => Datum::Int4, i64 => Datum::Int8, f32 => Datum::Float4);
cells!(bool => Datum::Bool, &str => Datum::text, &String => Datum::text, String => Datum::from, Datum => Datum::from);

cells!(f64 => Datum::Float8, u64 => |n| Datum::Int8(i64::try_from(n).unwrap_or(i64::MAX)));

impl<T: Cell> Cell for Option<T> {
    fn datum(self) -> Datum {
        self.map_or(Datum::Null, T::datum)
    }
}

/// An array, or an `int2vector` or `oidvector`.
pub(crate) fn array(element: Type, items: impl IntoIterator<Item = impl Cell>) -> Datum {
    Datum::array(element, items.into_iter().map(Cell::datum).collect())
}

/// One reading of a computed table.
pub(crate) struct Source<'a> {
    pub context: VirtualContext<'a>,
    pub db: &'a Database,
    pub names: &'a Names,
    pub(crate) table: &'a SystemTable,
    read: Vec<&'a ColumnDescriptor>,
    blank: Row,
    /// Rows of built-in types that those of others are copied from, by oid.
    pub(crate) patterns: std::sync::Mutex<std::collections::BTreeMap<u32, Row>>,
    /// The objects that the query asks about, if it names them: see [`crate::narrowing`].
    pub(crate) only: Option<BTreeSet<u32>>,
}

impl<'a> Source<'a> {
    /// Warns the client, unless this statement has already done so in these words.
    pub(crate) fn warn_once(&self, warning: String) {
        if let Some(client) = self.context.catalog.session().and_then(|own| self.db.sessions().get(own.pid)) {
            client.warn_once(warning);
        }
    }

    pub(crate) fn new(table: &'a SystemTable, context: VirtualContext<'a>, names: &'a Names) -> Source<'a> {
        let read: Vec<_> = context.columns.iter().map(|at| &table.columns[*at]).collect();
        let is_18 = table.dialect == Dialect::Postgres18;
        let blank = |c: &&ColumnDescriptor| match c.ty {
            Type::Oid if c.hidden => Datum::Oid(table.oid),
            _ if is_18 && let Some(value) = postgres_18::usual_value(table.name, &c.name) => value,
            _ if !c.not_null => Datum::Null,
            Type::Bool => Datum::Bool(false),
            Type::Int2 => Datum::Int2(0),
            Type::Int4 => Datum::Int4(0),
            Type::Float4 => Datum::Float4(0.0),
            Type::Oid | Type::Regproc => Datum::Oid(0),
            Type::InternalChar | Type::Text => Datum::text(""),
            ty => isochrone_types::text::parse_text(
                &ty,
                if ty.element().is_some() { "" } else { "0" },
                context.eval.settings,
            )
            .unwrap_or_default(),
        };
        let only = crate::narrowing::concerned(table, context.among, names);
        Source {
            context,
            db: Database::of(names),
            names,
            table,
            blank: read.iter().map(blank).collect(),
            read,
            only,
            patterns: Default::default(),
        }
    }

    /// The oids that the query keeps of a column, if it names them.
    pub fn among(&self, column: &str) -> Option<BTreeSet<u32>> {
        let (_, values) = self.context.among.iter().find(|(at, _)| self.table.columns[*at].name == column)?;
        Some(values.iter().map(crate::functions::oid).collect())
    }

    pub fn blank(&self) -> Row {
        self.blank.clone()
    }

    /// Where a column stands in a row; `None` if the query does not read it.
    pub fn place(&self, column: &str) -> Option<usize> {
        self.read.iter().position(|c| postgres_18::written_name(&c.name) == column)
    }

    /// A row from the values of all columns, in order.
    pub fn whole(&self, mut values: Row) -> Row {
        let value =
            |(at, blank): (&usize, &Datum)| values.get_mut(*at).map_or_else(|| blank.clone(), std::mem::take);
        self.context.columns.iter().zip(&self.blank).map(value).collect()
    }

    /// Makes the arrays in columns of `int2vector` and `oidvector` count from 0.
    pub(crate) fn finish(&self, mut rows: Vec<Row>) -> Rows {
        for (at, _) in
            self.read.iter().enumerate().filter(|(_, c)| matches!(c.ty, Type::Int2Vector | Type::OidVector))
        {
            for row in &mut rows {
                if let Datum::Array(a) = &row[at] {
                    row[at] = a.to_vector()?;
                }
            }
        }
        for (at, column) in self.read.iter().enumerate().filter(|_| self.is_postgres_18()) {
            postgres_18::convert(&column.name, column.ty, at, &mut rows);
        }
        Ok(rows)
    }

    /// The tables and views that the query can see rows of. It ends early when the statement is interrupted.
    pub fn tables(&self) -> impl Iterator<Item = &'a Arc<TableDescriptor>> {
        let catalog = &self.names.snapshot;
        let named = self.only.iter().flatten().filter_map(|oid| Some(&catalog.table_by_oid(*oid)?.table));
        named
            .chain(catalog.tables().take_while(|_| self.only.is_none()))
            .take_while(|_| self.context.eval.settings.interrupt.check().is_ok())
    }

    /// Likewise the sequences, without those of hidden row ids.
    pub fn sequences(&self) -> impl Iterator<Item = &'a Arc<SequenceDescriptor>> {
        let catalog = &self.names.snapshot;
        let named = self.only.iter().flatten().filter_map(|oid| catalog.sequence_by_oid(*oid));
        named
            .chain(catalog.sequences().take_while(|_| self.only.is_none()))
            .filter(|q| !catalog.is_row_id(q.oid))
    }

    /// Likewise the enums.
    pub fn enums(&self) -> Vec<&'a Arc<EnumDescriptor>> {
        self.listed(&self.names.snapshot.enums)
    }

    /// Likewise the other types that users have made.
    pub fn types(&self) -> Vec<&'a Arc<TypeDescriptor>> {
        self.listed(&self.names.snapshot.types)
    }

    /// Likewise the routines.
    pub fn routines(&self) -> Vec<&'a Arc<Routine>> {
        self.listed(&self.names.snapshot.routines.0)
    }

    fn listed<T: Linked>(&self, all: &'a Indexed<T>) -> Vec<&'a Arc<T>> {
        match &self.only {
            Some(only) => only.iter().filter_map(|oid| all.get(oid)).collect(),
            None => all.values().collect(),
        }
    }

    /// Likewise the roles.
    pub fn roles(&self) -> Vec<&'a Arc<RoleDescriptor>> {
        let roles = &self.names.snapshot.roles;
        match &self.only {
            Some(only) => {
                only.iter().filter(|oid| **oid != PUBLIC).filter_map(|oid| roles.0.get(oid)).collect()
            }
            None => roles.iter().collect(),
        }
    }

    /// Whether the query can see rows of the object with this oid.
    pub fn concerns(&self, oid: u32) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&oid))
    }

    /// The system's relations that the query can see rows of.
    pub fn system(&self) -> impl Iterator<Item = &'a Arc<SystemTable>> {
        self.names.registry().tables().filter(|v| self.concerns(v.oid))
    }

    pub fn schema_oid(&self, schema: &str) -> u32 {
        self.names.snapshot.schema_oid(schema).unwrap_or(0)
    }
}
