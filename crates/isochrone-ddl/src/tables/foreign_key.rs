//! Foreign keys in DDL: made, validated, and dropped with what they depend on.
//!
//! Child and parent are both locked against writers while a foreign key is added, so no row changes meanwhile, and every later
//! writer knows of it (FK4 of [`isochrone_plan::writes::references`]).

use std::collections::BTreeSet;

use isochrone_catalog::descriptor::{
    ForeignKeyDescriptor, Generated, IndexDescriptor, IndexState, ReferentialAction, TableDescriptor,
};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::rows::BATCH_ROWS;
use isochrone_gateway::locks::Mode;
use isochrone_plan::writes::periods::ParentSearch;
use isochrone_plan::writes::references::{Link, Side, alike};
use isochrone_syntax::ast;
use isochrone_syntax::name::made_name;
use isochrone_types::{CastContext, Datum, Error, SqlState, cast};

use crate::DdlContext;
use crate::bulk::rewrite::{Reader, is_private};
use crate::drop::{depended_on, described};
use crate::tables::create_table::{KEYS_MAX, constraint_name};

fn action(action: Option<ast::ReferentialAction>) -> ReferentialAction {
    match action {
        None | Some(ast::ReferentialAction::NoAction) => ReferentialAction::NoAction,
        Some(ast::ReferentialAction::Restrict) => ReferentialAction::Restrict,
        Some(ast::ReferentialAction::Cascade) => ReferentialAction::Cascade,
        Some(ast::ReferentialAction::SetNull) => ReferentialAction::SetNull,
        Some(ast::ReferentialAction::SetDefault) => ReferentialAction::SetDefault,
    }
}

/// A foreign key that a constraint asks for. It lists its columns, also if it was written on one.
pub(crate) struct WantedForeignKey {
    pub name: Option<String>,
    pub key: ast::ForeignKey,
    pub attributes: ast::ConstraintAttributes,
}

fn column_ids(table: &TableDescriptor, names: &[String]) -> Result<Vec<u32>, Error> {
    let id = |name: &String| {
        table.columns.iter().find(|c| c.name == *name && !c.hidden).map(|c| c.id).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" referenced in foreign key constraint does not exist"),
            )
        })
    };
    names.iter().map(id).collect()
}

/// The unique index on these columns (none: the primary key), and their ids.
fn referenced(parent: &TableDescriptor, columns: &[String]) -> Result<(u32, Vec<u32>), Error> {
    let needs_period = || {
        let message = "foreign key must use PERIOD when referencing a primary key using WITHOUT OVERLAPS";
        Error::new(SqlState::INVALID_FOREIGN_KEY, message)
    };
    if columns.is_empty() {
        if parent.indexes.iter().any(|i| i.primary && i.without_overlaps) {
            return Err(needs_period());
        } else if parent.indexes.iter().any(|i| i.primary) {
            return Err(deferrable_key(parent));
        }
        if parent.has_row_id() || parent.inheritance.invalid_indexes.contains(&0) {
            return Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("there is no primary key for referenced table \"{}\"", parent.name),
            ));
        }
        return Ok((0, parent.primary.declared_columns().iter().map(|(id, _)| *id).collect()));
    }
    let ids = column_ids(parent, columns)?;
    let wanted: BTreeSet<u32> = ids.iter().copied().collect();
    let fitting = parent.named_indexes().filter(|i| {
        i.unique
            && i.is_plain()
            && i.state == IndexState::Public
            && !parent.inheritance.invalid_indexes.contains(&i.id)
            && wanted.len() == ids.len()
            && i.declared_columns().len() == ids.len()
            && wanted == i.declared_columns().iter().map(|(id, _)| *id).collect()
    });
    // The index must find equal what the columns' own collations do.
    let has_equality = |index: &&IndexDescriptor| {
        index.columns.iter().enumerate().all(|(n, (id, _))| {
            let own = parent.column(*id).and_then(|c| c.collation.as_ref()?.locale().collator());
            own.filter(|own| !own.is_deterministic()) == index.nondeterministic_collator(n)
        })
    };
    let index = fitting.filter(has_equality).min_by_key(|i| i.deferrable);
    if index.is_some_and(|i| i.deferrable) {
        return Err(deferrable_key(parent));
    }
    index.map(|i| (i.id, ids)).ok_or_else(|| {
        Error::new(
            SqlState::INVALID_FOREIGN_KEY,
            format!(
                "there is no unique constraint matching given keys for referenced table \"{}\"",
                parent.name
            ),
        )
    })
}

