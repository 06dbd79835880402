//! COLLATE in queries. Text is ordered by code points only, so what would order by a language's collation is 0A000.
//!
//! Invariant
//!   CO1  No sort, inequality, minimum or maximum takes a value that has such a collation. Once a statement
//!        has read such a value, every computed text column counts as one, unless it has another collation.

use isochrone_catalog::collations::{applies, declared, is_linguistic};
use isochrone_types::{Error, Type};

use super::Binder;
use super::rows::computed;
use crate::expr::{ColId, Expr, Kind};

/// In front of the collation's name, the name of a call that only says it.
const COLLATE: &str = "collate ";

impl Binder<'_> {
    /// `e COLLATE name`.
    pub(super) fn collate(&mut self, e: Expr, name: &str) -> Result<Expr, Error> {
        // Older releases stored the clause on any type.
        declared(name, if self.stored.is_some() { Type::Text } else { e.ty })?;
        if is_linguistic(name) {
            self.language.get_or_init(|| name.to_owned());
        } else if self.language_of(&e).is_none() {
            return Ok(e);
        }
        let e = self.known(e)?;
        let ty = e.ty;
        Ok(computed(&format!("{COLLATE}{name}"), vec![e], ty, |a, _| Ok(a[0].clone())))
    }

    /// A computed column is declared with this collation.
    pub(super) fn declare_collation(&self, name: &str, ty: Type) -> Result<(), Error> {
        declared(name, self.plain(ty)?)?;
        if is_linguistic(name) {
            self.language.get_or_init(|| name.to_owned());
        }
        Ok(())
    }

    /// `None` for a computed column; else its collation, if that is a language's.
    fn column_language(&self, col: ColId) -> Option<Option<&str>> {
        if self.collations.of_column(col).is_some_and(|name| !is_linguistic(&name)) {
            return Some(None);
        }
        let info = &self.cols[col as usize];
        let table = Some(&self.instances[info.instance?].0).filter(|t| t.plain_view().is_none())?;
        Some(table.column(info.attnum as u32)?.collation.as_deref().filter(|name| is_linguistic(name)))
    }

    /// The statement reads this column.
    pub(super) fn note_collation(&self, col: ColId) {
        if applies(self.cols[col as usize].ty)
            && let Some(Some(name)) = self.column_language(col)
        {
            self.language.get_or_init(|| name.to_owned());
        }
    }

    fn language_of(&self, e: &Expr) -> Option<String> {
        let any = self.language.get().filter(|_| applies(e.ty) || e.ty.is_row())?;
        match &e.kind {
            Kind::Col(col) => self.column_language(*col).unwrap_or(Some(any)).map(str::to_owned),
            Kind::Sub(_) => Some(any.clone()),
            Kind::Call(f, _) if let Some(name) = f.name().strip_prefix(COLLATE) => {
                is_linguistic(name).then(|| name.to_owned())
            }
            _ => {
                let mut found = None;
                e.children(&mut |child| found = found.take().or_else(|| self.language_of(child)));
                found
            }
        }
    }

    /// CO1, for values that are about to be ordered.
    pub(super) fn check_order<'e>(&self, values: impl IntoIterator<Item = &'e Expr>) -> Result<(), Error> {
        values.into_iter().find_map(|e| self.language_of(e)).map_or(Ok(()), |name| {
            Err(Error::unsupported(format!("ordering by collation \"{name}\""))
                .with_hint("Write COLLATE \"C\" behind the value to order by code points."))
        })
    }

    /// The same for the operands of an operator.
    pub(super) fn check_operands(&self, operator: &str, operands: [&Expr; 2]) -> Result<(), Error> {
        if matches!(operator, "<" | "<=" | ">" | ">=") { self.check_order(operands) } else { Ok(()) }
    }
}
