//! CREATE, ALTER and DROP TRIGGER, and ENABLE or DISABLE. A trigger depends on the columns that UPDATE OF and WHEN name.

mod built_in;

use std::sync::Arc;

use isochrone_base::version::CATALOG;
use isochrone_catalog::codec;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::links::Link;
use isochrone_catalog::routines::{Declared, Event, Timing, Trigger};
use isochrone_gateway::locks::Mode;
use isochrone_plan::bind::Binder;
use isochrone_plan::bind::signature;
use isochrone_plan::definition::Site;
use isochrone_plan::writes::triggers::bind_when;
use isochrone_syntax::ast::{
    CreateTrigger, Firing, ObjectName, RoutineName, Transition, TriggerEvent, TriggerTiming, WhichTriggers,
};
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Depth;
use isochrone_types::{Error, SqlState};

use crate::drop::{depended_on, described};
use crate::hierarchy::clones;
use crate::tables::column::column_at;
use crate::{DdlContext, routine};

/// A change of one trigger.
pub(crate) enum TriggerChange<'a> {
    Drop { if_exists: bool },
    Rename(&'a str),
    Comment(Option<String>),
}

/// The trigger as far as it names no other object.
fn describe(create: &CreateTrigger) -> Result<Trigger, Error> {
    if create.from.is_some() || create.attributes.not_valid || create.attributes.no_inherit {
        return Err(Error::unsupported("FROM, NOT VALID or NO INHERIT in a constraint trigger"));
    }
    let mut transitions = [None, None];
    for Transition { is_new, is_table, name } in &create.transitions {
        if !is_table {
            return Err(Error::unsupported("ROW in the REFERENCING clause"));
        }
        if transitions[usize::from(*is_new)].replace(name.clone()).is_some()
            || transitions[0] == transitions[1]
        {
            let message = "OLD TABLE and NEW TABLE can each stand once, with different names";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
    }
    let event = |event: &TriggerEvent| match event {
        TriggerEvent::Insert => Event::Insert,
        TriggerEvent::Update => Event::Update,
        TriggerEvent::Delete => Event::Delete,
        TriggerEvent::Truncate => Event::Truncate,
    };
    Ok(Trigger {
        name: create.name.clone(),
        enabled: b'O',
        constraint: create.constraint,
        timing: match create.timing {
            TriggerTiming::Before => Timing::Before,
            TriggerTiming::After => Timing::After,
            TriggerTiming::InsteadOf => Timing::Instead,
        },
        events: create.events.iter().fold(0, |all, one| all | event(one) as u8),
        deferrable: create.attributes.is_deferrable(),
        deferred: create.attributes.is_deferred(),
        transitions,
        row: create.for_each_row,
        arguments: create.arguments.clone(),
        ..Trigger::default()
    })
}

pub(crate) async fn create(ctx: &mut DdlContext<'_>, create: &CreateTrigger) -> Result<(), Error> {
    let &CreateTrigger { ref table, ref columns, ref function, ref when, replace, .. } = create;
    let mut trigger = describe(create)?;
    ctx.begin().await?;
    ctx.require_version(CATALOG, "CREATE TRIGGER")?;
    ctx.require_on(table, crate::access::Need::Privilege("t"))?;
    let table = ctx.lock_named(table, Mode::ShareRowExclusive).await?;
    if let Some(n) = (0..columns.len()).find(|n| columns[..*n].contains(&columns[*n])) {
        return Err(Error::new(
            SqlState::DUPLICATE_COLUMN,
            format!("column \"{}\" specified more than once", columns[n]),
        ));
    }
    trigger.columns = columns
        .iter()
        .map(|name| Ok(table.columns[column_at(&table, name)?].id))
        .collect::<Result<_, Error>>()?;
    trigger.when =
        when.as_ref().map(|when| ctx.define(Site::Trigger(&table), ctx.source(when.span))).transpose()?;
    check(ctx, &table, &trigger)?;
    let function = match built_in::find(ctx, function, &trigger)? {
        Some(built_in) => built_in,
        None => find_function(ctx, function)?,
    };
    let mut next = TableDescriptor::clone(&table);
    let old = next.triggers.list.extract_if(.., |t| replace && t.name == trigger.name).next();
    old.iter().try_for_each(|old| check_own(&table, old, SqlState::DUPLICATE_OBJECT))?;
    let (oid, comment) =
        if let Some(old) = old { (old.oid, old.comment) } else { (ctx.db.new_oid().await?, None) };
    let trigger = Trigger { oid, comment, function, ..trigger };
    next.triggers.list.push(trigger.clone());
    put(ctx, next)?;
    clones::complete_trigger(ctx, &table, &trigger, replace).await
}

/// Drops the triggers that run the function with this oid and name, or refuses (2BP01).
pub(crate) async fn drop_callers(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    name: &str,
    cascade: bool,
) -> Result<(), Error> {
    let names = ctx.names();
    let users = names.snapshot.tables_with(&[Link::uses(oid)]);
    for table in users.filter(|table| table.triggers.list.iter().any(|t| t.function == oid)) {
        let mut next = TableDescriptor::clone(table);
        for trigger in next.triggers.list.extract_if(.., |t| t.function == oid) {
            let dependent = format!("trigger {} on {}", trigger.name, described(ctx, table.oid));
            depended_on(ctx, &format!("function {name}"), &dependent, cascade)?;
        }
        ctx.lock(table.oid).await?;
        ctx.put_table(next)?;
    }
    Ok(())
}

/// Fails with this state for the clone of a partitioned table's trigger.
fn check_own(table: &TableDescriptor, trigger: &Trigger, state: SqlState) -> Result<(), Error> {
    if !table.inheritance.clones.contains_key(&trigger.oid) {
        return Ok(());
    }
    let message =
        format!("trigger \"{}\" on \"{}\" belongs to the partitioned table", trigger.name, table.name);
    Err(Error::new(state, message))
}

/// The oid of a user's trigger function.
fn find_function(ctx: &DdlContext<'_>, function: &ObjectName) -> Result<u32, Error> {
    let names = ctx.names();
    let function = signature::find(
        "function",
        &RoutineName { name: function.clone(), parameters: Some(Vec::new()) },
        &names,
        ctx.settings,
    )?;
    names.require(function.oid, Kind::Routine, "X")?;
    if function.result != Declared::Trigger {
        return Err(Error::new(
            SqlState::INVALID_OBJECT_DEFINITION,
            format!("function {} must return type trigger", function.name),
        ));
    }
    Ok(function.oid)
}

fn check(ctx: &DdlContext<'_>, table: &Arc<TableDescriptor>, t: &Trigger) -> Result<(), Error> {
    let [old, new, generated] = t.when.as_ref().map_or(Ok([false; 3]), |text| {
        Binder::run(&ctx.query.view(ctx.names()), ctx.settings, "", &[], Depth::Shallow, |b| {
            let (condition, [old, new]) = bind_when(b, table, text)?;
            let generated = new.iter().zip(&table.columns).filter(|(_, c)| c.is_generated());
            let generated = generated.map(|(col, _)| *col).collect();
            Ok([old, new, generated].map(|cols| condition.refers_to(&cols)))
        })
    })?;
    let (is_view, instead, truncates) =
        (table.view.is_some(), t.timing == Timing::Instead, t.is_on(Event::Truncate));
    let [old_table, new_table] = t.transitions.each_ref().map(Option::is_some);
    let transitions = old_table || new_table;
    if if is_view {
        table.plain_view().is_none() || t.row && !instead || truncates || transitions
    } else {
        instead
    } {
        return Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{} cannot have such a trigger", described(ctx, table.oid)),
        ));
    }
    let unsupported = [
        (
            truncates && (t.row || transitions || t.when.is_some()),
            "FOR EACH ROW, REFERENCING or WHEN in a TRUNCATE trigger",
        ),
        (
            instead && (!t.row || t.when.is_some() || !t.columns.is_empty()),
            "FOR EACH STATEMENT, WHEN or a column list in an INSTEAD OF trigger",
        ),
        (
            transitions && (!t.events.is_power_of_two() || !t.columns.is_empty()),
            "a transition table with several events or a column list",
        ),
    ];
    let invalid = [
        (generated && t.timing == Timing::Before, "a BEFORE trigger cannot test NEW generated columns"),
        (transitions && t.timing != Timing::After, "only an AFTER trigger can have transition tables"),
        ((old || new) && !t.row, "statement trigger's WHEN condition cannot reference column values"),
        ((old || old_table) && t.is_on(Event::Insert), "an INSERT trigger cannot reference OLD values"),
        ((new || new_table) && t.is_on(Event::Delete), "a DELETE trigger cannot reference NEW values"),
    ];
    unsupported.iter().find(|rule| rule.0).map_or(Ok(()), |rule| Err(Error::unsupported(rule.1)))?;
    invalid
        .iter()
        .find(|rule| rule.0)
        .map_or(Ok(()), |rule| Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, rule.1)))
}

