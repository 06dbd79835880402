//! Refuses the changes of a definition after which a change topic would no longer replay to its table. They
//! change rows, or what identifies them, and no event would say so.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::KeyRange;
use isochrone_base::keyspace::index_prefix;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_kv::ScanOptions;
use isochrone_syntax::ast::RelationAction;
use isochrone_types::store_error::kv_error;
use isochrone_types::text::try_to_text;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, cast, compare};

use crate::DdlContext;
use crate::types::users::stored_in;

type Topic = Arc<TableDescriptor>;

const ONE_ROW: ScanOptions = ScanOptions { reverse: false, rows_max: 1 };

/// The change topics of these tables.
fn topics_of(ctx: &DdlContext<'_>, oids: impl IntoIterator<Item = u32>) -> Vec<Topic> {
    let (catalog, oids) = (ctx.catalog(), BTreeSet::from_iter(oids));
    catalog
        .topics()
        .filter(|topic| topic.topic_source().is_some_and(|oid| oids.contains(&oid)))
        .cloned()
        .collect()
}

/// Those that get the rows of a table: its own, and those of the partitioned tables above it.
fn topics_with(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Vec<Topic> {
    topics_of(ctx, ctx.partition_ancestors(table).into_iter().chain([table.oid]))
}

fn refusal(what: &str, table: &TableDescriptor, topic: &Topic) -> Error {
    let message =
        format!("cannot {what} table \"{}\", because topic \"{}\" holds its changes", table.name, topic.name);
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Drop the topic, and create it again afterwards.")
}

/// Can a change topic follow this table?
pub(crate) fn check_table(table: &TableDescriptor) -> Result<(), Error> {
    if !table.is_publishable() {
        let message = format!(
            "a change topic needs a table that is neither temporary nor unlogged, unlike \"{}\"",
            table.name
        );
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    } else if table.indexes.iter().any(|index| index.primary) {
        // Two rows may share a key for a while, and the tombstone of one would delete the other.
        return Err(Error::unsupported("a change topic of a table whose primary key is deferrable"));
    }
    Ok(())
}

/// The names and types in the keys of its events. Types whose values are written alike count as one.
fn key_of(table: &TableDescriptor) -> Vec<(&str, Type)> {
    let columns = table.key_positions(&table.primary).into_iter().map(|at| &table.columns[at]);
    let written_as = |ty| match ty {
        Type::Int2 | Type::Int4 => Type::Int8,
        Type::Varchar(_) => Type::Text,
        ty => ty,
    };
    columns.map(|column| (&*column.name, written_as(column.ty))).collect()
}

/// Before a table's descriptor is written.
pub(crate) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let Some(topic) = topics_with(ctx, new).pop() else { return Ok(()) };
    // A new partition gets its key in a second step.
    let old = ctx.table(new.oid).ok().filter(|old| old.inheritance.parents == new.inheritance.parents);
    let parent = new
        .partition_of()
        .filter(|_| topics_of(ctx, [new.oid]).is_empty())
        .and_then(|oid| ctx.table(oid).ok());
    let is_new = parent.is_some_and(|parent| {
        ctx.state.made.contains(&new.oid) || !new.has_row_id() && key_of(&parent) == key_of(new)
    });
    if new.replication.is_unlogged {
        Err(refusal("stop logging", new, &topic))
    } else if old.is_some_and(|old| key_of(&old) != key_of(new) && !is_new) {
        Err(refusal("change the primary key of", new, &topic))
    } else {
        check_table(new)
    }
}

/// Before the values of a type get other texts. With `in_keys_only`, that is like a new column elsewhere.
pub(crate) fn check_type_change(ctx: &DdlContext<'_>, ty: Type, in_keys_only: bool) -> Result<(), Error> {
    for (table, at) in stored_in(ctx, ty)? {
        if let Some(topic) = topics_with(ctx, &table).pop()
            && (!in_keys_only || table.key_positions(&table.primary).contains(&at))
        {
            return Err(refusal("change the values of a type in", &table, &topic));
        }
    }
    Ok(())
}

