//! The expressions over a table's columns (CHECK, generated columns, indexes) as DDL treats them. Which columns one uses,
//! and where its text names them, is the binder's word.
//!
//! Invariant
//!   EX1  The expression of an index or a generated column gives one value for one row, in every session and for ever.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::descriptor::{Generated, TableDescriptor};
use isochrone_catalog::stored;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_plan::deparse::deparse;
use isochrone_syntax::quoted;
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;

impl DdlContext<'_> {
    /// Binds an expression over a table's row, with the session's settings.
    pub(crate) fn formula(
        &self,
        table: &Arc<TableDescriptor>,
        text: &str,
        yields: Yields,
    ) -> Result<Formula, Error> {
        self.settings.interrupt.check()?;
        Formula::new(&self.query.view(self.names()), self.settings, table, text, yields)
    }

    /// Does a stored expression use the column at this position?
    pub(crate) fn uses(&self, table: &Arc<TableDescriptor>, text: &str, at: usize) -> Result<bool, Error> {
        Ok(self.formula(table, text, Yields::Any(Type::Text))?.reads().contains(&at))
    }

    /// EX1: the text to store, and its type. 42P17 if it is not immutable.
    pub(crate) fn immutable(
        &self,
        table: &Arc<TableDescriptor>,
        text: &str,
        yields: Yields,
        what: &str,
    ) -> Result<(String, Type), Error> {
        let mut text = stored::to_stored(text, &table.schema, &self.names())?;
        let formula = self.formula(table, &text, yields)?;
        if !formula.immutable {
            return Err(Error::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("functions in {what} must be marked IMMUTABLE"),
            ));
        }
        if formula.settings_dependent {
            // Its literals are kept as this session reads them.
            let bare = self.formula(table, &text, Yields::Any(formula.expr.ty.base()))?;
            if let Some(printed) = deparse(&self.query.view(self.names()), &bare, table, &text, false) {
                let printed = stored::join(&stored::split(&text).0, &printed);
                text = stored::to_stored(&printed, &table.schema, &self.names())?;
            }
            let fixed = Formula::fixed(&self.query.view(self.names()), table, &text, yields)?;
            let shape = |f: &Formula| {
                f.expr.depth().run(|| format!("{:?}", isochrone_plan::implies::normal((*f.expr).clone())))
            };
            if shape(&fixed) != shape(&formula) {
                return Err(Error::unsupported(format!(
                    "this {what} with a literal that depends on settings"
                )));
            }
        }
        Ok((text, formula.expr.ty.base()))
    }
}

/// EX1 for the generated columns among those at these positions.
pub(crate) fn settle_generated(
    ctx: &DdlContext<'_>,
    table: &mut TableDescriptor,
    positions: std::ops::Range<usize>,
) -> Result<(), Error> {
    let shared = Arc::new(table.clone());
    for at in positions {
        let column = &shared.columns[at];
        let (Generated::Stored, Some(text)) = (column.generated, &column.default) else { continue };
        let reads = ctx.formula(&shared, text, Yields::Column(column))?.reads();
        if let Some(other) =
            reads.iter().map(|at| &shared.columns[*at]).find(|c| c.generated == Generated::Stored)
        {
            return Err(Error::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("cannot use generated column \"{}\" in column generation expression", other.name),
            ));
        }
        table.columns[at].default =
            Some(ctx.immutable(&shared, text, Yields::Column(column), "generation expression")?.0);
    }
    Ok(())
}

/// `new` is `old` with other names: its expressions get the new names of columns, and lose the table's name before them.
pub fn follow_names(
    ctx: &DdlContext<'_>,
    old: &Arc<TableDescriptor>,
    new: &mut TableDescriptor,
) -> Result<(), Error> {
    let names: Vec<String> = new.columns.iter().map(|c| c.name.clone()).collect();
    for text in new.texts_mut() {
        let references = ctx.formula(old, text, Yields::Any(Type::Text))?.references;
        let references =
            BTreeMap::from_iter(references.iter().map(|(span, at)| (span.start, (span.range(), *at))));
        let (mut out, mut copied) = (String::new(), 0);
        for (range, at) in references.into_values() {
            if text[range.clone()].contains('.') || names[at] != old.columns[at].name {
                out.push_str(&text[copied..range.start]);
                out.push_str(&quoted(&names[at]));
                copied = range.end;
            }
        }
        *text = out + &text[copied..];
    }
    Ok(())
}
