//! Hands NOT NULL constraints down to children (HI1).

use isochrone_catalog::descriptor::{ColumnDescriptor, NotNullConstraint, TableDescriptor};
use isochrone_gateway::locks::Mode;
use isochrone_syntax::ast::{ColumnAction, ConstraintKind, RelationAction};
use isochrone_types::{Error, SqlState};

use super::recursion::{lock_child, not_only};
use super::relatives::{Table, column_named, invalid_object};
use crate::DdlContext;
use crate::tables::column::column_at;
use crate::tables::not_null::{self, changes_no_inherit, copied_name, make_local};

/// The constraint that a child gets from a column of its parent.
pub(super) fn inherited(
    ctx: &DdlContext<'_>,
    parent: &TableDescriptor,
    column: &ColumnDescriptor,
) -> NotNullConstraint {
    let name = column.hands_down_not_null().then(|| copied_name(ctx, parent, column)).flatten();
    NotNullConstraint { is_inherited: name.is_some(), name, ..NotNullConstraint::default() }
}

/// Whether the table has a column of this name, whose constraint children inherit.
pub(super) fn hands_down(table: &TableDescriptor, name: &str) -> bool {
    column_named(table, name).is_some_and(ColumnDescriptor::hands_down_not_null)
}

/// Refuses a column of a new child whose constraint is weaker than that of the parent's.
pub(super) fn check_fit(child: &Table, at: usize, theirs: &ColumnDescriptor) -> Result<(), Error> {
    let attribute = match child.columns[at].not_null_constraint {
        _ if !theirs.hands_down_not_null() => return Ok(()),
        NotNullConstraint { no_inherit: true, .. } => "non-inherited",
        NotNullConstraint { not_valid: true, .. } if theirs.not_null => "NOT VALID",
        _ => return Ok(()),
    };
    let name = child.not_null_name(at).unwrap_or_default();
    Err(invalid_object(format!(
        "constraint \"{name}\" conflicts with {attribute} constraint on child table \"{}\"",
        child.name
    )))
}

/// 0A000 for SET NOT NULL without ONLY, if the column's constraint is NO INHERIT.
pub(super) fn check_settable(table: &TableDescriptor, action: &RelationAction) -> Result<(), Error> {
    if let RelationAction::AlterColumn(name, change) = action
        && **change == ColumnAction::NotNull(true)
        && let Some(at) =
            table.position_of(name).filter(|at| table.columns[*at].not_null_constraint.no_inherit)
    {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            changes_no_inherit(table, at).message.clone(),
        ));
    }
    Ok(())
}

/// Follows an action on a table with children. `was` is the column before it.
pub(super) async fn follow(
    ctx: &mut DdlContext<'_>,
    root: &Table,
    [was, column]: [&ColumnDescriptor; 2],
    action: &RelationAction,
    only: bool,
) -> Result<(), Error> {
    let is_set = matches!(action, RelationAction::AlterColumn(name, change)
        if *name == column.name && **change == ColumnAction::NotNull(true));
    let is_stronger = (column.not_null && !was.not_null) || !was.hands_down_not_null();
    if !column.hands_down_not_null() {
        return match action {
            RelationAction::InheritConstraint(..) if was.hands_down_not_null() => {
                release(ctx, root, &column.name).await
            }
            _ => Ok(()),
        };
    } else if !is_stronger && (!is_set || only) {
        return Ok(());
    }
    if only && !root.is_partitioned() {
        if !ctx.follows_postgres_18() && column.not_null_constraint == NotNullConstraint::default() {
            return Ok(());
        } else if is_set && !was.rejects_null() {
            let at = column_at(root, &column.name)?;
            return ctx.edit_table(root.oid, |next| next.columns[at].not_null_constraint.no_inherit = true);
        }
    }
    let is_validation = matches!(action, RelationAction::ValidateConstraint(_));
    let mode = if is_validation { Mode::ShareUpdateExclusive } else { Mode::AccessExclusive };
    let model = NotNullConstraint { not_valid: !column.not_null, ..inherited(ctx, root, column) };
    // The constraints that these tables have are their own, and outlast the new one.
    let (catalog, is_new) = (ctx.catalog(), !was.hands_down_not_null() && ctx.follows_postgres_18());
    let had_none_above = |child: &Table| {
        is_new
            && catalog
                .parents(child)
                .all(|parent| parent.oid == root.oid || !hands_down(parent, &column.name))
    };
    for child in ctx.subtree(root.oid).into_iter().skip(1) {
        let child = lock_child(ctx, child.oid, mode).await?;
        let at = column_at(&child, &column.name)?;
        if child.columns[at].rejects_null() && had_none_above(&child) {
            ctx.edit_table(child.oid, |next| make_local(next, at))?;
        }
        let child = ctx.table(child.oid)?;
        match &child.columns[at] {
            own if own.not_null_constraint.no_inherit => {
                check_settable(&child, action)?;
                return Err(changes_no_inherit(&child, at));
            }
            own if own.not_null || own.rejects_null() && model.not_valid => {
                ctx.edit_table(child.oid, |_| {})?
            }
            _ if only => {
                if matches!(action, RelationAction::AddConstraint(new) if matches!(new.kind, ConstraintKind::Key { .. }))
                {
                    not_null::check_fit_for_key(&child, &[at])?;
                }
                return Err(not_only(root));
            }
            own if own.rejects_null() => not_null::validate(ctx, &child, at).await?,
            _ => {
                // The writers of a child that lacked the constraint must learn of it.
                ctx.lock(child.oid).await?;
                not_null::put(ctx, &child, at, model.clone()).await?
            }
        }
    }
    Ok(())
}

/// After NO INHERIT, the children's constraints are their own.
async fn release(ctx: &mut DdlContext<'_>, root: &Table, name: &str) -> Result<(), Error> {
    if ctx.catalog().parents(root).any(|parent| hands_down(parent, name)) {
        let constraint = root.not_null_name(column_at(root, name)?).unwrap_or_default();
        let message =
            format!("cannot alter inherited constraint \"{constraint}\" on relation \"{}\"", root.name);
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    for oid in ctx.children(root.oid) {
        let at = column_at(&*lock_child(ctx, oid, Mode::AccessExclusive).await?, name)?;
        ctx.edit_table(oid, |next| make_local(next, at))?;
    }
    Ok(())
}