/// Rows may not come into a topic's table, or leave it, with their partition. The partition is locked.
async fn check_empty(
    ctx: &mut DdlContext<'_>,
    what: &str,
    partition: &TableDescriptor,
    topic: &Topic,
) -> Result<(), Error> {
    let mut rest = Some(KeyRange::prefix(&index_prefix(partition.table_id, 0)));
    while let Some(range) = rest {
        let (page, _) = ctx.txn.peek_scan_newest(&range, ONE_ROW).await.map_err(kv_error)?;
        if !page.rows.is_empty() {
            let hint = "Delete or insert its rows through the partitioned table, or drop the topic.";
            return Err(refusal(what, partition, topic).with_hint(hint));
        }
        rest = page.rest;
    }
    Ok(())
}

/// A topic that gets the rows of this partition, and also those of tables that are not `going`.
fn wider_topic(ctx: &DdlContext<'_>, table: &TableDescriptor, going: &BTreeSet<u32>) -> Option<Topic> {
    topics_of(ctx, ctx.partition_ancestors(table).into_iter().filter(|oid| !going.contains(oid))).pop()
}

/// Before a table is dropped. `going` are all relations that the statement takes.
pub(crate) async fn check_drop(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    going: &BTreeSet<u32>,
) -> Result<(), Error> {
    match wider_topic(ctx, table, going) {
        Some(topic) => check_empty(ctx, "drop", table, &topic).await,
        None => Ok(()),
    }
}

/// Before the truncation of these tables is journalled. Its event tells a consumer to forget all rows of the
/// topic, so even an empty partition cannot go alone.
pub(crate) fn check_truncation(ctx: &DdlContext<'_>, going: &BTreeSet<u32>) -> Result<(), Error> {
    for oid in going {
        let table = ctx.table(*oid)?;
        if let Some(topic) = wider_topic(ctx, &table, going) {
            return Err(refusal("truncate", &table, &topic)
                .with_hint("Name the partitioned table, or drop the topic."));
        }
    }
    Ok(())
}

/// The error for a rewrite that gives a row of this table another value, if it has a change topic.
pub(crate) fn refusal_of_new_values(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Option<Error> {
    topics_with(ctx, table).pop().map(|topic| refusal("compute new values in", table, &topic))
}

/// Is this the same value, perhaps in another type? It is if it is written alike, or can be converted back.
pub(crate) fn is_same_value(
    (old, from): (&Datum, Type),
    (new, to): (&Datum, Type),
    settings: &Settings,
) -> bool {
    if old.is_null() || new.is_null() {
        return old.is_null() && new.is_null();
    }
    let converts = |value: &Datum, from: Type, to: Type, expected: &Datum| {
        let converted = cast(value.clone(), &from, &to, CastContext::Explicit, settings);
        to.is_ordered() && converted.is_ok_and(|converted| compare(&converted, expected).is_eq())
    };
    let texts = (try_to_text(old, &from, settings), try_to_text(new, &to, settings));
    matches!(texts, (Ok(old), Ok(new)) if old == new)
        || from != to
            && converts(old, from, to, new)
            // These two forget only how a text was spelled.
            && (matches!(to, Type::Jsonb | Type::Uuid) || converts(new, to, from, old))
}

/// After ALTER TABLE has run, and so has checked its privileges and taken its locks.
pub(crate) async fn check_actions(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    actions: &[RelationAction],
) -> Result<(), Error> {
    let table = ctx.table(oid)?;
    for action in actions {
        if let RelationAction::Attach(name, _) | RelationAction::Detach(name, _) = action
            && let Some(topic) = topics_with(ctx, &table).pop()
        {
            let what = if matches!(action, RelationAction::Attach(..)) { "attach" } else { "detach" };
            for partition in ctx.subtree(ctx.named(name)?.oid) {
                ctx.lock(partition.oid).await?;
                check_empty(ctx, what, &partition, &topic).await?;
            }
        }
    }
    Ok(())
}
