//! Routines and triggers as bytes, since cluster version [`isochrone_base::version::CATALOG`]: `docs/formats/catalog.md`.

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_types::Volatility;

use super::records::{
    get_choice, get_flags, get_ids, get_list, get_sources, put_choice, put_flags, put_ids, put_list,
    put_sources,
};
use super::{ROUTINE, VERSION, get_opt_str, get_str, put_opt_str, put_str};
use crate::routines::aggregate::{Aggregate, Fold};
use crate::routines::{BodyNames, Declared, Mode, Parameter, Routine, Timing, Trigger, Triggers};

/// By their stored numbers.
const MODES: [Mode; 5] = [Mode::In, Mode::Out, Mode::InOut, Mode::Variadic, Mode::Table];
const VOLATILITIES: [Volatility; 3] = [Volatility::Immutable, Volatility::Stable, Volatility::Volatile];
/// The tags of [`BodyNames`].
const QUOTED: u8 = 0;
const RECORDED: u8 = 1;
const RESTRICTED: u8 = 2;
/// In place of these, for a routine without a body.
const AGGREGATE: u8 = 3;

/// The bytes of a function or a procedure.
pub fn encode_routine(r: &Routine) -> Vec<u8> {
    let mut out = vec![VERSION, ROUTINE];
    put_flags(
        &mut out,
        [r.procedure, r.set, r.plpgsql, r.strict, r.definer, r.leakproof, r.follows_new_rules],
    );
    put_choice(&mut out, &VOLATILITIES, r.volatility);
    out.push(r.parallel);
    for number in [r.oid, r.schema, r.result.oid(), r.cost.to_bits(), r.rows.to_bits()] {
        put_u64(&mut out, number.into());
    }
    put_str(&mut out, &r.name);
    put_str(&mut out, &r.body);
    put_list(&mut out, &r.parameters, |out, p| {
        put_str(out, &p.name);
        put_choice(out, &MODES, p.mode);
        put_u64(out, p.ty.oid().into());
        put_opt_str(out, p.default.as_deref());
    });
    put_list(&mut out, &r.config, |out, (name, value)| [name, value].iter().for_each(|s| put_str(out, s)));
    // Cluster version 2 ends here.
    match &r.names {
        _ if let Some(aggregate) = &r.aggregate => put_aggregate(&mut out, aggregate),
        BodyNames::Recorded(sources) => {
            out.push(RECORDED);
            put_sources(&mut out, sources);
        }
        names if *names == r.implied_names() => {}
        BodyNames::Quoted => out.push(QUOTED),
        BodyNames::Restricted => out.push(RESTRICTED),
    }
    out
}

fn put_aggregate(out: &mut Vec<u8>, aggregate: &Aggregate) {
    out.push(AGGREGATE);
    put_flags(out, [aggregate.moving.is_some()]);
    for fold in [&aggregate.plain].into_iter().chain(&aggregate.moving) {
        put_flags(out, [fold.has_extra]);
        out.push(fold.modify);
        for number in
            [fold.state.oid(), fold.transition, fold.inverse, fold.finish, fold.space.cast_unsigned()]
        {
            put_u64(out, number.into());
        }
        put_opt_str(out, fold.initial.as_deref());
    }
    aggregate.partial.into_iter().chain([aggregate.sort_operator]).for_each(|oid| put_u64(out, oid.into()));
}

fn get_fold(r: &mut Reader) -> Result<Fold, DecodeError> {
    let [has_extra] = get_flags(r)?;
    Ok(Fold {
        has_extra,
        modify: r.u8()?,
        state: get_declared(r)?,
        transition: r.u32()?,
        inverse: r.u32()?,
        finish: r.u32()?,
        space: r.u32()?.cast_signed(),
        initial: get_opt_str(r)?,
    })
}

fn get_aggregate(r: &mut Reader) -> Result<Aggregate, DecodeError> {
    let [is_moving] = get_flags(r)?;
    Ok(Aggregate {
        plain: get_fold(r)?,
        moving: is_moving.then(|| get_fold(r)).transpose()?,
        partial: [r.u32()?, r.u32()?, r.u32()?],
        sort_operator: r.u32()?,
    })
}

fn get_declared(r: &mut Reader) -> Result<Declared, DecodeError> {
    Declared::from_oid(r.u32()?).ok_or(DecodeError::Invalid("type oid"))
}

pub(super) fn get_routine(r: &mut Reader) -> Result<Routine, DecodeError> {
    let [procedure, set, plpgsql, strict, definer, leakproof, follows_new_rules] = get_flags(r)?;
    let routine = Routine {
        procedure,
        set,
        plpgsql,
        strict,
        definer,
        leakproof,
        follows_new_rules,
        volatility: get_choice(r, &VOLATILITIES)?,
        parallel: r.u8()?,
        oid: r.u32()?,
        schema: r.u32()?,
        result: get_declared(r)?,
        cost: f32::from_bits(r.u32()?),
        rows: f32::from_bits(r.u32()?),
        name: get_str(r)?,
        body: get_str(r)?,
        parameters: get_list(r, |r| {
            Ok(Parameter {
                name: get_str(r)?,
                mode: get_choice(r, &MODES)?,
                ty: get_declared(r)?,
                default: get_opt_str(r)?,
            })
        })?,
        config: get_list(r, |r| Ok((get_str(r)?, get_str(r)?)))?,
        names: BodyNames::Quoted,
        aggregate: None,
    };
    let names = match (r.remaining() > 0).then(|| r.u8()).transpose()? {
        None => routine.implied_names(),
        Some(QUOTED) => BodyNames::Quoted,
        Some(RECORDED) => BodyNames::Recorded(get_sources(r)?.into()),
        Some(RESTRICTED) => BodyNames::Restricted,
        Some(AGGREGATE) => return Ok(Routine { aggregate: Some(get_aggregate(r)?.into()), ..routine }),
        Some(_) => return Err(DecodeError::Invalid("kind of body")),
    };
    Ok(Routine { names, ..routine })
}

pub(super) fn put_triggers(out: &mut Vec<u8>, triggers: &Triggers) {
    put_flags(out, [triggers.foreign_keys_disabled]);
    put_list(out, &triggers.list, |out, t| {
        put_flags(out, [t.row, t.constraint, t.deferrable, t.deferred]);
        put_choice(out, &Timing::ALL, t.timing);
        out.extend([t.events, t.enabled]);
        put_u64(out, t.oid.into());
        put_u64(out, t.function.into());
        put_str(out, &t.name);
        put_list(out, &t.arguments, |out, a| put_str(out, a));
        put_ids(out, &t.columns);
        t.transitions.iter().chain([&t.when, &t.comment]).for_each(|text| put_opt_str(out, text.as_deref()));
    });
}

pub(super) fn get_triggers(r: &mut Reader) -> Result<Triggers, DecodeError> {
    let [foreign_keys_disabled] = get_flags(r)?;
    let list = get_list(r, |r| {
        let [row, constraint, deferrable, deferred] = get_flags(r)?;
        Ok(Trigger {
            row,
            constraint,
            deferrable,
            deferred,
            timing: get_choice(r, &Timing::ALL)?,
            events: r.u8()?,
            enabled: r.u8()?,
            oid: r.u32()?,
            function: r.u32()?,
            name: get_str(r)?,
            arguments: get_list(r, get_str)?,
            columns: get_ids(r)?,
            transitions: [get_opt_str(r)?, get_opt_str(r)?],
            when: get_opt_str(r)?,
            comment: get_opt_str(r)?,
        })
    })?;
    Ok(Triggers { list, foreign_keys_disabled })
}
