//! The expressions of a table as DDL treats them: defaults, checks, generated columns and indexes.
//!
//! Invariant
//!   EX1  The expression of an index or a generated column gives one value for one row, in every session and
//!        for ever.

pub mod restored;
pub(crate) mod retyped;

use std::ops::Range;
use std::sync::Arc;

use isochrone_catalog::bound::{Address, BoundText};
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_catalog::schemas::is_temporary;
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_plan::definition::{self, Site};
use isochrone_syntax::ast::{Expr, ExprKind};
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, SqlState, Type};

use crate::DdlContext;

impl DdlContext<'_> {
    /// Binds SQL as the session means it. The copies that LIKE makes are bound already.
    pub(crate) fn bind(&self, site: Site, sql: &str) -> Result<BoundText, Error> {
        self.settings.interrupt.check()?;
        match BoundText::decode(sql)? {
            Some(copy) => Ok(copy),
            None => Ok(definition::bind_new(&self.query.view(self.names()), self.settings, site, sql)
                .map_err(|error| definition::locate(error, sql, self.text))?
                .0),
        }
    }

    /// The text to store for a new expression.
    pub(crate) fn define(&self, site: Site, sql: &str) -> Result<String, Error> {
        let (text, names) = (self.bind(site, sql)?, self.names());
        let is_permanent = match site.table() {
            // The parts of a domain have no schema.
            Some(parts) if parts.schema.is_empty() => !self.is_temporary(Type::nth_domain(parts.oid).oid()),
            _ => !is_temporary(site.schema(&names)),
        };
        if is_permanent && text.uses(0).iter().any(|used| self.is_temporary(used.oid)) {
            return Err(Error::unsupported("a permanent definition that uses a temporary object"));
        }
        Ok(definition::stored_form(text, site, &names)?.0)
    }

    /// Makes a stored expression over a table's row ready to be evaluated.
    pub(crate) fn formula(
        &self,
        table: &Arc<TableDescriptor>,
        stored: &str,
        yields: Yields,
    ) -> Result<Formula, Error> {
        self.settings.interrupt.check()?;
        Formula::new(&self.query.view(self.names()), self.settings, table, stored, yields)
    }

    /// The text to store, and its type. 42P17 if it is not immutable (EX1).
    pub(crate) fn immutable(
        &self,
        table: &Arc<TableDescriptor>,
        sql: &str,
        yields: Yields,
        what: &str,
    ) -> Result<(String, Type), Error> {
        let text = self.define(Site::Row(table, yields.literal_type()), sql)?;
        let formula = self.formula(table, &text, yields)?;
        if !formula.immutable {
            return Err(Error::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("functions in {what} must be marked IMMUTABLE"),
            ));
        }
        // A vector index needs the dimensions of its key.
        let ty = formula.expr.ty;
        Ok((text, if matches!(ty, Type::Dimensioned(..) | Type::Bit(_)) { ty } else { ty.base() }))
    }
}

/// Does a stored expression use the column at this position?
pub(crate) fn uses(table: &TableDescriptor, stored: &str, at: usize) -> Result<bool, Error> {
    /// Finds a column by name, which is how cluster version 2 refers to it.
    struct Search<'a>(&'a str, bool);
    impl Visitor for Search<'_> {
        fn expr(&mut self, expr: &mut Expr) {
            self.1 |= match &expr.kind {
                ExprKind::Column(parts) => parts.last().is_some_and(|name| **name == *self.0),
                other => *other == ExprKind::Default && self.0 == "default",
            };
        }
    }
    let column = &table.columns[at];
    if let Some(text) = BoundText::decode(stored)? {
        return Ok(text.uses(table.oid).contains(&Address { oid: table.oid, column: column.id }));
    }
    let (mut tree, mut search) = (parse_stored_expression(stored)?, Search(&column.name, false));
    tree.depth().run(|| tree.walk(&mut search));
    Ok(search.1)
}

/// Turns the defaults and generation expressions of the columns at these positions from SQL into stored texts.
pub(crate) fn define_columns(
    ctx: &DdlContext<'_>,
    table: &mut TableDescriptor,
    positions: Range<usize>,
) -> Result<(), Error> {
    let shared = Arc::new(table.clone());
    for column in &mut table.columns[positions] {
        let Some(sql) = &column.default else { continue };
        column.default = Some(match column.is_generated() {
            true => super::generated::define(ctx, &shared, column, sql)?,
            false => ctx.define(Site::Default(&shared, column.ty), sql)?,
        });
    }
    Ok(())
}

/// Binds the expressions of an index anew. `sql` gives the SQL for a stored text of a type, if it is to change.
pub(crate) fn define_index(
    ctx: &DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    index: &mut IndexDescriptor,
    sql: impl Fn(&str, Type) -> Result<Option<String>, Error>,
) -> Result<(), Error> {
    if let Some(text) = &mut index.predicate
        && let Some(sql) = sql(text, Type::Bool)?
    {
        *text = ctx.immutable(table, &sql, Yields::Condition, "index predicate")?.0;
    }
    for key in index.keys.values_mut().filter_map(|key| key.expression.as_mut()) {
        if let Some(sql) = sql(&key.0, key.1)? {
            *key = ctx.immutable(table, &sql, Yields::Any(Type::Text), "index expression")?;
        }
    }
    Ok(())
}
