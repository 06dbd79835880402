//! From what CREATE INDEX says to the descriptor of an index, and the name that PostgreSQL would give it.

use std::sync::Arc;

use isochrone_catalog::collations;
use isochrone_catalog::descriptor::{IndexDescriptor, KeyOptions, TableDescriptor};
use isochrone_catalog::opclass::{self, TRIGRAMS, default_of};
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::references::alike;
use isochrone_syntax::ast::{CreateIndex, ExprKind, IndexKey};
use isochrone_syntax::name::made_name;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_types::{Error, SqlState, Type};

use crate::create_table::{check_key_count, check_ordered};
use crate::{DdlContext, parameters, tuning};

/// The index, with the name that it gets if the statement gives none. Its id is not set.
pub(crate) fn describe(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    create: &CreateIndex,
) -> Result<IndexDescriptor, Error> {
    check_key_count(create.keys.len() + create.include.len())?;
    tuning::check_tablespace(create.tablespace.as_deref())?;
    let method = create.method.as_deref().unwrap_or("btree");
    match method {
        "btree" => {}
        "gin" if !create.unique && create.include.is_empty() => {}
        "hash" if !create.unique && create.keys.len() + create.include.len() == 1 => {}
        other => return Err(Error::unsupported(format!("this index with access method {other}"))),
    }
    let mut index = IndexDescriptor {
        unique: create.unique,
        nulls_equal: create.nulls_equal,
        hash: method == "hash",
        inverted: method == "gin",
        parameters: parameters::new(method, &create.parameters)?,
        ..IndexDescriptor::default()
    };
    for key in &create.keys {
        add_key(ctx, table, key, &mut index)?;
    }
    for key in &create.include {
        let name = key.expr.as_ident().ok_or_else(|| Error::unsupported("an expression in INCLUDE"))?;
        if key.collation.is_some() || key.opclass.is_some() || key.descending.or(key.nulls_first).is_some() {
            let message = "an included column takes no collation, operator class or order";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        index.include.push(column(table, name)?.0);
    }
    if let Some(predicate) = &create.predicate {
        index.predicate =
            Some(ctx.immutable(table, &predicate.to_string(), Yields::Condition, "index predicate")?.0);
    }
    index.name = made_index_name(ctx, table, &index)?;
    Ok(index)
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
    Ok(ctx.catalog().free_name(&table.schema, &made_name(&table.name, &joined, "idx"), &[]))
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

fn add_key(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    key: &IndexKey,
    index: &mut IndexDescriptor,
) -> Result<(), Error> {
    if index.inverted && key.descending.or(key.nulls_first).is_some() {
        return Err(Error::unsupported("an order in a GIN index"));
    }
    if !key.parameters.is_empty() {
        return Err(Error::invalid_parameter("this operator class has no options"));
    }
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
        options.collation = collations::declared(&collation.name, ty)?;
    }
    let class = key.opclass.as_ref().map(|class| class.name.clone());
    let default = check_key(index, class.as_deref(), ty)?;
    options.class = class.filter(|class| *class != default);
    if options != KeyOptions::default() {
        index.keys.insert(index.columns.len(), options);
    }
    index.columns.push((id, descending));
    Ok(())
}

/// Can the index have a key of this class and type? Gives the default class.
fn check_key(index: &IndexDescriptor, class: Option<&str>, ty: Type) -> Result<String, Error> {
    if !index.inverted {
        check_ordered(ty)?;
        class.map_or(Ok(()), |class| check_class(class, ty))?;
        return Ok(default_of(ty).name.to_string());
    }
    let (state, message) = match class {
        None | Some("jsonb_ops" | "jsonb_path_ops") if ty == Type::Jsonb => return Ok("jsonb_ops".to_owned()),
        None | Some("array_ops") if ty.element().is_some_and(|e| e.is_ordered()) => {
            return Ok("array_ops".to_owned());
        }
        Some(TRIGRAMS) if matches!(ty, Type::Text | Type::Varchar(_) | Type::Citext) => {
            return Ok(String::new());
        }
        None => (
            SqlState::UNDEFINED_OBJECT,
            format!("data type {ty} has no default operator class for access method \"gin\""),
        ),
        Some(class @ ("jsonb_ops" | "jsonb_path_ops" | "array_ops" | TRIGRAMS)) => (
            SqlState::DATATYPE_MISMATCH,
            format!("operator class \"{class}\" does not accept data type {ty}"),
        ),
        Some(class) => (
            SqlState::UNDEFINED_OBJECT,
            format!("operator class \"{class}\" does not exist for access method \"gin\""),
        ),
    };
    Err(Error::new(state, message))
}

fn check_class(name: &str, ty: Type) -> Result<(), Error> {
    match opclass::all().into_iter().find(|c| c.name == name) {
        _ if name == default_of(ty).name => Ok(()),
        Some(class) if ty.is_string() && (alike(class.ty, ty) || class.ty == Type::Char(None)) => Ok(()),
        Some(_) => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("operator class \"{name}\" does not accept data type {}", ty.base()),
        )),
        None => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("operator class \"{name}\" does not exist for access method \"btree\""),
        )),
    }
}

/// A column has another type: the indexes are checked as if they were new.
pub(crate) fn check_keys(table: &TableDescriptor) -> Result<(), Error> {
    for index in table.named_indexes() {
        for (n, ty) in table.key_types(index).enumerate() {
            check_key(index, index.class(n), ty)?;
            if let Some(name) = index.keys.get(&n).and_then(|key| key.collation.as_ref()) {
                collations::declared(name, ty)?;
            }
        }
    }
    Ok(())
}
