//! Partitions and inheritance: `pg_inherits`, `pg_partitioned_table`, and keys and bounds as SQL text.

use std::sync::Arc;

use isochrone_catalog::descriptor::{
    AccessMethod, PartitionBound, PartitionStrategy, RangeValue, TableDescriptor,
};
use isochrone_catalog::oids::PG_CLASS;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::snapshot::index_oid;
use isochrone_catalog::stored::node;
use isochrone_plan::definition::Site;
use isochrone_plan::scalar::deparse::shown;
use isochrone_syntax::ast::ExprKind;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Settings, Type, text};

use crate::depend::{dependency, of_definition};
use crate::source::array;
use crate::{Rows, Source, opclass, types};

/// The oids of a partition's attached indexes, each with that of its parent's.
fn attached_indexes(table: &TableDescriptor) -> impl Iterator<Item = (u32, u32)> {
    let pairs = table.inheritance.indexes.iter();
    pairs.filter_map(|(own, of)| Some((index_oid(table.oid, *own), index_oid(table.partition_of()?, *of))))
}

pub(crate) fn pg_inherits(s: &Source) -> Rows {
    let mut out = Vec::new();
    for table in s.tables() {
        for (parent, n) in table.inheritance.parents.iter().zip(1_i32..) {
            out.push(row!(s; inhrelid: table.oid, inhparent: *parent, inhseqno: n));
        }
        out.extend(
            attached_indexes(table).map(|(own, of)| row!(s; inhrelid: own, inhparent: of, inhseqno: 1)),
        );
    }
    Ok(out)
}

pub(crate) fn pg_partitioned_table(s: &Source) -> Rows {
    let rows = s.tables().filter_map(|table| {
        let key = table.partition_key()?;
        let method = if key.strategy == PartitionStrategy::Hash {
            AccessMethod::Hash
        } else {
            AccessMethod::default()
        };
        let parts = || key.parts.iter();
        let collations = parts().map(|p| p.collation.as_ref().map_or(types::collation(p.ty), |c| c.oid()));
        Some(row!(s; partrelid: table.oid, partstrat: &key.strategy.word()[..1],
            partnatts: key.parts.len() as i16,
            partdefid: s.names.snapshot.partition_map(table.oid)?.default.unwrap_or(0),
            partattrs: array(Type::Int2, parts().map(|p| p.column as i16)),
            partclass: array(Type::Oid, parts().map(|p| opclass::oid(method, p.class.as_deref(), p.ty))),
            partcollation: array(Type::Oid, collations),
            partexprs: parts().any(|p| p.column == 0).then(|| node("PARTITION", table.oid, 0))))
    });
    Ok(rows.collect())
}

/// A child depends on its parents, and a partitioned table on what its key uses.
pub(crate) fn pg_depend(s: &Source) -> Rows {
    let (mut out, relation) = (Vec::new(), |oid| (PG_CLASS, oid, 0));
    for table in s.tables() {
        let (this, kind) = (relation(table.oid), if table.partition_of().is_some() { "a" } else { "n" });
        out.extend(table.inheritance.parents.iter().map(|oid| dependency(s, this, relation(*oid), kind)));
        for (own, of) in attached_indexes(table) {
            out.push(dependency(s, relation(own), relation(of), "P"));
            out.push(dependency(s, relation(own), this, "S"));
        }
        for part in table.partition_key().iter().flat_map(|key| &key.parts) {
            let used = match &part.expression {
                Some(text) => of_definition(s, Site::Row(table, part.ty), text),
                None => [(PG_CLASS, table.oid, part.column)].into(),
            };
            out.extend(used.into_iter().map(|on| match on.1 == table.oid {
                true => dependency(s, on, this, "i"),
                false => dependency(s, this, on, "n"),
            }));
        }
    }
    Ok(out)
}

/// The column or expression of each part of a table's partition key.
pub(crate) fn key_parts(view: &dyn CatalogView, table: &Arc<TableDescriptor>) -> Option<Vec<String>> {
    let parts = table.partition_key()?.parts.iter().map(|part| match &part.expression {
        Some(text) => Some(shown(view, table, text, part.ty, false)),
        None => Some(quote_ident(&table.column(part.column)?.name).to_string()),
    });
    parts.collect()
}

/// The text of `partexprs`.
pub(crate) fn key_expressions(view: &dyn CatalogView, table: &Arc<TableDescriptor>) -> Option<String> {
    let parts = key_parts(view, table)?.into_iter().zip(&table.partition_key()?.parts);
    Some(Vec::from_iter(parts.filter(|(_, part)| part.column == 0).map(|(text, _)| text)).join(", "))
}

/// `pg_get_partkeydef`.
pub(crate) fn key_definition(view: &dyn CatalogView, table: &Arc<TableDescriptor>) -> Option<String> {
    let (key, mut texts, names) = (table.partition_key()?, key_parts(view, table)?, view.names()?);
    for (text, part) in texts.iter_mut().zip(&key.parts) {
        let is_call = |text: &str| {
            !text.contains(" AT TIME ZONE ")
                && parse_stored_expression(text).is_ok_and(|e| matches!(e.kind, ExprKind::Call(_)))
        };
        if part.column == 0 && !is_call(text) {
            *text = format!("({text})");
        }
        let implied = table.column(part.column).and_then(|column| column.collation.as_ref());
        if part.collation.as_ref() != implied {
            let name = part.collation.as_ref().map_or("\"default\"".to_owned(), |c| names.shown_collation(c));
            *text += &format!(" COLLATE {name}");
        }
        if let Some(class) = &part.class {
            *text += &format!(" {}", opclass::shown(AccessMethod::default(), class, names));
        }
    }
    Some(format!("{} ({})", key.strategy.word().to_ascii_uppercase(), texts.join(", ")))
}

/// A value as a literal without its type. It has quotes unless it is of that type without them.
pub(crate) fn literal(value: &Datum, ty: Type, settings: &Settings) -> String {
    if value.is_null() {
        return "NULL".to_owned();
    }
    let text = text::to_text(value, &ty, settings);
    match ty {
        Type::Bool => value.is_true().to_string(),
        Type::Int4 if !text.starts_with('-') => text,
        Type::Numeric(_) if !text.starts_with('-') && text.contains('.') => text,
        _ => format!("'{}'", text.replace('\'', "''")),
    }
}

/// The text of `relpartbound`.
pub(crate) fn bound_definition(
    view: &dyn CatalogView,
    table: &TableDescriptor,
    settings: &Settings,
) -> Option<String> {
    let parts = &view.names()?.snapshot.partition_parent(table)?.partition_key()?.parts;
    let end = |values: &[RangeValue]| {
        let texts = values.iter().zip(parts).map(|(value, part)| match value {
            RangeValue::Min => "MINVALUE".to_owned(),
            RangeValue::Max => "MAXVALUE".to_owned(),
            RangeValue::Value(value) => literal(value, part.ty, settings),
        });
        Vec::from_iter(texts).join(", ")
    };
    Some(match table.inheritance.bound.as_deref()? {
        PartitionBound::Default => "DEFAULT".to_owned(),
        PartitionBound::List(values) => {
            let texts = Vec::from_iter(values.iter().map(|value| literal(value, parts[0].ty, settings)));
            format!("FOR VALUES IN ({})", texts.join(", "))
        }
        PartitionBound::Range { from, to } => format!("FOR VALUES FROM ({}) TO ({})", end(from), end(to)),
        PartitionBound::Hash { modulus, remainder } => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
    })
}
