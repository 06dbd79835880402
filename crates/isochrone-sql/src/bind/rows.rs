//! Binding of row values, and of calls that need more of their arguments than values.
//!
//! The fields of a row are known where it is made, and in the columns that pass it on. Elsewhere a field is 0A000.

use std::sync::Arc;

use isochrone_types::record::{self, Fields};
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, aggregate};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};
use sqlparser::tokenizer::Span;

use super::{Binder, Entry, ident, name_parts};
use crate::plan::expr::{ColId, Expr, Function, Kind};
use crate::relation::SessionFunction;

/// Names of the calls that make rows.
const ROW: &str = "ROW";
const WHOLE_ROW: &str = "row";

/// A call of code that sees NULLs too.
pub(super) fn computed(
    name: &str,
    args: Vec<Expr>,
    result: Type,
    code: impl Fn(&[Datum], &EvalContext) -> Result<Datum, Error> + Send + Sync + 'static,
) -> Expr {
    let f = SessionFunction {
        args: args.iter().map(|a| a.ty).collect(),
        result,
        strict: false,
        stable: true,
        call: Arc::new(code),
    };
    Expr::new(Kind::Call(Arc::new(Function::Session(name.to_owned(), Arc::new(f))), args), result)
}

/// `ROW(..)`. Literals keep no type, so that a comparison can give them one.
pub(super) fn construct(items: Vec<Expr>) -> Result<Expr, Error> {
    super::check_list(items.len())?;
    let fields: Fields = items.iter().zip(1..).map(|(e, n)| (format!("f{n}").into(), e.ty)).collect();
    Ok(computed(ROW, items, Type::Record, move |a, c| {
        record::construct(fields.clone(), a.to_vec(), c.settings)
    }))
}

/// The items of a `ROW(..)`: two of them compare item by item, where NULL is unknown.
pub(super) fn constructed(e: &Expr) -> Option<&[Expr]> {
    match &e.kind {
        Kind::Call(f, items) if f.name() == ROW => Some(items),
        _ => None,
    }
}

/// The same value, but not [`constructed`].
pub(super) fn opaque(e: Expr) -> Expr {
    if constructed(&e).is_some() { Expr::new(Kind::Coalesce(vec![e]), Type::Record) } else { e }
}

fn is_wildcard(a: &FunctionArg) -> bool {
    matches!(a, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_)))
}

