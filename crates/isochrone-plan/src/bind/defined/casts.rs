//! Users' casts. A stored definition has only those that it used when it was made, so that a later cast
//! cannot change what it means (BT1).

use isochrone_catalog::bound::{self, Binding};
use isochrone_catalog::objects::Cast;
use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::Span;
use isochrone_syntax::ast::CastMethod;
use isochrone_syntax::stack::Depth;
use isochrone_types::{
    CastContext, Datum, Encoding, Error, EvalContext, Settings, Type, binary, can_cast, text,
};

use crate::bind::Binder;
use crate::bind::formula::NoSequences;
use crate::bind::rows::computed;
use crate::expr::{Expr, Kind};
use crate::scalar::eval::{EvalCx, RowRef, eval};

/// Reads the text or the binary form of a value as one of another type.
fn reread(
    value: &Datum,
    [from, to]: [Type; 2],
    is_binary: bool,
    settings: &Settings,
) -> Result<Datum, Error> {
    if value.is_null() {
        return Ok(Datum::Null);
    } else if !is_binary {
        return text::parse_text(&to, &text::try_to_text(value, &from, settings)?, settings);
    }
    let (mut bytes, settings) =
        (Vec::new(), &Settings { client_encoding: Encoding::UTF8, ..settings.clone() });
    binary::write_binary(value, &from, settings, &mut bytes)?;
    binary::parse_binary(&to, &bytes, settings)
}

impl<'a> Binder<'a> {
    fn may_use_cast(&self, oid: u32) -> bool {
        let is_in = |text: &str| bound::casts_in(text).contains(&oid);
        match (&self.stored, self.innermost_view().and_then(|holder| holder.view.as_ref())) {
            _ if !self.is_stored_text() => true,
            (Some(stored), _) => stored.casts.contains(&oid),
            (_, Some(view)) => is_in(&view.query),
            _ => self.standard_body().is_some_and(|routine| is_in(&routine.body)),
        }
    }

    /// The user's cast between two types, or between their elements.
    pub(in crate::bind) fn defined_cast(&self, from: Type, to: Type) -> Option<(u32, &'a Cast)> {
        self.names_with_objects()?.snapshot.objects.cast(from, to).filter(|(oid, _)| self.may_use_cast(*oid))
    }

    /// [`can_cast`] with the casts of users.
    pub(in crate::bind) fn converts(&self, from: Type, to: Type, context: CastContext) -> bool {
        if self.inherited_fields(from, to).is_some() {
            return true;
        }
        self.defined_cast(from, to)
            .map_or_else(|| can_cast(&from, &to, context), |(_, cast)| cast.applies(context))
    }

    /// [`isochrone_types::common_type`] with the casts of users.
    pub(in crate::bind) fn common_type(&self, types: &[Type], what: &str) -> Result<Type, Error> {
        isochrone_types::common_type_with(types, what, &|from, to| {
            self.defined_cast(from, to).is_some_and(|(_, cast)| cast.applies(CastContext::Implicit))
        })
    }

    /// Converts by what [`Binder::defined_cast`] has found.
    pub(in crate::bind) fn apply_cast(
        &mut self,
        (oid, cast): (u32, &Cast),
        e: Expr,
        to: Type,
        context: CastContext,
    ) -> Result<Expr, Error> {
        let at = bound::cast_place(oid);
        self.note(Span { start: at, end: at + 1 }, Binding::Object(oid));
        let types = [cast.source, cast.target];
        let value = match cast.method {
            _ if e.ty.oid() != cast.source.oid() => {
                let each = self.apply_cast(
                    (oid, cast),
                    Expr::new(Kind::Slot(0), cast.source),
                    cast.target,
                    context,
                )?;
                mapped(e, each, to.base())
            }
            CastMethod::Function(function) => {
                let function = self.part(function, None)?;
                let mut args = vec![
                    e,
                    Expr::constant(Datum::Int4(to.typmod()), Type::Int4),
                    Expr::bool(context == CastContext::Explicit),
                ];
                args.truncate(function.inputs().count());
                self.call_part(function, args)?
            }
            method => computed(super::USER_CAST, vec![e], cast.target, move |a, cx| {
                reread(&a[0], types, method == CastMethod::Binary, cx.settings)
            }),
        };
        Ok(if value.ty == to { value } else { Expr::new(Kind::Cast(Box::new(value), context), to) })
    }