/// The same for a foreign key with PERIOD, which needs a key WITHOUT OVERLAPS.
fn referenced_with_period(
    parent: &TableDescriptor,
    wanted: &ast::ForeignKey,
) -> Result<(u32, Vec<u32>), Error> {
    let invalid = |message: String| Error::new(SqlState::INVALID_FOREIGN_KEY, message);
    let one_sided = |with: &str, without: &str| {
        Err(invalid(format!("foreign key uses PERIOD on the {with} table but not the {without} table")))
    };
    let ids = column_ids(parent, &wanted.parent_columns)?;
    match wanted.period {
        [false, _] => return one_sided("referenced", "referencing"),
        [_, false] if !ids.is_empty() => return one_sided("referencing", "referenced"),
        _ => {}
    }
    let ids_of = |index: &IndexDescriptor| Vec::from_iter(index.columns.iter().map(|(id, _)| *id));
    let fits = |index: &&IndexDescriptor| match ids_of(index) {
        _ if ids.is_empty() => index.primary,
        own => own.len() == ids.len() && own.last() == ids.last() && own.iter().all(|id| ids.contains(id)),
    };
    let keys = parent.indexes.iter().filter(|index| index.without_overlaps).filter(fits);
    let keys = keys.filter(|index| !parent.inheritance.invalid_indexes.contains(&index.id));
    let name = &parent.name;
    let Some(index) = keys.min_by_key(|index| index.deferrable) else {
        return Err(invalid(format!(
            "there is no unique constraint matching given keys for referenced table \"{name}\""
        )));
    };
    if index.deferrable {
        return Err(deferrable_key(parent));
    }
    for (event, written) in [("UPDATE", wanted.on_update), ("DELETE", wanted.on_delete)] {
        if action(written) != ReferentialAction::NoAction {
            let message = format!("unsupported ON {event} action for foreign key constraint using PERIOD");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok((index.id, if ids.is_empty() { ids_of(index) } else { ids }))
}

fn deferrable_key(parent: &TableDescriptor) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot use a deferrable constraint for referenced table \"{}\"", parent.name),
    )
}

