//! The indexes of partitioned tables. Such an index has no entries: each partition has one of its own that is
//! attached to it. It is valid when none is missing (HI3).

use std::collections::VecDeque;

use isochrone_catalog::Object;
use isochrone_catalog::descriptor::{IndexDescriptor, IndexState, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_gateway::locks::Mode;
use isochrone_plan::definition::Site;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use super::keys::not_partitioned;
use super::relatives::{Table, column_in, invalid_object, invalid_table};
use crate::DdlContext;
use crate::bulk::rewrite::fill_index;
use crate::indexes::{index, index_keys};
use crate::tables::keys::WantedKey;
use crate::tables::{alter, expressions};

fn index_of(table: &TableDescriptor, id: u32) -> Result<&IndexDescriptor, Error> {
    table.named_indexes().find(|index| index.id == id).ok_or_else(|| Error::internal("an index is missing"))
}

/// Whether an index of a partition can stand for one of its parent. The direction of keys does not matter.
fn is_equivalent(
    ctx: &DdlContext<'_>,
    (child, ours): (&Table, &IndexDescriptor),
    (parent, theirs): (&Table, &IndexDescriptor),
) -> bool {
    let outline = |table: &Table, i: &IndexDescriptor| {
        let key = |(n, id): (usize, u32)| {
            let (column, options) = (table.column(id), i.keys.get(&n).cloned().unwrap_or_default());
            let collation = options.collation.or_else(|| column?.collation.clone());
            (column.map(|column| column.name.clone()), options.class, collation)
        };
        let flags =
            [i.unique, i.without_overlaps, i.nulls_equal, i.deferrable, i.deferred, i.predicate.is_some()];
        (i.method, flags, i.columns.len(), Vec::from_iter(i.column_ids().enumerate().map(key)))
    };
    let mut texts = ours.texts().zip(theirs.texts());
    (ours.constraint || !theirs.constraint)
        && ours.exclusion == theirs.exclusion
        && ours.state == IndexState::Public
        && outline(child, ours) == outline(parent, theirs)
        && texts.all(|(a, b)| ctx.is_same_expression([(child, a), (parent, b)], Type::Text))
}

/// Completes a new index, if its table is partitioned. With `only` the partitions do not get it yet.
pub(crate) async fn complete(ctx: &mut DdlContext<'_>, oid: u32, id: u32, only: bool) -> Result<(), Error> {
    if !ctx.table(oid)?.is_partitioned() {
        return Ok(());
    }
    match ctx.children(oid) {
        partitions if only && !partitions.is_empty() => invalidate(ctx, oid, id),
        partitions => hand_down(ctx, oid, id, partitions, true).await,
    }
}

/// Attaches an index of each of these partitions to their parent's. One is built if none is equivalent.
/// Only an index that `is_new` adopts invalid ones, because nothing relies on it yet.
pub(super) async fn hand_down(
    ctx: &mut DdlContext<'_>,
    parent: u32,
    id: u32,
    partitions: Vec<u32>,
    is_new: bool,
) -> Result<(), Error> {
    let mut todo = VecDeque::from_iter(partitions.into_iter().map(|child| (parent, id, child)));
    while let Some((parent, id, child)) = todo.pop_front() {
        ctx.check_hold()?;
        let parent = ctx.table(parent)?;
        let model = index_of(&parent, id)?;
        let mode = if model.constraint { Mode::AccessExclusive } else { Mode::Share };
        let child = ctx.lock_table_in(child, mode).await?;
        let record = &child.inheritance;
        let is_free =
            |id| !record.indexes.contains_key(&id) && (is_new || !record.invalid_indexes.contains(&id));
        let found = child
            .named_indexes()
            .find(|i| is_free(i.id) && is_equivalent(ctx, (&child, i), (&parent, model)));
        let own = match found {
            Some(index) if record.invalid_indexes.contains(&index.id) => {
                invalidate(ctx, parent.oid, id).map(|()| index.id)?
            }
            Some(index) => index.id,
            None => {
                let own = build(ctx, &parent, model, &child).await?;
                todo.extend(ctx.children(child.oid).into_iter().map(|below| (child.oid, own, below)));
                own
            }
        };
        ctx.edit_table(child.oid, |next| _ = next.inheritance.indexes.insert(own, id))?;
    }
    Ok(())
}

/// Builds an index like the parent's on a locked partition, and gives its id.
async fn build(
    ctx: &mut DdlContext<'_>,
    parent: &Table,
    model: &IndexDescriptor,
    child: &Table,
) -> Result<u32, Error> {
    ctx.state.deferred.refuse("CREATE INDEX", child, false)?;
    if model.is_key() {
        alter::add_key(ctx, child.oid, WantedKey { comment: None, ..WantedKey::of(parent, model) }).await?;
        return Ok(ctx
            .table(child.oid)?
            .indexes
            .last()
            .filter(|_| model.id != 0)
            .map_or(0, |index| index.id));
    }
    let mut new = IndexDescriptor {
        comment: None,
        constraint_comment: None,
        statistics: Default::default(),
        ..model.clone()
    };
    for id in new.columns.iter_mut().map(|key| &mut key.0).chain(&mut new.include).filter(|id| **id != 0) {
        *id = column_in(child, parent, *id)?;
    }
    expressions::define_index(ctx, child, &mut new, |text, ty| {
        ctx.translate(Site::Row(parent, ty), text, child).map(Some)
    })?;
    new.name = index_keys::made_index_name(ctx, child, &new)?;
    ctx.lock_in(child.oid, index::mode_to_publish(child, &new, Mode::Share)).await?;
    let (table, id) = index::add(ctx, child, new).await?;
    fill_index(ctx, &table, id).await.map(|()| id)
}

/// An index and all that are attached below it, as the oid of the table and the index.
pub(crate) fn family(ctx: &DdlContext<'_>, oid: u32, id: u32) -> Vec<(u32, IndexDescriptor)> {
    let catalog = ctx.catalog();
    let tables = catalog.subtree(oid).into_iter();
    tables.filter_map(|table| Some((table.oid, catalog.index_below(oid, id, table)?.clone()))).collect()
}

/// 2BP01 for an index that can only be dropped with its parent's.
pub(crate) fn check_unattached(table: &TableDescriptor, id: u32) -> Result<(), Error> {
    if !table.inheritance.indexes.contains_key(&id) {
        return Ok(());
    }
    let message = format!("cannot drop index {} because it is attached", index_of(table, id)?.name);
    Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("Drop the index of the partitioned table instead."))
}