    /// If no built-in function or operator takes the arguments, tries users' implicit casts on them.
    /// `resolve` gives the types that one would want.
    pub(in crate::bind) fn cast_for_built_in(
        &mut self,
        args: &mut [Expr],
        resolve: impl Fn(&[Type]) -> Option<Vec<Type>>,
    ) -> Result<(), Error> {
        let Some(names) = self.names_with_objects() else { return Ok(()) };
        let given = Vec::from_iter(args.iter().map(|e| e.ty));
        for (oid, cast) in
            names.snapshot.objects.casts().filter(|(_, cast)| cast.applies(CastContext::Implicit))
        {
            let places = Vec::from_iter((0..given.len()).filter(|at| given[*at].oid() == cast.source.oid()));
            // Only polymorphic parameters take a user's type, and nothing is cast for those.
            if places.is_empty()
                || cast.target.is_user_defined()
                || !self.may_use_cast(oid)
                || resolve(&given).is_some()
            {
                continue;
            }
            for places in places.chunks(1).chain([&places[..]]) {
                isochrone_syntax::compile::build(given.len());
                let mut types = given.clone();
                places.iter().for_each(|at| types[*at] = cast.target);
                // One cast does not lead on to another.
                if resolve(&types)
                    .is_some_and(|wanted| places.iter().all(|at| wanted[*at].same_base(cast.target)))
                {
                    for at in places {
                        args[*at] = self.apply_cast(
                            (oid, cast),
                            args[*at].clone(),
                            cast.target,
                            CastContext::Implicit,
                        )?;
                    }
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// The value of a conversion that finds its input in slot 0.
fn converted(conversion: &Expr, value: &Datum, context: &EvalContext<'_>) -> Result<Datum, Error> {
    let cx = EvalCx { params: &[], outers: &[], subs: &[], eval: context, sequences: &NoSequences };
    eval(conversion, RowRef::Slice(std::slice::from_ref(value)), &cx)
}

/// Applies a user's assignment cast outside of any statement, for the variables of routines.
pub(in crate::bind) fn assign(
    names: &Names,
    value: &Datum,
    [from, to]: [Type; 2],
    settings: &Settings,
) -> Option<Result<Datum, Error>> {
    let cast =
        names.snapshot.objects.cast(from, to).filter(|(_, cast)| cast.applies(CastContext::Assignment))?;
    let bound = Binder::run(&SessionView::detached(names), settings, "", &[], Depth::Shallow, |binder| {
        let e = binder.apply_cast(cast, Expr::new(Kind::Slot(0), from), to, CastContext::Assignment)?;
        binder.refusal().map_or(Ok(e), Err)
    });
    Some(bound.and_then(|e| EvalContext::with_settings(settings, |context| converted(&e, value, context))))
}

/// The array of what `each` makes of the elements, which it finds in slot 0.
fn mapped(array: Expr, each: Expr, ty: Type) -> Expr {
    computed(super::USER_CAST, vec![array], ty, move |a, context| {
        let Datum::Array(array) = &a[0] else { return Ok(Datum::Null) };
        let (mut out, mut room) = ((**array).clone(), context.settings.memory.account());
        out.element = each.ty;
        for item in &mut out.items {
            context.settings.interrupt.check()?;
            *item = converted(&each, item, context)?;
            room.grow(item.memory_bytes())?;
        }
        Ok(Datum::Array(out.into()))
    })
}