/// Adds a foreign key to a locked table, and unless `not_valid` checks its rows.
pub(crate) async fn add(
    ctx: &mut DdlContext<'_>,
    table: u32,
    wanted: &WantedForeignKey,
    not_valid: bool,
) -> Result<(), Error> {
    let WantedForeignKey { name, key: wanted, attributes } = wanted;
    let mut child = TableDescriptor::clone(&*ctx.table(table)?);
    if child.foreign_keys.len() >= KEYS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("tables can have at most {KEYS_MAX} foreign keys"),
        ));
    }
    let parent = ctx.named(&wanted.parent)?;
    if ctx.is_temporary(table) != ctx.is_temporary(parent.oid) {
        let kind = if ctx.is_temporary(table) { "temporary" } else { "permanent" };
        return Err(Error::new(
            SqlState::INVALID_TABLE_DEFINITION,
            format!("constraints on {kind} tables may reference only {kind} tables"),
        ));
    }
    let ids = column_ids(&child, &wanted.columns)?;
    let (parent_index, parent_ids) = match wanted.period {
        [false, false] => referenced(&parent, &wanted.parent_columns)?,
        _ => referenced_with_period(&parent, wanted)?,
    };
    if parent.oid != table && !ctx.catalog().allows_columns(ctx.names().role, parent.oid, "x", &parent_ids) {
        return Err(ctx.names().no_privilege(parent.oid, Kind::Table));
    }
    if ids.len() != parent_ids.len() {
        return Err(Error::new(
            SqlState::INVALID_FOREIGN_KEY,
            "number of referencing and referenced columns for foreign key disagree",
        ));
    }
    let (mut delete_sets, mut seen) = (column_ids(&child, &wanted.delete_sets)?, BTreeSet::new());
    delete_sets.retain(|id| seen.insert(*id));
    if !delete_sets.iter().all(|id| ids.contains(id)) {
        return Err(Error::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            "the columns of ON DELETE SET must be part of the foreign key",
        ));
    }
    let made = made_name(&child.name, &wanted.columns.join("_"), "fkey");
    let key = ForeignKeyDescriptor {
        oid: ctx.new_oid_in(&child.schema).await?,
        name: constraint_name(&child, name.clone(), &made)?,
        parent: parent.oid,
        parent_index,
        columns: ids.into_iter().zip(parent_ids).collect(),
        on_delete: action(wanted.on_delete),
        delete_sets,
        on_update: action(wanted.on_update),
        match_full: wanted.match_full,
        deferrable: attributes.is_deferrable(),
        deferred: attributes.is_deferred(),
        not_valid: not_valid || !attributes.is_enforced(),
        has_period: wanted.period[0],
        not_enforced: !attributes.is_enforced(),
        comment: None,
    };
    check_actions(&child, &key)?;
    child.foreign_keys.push(key.clone());
    ctx.put_table(child)?;
    verify(ctx, table, &key).await
}

/// Can the columns be changed as the actions say?
fn check_actions(child: &TableDescriptor, key: &ForeignKeyDescriptor) -> Result<(), Error> {
    use ReferentialAction::{Cascade, SetDefault, SetNull};
    let sets = matches!(key.on_update, Cascade | SetNull | SetDefault)
        || matches!(key.on_delete, SetNull | SetDefault);
    for column in key.columns.iter().filter_map(|(id, _)| child.column(*id)).filter(|_| sets) {
        if column.is_generated() {
            return Err(Error::syntax(
                "invalid action for foreign key constraint containing generated column",
            ));
        } else if column.generated == Generated::Always {
            return Err(Error::unsupported("a referential action that sets a GENERATED ALWAYS identity"));
        }
    }
    Ok(())
}

/// Can the columns be compared and changed?
fn check_columns(link: &Link) -> Result<(), Error> {
    check_actions(&link.child, &link.key)?;
    for (child, parent) in link.child_at.iter().zip(&link.parent_at) {
        let (child, parent) = (&link.child.columns[*child], &link.parent.columns[*parent]);
        let collator = parent.collation.as_ref().and_then(|collation| collation.locale().collator());
        if link.key.has_period && collator.is_some_and(|collator| !collator.is_deterministic()) {
            return Err(Error::unsupported("a nondeterministic collation in a foreign key with PERIOD"));
        }
        if !(alike(child.ty, parent.ty)
            || cast::can_cast(&child.ty, &parent.ty, CastContext::Implicit)
                && cast::is_immutable(&child.ty, &parent.ty))
        {
            let detail = format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {} and {}.",
                child.name,
                parent.name,
                child.ty.base(),
                parent.ty.base()
            );
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("foreign key constraint \"{}\" cannot be implemented", link.key.name),
            )
            .with_detail(detail));
        }
    }
    Ok(())
}

/// Locks both tables and checks the columns of a foreign key; unless it is NOT VALID, also all rows (23503).
pub(crate) async fn verify(
    ctx: &mut DdlContext<'_>,
    table: u32,
    key: &ForeignKeyDescriptor,
) -> Result<(), Error> {
    ctx.lock_in(table, Mode::ShareRowExclusive).await?;
    ctx.lock_partitions(key.parent, Mode::ShareRowExclusive).await?;
    check_rows(ctx, table, key).await
}

