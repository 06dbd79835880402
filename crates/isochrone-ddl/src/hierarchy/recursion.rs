//! How an action of ALTER TABLE reaches the descendants of its table.
//!
//! One that changes or drops something is repeated on each table that has it ([`steps`]). What an action adds
//! is handed down afterwards ([`hand_down`]), so that names and sequences are chosen once.

use std::collections::{BTreeSet, VecDeque};

use isochrone_catalog::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_gateway::locks::Mode;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{ColumnAction, Constraint, ConstraintKind, RelationAction, WhichTriggers};
use isochrone_types::{Error, SqlState, Type};

use super::create::inherited_column;
use super::inherit::check_generation;
use super::relatives::{
    Table, check_alike, column_named, inheritable_check, invalid_object, invalid_table, wrong_object,
};
use super::{clones, identity, indexes, not_null, rules};
use crate::DdlContext;
use crate::tables::column;
use crate::tables::constraints::dropped_not_null;
use crate::tables::create_table::Parts;

/// What children inherit by name.
#[derive(Clone, Copy)]
enum Member<'a> {
    Column(&'a str),
    Check(&'a str),
    /// By the name of its column.
    NotNull(&'a str),
}

impl Member<'_> {
    fn is_in(self, table: &TableDescriptor) -> bool {
        match self {
            Member::Column(name) => column_named(table, name).is_some(),
            Member::Check(name) => inheritable_check(table, name).is_some(),
            Member::NotNull(name) => not_null::hands_down(table, name),
        }
    }

    /// Whether the table would have it without its parents.
    fn is_local(self, table: &TableDescriptor) -> bool {
        match self {
            Member::Column(name) => {
                column_named(table, name).is_none_or(|c| !table.inheritance.columns.contains(&c.id))
            }
            Member::Check(name) => !table.inheritance.checks.contains(name),
            Member::NotNull(name) => column_named(table, name)
                .is_none_or(|c| !c.hands_down_not_null() || table.is_not_null_local(c)),
        }
    }

    fn make_local(self, table: &mut TableDescriptor) {
        match self {
            Member::Column(name) => {
                let id = column_named(table, name).map(|column| column.id);
                table.inheritance.columns.retain(|inherited| Some(*inherited) != id);
            }
            Member::Check(name) => _ = table.inheritance.checks.remove(name),
            Member::NotNull(name) => table
                .position_of(name)
                .into_iter()
                .for_each(|at| crate::tables::not_null::make_local(table, at)),
        }
    }

    fn refusal(self, table: &TableDescriptor, why: &str) -> Error {
        let (kind, name) = match self {
            Member::Column(name) => ("column", name),
            Member::Check(name) => ("constraint", name),
            Member::NotNull(name) => ("NOT NULL on column", name),
        };
        invalid_table(format!("{kind} \"{name}\" of \"{}\" {why}", table.name))
    }

    /// Whether a table inherits it from a parent that is not among these.
    fn comes_from_outside(self, ctx: &DdlContext<'_>, table: &Table, tables: &BTreeSet<u32>) -> bool {
        ctx.catalog().parents(table).any(|parent| !tables.contains(&parent.oid) && self.is_in(parent))
    }
}

const INHERITED: &str = "is inherited, so it follows the parent";

pub(super) fn not_only(table: &TableDescriptor) -> Error {
    invalid_table(format!("this change of \"{}\" must reach its children too", table.name))
        .with_hint("Leave out ONLY.")
}

/// An action with the oid of the table that it is applied to.
type Step = (u32, RelationAction);

/// What an action comes to. The table is locked, and the others are locked now.
pub(crate) async fn steps(
    ctx: &mut DdlContext<'_>,
    table: &Table,
    action: &RelationAction,
    only: bool,
    mode: Mode,
) -> Result<Vec<Step>, Error> {
    let only = only && ctx.catalog().has_children(table.oid);
    let special = match steps_on_not_null(ctx, table, action, only)? {
        None => steps_on_clones(ctx, table, action, only)?,
        steps => steps,
    };
    let steps = match special {
        Some(steps) => steps,
        None => targets(ctx, table, action, only)?.into_iter().map(|oid| (oid, action.clone())).collect(),
    };
    for (oid, _) in &steps {
        if *oid != table.oid {
            lock_child(ctx, *oid, mode).await?;
        }
    }
    Ok(steps)
}

pub(super) async fn lock_child(ctx: &mut DdlContext<'_>, oid: u32, mode: Mode) -> Result<Table, Error> {
    ctx.check_hold()?;
    ctx.names().require_owner(oid, Kind::Table)?;
    let table = ctx.lock_table_in(oid, mode).await?;
    ctx.state.deferred.refuse("ALTER TABLE", &table, false).map(|()| table)
}

/// The steps of an action that drops or renames a NOT NULL constraint. Children may have other names for it.
fn steps_on_not_null(
    ctx: &mut DdlContext<'_>,
    table: &Table,
    action: &RelationAction,
    only: bool,
) -> Result<Option<Vec<Step>>, Error> {
    let drop = Box::new(ColumnAction::NotNull(false));
    let at = match action {
        RelationAction::DropConstraint { name, if_exists, .. } => {
            dropped_not_null(ctx, table, name, *if_exists)
        }
        RelationAction::AlterColumn(name, change) if *change == drop && ctx.follows_postgres_18() => {
            table.position_of(name)
        }
        RelationAction::RenameConstraint(name, _) => table.not_null_at(name),
        _ => None,
    };
    let Some(column) = at.map(|at| &table.columns[at].name) else { return Ok(None) };
    let (member, mut steps) = (Member::NotNull(column), Vec::new());
    if !member.is_in(table) {
        steps.push((table.oid, action.clone()));
    } else if let RelationAction::RenameConstraint(name, _) = action {
        for oid in sharing(ctx, table, member, only)? {
            let heir = ctx.table(oid)?;
            if heir.not_null_at(name).is_some_and(|at| heir.columns[at].name == *column) {
                steps.push((oid, action.clone()));
            }
        }
    } else {
        let step = |oid| (oid, RelationAction::AlterColumn(column.clone(), drop.clone()));
        steps.extend(losing(ctx, table, member, only)?.into_iter().map(step));
    }
    Ok(Some(steps))
}

/// The steps of an action on a key or a foreign key, which has another name in each partition.
fn steps_on_clones(
    ctx: &DdlContext<'_>,
    table: &Table,
    action: &RelationAction,
    only: bool,
) -> Result<Option<Vec<Step>>, Error> {
    use RelationAction::{AlterConstraint, DropConstraint, DropPrimaryKey, ValidateConstraint};
    let name = match action {
        DropConstraint { name, .. } | AlterConstraint(name, _) => name,
        DropPrimaryKey => &table.primary.name,
        ValidateConstraint(name) if table.foreign_keys.iter().any(|key| key.name == *name) => name,
        _ => return Ok(None),
    };
    let (mut named, record) = (Vec::new(), &table.inheritance);
    let is_clone = if let Some(key) = table.foreign_keys.iter().find(|key| key.name == *name) {
        for (oid, clone) in clones::family(ctx, table.oid, key.oid) {
            named.extend(
                ctx.table(oid)?.foreign_keys.iter().find(|k| k.oid == clone).map(|k| (oid, k.name.clone())),
            );
        }
        record.clones.contains_key(&key.oid) && !matches!(action, ValidateConstraint(_))
    } else if let Some(index) = table.named_indexes().find(|i| i.constraint && i.name == *name) {
        named.extend(indexes::family(ctx, table.oid, index.id).into_iter().map(|(oid, i)| (oid, i.name)));
        record.indexes.contains_key(&index.id)
    } else if only && table.is_partitioned() && Member::Check(name).is_in(table) {
        return Err(not_only(table));
    } else {
        return Ok(None);
    };
    if is_clone {
        let mut error = Member::Check(name).refusal(table, INHERITED);
        if let AlterConstraint(..) = action {
            error.sqlstate = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
        }
        return Err(error);
    }
    let cascade = matches!(action, DropConstraint { cascade: true, .. });
    let step = |(oid, name)| match action {
        AlterConstraint(_, attributes) => (oid, AlterConstraint(name, *attributes)),
        ValidateConstraint(_) => (oid, ValidateConstraint(name)),
        _ => (oid, DropConstraint { if_exists: false, name, cascade }),
    };
    Ok(Some(named.into_iter().map(step).collect()))
}

/// The tables that an action is applied to as it is.
fn targets(
    ctx: &mut DdlContext<'_>,
    table: &Table,
    action: &RelationAction,
    only: bool,
) -> Result<Vec<u32>, Error> {
    use Member::{Check, Column};
    use RelationAction::*;
    match action {
        RenameColumn(name, _) if Column(name).is_in(table) => sharing(ctx, table, Column(name), only),
        RenameConstraint(name, _) if Check(name).is_in(table) => sharing(ctx, table, Check(name), only),
        DropColumn { name, .. } if Column(name).is_in(table) => {
            check_not_in_keys(ctx, table, name)?;
            losing(ctx, table, Column(name), only)
        }
        DropConstraint { name, .. } if Check(name).is_in(table) => losing(ctx, table, Check(name), only),
        AlterColumn(name, change) if Column(name).is_in(table) => {
            column_targets(ctx, table, name, change, only)
        }
        ValidateConstraint(name) if inheritable_check(table, name).is_some_and(|check| check.not_valid) => {
            if only {
                Err(not_only(table))
            } else {
                Ok(all(ctx, table))
            }
        }
        AddColumn { .. } if table.partition_of().is_some() => {
            Err(wrong_object(format!("\"{}\" is a partition, and has only its parent's columns", table.name)))
        }
        AddConstraint(new)
            if table.is_partitioned() && matches!(new.kind, ConstraintKind::UsingIndex { .. }) =>
        {
            Err(Error::unsupported("a constraint USING INDEX on a partitioned table"))
        }
        AddConstraint(new) => Ok(Vec::from_iter((!redeclare_check(ctx, table, new)?).then_some(table.oid))),
        Cluster(_) if table.is_partitioned() => Err(Error::unsupported("CLUSTER ON for a partitioned table")),
        _ => Ok(vec![table.oid]),
    }
}

fn all(ctx: &DdlContext<'_>, table: &Table) -> Vec<u32> {
    ctx.subtree(table.oid).iter().map(|table| table.oid).collect()
}

fn column_targets(
    ctx: &DdlContext<'_>,
    table: &Table,
    name: &str,
    change: &ColumnAction,
    only: bool,
) -> Result<Vec<u32>, Error> {
    let (member, catalog) = (Member::Column(name), ctx.catalog());
    let is_required = |table: &Table| not_null::hands_down(table, name);
    let is_shared =
        |table: &Table| column_named(table, name).is_some_and(|c| identity::is_shared(ctx, table, c));
    match change {
        ColumnAction::Type(_) => {
            check_not_in_keys(ctx, table, name)?;
            // Foreign keys to a partitioned table are checked again when its partitions have the new type.
            Ok(sharing(ctx, table, member, only)?.into_iter().rev().collect())
        }
        ColumnAction::Expression(_) if !only => Ok(all(ctx, table).into_iter().rev().collect()),
        ColumnAction::SetIdentity { .. } | ColumnAction::DropIdentity { .. } => {
            let below = ctx.subtree(table.oid).into_iter().skip(1).filter(is_shared).map(|table| table.oid);
            match Vec::from_iter(below.chain([table.oid])) {
                _ if is_shared(table) => Err(member.refusal(table, "has the identity of its parent")),
                oids if only && oids.len() > 1 => Err(not_only(table)),
                oids => Ok(oids),
            }
        }
        ColumnAction::DropExpression { .. } if only => {
            Err(Error::unsupported("DROP EXPRESSION for ONLY a table that has children"))
        }
        ColumnAction::DropExpression { .. } => sharing(ctx, table, member, only),
        ColumnAction::NotNull(false) if only && table.is_partitioned() => Err(not_only(table)),
        ColumnAction::NotNull(false) if catalog.partition_parent(table).is_some_and(is_required) => {
            Err(member.refusal(table, "is NOT NULL in the parent"))
        }
        ColumnAction::NotNull(false)
        | ColumnAction::Default(_)
        | ColumnAction::Statistics(_)
        | ColumnAction::Storage(_)
            if !only =>
        {
            Ok(all(ctx, table))
        }
        _ => Ok(vec![table.oid]),
    }
}

fn check_not_in_keys(ctx: &DdlContext<'_>, table: &Table, column: &str) -> Result<(), Error> {
    for table in ctx.subtree(table.oid) {
        if rules::is_in_key(&table, column)? {
            return Err(Member::Column(column).refusal(&table, "is part of its partition key"));
        }
    }
    Ok(())
}

/// The tables in which a member must stay alike. Fails if one of them also has it from elsewhere (HI1).
fn sharing(ctx: &DdlContext<'_>, table: &Table, member: Member, only: bool) -> Result<Vec<u32>, Error> {
    let oids = all(ctx, table);
    let within = oids.iter().copied().collect();
    match ctx.subtree(table.oid).iter().find(|table| member.comes_from_outside(ctx, table, &within)) {
        _ if only => Err(not_only(table)),
        Some(heir) => Err(member.refusal(heir, INHERITED)),
        None => Ok(oids),
    }
}

/// The tables that lose a dropped member: those that neither define it nor have it from another parent.
fn losing(ctx: &mut DdlContext<'_>, table: &Table, member: Member, only: bool) -> Result<Vec<u32>, Error> {
    let (mut in_order, mut going, mut next) = (vec![table.oid], BTreeSet::from([table.oid]), 0);
    if member.comes_from_outside(ctx, table, &going) {
        return Err(member.refusal(table, INHERITED));
    } else if only && table.is_partitioned() && !matches!(member, Member::NotNull(_)) {
        return Err(not_only(table));
    }
    while let Some(&parent) = in_order.get(next) {
        for oid in ctx.children(parent) {
            let child = ctx.table(oid)?;
            if only {
                ctx.edit_table(oid, |child| member.make_local(child))?;
            } else if member.is_local(&child) || member.comes_from_outside(ctx, &child, &going) {
                // The new version conflicts with a transaction that drops it from the other parent.
                ctx.edit_table(oid, |_| {})?;
            } else if going.insert(oid) {
                in_order.push(oid);
            }
        }
        next += 1;
    }
    Ok(in_order)
}

/// If a child adds a check that it has only inherited, that becomes its own too. Says whether it did.
fn redeclare_check(ctx: &mut DdlContext<'_>, table: &Table, new: &Constraint) -> Result<bool, Error> {
    let (Some(name), ConstraintKind::Check(condition)) = (&new.name, &new.kind) else { return Ok(false) };
    let is_mergeable = table.partition_of().is_none() && !Member::Check(name).is_local(table);
    let Some(old) = inheritable_check(table, name).filter(|_| is_mergeable) else { return Ok(false) };
    let text = ctx.define(Site::Row(table, Type::Bool), &condition.to_string())?;
    if !ctx.is_same_expression([(table, &old.expr), (table, &text)], Type::Bool) {
        return Ok(false);
    }
    if new.attributes.no_inherit {
        return Err(invalid_object(format!(
            "constraint \"{name}\" is inherited, so it cannot be NO INHERIT"
        )));
    }
    if !new.attributes.is_enforced() && !old.not_enforced {
        return Err(invalid_object(format!(
            "constraint \"{name}\" is inherited, so it cannot be NOT ENFORCED"
        )));
    }
    clones::check_mergeable(table, old, new.attributes.not_valid, new.attributes.is_enforced())?;
    ctx.notice("00000", format!("merging constraint \"{name}\" with inherited definition"));
    ctx.edit_table(table.oid, |next| Member::Check(name).make_local(next)).map(|()| true)
}

/// Gives the descendants what an action has added to a table. `old` is the table before it.
pub(crate) async fn hand_down(
    ctx: &mut DdlContext<'_>,
    old: &Table,
    action: &RelationAction,
    only: bool,
) -> Result<(), Error> {
    use RelationAction::{
        AddColumn, AddConstraint, AlterColumn, InheritConstraint, Triggers, ValidateConstraint,
    };
    let new = ctx.table(old.oid)?;
    if only && new.is_partitioned() && new.foreign_keys.len() > old.foreign_keys.len() {
        return Err(wrong_object("the foreign key of a partitioned table cannot be added with ONLY"));
    }
    match action {
        _ if !ctx.catalog().has_children(new.oid) && !matches!(action, InheritConstraint(..)) => {
            return Ok(());
        }
        Triggers(_, which) if new.is_partitioned() && !only => {
            return switch_triggers(ctx, &new, which).await;
        }
        AddColumn { .. }
        | AddConstraint(_)
        | AlterColumn(..)
        | InheritConstraint(..)
        | ValidateConstraint(_) => {}
        _ => return Ok(()),
    }
    for column in &new.columns {
        match old.column(column.id) {
            _ if column.hidden => {}
            None if only => return Err(not_only(&new)),
            None => add_column(ctx, &new, column).await?,
            Some(was) if column.is_identity() && !was.is_identity() => {
                // The dumps of PostgreSQL 15 say ONLY.
                if new.is_partitioned() && !only && ctx.follows_postgres_18() {
                    identity::hand_down(ctx, column, &ctx.children(new.oid)).await?
                }
            }
            Some(was) => not_null::follow(ctx, &new, [was, column], action, only).await?,
        }
    }
    for check in new.checks.iter().skip(old.checks.len()) {
        match check.no_inherit {
            true => {}
            false if only => return Err(not_only(&new)),
            false => add_check(ctx, &new, check).await?,
        }
    }
    if new.is_partitioned() {
        let [had, has] = [old, &new].map(|table| BTreeSet::from_iter(table.named_indexes().map(|i| i.id)));
        for id in &has - &had {
            indexes::complete(ctx, new.oid, id, only).await?;
        }
        for key in new.foreign_keys.iter().skip(old.foreign_keys.len()) {
            let partitions = ctx.children(new.oid);
            clones::hand_down_foreign_key(ctx, new.oid, key, partitions).await?;
        }
    }
    Ok(())
}

async fn add_column(ctx: &mut DdlContext<'_>, root: &Table, model: &ColumnDescriptor) -> Result<(), Error> {
    if model.is_identity() && !(root.is_partitioned() && ctx.follows_postgres_18()) {
        return Err(invalid_table("an identity column cannot be added to a table that has children"));
    }
    let mut todo = VecDeque::from(ctx.children(root.oid));
    while let Some(oid) = todo.pop_front() {
        let child = lock_child(ctx, oid, Mode::AccessExclusive).await?;
        if let Some(own) = column_named(&child, &model.name) {
            check_alike(own, model)?;
            if own.is_virtual() || model.is_virtual() {
                check_generation(ctx, own, model)?;
            }
            let message =
                format!("merging definition of column \"{}\" for child \"{}\"", own.name, child.name);
            ctx.notice("00000", message);
            // The new version conflicts with a transaction that drops the child's column.
            ctx.edit_table(oid, |_| {})?;
            continue;
        }
        let default =
            model.default.as_ref().map(|text| ctx.translate(Site::Row(root, model.ty), text, &child));
        let new = ColumnDescriptor {
            default: default.transpose()?,
            generated: model.generated,
            ..inherited_column(ctx, root, model)
        };
        column::append(ctx, &child, new, Parts::default()).await?;
        ctx.edit_table(oid, |next| {
            let id = next.column_like(root, model.id);
            next.inheritance.columns.extend(id);
        })?;
        todo.extend(ctx.children(oid));
    }
    Ok(())
}

async fn add_check(ctx: &mut DdlContext<'_>, root: &Table, check: &CheckDescriptor) -> Result<(), Error> {
    let mut todo = VecDeque::from(ctx.children(root.oid));
    while let Some(oid) = todo.pop_front() {
        lock_child(ctx, oid, Mode::AccessExclusive).await?;
        if clones::inherit_check(ctx, root, check, oid, check.not_valid).await? {
            todo.extend(ctx.children(oid));
        }
    }
    Ok(())
}

/// After ENABLE or DISABLE TRIGGER on a partitioned table: the clones follow.
async fn switch_triggers(ctx: &mut DdlContext<'_>, root: &Table, which: &WhichTriggers) -> Result<(), Error> {
    for trigger in &root.triggers.list {
        if !matches!(which, WhichTriggers::Named(name) if *name != trigger.name) {
            let (mode, state) = (Mode::ShareRowExclusive, trigger.enabled);
            clones::edit_clones(ctx, root.oid, trigger.oid, mode, &|list, at| list[at].enabled = state)
                .await?;
        }
    }
    if *which == WhichTriggers::All && ctx.names().is_superuser() {
        for oid in all(ctx, root) {
            ctx.lock_in(oid, Mode::ShareRowExclusive).await?;
            ctx.edit_table(oid, |next| {
                next.triggers.foreign_keys_disabled = root.triggers.foreign_keys_disabled
            })?;
        }
    }
    Ok(())
}
