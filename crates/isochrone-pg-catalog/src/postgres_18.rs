//! How the system catalogs of PostgreSQL 18 differ from those of 15.
//!
//! Rows are written with the columns and values of 15. This module renames and converts those, and gives each new
//! column the value that it has unless its row says otherwise.

use isochrone_catalog::dialect::Dialect;
use isochrone_types::{Datum, Type};

use crate::{Row, Source};

/// The views that 15 lacks get oids from here on, in the order of their list.
const NEW_OIDS: u32 = 14_000;

/// The schema, name, oid and columns of a relation.
pub(crate) type Shape = (&'static str, &'static str, u32, &'static str);

/// Turns the list of 15's relations into that of 18. A relation keeps its oid.
pub(crate) fn reshape(relations: &mut Vec<Shape>) {
    let mut next_oid = NEW_OIDS;
    for line in include_str!("data/relations_18.txt").lines().skip(1) {
        let [schema, name, columns] =
            Vec::from_iter(line.splitn(3, ' ')).try_into().expect("a line has three parts");
        match relations.iter_mut().find(|known| (known.0, known.1) == (schema, name)) {
            Some(known) => known.3 = columns,
            None => {
                relations.push((schema, name, next_oid, columns));
                next_oid += 1;
            }
        }
    }
}

/// The name under which rows write a column.
pub(crate) fn written_name(column: &str) -> &str {
    match column {
        "colllocale" => "colliculocale",
        "datlocale" => "daticulocale",
        other => other,
    }
}

/// The usual value of a new column, where that is not NULL, zero, false or empty.
pub(crate) fn usual_value(table: &str, column: &str) -> Option<Datum> {
    Some(match (table, column) {
        ("pg_constraint", "conenforced") => true.into(),
        ("pg_subscription", "substream") => "f".into(),
        ("pg_stat_subscription", "worker_type") => "apply".into(),
        ("pg_replication_slots", "failover" | "synced" | "conflicting") => false.into(),
        _ => return None,
    })
}

impl Source<'_> {
    /// Whether the table that is read has the columns and rows of PostgreSQL 18.
    pub fn is_postgres_18(&self) -> bool {
        self.table.dialect == Dialect::Postgres18
    }
}

/// Converts the values of one column, which stands at this position in the rows.
pub(crate) fn convert(name: &str, ty: Type, at: usize, rows: &mut [Row]) {
    for value in rows.iter_mut().map(|row| &mut row[at]) {
        *value = match (&*value, ty) {
            (Datum::Int4(-1), Type::Int2) if name.ends_with("stattarget") => Datum::Null,
            (Datum::Int4(number), Type::Int2) => Datum::Int2((*number).try_into().unwrap_or(i16::MAX)),
            (Datum::Bool(is_on), Type::InternalChar) => if *is_on { "t" } else { "f" }.into(),
            _ => continue,
        };
    }
}
