//! Decides which keys of an index are stored as sort keys, whenever its entries are written anew.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor, SortKeys, TableDescriptor};
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::scalar::collated::is_versioned;
use isochrone_types::strings::collation::{Collator, VERSION};
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;

/// Has a row type a field with a nondeterministic collation, at any depth?
fn has_nondeterministic_field(ctx: &DdlContext<'_>, ty: Type) -> bool {
    let (names, mut open, mut seen) = (ctx.names(), vec![ty], std::collections::BTreeSet::new());
    while let Some(ty) = open.pop().map(|ty| ty.element().unwrap_or(ty)) {
        for field in
            names.parts_of(ty).filter(|_| seen.insert(ty)).into_iter().flat_map(|parts| &parts.columns)
        {
            if field.collation.as_ref().is_some_and(|c| !c.locale().is_deterministic()) {
                return true;
            }
            open.push(field.ty);
        }
    }
    false
}

/// Is the n-th key, which has this collator, stored as a sort key?
fn takes(index: &IndexDescriptor, n: usize, collator: &Collator) -> Result<bool, Error> {
    match index.class(n).filter(|class| class.ends_with("_pattern_ops")) {
        Some(class) if !collator.is_deterministic() => Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("nondeterministic collations are not supported for operator class \"{class}\""),
        )),
        Some(_) => Ok(false),
        // The values of zones' partitions are kept in key encoding.
        None if n < index.partitions.columns && collator.is_deterministic() => {
            Ok(index.collator(n).is_some())
        }
        None if collator.is_deterministic() => Ok(index.method == AccessMethod::Btree),
        None => Ok(index.method.is_ordered()),
    }
}

/// The index with the sort keys that its collations ask for.
pub(crate) fn with_sort_keys(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    index: IndexDescriptor,
) -> Result<IndexDescriptor, Error> {
    if !ctx.store().has_version(SCHEMA_FEATURES) {
        return Ok(index);
    }
    let (catalog, mut collators, mut has_version) = (ctx.catalog(), BTreeMap::new(), false);
    let mut collation_of = |text: &str, ty: Type| {
        let formula = ctx.formula(&Arc::new(table.clone()), text, Yields::Any(ty))?;
        has_version |= formula.expr.depth().run(|| formula.expr.any(&is_versioned));
        Ok::<_, Error>(formula.collation)
    };
    for (n, ty) in table.key_types(&index).enumerate() {
        let implied = match index.expression(n) {
            Some((text, _)) => collation_of(text, ty)?,
            None => table.column(index.columns[n].0).and_then(|column| column.collation.clone()),
        };
        let written = index.keys.get(&n).and_then(|key| key.collation.as_ref());
        if let Some(collator) = catalog.collator(written.or(implied.as_ref()), ty)
            && takes(&index, n, &collator)?
        {
            collators.insert(n, collator);
        }
        if index.unique && ty.is_user_defined() && has_nondeterministic_field(ctx, ty) {
            return Err(Error::unsupported("a unique key of a row type with a nondeterministic collation"));
        }
        if n < index.partitions.columns && collators.get(&n) != index.collator(n) {
            return Err(Error::unsupported("changing the collation of a partition column"));
        }
    }
    index.predicate.iter().try_for_each(|text| collation_of(text, Type::Bool).map(drop))?;
    let is_needed = has_version || !collators.is_empty();
    let sort_keys = is_needed.then(|| SortKeys { version: VERSION.to_owned(), collators });
    Ok(IndexDescriptor { sort_keys, ..index })
}

/// The same for all indexes of a table that is about to be rewritten.
pub(crate) fn renew_sort_keys(ctx: &DdlContext<'_>, table: &mut TableDescriptor) -> Result<(), Error> {
    let old = table.clone();
    for index in table.named_indexes_mut() {
        *index = with_sort_keys(ctx, &old, index.clone())?;
    }
    Ok(())
}
