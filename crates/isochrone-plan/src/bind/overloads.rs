//! Which of the functions of one name fits a call best: by names and defaults first, then by types, and last by
//! the search path. These are the rules of "Type Conversion" in PostgreSQL's manual.

use std::sync::Arc;

use isochrone_catalog::routines::{Declared, Mode, Routine, Shape};
use isochrone_types::{CastContext, Category, Error, SqlState, Type, can_cast, common_type};

use super::Binder;
use crate::expr::Expr;

/// An argument as it was written.
pub(super) struct Argument {
    pub name: Option<String>,
    /// VARIADIC stands before it.
    pub spread: bool,
    pub value: Expr,
    /// The type of the value, with its domain.
    pub declared: Type,
    /// Those of its fields, if it is a `record`.
    pub field_collations: Option<isochrone_catalog::variables::FieldCollations>,
}

/// 42883.
pub(super) fn no_match(function: &str, arguments: &[Argument]) -> Error {
    super::function::missing_function(&shown_call(function, arguments))
}

/// A call as messages show it.
pub(super) fn shown_call(function: &str, arguments: &[Argument]) -> String {
    let shown = |a: &Argument| match &a.name {
        Some(name) => format!("{name} => {}", a.value.ty.base_sql_name()),
        None => a.value.ty.base_sql_name(),
    };
    format!("{function}({})", Vec::from_iter(arguments.iter().map(shown)).join(", "))
}

/// A function that can take the arguments.
pub(super) struct Candidate {
    /// The types that the arguments must have; `void` for polymorphic ones.
    pub wanted: Vec<Type>,
    /// The oids of those types as they are declared, which tell polymorphic ones apart.
    pub declared: Vec<u32>,
    /// The last arguments are the elements of a VARIADIC parameter.
    pub gathers: bool,
    /// The place of its schema in the search path.
    pub rank: usize,
    /// `None` for a built-in function.
    pub fit: Option<Fit>,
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
    /// The same for their ranges.
    ranges: [Option<Type>; 2],
}

impl Fit {
    pub fn new(routine: Arc<Routine>, arguments: &[Argument], binder: &Binder<'_>) -> Option<Fit> {
        let mut ranges = [None; 2];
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
                Declared::Any(shape @ (Shape::Range | Shape::Multirange), common) => {
                    let (range, _, subtype) =
                        ty.range_family().filter(|all| (all.0 == ty) == (shape == Shape::Range))?;
                    (*ranges[usize::from(common)].get_or_insert(range) == range).then_some(())?;
                    seen[usize::from(common)].push(subtype);
                }
                Declared::Any(shape, common) => {
                    seen[usize::from(common)].push(if shape == Shape::Array { ty.element()? } else { ty })
                }
                _ => binder
                    .converts(ty, binder.plain(wanted.or(ty)).ok()?, CastContext::Implicit)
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
        // No range is converted to another.
        let agree = seen[0].iter().all(|ty| Some(*ty) == elements[0])
            && ranges[1].is_none_or(|range| range.subtype() == elements[1]);
        (complete && agree).then_some(Fit { routine, places, gathers, elements, ranges })
    }

    /// Lets a polymorphic type stand for this one.
    pub fn decide(&mut self, declared: Declared, ty: Type) {
        if let Declared::Any(shape, common) = declared
            && ty != Type::Unknown
        {
            let at = usize::from(common);
            self.elements[at] = match shape {
                Shape::Array => ty.base().element(),
                Shape::Range | Shape::Multirange => self.ranges[at].insert(ty).subtype(),
                _ => Some(ty.base()),
            };
        }
    }

    /// What a declared type is in this call.
    pub fn concrete(&self, declared: Declared) -> Result<Type, Error> {
        match declared {
            Declared::Trigger => Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "trigger functions can only be called as triggers",
            )),
            Declared::Any(shape @ (Shape::Range | Shape::Multirange), common)
                if let Some((range, multirange, _)) =
                    self.ranges[usize::from(common)].and_then(Type::range_family) =>
            {
                Ok(if shape == Shape::Range { range } else { multirange })
            }
            Declared::Any(shape, common) => {
                match self.elements[usize::from(common)].filter(|_| !declared.is_any_range()) {
                    Some(element) if shape == Shape::Array => super::containers::array_over(element),
                    element => element.ok_or_else(|| {
                        Error::new(
                            SqlState::DATATYPE_MISMATCH,
                            "could not determine polymorphic type because input has type unknown",
                        )
                    }),
                }
            }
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

/// The candidates that no other is preferred to.
pub(super) fn best(mut left: Vec<Candidate>, arguments: &[Argument]) -> Vec<Candidate> {
    let narrow = |left: &mut Vec<Candidate>, score: &dyn Fn(&Candidate) -> usize| {
        let best = left.iter().map(score).max();
        left.retain(|c| Some(score(c)) == best);
    };
    narrow(&mut left, &|c| exact(arguments, c.wanted.iter().copied()));
    narrow(&mut left, &|c| {
        let is_preferred = |(given, ty): &(Type, &Type)| {
            given.same_base(**ty) || ty.is_preferred() && ty.category() == given.category()
        };
        arguments.iter().map(|a| a.value.ty).zip(&c.wanted).filter(is_preferred).count()
    });
    for n in (0..arguments.len()).filter(|n| arguments[*n].value.ty == Type::Unknown) {
        narrow(&mut left, &|c| usize::from(c.wanted[n].category() == Category::String));
        if left.windows(2).all(|two| two[0].wanted[n].category() == two[1].wanted[n].category()) {
            narrow(&mut left, &|c| usize::from(c.wanted[n].is_preferred()));
        }
    }
    // Literals may be of the one type that all others have.
    let mut known = arguments.iter().map(|a| a.value.ty.base()).filter(|ty| *ty != Type::Unknown);
    if let Some(only) = known.next().filter(|first| known.all(|ty| ty == *first)) {
        let takes = |ty: &Type| *ty == Type::Void || can_cast(&only, ty, CastContext::Implicit);
        narrow(&mut left, &|c| usize::from(c.wanted.iter().all(takes)));
    }
    // A routine and a built-in function hide each other only if they are declared alike.
    let has_rival =
        |built_in: &Candidate| left.iter().any(|c| c.fit.is_some() && c.declared != built_in.declared);
    if left.iter().filter(|c| c.fit.is_none()).any(has_rival) {
        return left;
    }
    if left.windows(2).all(|two| two[0].wanted == two[1].wanted) {
        narrow(&mut left, &|c| usize::MAX - c.rank);
    }
    // Among routines alone, earlier releases chose so whatever their types were.
    if left.windows(2).all(|two| two[0].wanted == two[1].wanted) || left.iter().all(|c| c.fit.is_some()) {
        narrow(&mut left, &|c| usize::from(!c.gathers));
    }
    // `text` and `refcursor` take each other's values, so their difference decides last.
    if left.windows(2).all(|two| two[0].wanted == two[1].wanted) {
        let agrees = |(a, oid): &(&Argument, &u32)| {
            (a.declared == Type::REFCURSOR) == (**oid == Type::REFCURSOR.oid())
        };
        narrow(&mut left, &|c| arguments.iter().zip(&c.declared).filter(agrees).count());
    }
    left
}