/// ALTER INDEX .. ATTACH PARTITION.
pub(crate) async fn attach(ctx: &mut DdlContext<'_>, oid: u32, id: u32, name: &Name) -> Result<(), Error> {
    let parent = ctx.table(oid)?;
    let model = index_of(&parent, id)?;
    if !parent.is_partitioned() {
        return Err(not_partitioned(&model.name));
    }
    let Object::Index(child, own) = ctx.find(name)?.ok_or_else(|| ctx.names().missing(name))? else {
        return Err(invalid_object(format!("\"{}\" is not an index", name.name)));
    };
    let refusal = |state, why: &str| {
        Err(Error::new(state, format!("cannot attach index \"{}\" to \"{}\": {why}", name.name, model.name)))
    };
    if ctx.table(child)?.partition_of() != Some(oid) {
        return refusal(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "its table is not one of the partitions");
    }
    ctx.names().require_owner(child, Kind::Table)?;
    ctx.reserve_parent(oid).await?;
    let child = ctx.lock_table_in(child, Mode::ShareUpdateExclusive).await?;
    let index = index_of(&child, own)?;
    match (child.inheritance.indexes.get(&own), child.index_attached_to(id)) {
        (None, None) => {}
        (Some(attached_to), _) if *attached_to == id => return validate(ctx, oid, id),
        _ => {
            return refusal(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "one of them is paired with another");
        }
    }
    if !is_equivalent(ctx, (&child, index), (&parent, model)) {
        return refusal(SqlState::INVALID_OBJECT_DEFINITION, "their definitions differ");
    }
    if model.is_primary() && child.key_positions(index).iter().any(|at| !child.columns[*at].not_null) {
        return Err(invalid_table("the columns of a primary key must be NOT NULL in all partitions"));
    }
    ctx.edit_table(child.oid, |next| _ = next.inheritance.indexes.insert(own, id))?;
    validate(ctx, oid, id)
}

/// Marks an index invalid, and those above it.
fn invalidate(ctx: &mut DdlContext<'_>, oid: u32, id: u32) -> Result<(), Error> {
    ctx.edit_table(oid, |next| _ = next.inheritance.invalid_indexes.insert(id))?;
    attached_to(&*ctx.table(oid)?, id).map_or(Ok(()), |(parent, id)| invalidate(ctx, parent, id))
}

/// The oid of the table and the id of the index that an index is attached to.
fn attached_to(table: &TableDescriptor, id: u32) -> Option<(u32, u32)> {
    table.partition_of().zip(table.inheritance.indexes.get(&id).copied())
}

/// Marks an index valid if no partition lacks it any more, and then those above it.
fn validate(ctx: &mut DdlContext<'_>, oid: u32, id: u32) -> Result<(), Error> {
    let has_it = |child: &Table| {
        child
            .index_attached_to(id)
            .is_some_and(|index| !child.inheritance.invalid_indexes.contains(&index.id))
    };
    if !ctx.catalog().children(oid).all(has_it) {
        return Ok(());
    }
    ctx.edit_table(oid, |next| _ = next.inheritance.invalid_indexes.remove(&id))?;
    attached_to(&*ctx.table(oid)?, id).map_or(Ok(()), |(parent, id)| validate(ctx, parent, id))
}
