//! CREATE SEQUENCE, and the sequences of SERIAL and identity columns.

use std::num::{IntErrorKind, ParseIntError};

use isochrone_catalog::bound::{Binding, BoundText};
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::former_key;
use isochrone_catalog::grants::Kind;
use isochrone_plan::bind::types::data_type;
use isochrone_plan::definition::{Site, stored_form};
use isochrone_syntax::ast::{NewRelation, Persistence, SequenceOption};
use isochrone_syntax::name::Name;
use isochrone_types::Datum;
use isochrone_types::{Error, SqlState, Type};

use crate::relation::limits;
use crate::{Action, DdlContext, check_distinct};

fn number(text: &str) -> Result<i64, Error> {
    text.parse().map_err(|e: ParseIntError| match e.kind() {
        IntErrorKind::InvalidDigit => Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type bigint: \"{text}\""),
        ),
        _ => Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("value \"{text}\" is out of range for type bigint"),
        ),
    })
}

fn cache_size(n: i64) -> Result<u32, Error> {
    if n < 1 {
        return Err(Error::invalid_parameter(format!("CACHE ({n}) must be greater than zero")));
    }
    Ok(u32::try_from(n).unwrap_or(u32::MAX))
}

/// A sequence with these options.
pub(crate) fn descriptor(
    oid: u32,
    schema: &str,
    name: &str,
    ty: Type,
    options: &SequenceChange,
) -> Result<SequenceDescriptor, Error> {
    let (low, high) = limits(ty)?;
    let (min, max, start) =
        (options.min.flatten(), options.max.flatten(), options.restart.flatten().or(options.start));
    let (increment, cycle, cache) = (
        options.increment.unwrap_or(1),
        options.cycle == Some(true),
        cache_size(options.cache.unwrap_or(1))?,
    );
    if increment == 0 {
        return Err(Error::invalid_parameter("INCREMENT must not be zero"));
    }
    let min = min.unwrap_or(if increment > 0 { 1 } else { low });
    let max = max.unwrap_or(if increment > 0 { high } else { -1 });
    if min < low || max > high || min > max {
        return Err(Error::invalid_parameter(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
    }
    let start = start.unwrap_or(if increment > 0 { min } else { max });
    if start < min || start > max {
        return Err(Error::invalid_parameter(format!(
            "START value ({start}) cannot be outside MINVALUE ({min}) and MAXVALUE ({max})"
        )));
    }
    Ok(SequenceDescriptor {
        oid,
        counter: oid,
        schema: schema.to_string(),
        name: name.to_string(),
        start,
        increment,
        min,
        max,
        cycle,
        cache,
        owned_by: None,
        ty,
        logged: options.logged,
    })
}

/// Whether a sequence is logged if it has no persistence of its own.
pub(crate) fn is_logged_by_default(ctx: &DdlContext<'_>, sequence: &SequenceDescriptor) -> bool {
    let owner = sequence.owned_by.and_then(|(table, _)| ctx.table(table).ok());
    owner.is_none_or(|table| !table.replication.is_unlogged)
}

/// CREATE SEQUENCE.
pub(crate) async fn create(
    ctx: &mut DdlContext<'_>,
    new: &NewRelation,
    options: &[SequenceOption],
) -> Result<(), Error> {
    let schema = ctx.begin_create(&new.name, new.persistence == Persistence::Temporary).await?;
    let name = &new.name.name;
    if let Err(e) = ctx.catalog().check_free(&schema, name) {
        if new.if_not_exists {
            ctx.notice("42P07", format!("relation \"{name}\" already exists, skipping"));
            return Ok(());
        }
        return Err(e);
    }
    let mut options = SequenceChange {
        logged: Some(new.persistence != Persistence::Unlogged),
        ..SequenceChange::plain(options)?
    };
    let (oid, restart) = (ctx.new_oid_in(&schema).await?, options.restart.take());
    let mut sequence = descriptor(oid, &schema, name, options.ty.unwrap_or(Type::Int8), &options)?;
    if let Some(parts) = options.owned_by {
        sequence.owned_by = owner_of(ctx, parts)?;
    }
    ctx.put_sequence(sequence)?;
    if restart.is_some() {
        alter(ctx, oid, &SequenceChange { restart, ..SequenceChange::default() }).await?;
    }
    Ok(())
}

/// The column that OWNED BY names; `None`: NONE.
fn owner_of(ctx: &DdlContext<'_>, mut parts: Vec<String>) -> Result<Option<(u32, u32)>, Error> {
    match parts.pop() {
        Some(none) if none == "none" && parts.is_empty() => Ok(None),
        Some(column) if !parts.is_empty() => {
            let table = ctx.named(&Name::from_parts(parts)?)?;
            ctx.names().require_owner(table.oid, Kind::Table)?;
            let at = table.position_of(&column).ok_or_else(|| {
                let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
                Error::new(SqlState::UNDEFINED_COLUMN, message)
            })?;
            Ok(Some((table.oid, table.columns[at].id)))
        }
        _ => Err(Error::syntax("invalid OWNED BY option")),
    }
}

/// What ALTER SEQUENCE says; what it does not stays.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct SequenceChange {
    /// AS.
    pub ty: Option<Type>,
    /// INCREMENT BY.
    pub increment: Option<i64>,
    /// MINVALUE; `Some(None)`: NO MINVALUE.
    pub min: Option<Option<i64>>,
    /// MAXVALUE.
    pub max: Option<Option<i64>>,
    /// START WITH.
    pub start: Option<i64>,
    /// RESTART; `Some(None)`: at its start.
    pub restart: Option<Option<i64>>,
    /// CACHE.
    pub cache: Option<i64>,
    /// CYCLE.
    pub cycle: Option<bool>,
    /// OWNED BY: the parts of the column's name.
    pub owned_by: Option<Vec<String>>,
    /// SEQUENCE NAME.
    pub name: Option<Name>,
    /// LOGGED or UNLOGGED.
    pub logged: Option<bool>,
}

impl SequenceChange {
    /// From the options of a new identity column.
    pub fn new(options: &[SequenceOption]) -> Result<SequenceChange, Error> {
        check_distinct(options.iter().map(std::mem::discriminant))?;
        let mut change = SequenceChange::default();
        let optional = |text: &Option<String>| text.as_deref().map(number).transpose();
        for option in options {
            match option {
                SequenceOption::Type(ty) => change.ty = Some(data_type(ty)?),
                SequenceOption::Increment(n) => change.increment = Some(number(n)?),
                SequenceOption::Min(n) => change.min = Some(optional(n)?),
                SequenceOption::Max(n) => change.max = Some(optional(n)?),
                SequenceOption::Start(n) => change.start = Some(number(n)?),
                SequenceOption::Restart(n) => change.restart = Some(optional(n)?),
                SequenceOption::Cache(n) => change.cache = Some(number(n)?),
                SequenceOption::Cycle(on) => change.cycle = Some(*on),
                SequenceOption::OwnedBy(parts) => change.owned_by = Some(parts.clone()),
                SequenceOption::Name(name) => change.name = Some(name.clone()),
                SequenceOption::Logged(on) => change.logged = Some(*on),
            }
        }
        Ok(change)
    }

    /// From the options of any other statement.
    pub fn plain(options: &[SequenceOption]) -> Result<SequenceChange, Error> {
        match options.iter().find(|o| matches!(o, SequenceOption::Name(_) | SequenceOption::Logged(_))) {
            Some(option) => Err(Error::syntax(format!("invalid sequence option {option}"))),
            None => SequenceChange::new(options),
        }
    }
}

/// Applies AS, MINVALUE and MAXVALUE. Bounds that were those of the old type become those of the new one.
fn set_bounds(sequence: &mut SequenceDescriptor, change: &SequenceChange) -> Result<(), Error> {
    let (ty, is_ascending) = (change.ty.unwrap_or(sequence.ty), sequence.increment > 0);
    let ((old_low, old_high), (low, high)) = (limits(sequence.ty)?, limits(ty)?);
    let min = match change.min {
        Some(min) => min.unwrap_or(if is_ascending { 1 } else { low }),
        None if sequence.min == old_low => low,
        None => sequence.min,
    };
    let max = match change.max {
        Some(max) => max.unwrap_or(if is_ascending { high } else { -1 }),
        None if sequence.max == old_high => high,
        None => sequence.max,
    };
    if min < low || max > high {
        return Err(Error::invalid_parameter(format!(
            "the bounds of the sequence are out of range for type {ty}"
        ))
        .with_hint("Change its type too, as with AS bigint."));
    }
    (sequence.ty, sequence.min, sequence.max) = (ty, min, max);
    Ok(())
}

/// ALTER SEQUENCE.
pub(crate) async fn alter(ctx: &mut DdlContext<'_>, oid: u32, change: &SequenceChange) -> Result<(), Error> {
    let Some(old) = ctx.catalog().sequence_by_oid(oid).cloned() else {
        return Err(Error::internal("a sequence is missing"));
    };
    let mut new = SequenceDescriptor::clone(&old);
    new.increment = change.increment.unwrap_or(old.increment);
    if new.increment == 0 {
        return Err(Error::invalid_parameter("INCREMENT must not be zero"));
    }
    set_bounds(&mut new, change)?;
    new.logged = change.logged.or(old.logged).or_else(|| Some(is_logged_by_default(ctx, &old)));
    new.start = change.start.unwrap_or(old.start);
    if new.min > new.max || !(new.min..=new.max).contains(&new.start) {
        let (start, min, max) = (new.start, new.min, new.max);
        return Err(Error::invalid_parameter(format!(
            "START value ({start}) must be within MINVALUE ({min}) and MAXVALUE ({max})"
        )));
    }
    new.cache = change.cache.map_or(Ok(old.cache), cache_size)?;
    new.cycle = change.cycle.unwrap_or(old.cycle);
    if let Some(parts) = &change.owned_by {
        if ctx.catalog().is_identity(&old) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot change ownership of identity sequence",
            ));
        }
        new.owned_by = owner_of(ctx, parts.clone())?;
    }
    // Where it stands is counted in steps from a base: with other steps or bounds it needs a new base. With another
    // CACHE, the blocks that nodes have must go.
    let course = |s: &SequenceDescriptor| (s.start, s.increment, s.min, s.max, s.cycle, s.cache);
    if change.restart.is_some() || course(&old) != course(&new) {
        // Nobody draws from it until the transaction ends.
        ctx.lock(oid).await?;
        let (at, called) = match change.restart {
            Some(at) => (at.unwrap_or(new.start), false),
            None => ctx.db.sequences().positions(&[&old]).await?.pop().unwrap_or((old.start, false)),
        };
        if !(new.min..=new.max).contains(&at) {
            let (min, max) = (new.min, new.max);
            return Err(Error::invalid_parameter(format!(
                "RESTART value ({at}) must be within MINVALUE ({min}) and MAXVALUE ({max})"
            )));
        }
        return restart(ctx, new, (at, called)).await;
    }
    ctx.put_sequence(new)
}

