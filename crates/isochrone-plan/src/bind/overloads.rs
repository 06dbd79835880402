//! Which of the routines of one name a call means: by names and defaults first, then by types as built-in functions are
//! chosen. Failure: 42725 when several are left.

use std::sync::Arc;

use isochrone_catalog::routines::{Declared, Mode, Routine, Shape};
use isochrone_syntax::compile;
use isochrone_types::{CastContext, Category, Error, Settings, SqlState, Type, can_cast, common_type};

use crate::expr::Expr;

/// An argument as it was written.
pub(super) struct Argument {
    pub name: Option<String>,
    /// VARIADIC stands before it.
    pub spread: bool,
    pub value: Expr,
}

/// A routine that can take the arguments.
pub(super) struct Fit {
    pub routine: Arc<Routine>,
    /// For each argument the position of its parameter, and the type that it must have.
    pub places: Vec<(usize, Declared)>,
    /// The last arguments are the elements of a VARIADIC parameter.
    pub gathers: bool,
    /// What `anyelement` and `anycompatible` stand for.
    elements: [Option<Type>; 2],
}

impl Fit {
    fn new(routine: Arc<Routine>, arguments: &[Argument], settings: &Settings) -> Option<Fit> {
        // CALL has an argument for every parameter.
        let given: Vec<_> = routine
            .parameters
            .iter()
            .enumerate()
            .filter(|(_, p)| routine.procedure || p.mode.is_input())
            .collect();
        let gathers = given.last().is_some_and(|(_, p)| p.mode == Mode::Variadic)
            && arguments.len() >= given.len()
            && arguments.iter().all(|a| !a.spread && a.name.is_none());
        let (mut places, mut seen): (Vec<(usize, Declared)>, [Vec<Type>; 2]) = Default::default();
        for (n, argument) in arguments.iter().enumerate() {
            let (at, wanted) = match &argument.name {
                Some(name) => given
                    .iter()
                    .find(|(at, p)| p.name == *name && places.iter().all(|place| place.0 != *at))
                    .map(|(at, p)| (*at, p.ty))?,
                None if gathers && n + 1 >= given.len() => {
                    given.last().and_then(|(at, p)| Some((*at, p.ty.element()?)))?
                }
                None => given.get(n).map(|(at, p)| (*at, p.ty))?,
            };
            let ty = argument.value.ty.base();
            match wanted {
                _ if ty == Type::Unknown => {}
                Declared::Any(Shape::NonArray, _) if ty.element().is_some() => return None,
                Declared::Any(Shape::Enum, _) if ty.category() != Category::Enum => return None,
                Declared::Any(shape, common) => {
                    seen[usize::from(common)].push(if shape == Shape::Array { ty.element()? } else { ty })
                }
                _ => can_cast(&ty, &settings.catalog.plain(wanted.or(ty)).ok()?, CastContext::Implicit)
                    .then_some(())?,
            }
            places.push((at, wanted));
        }
        let complete =
            given.iter().all(|(at, p)| p.default.is_some() || places.iter().any(|place| place.0 == *at));
        let elements = [
            seen[0].first().copied(),
            Some(if seen[1].is_empty() { Type::Text } else { common_type(&seen[1], "").ok()? }),
        ];
        (complete && seen[0].iter().all(|ty| Some(*ty) == elements[0])).then_some(Fit {
            routine,
            places,
            gathers,
            elements,
        })
    }

    /// What a declared type is in this call.
    pub fn concrete(&self, declared: Declared) -> Result<Type, Error> {
        match declared {
            Declared::Trigger => Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "trigger functions can only be called as triggers",
            )),
            Declared::Any(shape, common) => match self.elements[usize::from(common)] {
                Some(element) if shape == Shape::Array => super::containers::array_over(element),
                element => element.ok_or_else(|| {
                    Error::new(
                        SqlState::DATATYPE_MISMATCH,
                        "could not determine polymorphic type because input has type unknown",
                    )
                }),
            },
            _ => Ok(declared.or(Type::Unknown)),
        }
    }

    /// The types that the arguments must have; `void` for polymorphic ones.
    pub fn wanted(&self) -> impl Iterator<Item = Type> {
        self.places.iter().map(|place| place.1.or(Type::Void))
    }
}

/// How many of the arguments have just these types.
pub(super) fn exact(arguments: &[Argument], wanted: impl Iterator<Item = Type>) -> usize {
    arguments.iter().zip(wanted).filter(|(a, ty)| a.value.ty.same_base(*ty)).count()
}

pub(super) fn choose(
    routines: Vec<Arc<Routine>>,
    arguments: &[Argument],
    settings: &Settings,
) -> Result<Option<Fit>, Error> {
    let mut left: Vec<Fit> = routines
        .into_iter()
        .inspect(|_| compile::step())
        .filter_map(|r| Fit::new(r, arguments, settings))
        .collect();
    let narrow = |left: &mut Vec<Fit>, score: &dyn Fn(&Fit) -> usize| {
        let best = left.iter().map(score).max();
        left.retain(|fit| Some(score(fit)) == best);
    };
    narrow(&mut left, &|fit| exact(arguments, fit.wanted()));
    narrow(&mut left, &|fit| {
        arguments
            .iter()
            .zip(fit.wanted())
            .filter(|(a, ty)| {
                a.value.ty.same_base(*ty) || ty.is_preferred() && ty.category() == a.value.ty.category()
            })
            .count()
    });
    for n in (0..arguments.len()).filter(|n| arguments[*n].value.ty == Type::Unknown) {
        let ty = |fit: &Fit| fit.places[n].1.or(Type::Void);
        narrow(&mut left, &|fit| usize::from(ty(fit).category() == Category::String));
        if left.windows(2).all(|two| ty(&two[0]).category() == ty(&two[1]).category()) {
            narrow(&mut left, &|fit| usize::from(ty(fit).is_preferred()));
        }
    }
    // Literals may be of the one type that all others have.
    let mut known = arguments.iter().map(|a| a.value.ty.base()).filter(|ty| *ty != Type::Unknown);
    if let Some(only) = known.next().filter(|first| known.all(|ty| ty == *first)) {
        narrow(&mut left, &|fit| {
            usize::from(
                fit.wanted().all(|ty| ty == Type::Void || can_cast(&only, &ty, CastContext::Implicit)),
            )
        });
    }
    narrow(&mut left, &|fit| usize::from(!fit.gathers));
    if let [first, _, ..] = &left[..] {
        return Err(Error::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("{} {} is not unique", first.routine.kind(), first.routine.name),
        )
        .with_hint("You might need to add explicit type casts."));
    }
    Ok(left.pop())
}
