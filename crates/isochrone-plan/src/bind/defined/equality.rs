//! A user's `=` in CASE, NULLIF, IS DISTINCT FROM, USING and IN with a subquery.
//!
//! Not supported (0A000): these forms in a stored definition, whose text has no place for the binding.

use isochrone_syntax::ast::Operator;
use isochrone_types::{Datum, Error, Type};

use crate::bind::Binder;
use crate::expr::{Expr, Kind};

/// A copy of an operand that is evaluated more than once.
pub(super) fn repeated(operand: &Expr, form: &str) -> Result<Expr, Error> {
    if operand.is_volatile() {
        return Err(Error::unsupported(format!(
            "{form} with a volatile operand and a user-defined operator"
        )));
    }
    Ok(operand.clone())
}

impl Binder<'_> {
    /// Whether `form` compares these operands by a user's `=`.
    pub(in crate::bind) fn has_defined_equality(
        &self,
        form: &str,
        l: &Expr,
        r: &Expr,
    ) -> Result<bool, Error> {
        let is_defined = self.is_defined_operator("=", l, r)?;
        if is_defined && self.is_new_text() {
            return Err(Error::unsupported(format!("{form} with a user-defined operator in a definition"))
                .with_hint("Write the comparison with the operator itself."));
        }
        Ok(is_defined)
    }

    /// The `l = r` that `form` implies, by a user's operator or a built-in one.
    pub(in crate::bind) fn implied_equality(
        &mut self,
        form: &str,
        mut l: Expr,
        mut r: Expr,
    ) -> Result<Expr, Error> {
        if self.has_defined_equality(form, &l, &r)?
            && let Some(value) = self.defined_operator(&Operator::new("="), [&mut l, &mut r])?
        {
            return self.boolean(value, form);
        }
        self.operator("=", l, r)
    }

    /// `l IS DISTINCT FROM r`, if a user's `=` is meant. The operator is not called for NULL.
    pub(in crate::bind) fn defined_distinct(&mut self, l: &Expr, r: &Expr) -> Result<Option<Expr>, Error> {
        const FORM: &str = "IS DISTINCT FROM";
        if !self.has_defined_equality(FORM, l, r)? {
            return Ok(None);
        }
        let equal = self.implied_equality(FORM, repeated(l, FORM)?, repeated(r, FORM)?)?;
        let present = vec![is_present(l), is_present(r)];
        let both = (Expr::and(present.clone()), equal.negated(true));
        let either = Expr::new(Kind::Or(present), Type::Bool);
        Ok(Some(Expr::new(Kind::Case(vec![both], Some(Box::new(either))), Type::Bool)))
    }

    /// `NULLIF(l, r)`, if a user's `=` is meant. The operator is not called for NULL.
    pub(in crate::bind) fn defined_null_if(&mut self, l: &Expr, r: &Expr) -> Result<Option<Expr>, Error> {
        const FORM: &str = "NULLIF";
        if !self.has_defined_equality(FORM, l, r)? {
            return Ok(None);
        }
        let equal = self.implied_equality(FORM, repeated(l, FORM)?, repeated(r, FORM)?)?;
        let ty = if l.ty == Type::Unknown { r.ty } else { l.ty };
        let branch = (Expr::and(vec![is_present(l), is_present(r), equal]), Expr::constant(Datum::Null, ty));
        Ok(Some(Expr::new(Kind::Case(vec![branch], Some(Box::new(self.coerce(l.clone(), ty)?))), ty)))
    }

    /// As in PostgreSQL, rows are compared only by the operators of B-tree classes, and no user's is one.
    pub(in crate::bind) fn check_field_operator(
        &self,
        symbol: &str,
        l: &Expr,
        r: &Expr,
    ) -> Result<(), Error> {
        if self.is_defined_operator(symbol, l, r)? {
            return Err(Error::unsupported(format!("comparing rows by the user-defined operator {symbol}")));
        }
        Ok(())
    }
}

/// Unlike IS NOT NULL, it does not look at the fields of a row.
fn is_present(e: &Expr) -> Expr {
    Expr::new(Kind::Distinct(Box::new([e.clone(), Expr::constant(Datum::Null, e.ty)])), Type::Bool)
}
