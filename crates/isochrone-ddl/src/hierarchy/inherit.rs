//! ALTER TABLE .. INHERIT and NO INHERIT.

use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_gateway::locks::Mode;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use super::relatives::{Table, check_alike, column_named, inheritable_check, mismatch, wrong_object};
use super::{clones, not_null};
use crate::DdlContext;
use crate::tables::column::column_at;

/// Partitioning and INHERITS never meet in one hierarchy.
fn check_plain(table: &Table) -> Result<(), Error> {
    let kind = match table {
        _ if table.partition_of().is_some() => "partition",
        _ if table.is_partitioned() => "partitioned table",
        _ if table.view.is_some() => table.kind(),
        _ => return Ok(()),
    };
    Err(wrong_object(format!("{kind} \"{}\" cannot take part in INHERITS", table.name)))
}

/// Refuses a table that cannot be inherited from, or that is a parent of the same child already.
pub(super) fn check_parent(parent: &Table, is_repeated: bool) -> Result<(), Error> {
    if is_repeated {
        return Err(Error::new(
            SqlState::DUPLICATE_TABLE,
            format!("\"{}\" is a parent already", parent.name),
        ));
    }
    check_plain(parent)
}

/// Refuses a child's column that is generated in another way than the parent's. The expressions may differ.
pub(super) fn check_generation(
    ctx: &DdlContext<'_>,
    ours: &ColumnDescriptor,
    theirs: &ColumnDescriptor,
) -> Result<(), Error> {
    let why = match (ours.is_generated(), theirs.is_generated()) {
        (false, true) => "in child table must be a generated column",
        (true, true) if ours.generated != theirs.generated => {
            "inherits from generated column of different kind"
        }
        // A reader of the parent would not compute a virtual one.
        (true, false) if ours.is_virtual() || ctx.follows_postgres_18() => {
            "in child table must not be a generated column"
        }
        _ => return Ok(()),
    };
    Err(mismatch(format!("column \"{}\" {why}", ours.name)))
}

/// Refuses a child that lacks a column or a check of its new parent (HI1).
pub(super) fn check_fit(ctx: &DdlContext<'_>, child: &Table, parent: &Table) -> Result<(), Error> {
    let needs = |what: String| Err(mismatch(format!("\"{}\" needs {what}, like its parent", child.name)));
    for theirs in parent.columns.iter().filter(|column| !column.hidden) {
        let name = &theirs.name;
        let Some(ours) = column_named(child, name) else { return needs(format!("a column \"{name}\"")) };
        check_alike(ours, theirs)?;
        if theirs.hands_down_not_null() && !ours.rejects_null() {
            return needs(format!("NOT NULL on column \"{name}\""));
        }
        not_null::check_fit(child, column_at(child, name)?, theirs)?;
        check_generation(ctx, ours, theirs)?;
    }
    for theirs in parent.checks.iter().filter(|check| !check.no_inherit) {
        match child.checks.iter().find(|ours| ours.name == theirs.name) {
            Some(ours)
                if ctx.is_same_expression([(child, &ours.expr), (parent, &theirs.expr)], Type::Bool) =>
            {
                clones::check_mergeable(child, ours, theirs.not_valid, !theirs.not_enforced)?
            }
            _ => return needs(format!("check constraint \"{}\"", theirs.name)),
        }
    }
    Ok(())
}

/// INHERIT.
pub(crate) async fn add_parent(ctx: &mut DdlContext<'_>, child: &Table, name: &Name) -> Result<(), Error> {
    ctx.require_hierarchies()?;
    check_plain(child)?;
    let parent = ctx.owned_table(name)?;
    check_parent(&parent, child.inheritance.parents.contains(&parent.oid))?;
    ctx.check_persistence(&parent, ctx.is_temporary(child.oid))?;
    ctx.reserve_parent(parent.oid).await?;
    ctx.share_parent(parent.oid).await?;
    ctx.lock(child.oid).await?;
    // Its descendants stay in use, but gain no children that could close a circle.
    ctx.lock_subtree(child.oid, Mode::ShareUpdateExclusive).await?;
    ctx.check_new_parent(child, &parent)?;
    check_fit(ctx, child, &parent)?;
    ctx.edit_table(child.oid, |next| next.inheritance.parents.push(parent.oid))
}

/// NO INHERIT.
pub(crate) async fn remove_parent(ctx: &mut DdlContext<'_>, child: &Table, name: &Name) -> Result<(), Error> {
    check_plain(child)?;
    let parent = ctx.named(name)?;
    check_child(child, &parent)?;
    ctx.reserve_parent(parent.oid).await?;
    ctx.share_parent(parent.oid).await?;
    ctx.lock(child.oid).await?;
    unlink(ctx, child, parent.oid)
}

/// 42P01 unless one table is a direct child of the other.
pub(super) fn check_child(child: &Table, parent: &Table) -> Result<(), Error> {
    if child.inheritance.parents.contains(&parent.oid) {
        return Ok(());
    }
    let role = if parent.is_partitioned() { "partition" } else { "child" };
    let message = format!("\"{}\" is not a {role} of \"{}\"", child.name, parent.name);
    Err(Error::new(SqlState::UNDEFINED_TABLE, message))
}

/// Takes a parent from a locked child.
pub(super) fn unlink(ctx: &mut DdlContext<'_>, child: &Table, parent: u32) -> Result<(), Error> {
    let catalog = ctx.catalog();
    let others = Vec::from_iter(catalog.parents(child).filter(|other| other.oid != parent));
    let locality = catalog.locality_of(child);
    ctx.edit_table(child.oid, |next| {
        keep_parents(next, &others);
        next.locality = locality;
    })
}

/// Leaves a child only these of its parents, which must not be all. What none of them has becomes its own.
pub(crate) fn keep_parents(child: &mut TableDescriptor, kept: &[&Table]) {
    let mut record = std::mem::take(&mut child.inheritance);
    record.parents = kept.iter().map(|parent| parent.oid).collect();
    record.columns.retain(|id| kept.iter().any(|parent| parent.column_like(child, *id).is_some()));
    record.checks.retain(|name| kept.iter().any(|parent| inheritable_check(parent, name).is_some()));
    for column in &mut child.columns {
        column.not_null_constraint.is_inherited &=
            kept.iter().any(|parent| not_null::hands_down(parent, &column.name));
    }
    (record.bound, record.indexes, record.clones) = Default::default();
    child.inheritance = record;
}