/// VALIDATE CONSTRAINT, beside writers, which keep the foreign key already.
pub(crate) async fn validate(
    ctx: &mut DdlContext<'_>,
    table: u32,
    key: &ForeignKeyDescriptor,
) -> Result<(), Error> {
    ctx.lock_partitions(key.parent, Mode::RowShare).await?;
    check_rows(ctx, table, key).await
}

/// Whether every row is exempt from the key, because the running statement has added its columns as NULL.
fn refers_to_nothing(ctx: &DdlContext<'_>, child: &TableDescriptor, key: &ForeignKeyDescriptor) -> bool {
    let before = ctx.state.settled.as_ref().and_then(|catalog| catalog.table_by_oid(child.oid));
    let Some(before) = before.filter(|entry| entry.table.table_id == child.table_id) else { return false };
    let is_empty = |(id, _): &(u32, u32)| {
        before.table.column(*id).is_none() && child.column(*id).is_some_and(|column| column.missing.is_none())
    };
    if key.match_full { key.columns.iter().all(is_empty) } else { key.columns.iter().any(is_empty) }
}

async fn check_rows(ctx: &mut DdlContext<'_>, table: u32, key: &ForeignKeyDescriptor) -> Result<(), Error> {
    let (child, parent) = (ctx.table(table)?, ctx.table(key.parent)?);
    let link = Link::new(&ctx.catalog(), &child, key)?;
    check_columns(&link)?;
    if key.not_valid || crate::bulk::online::has_skipped_rows(ctx) || refers_to_nothing(ctx, &child, key) {
        return Ok(());
    }
    let (mut children, mut parents) = (Reader::at_one_moment(ctx, &child, &parent).await?, None);
    while let Some(rows) = children.next(ctx).await? {
        let keys: BTreeSet<_> = rows
            .iter()
            .filter_map(|row| link.of_child(row, ctx.settings).transpose())
            .collect::<Result<_, _>>()?;
        if parents.is_none() && !keys.is_empty() && is_private(ctx, &child) {
            parents = Some(Reader::new(ctx, &parent).await?);
        }
        let parents = parents.as_mut().unwrap_or(&mut children);
        for values in keys {
            ctx.check_hold()?;
            if !has_parent(ctx, parents, &link, &values).await? {
                return Err(link.violation(Side::Child, &values, ctx.settings));
            }
        }
    }
    Ok(())
}

async fn has_parent(
    ctx: &mut DdlContext<'_>,
    parents: &mut Reader,
    link: &Link,
    values: &[Datum],
) -> Result<bool, Error> {
    if !link.key.has_period {
        let Some(entry) = link.parent_key(values)? else { return Ok(false) };
        for entry in link.parent.in_all_regions(entry) {
            if parents.get(ctx, &entry).await?.is_some() {
                return Ok(true);
            }
        }
        return Ok(false);
    }
    let Some(mut search) = ParentSearch::new(link, values, ctx.settings)? else { return Ok(false) };
    while let Some(range) = search.next_ranges(1).pop() {
        search.take(parents.page(ctx, &range, BATCH_ROWS).await?)?;
    }
    Ok(search.finish().is_some())
}

/// `what`, a table or a part of it, is dropped: the foreign keys that `needs` picks go too, or without `cascade` it is 2BP01.
pub(crate) async fn drop_referring(
    ctx: &mut DdlContext<'_>,
    parent: u32,
    what: &str,
    cascade: bool,
    needs: impl Fn(u32, &ForeignKeyDescriptor) -> bool,
) -> Result<(), Error> {
    let keys: Vec<(u32, String)> = ctx
        .catalog()
        .referring(parent)
        .filter(|(child, key)| needs(child.oid, key))
        .map(|(child, key)| (child.oid, key.name.clone()))
        .collect();
    for (child, name) in keys {
        let dependent = format!("constraint {name} on {}", described(ctx, child));
        depended_on(ctx, what, &dependent, cascade)?;
        let mut child = TableDescriptor::clone(&*ctx.lock_table(child).await?);
        child.foreign_keys.retain(|k| k.name != name);
        ctx.put_table(child)?;
    }
    Ok(())
}
