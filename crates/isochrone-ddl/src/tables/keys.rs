//! The indexes of PRIMARY KEY and UNIQUE constraints. One WITHOUT OVERLAPS is that of an exclusion constraint.

use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor, TableDescriptor};
use isochrone_syntax::ast::ConstraintAttributes;
use isochrone_syntax::name::made_name;
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;
use crate::collation::indexes::with_sort_keys;
use crate::indexes::{index_classes, index_keys};
use crate::tables::create_table::{check_key_count, check_ordered, constraint_name, undefined_key_column};
use crate::tables::exclusion;
use crate::tables::not_null::conflicting_no_inherit;

/// A key that a constraint asks for.
#[derive(Default)]
pub(crate) struct WantedKey {
    pub name: Option<String>,
    pub columns: Vec<String>,
    pub primary: bool,
    pub include: Vec<String>,
    pub nulls_equal: bool,
    pub without_overlaps: bool,
    pub deferrable: bool,
    pub deferred: bool,
    pub parameters: Vec<(String, String)>,
    /// The comment on its index.
    pub comment: Option<String>,
}

impl WantedKey {
    /// A key like this index, without a name.
    pub fn of(table: &TableDescriptor, index: &IndexDescriptor) -> WantedKey {
        let index = &*index.declared();
        let mut columns: Vec<_> =
            index.column_ids().filter_map(|id| table.column(id)).map(|c| c.name.clone()).collect();
        let IndexDescriptor { nulls_equal, without_overlaps, deferrable, deferred, .. } = *index;
        WantedKey {
            name: None,
            include: columns.split_off(index.columns.len()),
            columns,
            primary: index.is_primary(),
            parameters: index.parameters.clone(),
            comment: index.comment.clone(),
            nulls_equal,
            without_overlaps,
            deferrable,
            deferred,
        }
    }

    /// Is it a primary key that rows are stored by?
    pub fn orders_rows(&self) -> bool {
        self.primary && !self.deferrable && !self.without_overlaps
    }

    /// With what DEFERRABLE and INITIALLY say.
    pub fn timed(self, attributes: ConstraintAttributes) -> WantedKey {
        WantedKey { deferrable: attributes.is_deferrable(), deferred: attributes.is_deferred(), ..self }
    }
}

/// The index of a PRIMARY KEY or UNIQUE constraint, with id 0. The table need not be in the catalog yet.
pub(crate) fn make_index(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    key: WantedKey,
) -> Result<IndexDescriptor, Error> {
    check_key_count(key.columns.len() + key.include.len())?;
    if key.primary && table.named_indexes().any(IndexDescriptor::is_primary) {
        return Err(Error::new(
            SqlState::INVALID_TABLE_DEFINITION,
            format!("multiple primary keys for table \"{}\" are not allowed", table.name),
        ));
    }
    let orders_rows = key.orders_rows();
    let column = |name: &String| index_keys::column(table, name).map_err(|_| undefined_key_column(name));
    let mut columns = Vec::new();
    for name in &key.columns {
        let (id, ty) = column(name)?;
        check_ordered(ty)?;
        if columns.contains(&(id, false)) {
            return Err(Error::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{name}\" appears twice in key"),
            ));
        }
        columns.push((id, false));
    }
    let include = key.include.iter().map(|name| Ok(column(name)?.0)).collect::<Result<_, Error>>()?;
    let name = match key.name {
        Some(name) if name == table.name || table.named_indexes().any(|i| i.name == name) => {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
        }
        Some(name) => {
            ctx.catalog().check_free(&table.schema, &name)?;
            constraint_name(table, Some(name), "")?
        }
        None => {
            let made = if key.primary {
                made_name(&table.name, "", "pkey")
            } else {
                made_name(&table.name, &[&key.columns[..], &key.include].concat().join("_"), "key")
            };
            ctx.catalog().free_name(
                &table.schema,
                &made,
                &table.constraint_names().cloned().collect::<Vec<_>>(),
            )
        }
    };
    let mut index = IndexDescriptor {
        name,
        unique: true,
        constraint: true,
        columns,
        stores_included: !key.include.is_empty() && !key.primary && ctx.can_store_included(),
        include,
        nulls_equal: key.nulls_equal,
        deferrable: key.deferrable,
        deferred: key.deferred,
        parameters: key.parameters,
        comment: key.comment,
        primary: key.primary && !orders_rows,
        ..IndexDescriptor::default()
    };
    if key.without_overlaps {
        exclude_overlaps(ctx, table, &mut index)?;
    }
    with_sort_keys(ctx, table, index)
}

/// Makes the index of a key find the rows that are equal in all columns but the last, and overlap in that.
fn exclude_overlaps(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    index: &mut IndexDescriptor,
) -> Result<(), Error> {
    let Some(period) = index.columns.last().and_then(|(id, _)| table.column(*id)) else { return Ok(()) };
    if !matches!(period.ty, Type::Range(_) | Type::Multirange(_)) && period.ty.subtype().is_none() {
        let message =
            format!("column \"{}\" in WITHOUT OVERLAPS is not a range or multirange type", period.name);
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    } else if index.columns.len() < 2 {
        return Err(Error::syntax("constraint using WITHOUT OVERLAPS needs at least two columns"));
    } else if index.nulls_equal {
        return Err(Error::unsupported("NULLS NOT DISTINCT for a key WITHOUT OVERLAPS"));
    }
    index.exclusion = vec!["=".to_owned(); index.columns.len() - 1];
    index.exclusion.push("&&".to_owned());
    (index.method, index.without_overlaps) = (AccessMethod::Gist, true);
    (index.unique, index.stores_included) = (false, false);
    for ty in table.key_types(index) {
        index_classes::check(ctx, AccessMethod::Gist, None, ty)?;
    }
    exclusion::check(table, index)
}

/// Adds a key to a table that is being made.
pub(crate) fn declare(
    ctx: &DdlContext<'_>,
    table: &mut TableDescriptor,
    key: WantedKey,
) -> Result<(), Error> {
    let (primary, named) = (key.primary, key.name.is_some());
    let index = make_index(ctx, table, key)?;
    let same = |i: &IndexDescriptor| {
        (&i.columns, &i.include, i.nulls_equal) == (&index.columns, &index.include, index.nulls_equal)
            && (i.deferrable, i.deferred) == (index.deferrable, index.deferred)
            && i.without_overlaps == index.without_overlaps
    };
    if primary {
        for column in table.columns.iter_mut().filter(|c| index.columns.contains(&(c.id, false))) {
            if column.not_null_constraint.no_inherit {
                return Err(conflicting_no_inherit(&column.name));
            }
            column.not_null = true;
        }
    }
    if primary && !index.primary {
        table.primary = index;
    } else if !table.indexes.iter().any(same) && (named || !same(&table.primary)) {
        table.indexes.push(IndexDescriptor { id: table.next_index_id, ..index });
        table.next_index_id += 1;
    }
    Ok(())
}
