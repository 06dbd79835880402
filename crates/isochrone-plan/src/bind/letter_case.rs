//! `upper`, `lower`, `initcap`, ILIKE and regular expressions under a collation.
//!
//! Earlier releases mapped all letters alike under every collation, and indexes store the results. So a
//! collation has no such effect in their texts. Their immutable routines, which such an index may call,
//! follow only the language of the call or the database.

use isochrone_catalog::collations::applies;
use isochrone_types::strings::collation::{Alphabet, Case, Letters};
use isochrone_types::{Error, Type};

use super::Binder;
use super::derivation::Derived;
use crate::expr::Expr;
use crate::scalar::collated::{self, Collated};

/// An operand of an ILIKE as it was written, if its trigrams can stand for those of its lower case.
pub(crate) fn unfolded(e: &Expr) -> Option<&Expr> {
    match collated::parts(e)? {
        (Collated::Case(Case::Lower, Letters::Ascii) | Collated::Case(Case::Matched, _), text) => Some(text),
        _ => None,
    }
}

/// `text`, or its array for an array.
fn text_like(ty: Type) -> Type {
    ty.element().and(Type::Text.array_of()).unwrap_or(Type::Text)
}

impl Binder<'_> {
    /// Must the call at hand do without the collation of its operands, as it did in earlier releases?
    pub(super) fn disregards_collation(&self) -> bool {
        if self.is_earlier_text() {
            self.note_unicode_case(match self.collations.operands {
                Some(Derived::Implicit(_, span)) => Some(span),
                _ => None,
            });
            return true;
        }
        self.matches_earlier_index && self.stored.is_none()
    }

    /// The letters of the call or operator at hand, which has an operand of this type.
    pub(super) fn letters(&self, ty: Type) -> Option<Letters> {
        if !self.folds || !applies(ty) || ty.element().is_some() {
            return None;
        }
        let operands = self.collations.operands.as_ref();
        let Some(collation) = operands.and_then(Derived::first).filter(|c| !c.is_default()) else {
            return self.catalog.names()?.snapshot.locale()?.letters_as_default();
        };
        let letters = collation.locale().letters().filter(|_| !self.disregards_collation())?;
        let is_inherited = || {
            let mut variables = self.variables().into_iter().flat_map(|all| &all.visible);
            letters != Letters::Ascii && variables.any(|v| v.collation.as_ref() == Some(collation))
        };
        let is_in_effect = self.routine_at_hand().is_none_or(|routine| !routine.keeps_earlier_results())
            || collation.built_in_name().is_none()
            || collation.is_recent()
            || is_inherited();
        is_in_effect.then_some(letters)
    }

    /// `upper`, `lower`, `initcap` or `casefold`.
    pub(super) fn change_case(
        &mut self,
        function: &str,
        letters: Letters,
        text: Expr,
    ) -> Result<Expr, Error> {
        let case = match function {
            "upper" => Case::Upper,
            "lower" => Case::Lower,
            "casefold" => Case::Fold,
            _ => Case::Title,
        };
        Ok(Collated::Case(case, letters).of(self.coerce(text, Type::Text)?, Type::Text))
    }

    /// Applies the collation to a regular expression, or an array of them, that a `text` is matched with.
    pub(super) fn collate_pattern(&mut self, text: Type, pattern: &mut Expr) -> Result<(), Error> {
        if !applies(pattern.ty) || !applies(text) {
            return Ok(());
        }
        self.require_deterministic(Type::Text, "regular expressions")?;
        let alphabet = self.letters(text).map(|letters| letters.alphabet()).unwrap_or_default();
        if alphabet != Alphabet::Usual {
            let ty = text_like(pattern.ty);
            *pattern = Collated::Pattern(alphabet).of(self.coerce(pattern.clone(), ty)?, ty);
        }
        Ok(())
    }

    /// The same for the arguments of a built-in function, if it takes a regular expression.
    pub(super) fn collate_arguments(&mut self, function: &str, args: &mut [Expr]) -> Result<(), Error> {
        // In PostgreSQL, SUBSTRING with SIMILAR ignores the collation.
        let has_pattern = function.starts_with("regexp_") || function == "substring" && args.len() == 2;
        match args {
            [text, pattern, ..] if has_pattern => self.collate_pattern(text.ty, pattern),
            _ if function == "string_to_table" => {
                self.require_deterministic(Type::Text, "substring searches")
            }
            _ => Ok(()),
        }
    }

    /// Applies the collation to a pattern's operator, and gives the one to use. ILIKE may become LIKE in
    /// lower case.
    pub(super) fn collate_match<'s>(
        &mut self,
        op: &'s str,
        text: &mut Expr,
        pattern: &mut Expr,
        is_quantified: bool,
    ) -> Result<&'s str, Error> {
        match op {
            "~" | "~*" | "!~" | "!~*" => return self.collate_pattern(text.ty, pattern).map(|()| op),
            "~~" | "!~~" if !is_quantified => return Ok(op),
            "~~" | "!~~" => return self.require_deterministic(Type::Text, "LIKE").map(|()| op),
            "^@" => return self.require_deterministic(Type::Text, "substring searches").map(|()| op),
            "~~*" | "!~~*" if applies(pattern.ty) => self.require_deterministic(Type::Text, "ILIKE")?,
            _ => return Ok(op),
        }
        let Some(letters) = self.letters(text.ty) else { return Ok(op) };
        let case = match &letters {
            Letters::Language(language) if language.has_usual_i() => Case::Matched,
            Letters::Simple | Letters::Full => Case::Matched,
            _ => Case::Lower,
        };
        let own = if matches!(text.ty, Type::Varchar(_) | Type::Unknown) { Type::Text } else { text.ty };
        let (lower, ty) = (Collated::Case(case, letters), text_like(pattern.ty));
        *text = lower.clone().of(self.coerce(text.clone(), own)?, Type::Text);
        *pattern = lower.of(self.coerce(pattern.clone(), ty)?, ty);
        Ok(op.trim_end_matches('*'))
    }
}
