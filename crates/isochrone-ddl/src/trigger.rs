//! CREATE, ALTER and DROP TRIGGER, and ENABLE or DISABLE. A trigger depends on the columns that UPDATE OF and WHEN name.

use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::locks::Mode;
use isochrone_catalog::routines::{Declared, Event, Timing, Trigger};
use isochrone_catalog::{codec, store, stored};
use isochrone_plan::bind::Binder;
use isochrone_plan::bind::signature::{self, Reference};
use isochrone_plan::triggers::bind_when;
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_syntax::stack::Depth;
use isochrone_types::{Error, SqlState};

use crate::column::column_at;
use crate::drop::{depended_on, described};
use crate::routine_statement::{TriggerChange, Which};
use crate::{DdlContext, routine};

pub(crate) async fn create(
    ctx: &mut DdlContext<'_>,
    table: &Name,
    mut trigger: Trigger,
    columns: &[String],
    function: &Name,
    replace: bool,
) -> Result<(), Error> {
    ctx.require_on(table, crate::access::Need::Privilege("t"))?;
    let (table, names) = (ctx.lock_named(table, Mode::ShareRowExclusive).await?, ctx.names());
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
    trigger.when = trigger.when.map(|text| stored::to_stored(&text, &table.schema, &names)).transpose()?;
    check(ctx, &table, &trigger)?;
    let function = signature::find(
        &Reference { kind: "function", name: function.clone(), parameters: Some(Vec::new()) },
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
    let mut next = TableDescriptor::clone(&table);
    let old = next.triggers.list.extract_if(.., |t| replace && t.name == trigger.name).next();
    let (oid, comment) =
        if let Some(old) = old { (old.oid, old.comment) } else { (store::new_oid(ctx.store()).await?, None) };
    next.triggers.list.push(Trigger { oid, comment, function: function.oid, ..trigger });
    put(ctx, next)
}

fn check(ctx: &DdlContext<'_>, table: &Arc<TableDescriptor>, t: &Trigger) -> Result<(), Error> {
    let [old, new] = t.when.as_ref().map_or(Ok([false; 2]), |text| {
        Binder::run(&ctx.query.view(ctx.names()), ctx.settings, "", &[], Depth::Shallow, |b| {
            bind_when(b, table, text).map(|(e, cols)| cols.map(|cols| e.refers_to(&cols)))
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

fn put(ctx: &mut DdlContext<'_>, mut table: TableDescriptor) -> Result<(), Error> {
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

pub(crate) async fn change(
    ctx: &mut DdlContext<'_>,
    table: &Name,
    changes: &[(Which, TriggerChange)],
    if_exists: bool,
) -> Result<(), Error> {
    if ctx.require_on(table, crate::access::Need::Owner)?.is_none() {
        return ctx.skip_if(if_exists, ctx.names().missing(table));
    }
    let mode = changes.iter().map(|(_, change)| match change {
        TriggerChange::Comment(_) => Mode::ShareUpdateExclusive,
        TriggerChange::Enable(_) => Mode::ShareRowExclusive,
        TriggerChange::Drop | TriggerChange::Rename(_) => Mode::AccessExclusive,
    });
    let mut next =
        TableDescriptor::clone(&*ctx.lock_named(table, mode.max().unwrap_or(Mode::AccessShare)).await?);
    for (which, change) in changes {
        let triggers = &mut next.triggers;
        let range = match which {
            Which::Named(name) if let Some(at) = triggers.list.iter().position(|t| t.name == *name) => {
                at..at + 1
            }
            Which::Named(name) => {
                return ctx.skip_if(
                    if_exists && matches!(change, TriggerChange::Drop),
                    Error::new(
                        SqlState::UNDEFINED_OBJECT,
                        format!("trigger \"{name}\" for table \"{}\" does not exist", table.name),
                    ),
                );
            }
            Which::User | Which::All => 0..triggers.list.len(),
        };
        match change {
            TriggerChange::Drop => drop(triggers.list.drain(range)),
            TriggerChange::Rename(name) => triggers.list[range.start].name.clone_from(name),
            TriggerChange::Comment(text) => triggers.list[range.start].comment.clone_from(text),
            TriggerChange::Enable(state) => {
                triggers.list[range].iter_mut().for_each(|t| t.enabled = *state);
                if let Which::All = which {
                    if !next.foreign_keys.is_empty() || ctx.catalog().referring(next.oid).next().is_some() {
                        ctx.names().require_attribute("superuser", "switch the triggers of foreign keys")?;
                    } else if *state == b'D' && !ctx.names().is_superuser() {
                        continue;
                    }
                    triggers.foreign_keys_disabled = *state == b'D';
                }
            }
        }
    }
    put(ctx, next)
}

/// A condition in which a column of OLD and NEW has another name.
fn renamed(when: &str, from: &str, to: &str) -> String {
    Lexer::replace(when, |t| {
        let row = t.ident_at(t.at).filter(|row| row == "old" || row == "new")?;
        t.at += 1;
        (t.eat(".") && t.ident().ok()? == from).then(|| format!("{row}.{}", quote_ident(to)))
    })
}

fn uses(trigger: &Trigger, column: &ColumnDescriptor) -> bool {
    trigger.columns.contains(&column.id)
        || trigger.when.as_ref().is_some_and(|when| renamed(when, &column.name, "") != *when)
}

/// Before the column at this position goes.
pub(crate) fn drop_using(
    ctx: &mut DdlContext<'_>,
    table: &mut TableDescriptor,
    at: usize,
    cascade: bool,
) -> Result<(), Error> {
    let (column, of) = (&table.columns[at], described(ctx, table.oid));
    table.triggers.list.extract_if(.., |t| uses(t, column)).try_for_each(|t| {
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

/// Before a descriptor takes the place of the present one: conditions follow the names of their columns.
pub(crate) fn follow_change(ctx: &DdlContext<'_>, new: &mut TableDescriptor) -> Result<(), Error> {
    let Some(old) = ctx.table(new.oid).ok().filter(|old| !old.triggers.list.is_empty()) else {
        return Ok(());
    };
    refuse_pending(ctx, new.oid)?;
    for (was, is) in
        new.columns.iter().filter_map(|c| Some((old.column(c.id)?, c))).filter(|(was, is)| was != is)
    {
        for trigger in new.triggers.list.iter_mut().filter(|t| uses(t, was)) {
            if was.ty != is.ty {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "cannot alter type of a column used in a trigger definition",
                ));
            }
            trigger.when = trigger.when.take().map(|when| renamed(&when, &was.name, &is.name));
        }
    }
    Ok(())
}
