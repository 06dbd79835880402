//! `upper`, `lower`, `initcap`, ILIKE and regular expressions under a collation with only ASCII letters.
//!
//! Earlier releases knew all letters, and indexes store the results. So a collation has no such effect in
//! their texts, or in an immutable routine, which such an index may call.

use isochrone_catalog::collations::{applies, has_ascii_case};
use isochrone_types::function::ascii_pattern;
use isochrone_types::{Datum, Error, ScalarFn, Type, Volatility};

use super::Binder;
use crate::expr::{Expr, Kind};

/// The names of the calls that prepare the operands of ILIKE and a regular expression.
const FOLD: &str = "ascii fold";
const PATTERN: &str = "ascii pattern";

/// An operand of such an ILIKE, as it was written.
pub(crate) fn unfolded(e: &Expr) -> Option<&Expr> {
    match &e.kind {
        Kind::Call(f, args) if f.name() == FOLD => args.first(),
        _ => None,
    }
}

/// Such a regular expression, as it was written.
pub(crate) fn written_pattern(e: &Expr) -> Option<&Expr> {
    match &e.kind {
        Kind::Call(f, args) if f.name() == PATTERN => args.first(),
        _ => None,
    }
}

#[derive(Default)]
pub(super) struct LetterCase {
    /// The expression is to match an index of an earlier release.
    pub is_ignored: bool,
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
    /// Does the call or operator at hand, which has an operand of this type, map only ASCII letters?
    pub(super) fn maps_only_ascii(&self, ty: Type) -> bool {
        let is_ignored = self.letter_case.is_ignored && self.stored.is_none();
        let Some(collation) = &self.collations.operands else { return false };
        if !has_ascii_case(&collation.name) || is_ignored || !applies(ty) || ty.element().is_some() {
            return false;
        }
        if self.is_earlier_text() {
            self.note_unicode_case(collation.implied_by);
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
            FOLD => (FOLD, |a, _| Ok(mapped(&a[0], str::to_ascii_lowercase))),
            _ => ("ascii initcap", |a, _| Ok(mapped(&a[0], capitalized))),
        };
        let value = self.known(value)?;
        let ty = value.ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text);
        Ok(self.immutable(name, vec![value], ty, code))
    }

    /// Applies the collation to a regular expression, or an array of them, that a `text` is matched with.
    pub(super) fn collate_pattern(&mut self, text: Type, pattern: &mut Expr) -> Result<(), Error> {
        if applies(pattern.ty) && self.maps_only_ascii(text) {
            let ty = pattern.ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text);
            let args = vec![self.coerce(pattern.clone(), ty)?];
            *pattern = self.immutable(PATTERN, args, ty, |a, _| Ok(mapped(&a[0], ascii_pattern)));
        }
        Ok(())
    }

    /// The same for the arguments of a built-in function, if it takes a regular expression.
    pub(super) fn collate_arguments(&mut self, function: &str, args: &mut [Expr]) -> Result<(), Error> {
        // In PostgreSQL, SUBSTRING with SIMILAR ignores the collation.
        let has_pattern = function.starts_with("regexp_") || function == "substring" && args.len() == 2;
        match args {
            [text, pattern, ..] if has_pattern => self.collate_pattern(text.ty, pattern),
            _ => Ok(()),
        }
    }

    /// Applies the collation to an operator, and gives the one to use. ILIKE becomes LIKE in lower case.
    pub(super) fn fold_ascii<'s>(
        &mut self,
        op: &'s str,
        text: &mut Expr,
        pattern: &mut Expr,
    ) -> Result<&'s str, Error> {
        if matches!(op, "~" | "~*" | "!~" | "!~*") {
            self.collate_pattern(text.ty, pattern)?;
        }
        if !matches!(op, "~~*" | "!~~*") || !applies(pattern.ty) || !self.maps_only_ascii(text.ty) {
            return Ok(op);
        }
        let ty = pattern.ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text);
        let own = if matches!(text.ty, Type::Varchar(_)) { Type::Text } else { text.ty };
        *text = self.coerce(text.clone(), own).and_then(|e| self.ascii_case(FOLD, e))?;
        *pattern = self.coerce(pattern.clone(), ty).and_then(|e| self.ascii_case(FOLD, e))?;
        Ok(op.trim_end_matches('*'))
    }
}