pub(crate) fn put(ctx: &mut DdlContext<'_>, mut table: TableDescriptor) -> Result<(), Error> {
    table.triggers.list.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(two) = table.triggers.list.windows(2).find(|two| two[0].name == two[1].name) {
        return Err(Error::new(
            SqlState::DUPLICATE_OBJECT,
            format!("trigger \"{}\" for relation \"{}\" already exists", two[0].name, table.name),
        ));
    }
    routine::check_size(codec::encode_table(&table).len())?;
    ctx.put_table(table)
}

fn position(table: &TableDescriptor, name: &str) -> Result<usize, Error> {
    table.triggers.list.iter().position(|t| t.name == name).ok_or_else(|| {
        let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

pub(crate) async fn change(
    ctx: &mut DdlContext<'_>,
    table: &Name,
    name: &str,
    change: TriggerChange<'_>,
) -> Result<(), Error> {
    let if_exists = matches!(change, TriggerChange::Drop { if_exists: true });
    if ctx.require_on(table, crate::access::Need::Owner)?.is_none() {
        return ctx.skip_if(if_exists, ctx.names().missing(table));
    }
    let mode = match change {
        TriggerChange::Comment(_) => Mode::ShareUpdateExclusive,
        _ => Mode::AccessExclusive,
    };
    let mut next = TableDescriptor::clone(&*ctx.lock_named(table, mode).await?);
    match (position(&next, name), change) {
        (Err(missing), _) => return ctx.skip_if(if_exists, missing),
        (Ok(at), TriggerChange::Drop { .. }) => {
            let trigger = next.triggers.list.remove(at);
            check_own(&next, &trigger, SqlState::DEPENDENT_OBJECTS_STILL_EXIST)?;
            clones::edit_clones(ctx, next.oid, trigger.oid, mode, &|list, at| drop(list.remove(at))).await?;
        }
        (Ok(at), TriggerChange::Rename(new)) => {
            check_own(&next, &next.triggers.list[at], SqlState::FEATURE_NOT_SUPPORTED)?;
            let rename = |list: &mut Vec<Trigger>, at: usize| new.clone_into(&mut list[at].name);
            clones::edit_clones(ctx, next.oid, next.triggers.list[at].oid, mode, &rename).await?;
            rename(&mut next.triggers.list, at);
        }
        (Ok(at), TriggerChange::Comment(text)) => next.triggers.list[at].comment = text,
    }
    put(ctx, next)
}

/// ENABLE or DISABLE TRIGGER of a locked table.
pub(crate) fn enable(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    which: &WhichTriggers,
    firing: Firing,
) -> Result<(), Error> {
    let state = match firing {
        Firing::Origin => b'O',
        Firing::Replica => b'R',
        Firing::Always => b'A',
        Firing::Never => b'D',
    };
    let mut next = table.clone();
    match which {
        WhichTriggers::Named(name) => next.triggers.list[position(table, name)?].enabled = state,
        WhichTriggers::User | WhichTriggers::All => {
            next.triggers.list.iter_mut().for_each(|t| t.enabled = state)
        }
    }
    if *which == WhichTriggers::All {
        if !next.foreign_keys.is_empty() || !ctx.catalog().referring_to_rows(&next).is_empty() {
            ctx.names().require_attribute("superuser", "switch the triggers of foreign keys")?;
        }
        if firing != Firing::Never || ctx.names().is_superuser() {
            next.triggers.foreign_keys_disabled = firing == Firing::Never;
        }
    }
    put(ctx, next)
}

/// Before the column at this position goes.
pub(crate) fn drop_using(
    ctx: &mut DdlContext<'_>,
    table: &mut TableDescriptor,
    at: usize,
    cascade: bool,
) -> Result<(), Error> {
    let (column, of) = (&table.columns[at], described(ctx, table.oid));
    table.triggers.list.extract_if(.., |t| t.columns.contains(&column.id)).try_for_each(|t| {
        depended_on(
            ctx,
            &format!("column {} of {of}", column.name),
            &format!("trigger {} on {of}", t.name),
            cascade,
        )
    })
}

/// 55006 while deferred triggers hold rows of the table.
pub(crate) fn refuse_pending(ctx: &DdlContext<'_>, oid: u32) -> Result<(), Error> {
    if ctx.state.triggers.tables().any(|table| table == oid) {
        return Err(Error::new(
            SqlState::OBJECT_IN_USE,
            format!("cannot change {} because it has pending trigger events", described(ctx, oid)),
        ));
    }
    Ok(())
}

/// May this descriptor take the place of the present one?
pub(crate) fn check_change(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let Some(old) = ctx.table(new.oid).ok().filter(|old| !old.triggers.list.is_empty()) else {
        return Ok(());
    };
    refuse_pending(ctx, new.oid)?;
    let mut watched = new.triggers.list.iter().flat_map(|trigger| &trigger.columns);
    if watched.any(|id| old.column(*id).map(|c| c.ty) != new.column(*id).map(|c| c.ty)) {
        return Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot alter type of a column used in a trigger definition",
        ));
    }
    Ok(())
}
