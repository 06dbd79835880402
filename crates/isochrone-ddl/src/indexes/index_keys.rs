//! From what CREATE INDEX says to the descriptor of an index, and the name that PostgreSQL would give it.

use std::sync::Arc;

use isochrone_catalog::collations;
use isochrone_catalog::descriptor::{IndexDescriptor, KeyOptions, TableDescriptor};
use isochrone_plan::bind::formula::Yields;
use isochrone_syntax::ast::{CreateIndex, ExprKind, IndexKey};
use isochrone_syntax::name::made_name;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;
use crate::indexes::index_classes;
use crate::tables::create_table::check_key_count;
use crate::tables::{parameters, tuning};

/// The index, with the name that it gets if the statement gives none. Its id is not set.
pub(crate) fn describe(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    create: &CreateIndex,
) -> Result<IndexDescriptor, Error> {
    check_key_count(create.keys.len() + create.include.len())?;
    tuning::check_tablespace(create.tablespace.as_deref())?;
    let method = index_classes::method(ctx, create)?;
    let mut index = IndexDescriptor {
        unique: create.unique,
        nulls_equal: create.nulls_equal,
        method,
        parameters: parameters::new(method.name(), &create.parameters)?,
        ..IndexDescriptor::default()
    };
    for key in &create.keys {
        add_key(ctx, table, key, &mut index)?;
    }
    index_classes::use_newest_terms(ctx, &mut index);
    for key in &create.include {
        let name = key.expr.as_ident().ok_or_else(|| Error::unsupported("an expression in INCLUDE"))?;
        if key.collation.is_some() || key.opclass.is_some() || key.descending.or(key.nulls_first).is_some() {
            let message = "an included column takes no collation, operator class or order";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        index.include.push(column(table, name)?.0);
        index.stores_included = method.is_ordered() && ctx.can_store_included();
    }
    if let Some(predicate) = &create.predicate {
        index.predicate =
            Some(ctx.immutable(table, &predicate.to_string(), Yields::Condition, "index predicate")?.0);
    }
    crate::indexes::vector_index::check(table, &index)?;
    index.name = made_index_name(ctx, table, &index)?;
    crate::collation::indexes::with_sort_keys(ctx, table, index)
}

/// An expression's part in the name of its index.
fn word(text: &str) -> Result<String, Error> {
    let tree = parse_stored_expression(isochrone_catalog::bound::sql_of(text))?;
    let mut expr = &*tree;
    while let ExprKind::Cast(inner, _) = &expr.kind {
        expr = inner;
    }
    Ok(match &expr.kind {
        ExprKind::Column(parts) if let Some(name) = parts.last() => name.value.clone(),
        ExprKind::Call(call) => call.name.name.clone(),
        _ => "expr".to_string(),
    })
}

/// The name that an index gets when none is given.
pub fn made_index_name(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> Result<String, Error> {
    let mut words = Vec::new();
    for (n, id) in index.column_ids().enumerate() {
        words.extend(table.column(id).map(|c| c.name.clone()));
        words.extend(index.expression(n).map(|(text, _)| word(text)).transpose()?);
    }
    let numbered = |(n, word): (usize, &String)| match words[..n].iter().filter(|w| *w == word).count() {
        0 => word.clone(),
        before => format!("{word}{before}"),
    };
    let joined = words.iter().enumerate().map(numbered).collect::<Vec<_>>().join("_");
    let made = made_name(&table.name, &joined, if index.is_exclusion() { "excl" } else { "idx" });
    let taken = Vec::from_iter(table.constraint_names().filter(|_| index.constraint).cloned());
    Ok(ctx.catalog().free_name(&table.schema, &made, &taken))
}

/// Id and type of a column.
pub(crate) fn column(table: &TableDescriptor, name: &str) -> Result<(u32, Type), Error> {
    table
        .columns
        .iter()
        .find(|c| c.name == name && !c.hidden)
        .map(|c| (c.id, c.ty))
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))
}

pub(crate) fn add_key(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    key: &IndexKey,
    index: &mut IndexDescriptor,
) -> Result<(), Error> {
    let descending = key.descending == Some(true);
    let mut options = KeyOptions {
        nulls_flipped: key.nulls_first.is_some_and(|first| first != descending),
        ..KeyOptions::default()
    };
    let (id, ty) = match key.expr.as_ident() {
        Some(name) => column(table, name)?,
        None => {
            let bound =
                ctx.immutable(table, &key.expr.to_string(), Yields::Any(Type::Text), "index expression")?;
            (0, options.expression.insert(bound).1)
        }
    };
    if let Some(collation) = &key.collation {
        // The default is kept only where it may override another collation.
        let overrides = table.column(id).is_none_or(|column| column.collation.is_some());
        let default = collations::Collation::built_in("default").ok().filter(|_| overrides);
        options.collation = ctx.names().declared_collation(collation, ty)?.or(default);
    }
    let written = key.opclass.as_ref().map(|class| &*class.name);
    let (class, is_default) = index_classes::check(ctx, index.method, written, ty)?;
    options.parameters = index_classes::parameters(index.method, &class, key)?;
    options.class = (!is_default || !options.parameters.is_empty()).then_some(class);
    if options != KeyOptions::default() {
        index.keys.insert(index.columns.len(), options);
    }
    index.columns.push((id, descending));
    Ok(())
}

/// A column has another type: the indexes are checked as if they were new.
pub(crate) fn check_keys(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Result<(), Error> {
    for index in table.named_indexes() {
        crate::tables::exclusion::check(table, index)?;
        crate::indexes::vector_index::check(table, index)?;
        for (n, ty) in table.key_types(index).enumerate() {
            index_classes::check(ctx, index.method, index.class(n), ty)?;
            if index.keys.get(&n).is_some_and(|key| key.collation.is_some()) {
                collations::check_applies(ty)?;
            }
        }
    }
    Ok(())
}
