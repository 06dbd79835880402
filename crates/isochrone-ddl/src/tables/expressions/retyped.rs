//! Carries the default, checks and indexes of a column over to its new type (ADR 111).
//!
//! As in PostgreSQL, constants keep their types, and implied casts stay. Where that leaves an expression
//! without an operator or a cast, a string takes the new type if that cannot change what it stands for.

use std::sync::Arc;

use isochrone_catalog::SessionView;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_plan::bind::formula::{Yields, fixed_settings};
use isochrone_plan::definition::{self, Comparison, Purpose, Site};
use isochrone_plan::scalar::deparse;
use isochrone_syntax::ast::{Expr, ExprKind};
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_types::{Datum, Error, Settings, SqlState, Type, text};

use super::{define_columns, define_index, uses};
use crate::DdlContext;
use crate::tables::in_place::is_utc;

/// One column's change of type.
struct Retype<'a, 'c> {
    ctx: &'a DdlContext<'c>,
    old: &'a Arc<TableDescriptor>,
    at: usize,
    to: Type,
    /// A superuser's view without a search path, and its settings.
    view: SessionView,
    settings: Settings,
}

/// `new` is `old` with another type for the column at this position. What uses that column is bound anew.
pub(crate) fn rebind(
    ctx: &DdlContext<'_>,
    old: &Arc<TableDescriptor>,
    new: &mut TableDescriptor,
    at: usize,
    using: Option<&Expr>,
) -> Result<(), Error> {
    let view = SessionView::detached(&definition::qualifying(&ctx.names()));
    let change = Retype { ctx, old, at, to: new.columns[at].ty, settings: fixed_settings(&view), view };
    change.carry_default(new, using)?;
    let shared = Arc::new(new.clone());
    for check in &mut new.checks {
        if uses(old, &check.expr, at)? {
            let define = |sql: &str| ctx.define(Site::Row(&shared, Type::Bool), sql);
            check.expr =
                define(&change.sql(&shared, (&check.expr, Type::Bool), &|sql| define(sql).map(drop))?)?;
        }
    }
    let for_index = |text: &str, ty: Type| {
        let test = |sql: &str| ctx.immutable(&shared, sql, Yields::Any(ty), "index expression").map(drop);
        uses(old, text, at)?.then(|| change.sql(&shared, (text, ty), &test)).transpose()
    };
    new.indexes.iter_mut().try_for_each(|index| define_index(ctx, &shared, index, for_index))
}

/// Whether two values of this type are equal only if their texts are.
fn has_one_text(ty: Type) -> bool {
    ty.is_integer()
        || matches!(
            ty,
            Type::Text | Type::Varchar(_) | Type::Name | Type::Enum(_) | Type::Bool | Type::Uuid | Type::Date
        )
}

impl Retype<'_, '_> {
    fn old_type(&self) -> Type {
        self.old.columns[self.at].ty
    }

    /// A stored expression as it was written, with the present names.
    fn untyped(&self, stored: &str, ty: Type) -> Result<String, Error> {
        let (names, site) = (definition::qualifying(&self.ctx.names()), Site::Row(self.old, ty));
        definition::print(&definition::bound(&names, site, stored)?, site, &names, Purpose::Rebinding)
    }

