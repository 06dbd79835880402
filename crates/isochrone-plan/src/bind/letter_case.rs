//! `upper`, `lower`, `initcap` and ILIKE under a COLLATE clause that gives only ASCII letters a case.
//!
//! Earlier releases mapped all letters, and indexes store the results. So the clause has no such effect in
//! their texts, or in an immutable routine, which such an index may call. Neither has a column's collation.

use isochrone_catalog::collations::{applies, has_ascii_case};
use isochrone_syntax::ast::{self, ExprKind};
use isochrone_types::{Datum, Error, ScalarFn, Type, Volatility};

use super::Binder;
use crate::expr::Expr;

#[derive(Default)]
pub(super) struct LetterCase {
    /// An operand of the expression at hand has such a clause.
    pub is_ascii: bool,
    /// The expression is to match an index of an earlier release.
    pub is_ignored: bool,
}

/// Has the value of `e` such a clause, given whether an operand has?
pub(super) fn is_ascii(e: &ast::Expr, ty: Type, of_operands: bool) -> bool {
    match &e.kind {
        ExprKind::Collate(_, collation) => has_ascii_case(&collation.name),
        ExprKind::Subquery(_) | ExprKind::ArrayQuery(_) => false,
        _ => of_operands && applies(ty),
    }
}

/// Changes a text, or each text of an array.
fn mapped(value: &Datum, change: fn(&str) -> String) -> Datum {
    match value {
        Datum::Array(all) => Datum::array(Type::Text, all.items.iter().map(|v| mapped(v, change)).collect()),
        _ => value.as_str().map_or(Datum::Null, |text| change(text).into()),
    }
}

fn capitalized(text: &str) -> String {
    let mut is_in_word = false;
    let letter = |c: char| match std::mem::replace(&mut is_in_word, c.is_ascii_alphanumeric()) {
        true => c.to_ascii_lowercase(),
        false => c.to_ascii_uppercase(),
    };
    text.chars().map(letter).collect()
}

impl Binder<'_> {
    /// Binds a part of an expression whose collation does not pass to the result.
    pub(super) fn collated_apart<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::take(&mut self.letter_case.is_ascii);
        let bound = bind(self);
        self.letter_case.is_ascii = outer;
        bound
    }

    /// Does the call or operator at hand, which has an operand of this type, map only ASCII letters?
    pub(super) fn maps_only_ascii(&self, ty: Type) -> bool {
        let is_ignored = self.letter_case.is_ignored && self.stored.is_none();
        if !self.letter_case.is_ascii || is_ignored || !applies(ty) || ty.element().is_some() {
            return false;
        }
        if self.is_earlier_text() {
            self.note_unicode_case();
            return false;
        }
        let routine = self.inlined_routine().or_else(|| self.variables()?.routine.as_deref());
        routine.is_none_or(|routine| routine.volatility != Volatility::Immutable)
    }

    /// `upper`, `lower` or `initcap` of a text or of an array's elements.
    pub(super) fn ascii_case(&mut self, function: &str, value: Expr) -> Result<Expr, Error> {
        let (name, code): (_, ScalarFn) = match function {
            "upper" => ("ascii upper", |a, _| Ok(mapped(&a[0], str::to_ascii_uppercase))),
            "lower" => ("ascii lower", |a, _| Ok(mapped(&a[0], str::to_ascii_lowercase))),
            _ => ("ascii initcap", |a, _| Ok(mapped(&a[0], capitalized))),
        };
        let value = self.known(value)?;
        let ty = value.ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text);
        Ok(self.immutable(name, vec![value], ty, code))
    }

    /// Turns such an ILIKE into a LIKE of operands in lower case. Gives the operator to use.
    pub(super) fn fold_ascii<'s>(
        &mut self,
        op: &'s str,
        text: &mut Expr,
        pattern: &mut Expr,
    ) -> Result<&'s str, Error> {
        if !matches!(op, "~~*" | "!~~*") || !applies(pattern.ty) || !self.maps_only_ascii(text.ty) {
            return Ok(op);
        }
        let ty = pattern.ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text);
        *text = self.ascii_case("lower", text.clone())?;
        *pattern = self.coerce(pattern.clone(), ty).and_then(|e| self.ascii_case("lower", e))?;
        Ok(op.trim_end_matches('*'))
    }
}