/// Gives a sequence a new counter, which stands as after `setval` with this value and flag.
pub(crate) async fn with_new_counter(
    ctx: &mut DdlContext<'_>,
    mut sequence: SequenceDescriptor,
    (at, called): (i64, bool),
) -> Result<SequenceDescriptor, Error> {
    sequence.counter = ctx.new_oid_in(&sequence.schema).await?;
    if (at, called) != (sequence.start, false) {
        ctx.db.sequences().set(&sequence, at, called).await?;
    }
    ctx.state.on_rollback.push(Action::ForgetSequence(sequence.counter));
    Ok(sequence)
}

/// Stores a locked sequence at another position. It gets a new counter, so a rollback undoes that.
pub(crate) async fn restart(
    ctx: &mut DdlContext<'_>,
    sequence: SequenceDescriptor,
    position: (i64, bool),
) -> Result<(), Error> {
    let mut new = with_new_counter(ctx, sequence, position).await?;
    ctx.remove_counter(new.oid)?;
    ctx.fit_new_counter(&mut new)?;
    ctx.put_sequence(new)
}

/// The stored default that draws from a sequence of a table, which is in the catalog.
pub(crate) fn nextval_of(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    sequence: u32,
) -> Result<String, Error> {
    default_around(ctx, table, sequence, ["nextval(", ")"], Type::Int8)
}

/// The default of an opaque row id, which gives [`former_key::numbered`].
pub(crate) fn next_opaque_id_of(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    sequence: u32,
) -> Result<String, Error> {
    let after = format!(") | {})", former_key::NUMBERED);
    default_around(ctx, table, sequence, ["int8send(nextval(", after.as_str()], Type::Bytea)
}

/// A default that names a sequence between two texts.
fn default_around(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    sequence: u32,
    [before, after]: [&str; 2],
    ty: Type,
) -> Result<String, Error> {
    let text = BoundText {
        sql: format!("{before}'{sequence}'::regclass{after}"),
        bindings: [(before.len() as u32, Binding::Constant(Type::Regclass, Datum::Oid(sequence)))].into(),
        sources: Vec::new(),
    };
    let home = TableDescriptor { schema: table.schema.clone(), ..TableDescriptor::default() }.into();
    Ok(stored_form(text, Site::Default(&home, ty), &ctx.names())?.0)
}