impl Binder<'_> {
    /// The columns of the innermost FROM item of this name, the hidden ones last.
    fn entries_of(&self, name: &str) -> Option<Vec<&Entry>> {
        let named = |e: &&Entry| e.qualifier.as_deref() == Some(name);
        let mut entries: Vec<_> = self
            .scopes
            .iter()
            .rev()
            .map(|s| s.entries.iter().filter(named).collect::<Vec<_>>())
            .find(|e| !e.is_empty())?;
        entries.sort_by_key(|e| !e.visible);
        Some(entries)
    }

    /// The row of a FROM item. Where an outer join found none, which leaves even a table's key NULL, it is NULL.
    pub(super) fn whole_row(&self, name: &str) -> Option<Expr> {
        let entries = self.entries_of(name)?;
        let optional = self.outer_joined.contains(&entries[0].col);
        let fields: Fields =
            entries.iter().filter(|e| e.visible).map(|e| (e.name.clone(), self.col_expr(e.col).ty)).collect();
        let columns =
            entries.iter().filter(|e| e.visible || optional).map(|e| self.col_expr(e.col)).collect();
        Some(computed(WHOLE_ROW, columns, Type::Record, move |a, c| {
            if optional && a.iter().all(Datum::is_null) {
                return Ok(Datum::Null);
            }
            record::construct(fields.clone(), a[..fields.len()].to_vec(), c.settings)
        }))
    }

    /// `t.*` as one value.
    pub(super) fn wildcard_row(&self, name: &ast::ObjectName) -> Result<Expr, Error> {
        let name = name_parts(name)?.pop().unwrap_or_default();
        self.whole_row(&name).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_TABLE, format!("missing FROM-clause entry for table \"{name}\""))
        })
    }

    /// An argument of a call, which may be `t.*`.
    pub(super) fn argument(&mut self, a: &FunctionArg) -> Result<Expr, Error> {
        match a {
            FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => self.wildcard_row(name),
            a => self.expr(super::function::argument(a)?),
        }
    }

    /// The fields of a row, where they are known.
    pub(super) fn fields(&self, row: &Expr) -> Option<Fields> {
        match &row.kind {
            Kind::Col(col) => self.row_fields.get(col).cloned(),
            // The call knows the fields: it puts them on any values.
            Kind::Call(f, items)
                if let Function::Session(name, f) = &**f
                    && [ROW, WHOLE_ROW].contains(&name.as_str()) =>
            {
                match self.fold(|c| (f.call)(&vec![Datum::Bool(true); items.len()], c)) {
                    Ok(Datum::Record(r)) => Some(r.fields().clone()),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// A new column for the value of an expression.
    pub(super) fn col_for(&mut self, name: &str, e: &Expr) -> ColId {
        let col = self.new_col(name, e.ty);
        if let Some(fields) = self.fields(e) {
            self.row_fields.insert(col, fields);
        }
        col
    }

    /// `(row).name`
    pub(super) fn field(&self, row: Expr, name: &str) -> Result<Expr, Error> {
        if row.ty != Type::Record {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("type {} is not a composite type", row.ty),
            ));
        }
        let fields =
            self.fields(&row).ok_or_else(|| Error::unsupported("a field of a computed row value"))?;
        let at = fields.iter().position(|f| *f.0 == *name).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("could not identify column \"{name}\" in record data type"),
            )
        })?;
        if let Kind::Call(_, mut items) = row.kind {
            return Ok(items.swap_remove(at));
        }
        let field = fields[at].clone();
        Ok(computed(&format!("field_{name}"), vec![row], field.1, move |a, _| match &a[0] {
            Datum::Record(r) if r.fields().get(at) == Some(&field) => Ok(r.values()[at].clone()),
            Datum::Null => Ok(Datum::Null),
            _ => Err(Error::new(SqlState::DATATYPE_MISMATCH, "the rows of one column have different fields")),
        }))
    }

    /// IS [NOT] NULL: of a row, that all its fields are so.
    pub(super) fn null_test(&mut self, e: &ast::Expr, negated: bool) -> Result<Expr, Error> {
        let e = self.expr(e)?;
        if e.ty != Type::Record {
            return Ok(Expr::new(Kind::IsNull(Box::new(e)), Type::Bool).negated(negated));
        }
        Ok(computed(
            if negated { "row_is_not_null" } else { "row_is_null" },
            vec![e],
            Type::Bool,
            move |a, _| {
                let values = if let Datum::Record(r) = &a[0] { r.values() } else { a };
                Ok(values.iter().all(|v| v.is_null() != negated).into())
            },
        ))
    }

    /// `ROW(..)`, the functions of enums, and calls with `t.*` or named arguments; `None` for any other call.
    pub(super) fn special_call(&mut self, f: &ast::Function) -> Result<Option<Expr>, Error> {
        let (FunctionArguments::List(list), None, None, Ok(name)) =
            (&f.args, &f.over, &f.filter, self.function_name(&f.name))
        else {
            return Ok(None);
        };
        let special = matches!(&*name, "row" | "enum_range" | "enum_first" | "enum_last" | "make_interval")
            || (list.args.iter().any(is_wildcard) && !aggregate::is_aggregate(&name));
        if !special || list.duplicate_treatment.is_some() || !list.clauses.is_empty() {
            return Ok(None);
        }
        if name == "make_interval" {
            return self.make_interval(&list.args).map(Some);
        }
        let mut args = Vec::new();
        for a in &list.args {
            super::check_list(args.len())?;
            let e = self.argument(a)?;
            if name == "row"
                && is_wildcard(a)
                && let (Some(fields), Kind::Call(_, items)) = (self.fields(&e), &e.kind)
            {
                args.extend_from_slice(&items[..fields.len()]);
            } else {
                args.push(e);
            }
        }
        match (&*name, args.len(), args.iter().map(|a| a.ty).find(|t| matches!(t, Type::Enum(_)))) {
            ("row", ..) => construct(args),
            ("enum_range", 1 | 2, Some(ty)) | ("enum_first" | "enum_last", 1, Some(ty)) => {
                self.enum_function(&name, args, ty)
            }
            _ => self.call(&name, args, Span::empty()),
        }
        .map(Some)
    }

    fn enum_function(&mut self, name: &str, args: Vec<Expr>, ty: Type) -> Result<Expr, Error> {
        let all: Vec<_> =
            self.settings.catalog.labels(ty.oid())?.iter().map(|l| Datum::Enum(ty.oid(), l.order)).collect();
        if name != "enum_range" {
            let end = if name == "enum_first" { all.first() } else { all.last() };
            let empty =
                || Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the enum contains no values");
            return Ok(Expr::constant(end.ok_or_else(empty)?.clone(), ty));
        }
        let args = args.into_iter().map(|a| self.coerce(a, ty)).collect::<Result<_, _>>()?;
        Ok(computed(name, args, Type::EnumArray(ty.oid()), move |a, _| {
            // NULL is larger than every value.
            let within = |v: &&Datum| a.len() == 1 || ((a[0].is_null() || a[0] <= **v) && **v <= a[1]);
            Ok(Datum::array(ty, all.iter().filter(within).cloned().collect()))
        }))
    }

    /// Its arguments come by position or by name, and are 0 where they are left out.
    fn make_interval(&mut self, given: &[FunctionArg]) -> Result<Expr, Error> {
        use ast::Expr::{BinaryOp, Identifier};
        const NAMES: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];
        let mut args = vec![None; NAMES.len()];
        for (at, a) in given.iter().enumerate() {
            let (name, value) = match a {
                FunctionArg::ExprNamed { name, arg: FunctionArgExpr::Expr(value), .. } => (Some(name), value),
                a => match super::function::argument(a)? {
                    BinaryOp { left, op: ast::BinaryOperator::Assignment, right } => {
                        (Some(&**left), &**right)
                    }
                    value => (None, value),
                },
            };
            let at = name.map_or(Some(at), |name| {
                NAMES.iter().position(|n| matches!(name, Identifier(i) if ident(i) == *n))
            });
            let Some(place @ None) = at.and_then(|at| args.get_mut(at)) else {
                return Err(Error::new(
                    SqlState::UNDEFINED_FUNCTION,
                    "function make_interval does not exist with these arguments",
                ));
            };
            *place = Some(self.expr(value)?);
        }
        let args =
            args.into_iter().map(|a| a.unwrap_or(Expr::constant(Datum::Int4(0), Type::Int4))).collect();
        self.call("make_interval", args, Span::empty())
    }
}
