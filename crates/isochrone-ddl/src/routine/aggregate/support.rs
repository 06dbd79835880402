//! Finds the functions of an aggregate. Unlike those of a call, their arguments may be polymorphic
//! themselves, and are never converted.

use std::cmp::Reverse;

use isochrone_catalog::grants::Kind;
use isochrone_catalog::routines::{Declared, Routine, Shape};
use isochrone_syntax::name::Name;
use isochrone_types::{CastContext, Error, SqlState, Type, can_cast, common_type};

use crate::DdlContext;
use crate::objects::attributes::{is_binary_coercible, no_function};

/// A function as an aggregate uses it.
#[derive(Clone, Copy)]
pub(super) struct Support {
    pub oid: u32,
    pub is_strict: bool,
    /// In terms of the aggregate's own types.
    pub result: Declared,
}

/// The function of this name that takes these types as they are.
pub(super) fn support_function(
    ctx: &DdlContext<'_>,
    name: &Name,
    types: &[Declared],
) -> Result<Support, Error> {
    let names = ctx.names();
    names.require_usage(name)?;
    let exact = |f: &Routine| f.inputs().zip(types).filter(|(wanted, given)| wanted == *given).count();
    let fitting = names.plain_functions(name).into_iter().filter_map(|f| Some((apply(ctx, &f, types)?, f)));
    let ((result, converts), function) = fitting
        .min_by_key(|((_, converts), f)| (*converts, Reverse(exact(f))))
        .ok_or_else(|| no_function(ctx, name, types))?;
    if converts || function.set {
        let fault = if converts { "requires run-time type coercion" } else { "returns a set" };
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("function {name} {fault}")));
    }
    names.require(function.oid, Kind::Routine, "X")?;
    Ok(Support { oid: function.oid, is_strict: function.strict, result })
}

/// What an argument for a polymorphic parameter implies for the element type, if it has the right shape.
fn element_of(shape: Shape, given: Declared) -> Option<Declared> {
    match (shape, given) {
        (_, Declared::Anything | Declared::Internal) => None,
        (Shape::Array, _) => given.element(),
        (Shape::Range, Declared::Type(ty @ Type::Range(_)))
        | (Shape::Multirange, Declared::Type(ty @ Type::Multirange(_))) => ty.subtype().map(Declared::Type),
        (Shape::Range | Shape::Multirange | Shape::Enum, Declared::Any(same, family)) if same == shape => {
            Some(Declared::Any(Shape::Element, family))
        }
        (Shape::Enum, Declared::Type(Type::Enum(_))) => Some(given),
        (Shape::Range | Shape::Multirange | Shape::Enum, _) => None,
        (_, Declared::Any(Shape::NonArray | Shape::Enum, family)) => {
            Some(Declared::Any(Shape::Element, family))
        }
        _ => (shape == Shape::Element || given.element().is_none()).then_some(given),
    }
}

/// If the function can take these types: its result, and whether an argument would have to be converted.
fn apply(ctx: &DdlContext<'_>, function: &Routine, types: &[Declared]) -> Option<(Declared, bool)> {
    let (mut elements, mut converts) = ([None; 2], false);
    let pairs = || function.inputs().zip(types.iter().copied());
    (function.inputs().count() == types.len()).then_some(())?;
    for (wanted, given) in pairs() {
        match (wanted, given) {
            (Declared::Any(shape, common), _) => {
                let element = element_of(shape, given)?;
                match (*elements[usize::from(common)].get_or_insert(element), element) {
                    (first, _) if first == element => {}
                    (Declared::Type(a), Declared::Type(b)) if common && common_type(&[a, b], "").is_ok() => {
                        converts = true
                    }
                    _ => return None,
                }
            }
            _ if is_binary_coercible(ctx, given, wanted) => {}
            (Declared::Type(to), Declared::Type(from)) if can_cast(&from, &to, CastContext::Implicit) => {
                converts = true
            }
            _ => return None,
        }
    }
    let Declared::Any(shape, common) = function.result else { return Some((function.result, converts)) };
    let result = match (shape, elements[usize::from(common)]?) {
        _ if let Some((_, given)) = pairs().find(|(wanted, _)| *wanted == function.result) => given,
        (_, Declared::Any(_, family)) => Declared::Any(shape, family),
        (Shape::Array, element) => Declared::Type(element.or(Type::Void).array_of()?),
        (Shape::Range | Shape::Multirange, _) => {
            let (range, multirange, _) = types.iter().find_map(|ty| ty.or(Type::Void).range_family())?;
            Declared::Type(if shape == Shape::Range { range } else { multirange })
        }
        (_, element) => element,
    };
    Some((result, converts))
}