    fn typed(&self, sql: &str, ty: Type, follows: &dyn Fn(Comparison<'_>) -> bool) -> Result<String, Error> {
        definition::with_types(
            &definition::qualifying(&self.ctx.names()),
            Site::Row(self.old, ty),
            sql,
            follows,
        )
    }

    /// SQL over a table's row, bound without a search path.
    fn stored(&self, table: &Arc<TableDescriptor>, sql: &str, ty: Type) -> Result<String, Error> {
        Ok(definition::bind_new(&self.view, &self.settings, Site::Row(table, ty), sql)?.0.encode())
    }

    /// The SQL of a check or a part of an index, for the table `new`. It has PostgreSQL's meaning, unless
    /// only a looser one passes the test.
    fn sql(
        &self,
        new: &Arc<TableDescriptor>,
        (stored, ty): (&str, Type),
        test: &dyn Fn(&str) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let untyped = self.untyped(stored, ty)?;
        if self.old_type().same_base(self.to) {
            return Ok(untyped);
        }
        let is_of_another = |comparison: &Comparison<'_>| comparison.column != self.old.columns[self.at].name;
        let mut exact = self.typed(&untyped, ty, &|comparison| is_of_another(&comparison))?;
        if let Some(sql) = deparse::explicit(&self.view, self.old, stored, ty) {
            let explicit = self.untyped(&self.stored(self.old, &sql, ty)?, ty)?;
            let meaning =
                |sql: &str| deparse::explicit(&self.view, new, &self.stored(new, sql, ty).ok()?, ty);
            // The form that was written stays where it says the same, for the changes of other columns.
            if meaning(&exact).is_none_or(|written| Some(written) != meaning(&explicit)) {
                exact = explicit;
            }
        }
        if test(&exact).is_ok() {
            return Ok(exact);
        }
        let loose = self.typed(&untyped, ty, &|c| is_of_another(&c) || self.keeps_result(&c))?;
        Ok(if test(&loose).is_ok() { loose } else { exact })
    }

    /// Whether a comparison with the column says the same if its string is read as the new type.
    fn keeps_result(&self, comparison: &Comparison<'_>) -> bool {
        let is_same_scale = is_utc(self.ctx.settings)
            && [self.old_type(), self.to]
                .iter()
                .all(|ty| matches!(ty, Type::Timestamp(_) | Type::Timestamptz(_)));
        is_same_scale
            || !comparison.orders && has_one_text(self.old_type()) && self.reads_alike(comparison.literal)
    }

    /// Whether both types read a string as values with the same text.
    fn reads_alike(&self, literal: &str) -> bool {
        let [then, now] = [self.old_type(), self.to].map(|ty| {
            let value = text::parse_text(&ty.base(), literal, &self.settings).ok()?;
            text::try_to_text(&value, &ty.base(), &self.settings).ok()
        });
        then.is_some() && then == now
    }

    /// Casts the default as an assignment does, whatever USING says.
    fn carry_default(&self, new: &mut TableDescriptor, using: Option<&Expr>) -> Result<(), Error> {
        let (column, from) = (new.columns[self.at].clone(), self.old_type());
        let Some(stored) = &column.default else { return Ok(()) };
        let mut sql = self.untyped(stored, from)?;
        if !from.same_base(self.to) {
            let (exact, shared) = (self.typed(&sql, from, &|_| false)?, Arc::new(new.clone()));
            let bound = self.ctx.bind(Site::Row(&shared, self.to), &exact)?.encode();
            let assigned = self.ctx.formula(&shared, &bound, Yields::Column(&column));
            if !assigned.is_err_and(|error| error.sqlstate == SqlState::DATATYPE_MISMATCH) {
                sql = exact;
            } else if !parse_stored_expression(&sql)?.as_string().is_some_and(|s| self.keeps_value(s, using))
            {
                let is_generated = column.is_generated();
                let message = format!(
                    "{} for column \"{}\" cannot be cast automatically to type {}",
                    if is_generated { "generation expression" } else { "default" },
                    column.name,
                    text::to_text(&Datum::Oid(self.to.oid()), &Type::Regtype, self.ctx.settings),
                );
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
        }
        new.columns[self.at].default = Some(sql);
        define_columns(self.ctx, new, self.at..self.at + 1)
    }

    /// Whether a default that is a string keeps its text in the new type, or becomes what a row with it does.
    fn keeps_value(&self, literal: &str, using: Option<&Expr>) -> bool {
        let is_cast = using.is_some_and(|using| {
            matches!(&using.kind, ExprKind::Cast(operand, _)
                if operand.as_ident().is_some_and(|name| name.value == self.old.columns[self.at].name))
        });
        self.reads_alike(literal) || is_cast && self.old_type().is_string()
    }
}
