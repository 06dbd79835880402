//! Hands checks down to children, and foreign keys and row triggers down to partitions (HI1, HI3).

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_catalog::descriptor::{CheckDescriptor, ForeignKeyDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::routines::Trigger;
use isochrone_gateway::locks::Mode;
use isochrone_plan::definition::Site;
use isochrone_syntax::name::made_name;
use isochrone_types::{Error, Type};

use super::relatives::{Table, column_in, invalid_object};
use crate::tables::create_table::{WantedCheck, add_checks, constraint_name};
use crate::tables::{constraints, foreign_key};
use crate::{DdlContext, trigger};

/// Refuses a table's own check as a stand-in for one with the same condition.
pub(super) fn check_mergeable(
    table: &Table,
    own: &CheckDescriptor,
    may_be_invalid: bool,
    is_enforced: bool,
) -> Result<(), Error> {
    let attribute = match own {
        CheckDescriptor { no_inherit: true, .. } => "NO INHERIT",
        CheckDescriptor { not_enforced: true, .. } if is_enforced => "NOT ENFORCED",
        CheckDescriptor { not_valid: true, .. } if is_enforced && !may_be_invalid => "NOT VALID",
        _ => return Ok(()),
    };
    let (name, table) = (&own.name, &table.name);
    Err(invalid_object(format!(
        "constraint \"{name}\" of \"{table}\" is {attribute}, so it cannot be merged"
    )))
}

/// Gives a locked child a check of its parent. False if it had that check already.
pub(super) async fn inherit_check(
    ctx: &mut DdlContext<'_>,
    parent: &Table,
    check: &CheckDescriptor,
    child: u32,
    not_valid: bool,
) -> Result<bool, Error> {
    let child = ctx.table(child)?;
    let mut next = TableDescriptor::clone(&child);
    let own = child.checks.iter().find(|own| {
        own.name == check.name
            && ctx.is_same_expression([(&child, &own.expr), (parent, &check.expr)], Type::Bool)
    });
    if let Some(own) = own {
        check_mergeable(&child, own, not_valid, !check.not_enforced)?;
        ctx.notice("00000", format!("merging constraint \"{}\" with inherited definition", own.name));
    } else {
        let sql = ctx.translate(Site::Row(parent, Type::Bool), &check.expr, &child)?;
        let wanted = WantedCheck {
            name: Some(check.name.clone()),
            sql,
            no_inherit: false,
            not_enforced: check.not_enforced,
        };
        add_checks(ctx, &mut next, vec![wanted], not_valid)?;
        constraints::verify_check(ctx, &child, &next.checks[child.checks.len()]).await?;
    }
    if own.is_none() || parent.is_partitioned() {
        next.inheritance.checks.insert(check.name.clone());
    }
    ctx.put_table(next).map(|()| own.is_none())
}

/// A foreign key or a trigger and all its clones, as the oids of the table and of the object.
pub(crate) fn family(ctx: &DdlContext<'_>, table: u32, object: u32) -> Vec<(u32, u32)> {
    let (catalog, mut all, mut next) = (ctx.catalog(), vec![(table, object)], 0);
    while let Some(&(table, object)) = all.get(next) {
        for child in catalog.children(table) {
            let clones = child.inheritance.clones.iter().filter(|(_, of)| **of == object);
            all.extend(clones.map(|(clone, _)| (child.oid, *clone)));
        }
        next += 1;
    }
    all
}

/// Gives these partitions a foreign key of their parent, and checks their rows. An equal key is adopted.
pub(super) async fn hand_down_foreign_key(
    ctx: &mut DdlContext<'_>,
    parent: u32,
    key: &ForeignKeyDescriptor,
    partitions: Vec<u32>,
) -> Result<(), Error> {
    let parent = ctx.table(parent)?;
    let mut todo = VecDeque::from_iter(partitions.into_iter().map(|child| (key.oid, child)));
    while let Some((original, oid)) = todo.pop_front() {
        ctx.check_hold()?;
        let mut child = Arc::unwrap_or_clone(ctx.lock_table_in(oid, Mode::ShareRowExclusive).await?);
        ctx.state.deferred.refuse("ALTER TABLE", &child, false)?;
        let mut clone = ForeignKeyDescriptor { comment: None, ..key.clone() };
        for id in clone.columns.iter_mut().map(|pair| &mut pair.0).chain(&mut clone.delete_sets) {
            *id = column_in(&child, &parent, *id)?;
        }
        let equal = child.foreign_keys.iter().position(|own| {
            let renamed = ForeignKeyDescriptor {
                oid: key.oid,
                name: key.name.clone(),
                comment: None,
                not_valid: key.not_valid,
                not_enforced: key.not_enforced,
                ..(*own).clone()
            };
            renamed == clone && !child.inheritance.clones.contains_key(&own.oid)
        });
        if let Some(at) = equal {
            let own = child.foreign_keys[at].clone();
            if own.not_enforced != key.not_enforced {
                return Err(invalid_object(format!(
                    "constraint \"{}\" enforceability conflicts with constraint \"{}\" on relation \"{}\"",
                    key.name, own.name, child.name
                )));
            }
            child.inheritance.clones.insert(own.oid, original);
            ctx.put_table(child)?;
            if own.not_valid && !key.not_valid {
                for (table, clone) in family(ctx, oid, own.oid) {
                    let table = ctx.lock_table_in(table, Mode::ShareRowExclusive).await?;
                    if let Some(clone) = table.foreign_keys.iter().find(|key| key.oid == clone) {
                        constraints::validate(ctx, &table, &clone.name).await?;
                    }
                }
            }
            continue;
        }
        clone.oid = ctx.db.new_oid().await?;
        let is_taken = ctx.follows_postgres_18() && child.constraint_names().any(|name| *name == key.name);
        let name = if is_taken { made_name(&key.name, "", "1") } else { key.name.clone() };
        clone.name = constraint_name(&child, None, &name)?;
        child.inheritance.clones.insert(clone.oid, original);
        child.foreign_keys.push(clone.clone());
        ctx.put_table(child)?;
        foreign_key::verify(ctx, oid, &clone).await?;
        todo.extend(ctx.children(oid).into_iter().map(|below| (clone.oid, below)));
    }
    Ok(())
}

/// After CREATE TRIGGER on a table: does the same on its partitions.
pub(crate) async fn complete_trigger(
    ctx: &mut DdlContext<'_>,
    table: &Table,
    trigger: &Trigger,
    replace: bool,
) -> Result<(), Error> {
    if !table.is_partitioned() {
        return Ok(());
    }
    // The trigger that it replaces may have had clones.
    edit_clones(ctx, table.oid, trigger.oid, Mode::ShareRowExclusive, &|list, at| drop(list.remove(at)))
        .await?;
    let partitions = ctx.children(table.oid);
    hand_down_trigger(ctx, table.oid, trigger, partitions, replace).await
}

/// Gives these partitions a trigger of their parent, if it is one for each row.
pub(super) async fn hand_down_trigger(
    ctx: &mut DdlContext<'_>,
    parent: u32,
    model: &Trigger,
    partitions: Vec<u32>,
    replace: bool,
) -> Result<(), Error> {
    if !model.row {
        return Ok(());
    }
    let parent = ctx.table(parent)?;
    let mut todo = VecDeque::from_iter(partitions.into_iter().map(|child| (model.oid, child)));
    while let Some((original, table)) = todo.pop_front() {
        ctx.check_hold()?;
        // A table gets its owner at the end of the statement that makes it.
        if ctx.state.settled.as_ref().is_none_or(|before| before.table_by_oid(table).is_some()) {
            ctx.names().require(table, Kind::Table, "t")?;
        }
        let mut child = Arc::unwrap_or_clone(ctx.lock_table_in(table, Mode::ShareRowExclusive).await?);
        let oid = ctx.db.new_oid().await?;
        let columns =
            model.columns.iter().map(|id| column_in(&child, &parent, *id)).collect::<Result<_, _>>()?;
        let when = model.when.as_ref().map(|text| ctx.translate(Site::Trigger(&parent), text, &child));
        child.triggers.list.retain(|own| !replace || own.name != model.name);
        child.triggers.list.push(Trigger {
            oid,
            columns,
            when: when.transpose()?,
            comment: None,
            ..model.clone()
        });
        child.inheritance.clones.insert(oid, original);
        trigger::put(ctx, child)?;
        todo.extend(ctx.children(table).into_iter().map(|below| (oid, below)));
    }
    Ok(())
}

/// Changes each clone of a trigger. `edit` gets the triggers of its table, and its position among them.
pub(crate) async fn edit_clones(
    ctx: &mut DdlContext<'_>,
    table: u32,
    trigger: u32,
    mode: Mode,
    edit: &(dyn Fn(&mut Vec<Trigger>, usize) + Sync),
) -> Result<(), Error> {
    for (table, oid) in family(ctx, table, trigger).into_iter().skip(1) {
        let mut next = Arc::unwrap_or_clone(ctx.lock_table_in(table, mode).await?);
        if let Some(at) = next.triggers.list.iter().position(|clone| clone.oid == oid) {
            edit(&mut next.triggers.list, at);
        }
        trigger::put(ctx, next)?;
    }
    Ok(())
}
