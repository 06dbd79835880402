//! From PARTITION BY and FOR VALUES to their descriptors.

use std::collections::BTreeSet;

use isochrone_catalog::descriptor::{
    ColumnDescriptor, IndexDescriptor, PartitionBound, PartitionKey, PartitionKeyPart, PartitionStrategy,
    RangeValue,
};
use isochrone_catalog::hierarchy::PartitionMap;
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{self, Expr, IndexKey};
use isochrone_types::{Datum, Error, SqlState, Type};

use super::relatives::{Table, invalid_object, invalid_table, mismatch};
use crate::DdlContext;
use crate::indexes::index_keys;
use crate::tables::create_table::check_column_name;

/// The parts of a partition key, as in PostgreSQL. More are 54011.
const PARTS_MAX: usize = 32;

/// The key that PARTITION BY gives a table.
pub(super) fn key(
    ctx: &DdlContext<'_>,
    table: &Table,
    word: &str,
    parts: &[IndexKey],
) -> Result<PartitionKey, Error> {
    if parts.len() > PARTS_MAX {
        let message = format!("a partition key can have at most {PARTS_MAX} columns");
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    let Some(strategy) = PartitionStrategy::ALL.into_iter().find(|s| s.word().eq_ignore_ascii_case(word))
    else {
        return Err(Error::invalid_parameter(format!("there is no partitioning strategy \"{word}\"")));
    };
    if strategy == PartitionStrategy::List && parts.len() > 1 {
        return Err(invalid_object("PARTITION BY LIST takes one column"));
    }
    let parts = parts.iter().map(|part| key_part(ctx, table, part)).collect::<Result<_, _>>()?;
    let key = PartitionKey { strategy, parts };
    if strategy == PartitionStrategy::Range
        && key.parts.iter().any(|part| part.ty.element().unwrap_or(part.ty) == Type::Jsonb)
        && ctx.catalog().collator(None, Type::Text).is_some()
    {
        return Err(Error::unsupported("a range partition key of type jsonb under the locale of a language"));
    }
    Ok(key)
}

fn key_part(ctx: &DdlContext<'_>, table: &Table, written: &IndexKey) -> Result<PartitionKeyPart, Error> {
    if written.descending.or(written.nulls_first).is_some() {
        return Err(Error::syntax("a partition key takes no order"));
    }
    if written.expr.as_ident().is_some_and(|name| check_column_name(name).is_err()) {
        return Err(invalid_object("a partition key cannot use a system column"));
    }
    if matches!(written.expr.kind, ast::ExprKind::Row { .. }) {
        return Err(invalid_table("a partition key cannot be a row constructor"));
    }
    // It obeys the rules of an ordered index's key.
    let mut index = IndexDescriptor::default();
    index_keys::add_key(ctx, table, written, &mut index).map_err(|mut error| {
        error.message = error.message.replace("index expression", "partition key expression");
        error
    })?;
    let (column, options) = (index.columns[0].0, index.keys.remove(&0).unwrap_or_default());
    let (reads, ty) = match &options.expression {
        Some((text, ty)) => (ctx.formula(table, text, Yields::Any(*ty))?.reads(), *ty),
        None => {
            let at = table.position(column).ok_or_else(|| Error::internal("a key has no column"))?;
            (BTreeSet::from([at]), table.columns[at].ty)
        }
    };
    let mut reads = reads.iter().filter_map(|at| table.columns.get(*at)).peekable();
    if ty.element().unwrap_or(ty) == Type::Record {
        return Err(invalid_table("a partition key cannot be of type record"));
    } else if reads.peek().is_none() {
        return Err(invalid_object("a partition key cannot be a constant"));
    } else if reads.clone().any(|c| c.is_generated() || c.hidden) {
        return Err(invalid_object("a partition key cannot use a generated column"));
    }
    let implied = match &options.expression {
        Some((text, _)) => ctx.formula(table, text, Yields::Any(ty))?.collation,
        None => table.column(column).and_then(|column| column.collation.clone()),
    };
    let collation = options.collation.or(implied).filter(|collation| !collation.is_default());
    let compares_bytes = options.class.as_ref().is_some_and(|class| class.ends_with("_pattern_ops"));
    if compares_bytes && collation.as_ref().is_some_and(|c| !c.locale().is_deterministic()) {
        return Err(Error::unsupported("a pattern operator class with a nondeterministic collation"));
    }
    let expression = options.expression.map(|(text, _)| text);
    Ok(PartitionKeyPart { column, expression, ty, collation, class: options.class })
}

/// 42P17 for a table that was expected to have partitions.
pub(super) fn not_partitioned(name: &str) -> Error {
    invalid_object(format!("\"{name}\" is not partitioned"))
}

/// The bound of a new partition with this name. It overlaps no other (HI2).
pub(super) async fn bound(
    ctx: &mut DdlContext<'_>,
    parent: &Table,
    name: &str,
    written: &ast::PartitionBound,
) -> Result<PartitionBound, Error> {
    use PartitionStrategy::{Hash, List, Range};
    let map =
        ctx.catalog().partition_map(parent.oid).cloned().ok_or_else(|| not_partitioned(&parent.name))?;
    let bound = match (written, map.key.strategy) {
        (ast::PartitionBound::Default, List | Range) => PartitionBound::Default,
        (ast::PartitionBound::List(items), List) => {
            let (mut values, mut seen) = (Vec::new(), BTreeSet::new());
            for item in items {
                let value = value(ctx, parent, &map.key.parts[0], item).await?;
                values.extend(seen.insert(value.clone()).then_some(value));
            }
            PartitionBound::List(values)
        }
        (ast::PartitionBound::Range { from, to }, Range) => {
            if [from.len(), to.len()] != [map.key.parts.len(); 2] {
                return Err(invalid_table("FROM and TO need one value for each column of the partition key"));
            }
            let from = range_end(ctx, parent, &map.key, from).await?;
            let to = range_end(ctx, parent, &map.key, to).await?;
            if map.compare_ends(&from, &to).is_ge() {
                return Err(invalid_object(format!("the range of partition \"{name}\" is empty")));
            }
            PartitionBound::Range { from, to }
        }
        (&ast::PartitionBound::Hash { modulus, remainder }, Hash) => hash_bound(&map, modulus, remainder)?,
        (_, strategy) => {
            return Err(invalid_table(format!("a {} partition cannot have this bound", strategy.word())));
        }
    };
    if let Some(other) = map.overlapping(&bound) {
        let other = &ctx.table(other)?.name;
        return Err(invalid_object(format!("partition \"{name}\" would overlap partition \"{other}\"")));
    }
    Ok(bound)
}

fn hash_bound(map: &PartitionMap, modulus: u32, remainder: u32) -> Result<PartitionBound, Error> {
    if remainder >= modulus {
        return Err(invalid_table("the remainder of a hash partition must be below its modulus"));
    }
    match map.hashes.keys().find(|&&other| !other.max(modulus).is_multiple_of(other.min(modulus))) {
        Some(other) => Err(invalid_object(format!(
            "modulus {modulus} is neither a factor nor a multiple of {other}, which another partition has"
        ))),
        None => Ok(PartitionBound::Hash { modulus, remainder }),
    }
}

async fn range_end(
    ctx: &mut DdlContext<'_>,
    parent: &Table,
    key: &PartitionKey,
    items: &[Expr],
) -> Result<Vec<RangeValue>, Error> {
    let mut end = Vec::new();
    for (item, part) in items.iter().zip(&key.parts) {
        let next = match item.as_ident().map(|name| name.value.as_str()) {
            Some("minvalue") => RangeValue::Min,
            Some("maxvalue") => RangeValue::Max,
            _ => match value(ctx, parent, part, item).await? {
                Datum::Null => return Err(invalid_object("the end of a range cannot be NULL")),
                value => RangeValue::Value(value),
            },
        };
        if end.last().is_some_and(|last| !matches!(last, RangeValue::Value(_)) && *last != next) {
            return Err(mismatch("MINVALUE or MAXVALUE must be repeated for the remaining columns"));
        }
        end.push(next);
    }
    Ok(end)
}

/// Evaluates an expression once, as if it were assigned to the part of the key.
async fn value(
    ctx: &mut DdlContext<'_>,
    parent: &Table,
    part: &PartitionKeyPart,
    item: &Expr,
) -> Result<Datum, Error> {
    let computed = ColumnDescriptor::new(0, "partition key".to_owned(), part.ty);
    let column = parent.column(part.column).unwrap_or(&computed);
    let text = ctx.bind(Site::Default(parent, part.ty), &item.to_string())?.encode();
    let (formula, names) = (ctx.formula(parent, &text, Yields::Column(column))?, ctx.names());
    ctx.query.eval(&formula, &[], &names, ctx.settings).await
}
