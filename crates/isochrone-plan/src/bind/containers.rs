//! Binding of values that hold others: constructors of arrays, subscripts and slices.

use isochrone_syntax::ast::{self, Step};
use isochrone_types::containers::array;
use isochrone_types::{CastContext, Datum, Error, SqlState, Type, function};

use super::Binder;
use crate::expr::{Expr, Function, Kind};

impl Binder<'_> {
    /// `ARRAY[..]`. Inside a cast, `element` is the type that its elements are cast to.
    pub(super) fn array(&mut self, items: &[ast::Expr], element: Option<Type>) -> Result<Expr, Error> {
        let bind = |e: &ast::Expr| match &e.kind {
            ast::ExprKind::Array(inner) => self.array(inner, element),
            _ => self.expr(e),
        };
        let items = items.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
        let types: Vec<Type> = items.iter().map(|i| i.ty).collect();
        let (ty, context) = match element {
            Some(e) if types.iter().any(|t| t.element().is_some() && !t.is_vector()) => {
                (array_over(e)?, CastContext::Explicit)
            }
            Some(e) => (e, CastContext::Explicit),
            None if items.is_empty() => {
                return Err(Error::new(
                    SqlState::INDETERMINATE_DATATYPE,
                    "cannot determine type of empty array",
                )
                .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
            }
            None => (self.common_type(&types, "ARRAY")?.base(), CastContext::Implicit),
        };
        let items = items.into_iter().map(|i| self.cast_to(i, ty, context)).collect::<Result<Vec<_>, _>>()?;
        let constant = |e: &Expr| if let Kind::Const(d) = &e.kind { Some(Ok(d.clone())) } else { None };
        let kind = match items.iter().map(constant).collect::<Option<Vec<_>>>().filter(|_| self.folds) {
            Some(values) => Kind::Const(array::construct(ty, values, self.settings)?),
            None => Kind::Array(ty, items),
        };
        Ok(Expr::new(kind, array_over(ty)?))
    }

    /// `t.a[1][2]`, `(e)[1:2]`.
    pub(super) fn access(&mut self, root: &ast::Expr, steps: &[Step]) -> Result<Expr, Error> {
        let mut e = self.expr(root)?;
        for run in runs(steps) {
            e = match &run[0] {
                Step::AllFields => e,
                Step::Field(name) => {
                    self.note_field(e.ty, name);
                    self.field(e, name)?
                }
                _ if e.ty == Type::Packed(isochrone_types::Packed::Hstore) => {
                    let key = self.hstore_key(run)?;
                    self.operator("->", e, key)?
                }
                _ if e.ty == Type::Jsonb => self.jsonb_subscripts(e, run)?,
                _ => self.subscripts(e, run)?,
            };
        }
        Ok(e)
    }

    fn subscripts(&mut self, e: Expr, run: &[Step]) -> Result<Expr, Error> {
        // A name is also a row of characters, counted from 0.
        if let (Type::Name, [Step::Index(index)]) = (e.ty, run) {
            let (one, index) = (Expr::constant(Datum::Int4(1), Type::Int4), self.subscript(Some(index), 0)?);
            let args = vec![self.coerce(e, Type::Text)?, self.operator("+", index, one.clone())?, one];
            let substr = function::resolve_function("substr", &[Type::Text, Type::Int4, Type::Int4])?;
            let character = self.make_call(Function::Builtin(substr), args, Type::Text);
            return self.cast_to(character, Type::InternalChar, CastContext::Explicit);
        }
        // What is wrong with the container is said before what is wrong with a subscript.
        let (sliced, mut args) = self.array_subscripts(run).map_err(|error| match e.ty.element() {
            Some(_) => error,
            None => self.no_subscripts(e.ty),
        })?;
        if e.ty.category() == isochrone_types::Category::Geometric {
            if sliced {
                return Err(Error::unsupported(format!("a slice of type {}", e.ty)));
            } else if e.ty != Type::Packed(isochrone_types::Packed::Point) {
                self.require_postgres_18(&format!("a subscript of type {}", e.ty))?;
            }
        }
        let f =
            function::array_subscript(e.ty, args.len(), sliced).ok_or_else(|| self.no_subscripts(e.ty))?;
        args.insert(0, e);
        let result = f.result;
        Ok(match <Box<[Expr; 2]>>::try_from(args) {
            Ok(two) if two[0].ty.element().is_some() => Expr::new(Kind::Subscript(two), result),
            Ok(two) => self.make_call(Function::Builtin(f), Vec::from(*two), result),
            Err(args) => self.make_call(Function::Builtin(f), args, result),
        })
    }

    pub(super) fn no_subscripts(&self, ty: Type) -> Error {
        let message =
            format!("cannot subscript type {} because it does not support subscripting", self.type_name(ty));
        Error::new(SqlState::DATATYPE_MISMATCH, message)
    }

    /// `ARRAY[..]` in a cast to `int2vector` or `oidvector`. 42804 unless it has one dimension and no NULL.
    pub(super) fn vector(&mut self, items: &[ast::Expr], ty: Type) -> Result<Expr, Error> {
        let array = self.array(items, ty.element())?;
        Ok(super::rows::computed("vector", vec![array], ty, move |args, _| match &args[0] {
            Datum::Array(a) if a.dimensions().len() == 1 && !a.items.iter().any(Datum::is_null) => {
                a.to_vector()
            }
            _ => Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("array is not a valid {ty}"))),
        }))
    }

    /// Whether they are a slice, and one integer for each, or two of a slice.
    pub(super) fn array_subscripts(&mut self, run: &[Step]) -> Result<(bool, Vec<Expr>), Error> {
        let sliced = run.iter().any(|a| matches!(a, Step::Slice(..)));
        array::check_dimensions(run.len())?;
        let mut args = Vec::new();
        for access in run {
            let (lower, first, upper) = match access {
                Step::Index(index) => (None, 1, Some(index)),
                Step::Slice(lower_bound, upper_bound) => {
                    (lower_bound.as_ref(), i32::MIN, upper_bound.as_ref())
                }
                _ => return Err(Error::internal("a field among subscripts")),
            };
            if sliced {
                args.push(self.subscript(lower, first)?);
            }
            args.push(self.subscript(upper, i32::MAX)?);
        }
        Ok((sliced, args))
    }

    pub(super) fn hstore_key(&mut self, run: &[Step]) -> Result<Expr, Error> {
        let [Step::Index(index)] = run else {
            return Err(Error::unsupported("more than one subscript of hstore"));
        };
        let key = self.expr(index)?;
        self.cast_to(key, Type::Text, CastContext::Assignment)
    }

    /// They are a path.
    fn jsonb_subscripts(&mut self, e: Expr, run: &[Step]) -> Result<Expr, Error> {
        let mut args = vec![e];
        for step in self.jsonb_path(run)? {
            args.push(self.cast_to(step, Type::Text, CastContext::Explicit)?);
        }
        self.call("jsonb_extract_path", args)
    }

    /// Each as an integer or a text.
    pub(super) fn jsonb_path(&mut self, run: &[Step]) -> Result<Vec<Expr>, Error> {
        let mut args = Vec::new();
        for access in run {
            let step = match access {
                Step::Index(index) => Some(self.expr(index)?),
                _ => None,
            };
            let Some(step) =
                step.filter(|s| s.ty.is_string() || matches!(s.ty, Type::Unknown | Type::Int2 | Type::Int4))
            else {
                return Err(Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    "a subscript of jsonb is one integer or text",
                ));
            };
            let ty = if step.ty.is_integer() { Type::Int4 } else { Type::Text };
            args.push(self.coerce(step, ty)?);
        }
        Ok(args)
    }

    fn subscript(&mut self, e: Option<&ast::Expr>, omitted: i32) -> Result<Expr, Error> {
        let Some(e) = e else { return Ok(Expr::constant(Datum::Int4(omitted), Type::Int4)) };
        let e = self.expr(e)?;
        if !isochrone_types::can_cast(&e.ty, &Type::Int4, CastContext::Assignment) {
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, "array subscript must have type integer"));
        }
        self.cast_to(e, Type::Int4, CastContext::Assignment)
    }
}

/// The type of an array of such values; of arrays, their own.
pub(super) fn array_over(ty: Type) -> Result<Type, Error> {
    ty.element().filter(|_| !ty.is_vector()).unwrap_or(ty).array_of().ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("could not find array type for data type {ty}"))
    })
}

/// Each field by itself, and the subscripts that follow each other together.
pub(super) fn runs(steps: &[Step]) -> impl Iterator<Item = &[Step]> {
    steps.chunk_by(|a, b| [a, b].iter().all(|step| matches!(step, Step::Index(_) | Step::Slice(..))))
}
