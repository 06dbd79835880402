//! Binding of select lists and RETURNING: `*` is expanded, and columns are named as PostgreSQL names them.

use isochrone_syntax::Span;
use isochrone_syntax::ast::{self, ExprKind, QueryBody, Step};
use isochrone_syntax::compile::check_list;
use isochrone_types::{Error, SqlState};

use super::derivation::Derived;
use super::expr::qualifiers;
use super::{Binder, Entry};
use crate::expr::{Expr, Kind, SubKind};

impl Binder<'_> {
    /// Names and expressions of a select list. It adds the collation of each item to `collations`.
    pub(super) fn collated_items(
        &mut self,
        list: &[ast::SelectItem],
        keep_unknown: bool,
        collations: &mut Vec<Option<Derived>>,
    ) -> Result<Vec<(String, Expr)>, Error> {
        let mut items = Vec::with_capacity(list.len());
        for ast::SelectItem { expr, alias } in list {
            // Earlier releases took `(row).*` before an alias for the whole row.
            let is_whole =
                alias.is_some() && !matches!(expr.kind, ExprKind::Star(_)) && self.is_earlier_text();
            if !is_whole && let Some(fields) = self.expanded(expr)? {
                collations.extend(fields.iter().map(|(_, value)| self.field_collation(value)));
                items.extend(fields);
            } else {
                let (e, collation) = self.with_collation(|b| b.expr(expr));
                let e = e?;
                collations.push(collation);
                let name = alias.as_deref().or_else(|| output_name(expr)).unwrap_or_else(|| match &e.kind {
                    Kind::Sub(sub) if matches!(sub.kind, SubKind::Scalar) => {
                        &self.cols[sub.cols[0] as usize].name
                    }
                    _ => "?column?",
                });
                items.push((name.to_owned(), if keep_unknown { e } else { self.known(e)? }));
            }
            check_list(items.len())?;
        }
        Ok(items)
    }

    /// Names and values of `*` with these qualifiers.
    pub(super) fn star(&mut self, parts: &[ast::Ident], span: Span) -> Result<Vec<(String, Expr)>, Error> {
        let (schema, table) = qualifiers(parts)?;
        let is_meant = |e: &Entry| match table {
            None => e.bare,
            _ => e.qualifier.as_deref() == table && (schema.is_none() || e.schema.as_deref() == schema),
        };
        let scope = match table {
            None => self
                .scopes
                .last()
                .filter(|scope| scope.has_from || !scope.entries.is_empty())
                .ok_or_else(|| Error::syntax("SELECT * with no tables specified is not valid"))?,
            Some(name) if let Some(fields) = self.variable_fields(name)? => {
                self.note_variable_star(span, name, &fields);
                return Ok(fields);
            }
            Some(name) => self.scopes.iter().rfind(|s| s.entries.iter().any(is_meant)).ok_or_else(|| {
                let message = format!("missing FROM-clause entry for table \"{name}\"");
                Error::new(SqlState::UNDEFINED_TABLE, message)
            })?,
        };
        let shown = scope.entries.iter().filter(|e| e.visible && is_meant(e));
        self.note_star(span, shown.clone());
        Ok(shown.map(|e| (e.name.to_string(), self.col_expr(e.col))).collect())
    }
}

/// The name that PostgreSQL gives an output column without an alias.
pub fn output_name(e: &ast::Expr) -> Option<&str> {
    named(e).map(|(name, _)| name)
}

/// That name, and whether it holds against a cast or a CASE around the expression.
fn named(e: &ast::Expr) -> Option<(&str, bool)> {
    let strong = |e| named(e).filter(|(_, is_strong)| *is_strong);
    let name = match &e.kind {
        ExprKind::Cast(operand, ty) => return strong(operand).or(Some((&ty.name.name, false))),
        ExprKind::Case { otherwise, .. } => {
            return otherwise.as_deref().and_then(strong).or(Some(("case", false)));
        }
        ExprKind::Collate(operand, _) => return named(operand),
        ExprKind::Indirection(base, steps) => match steps.iter().rfind(|s| matches!(s, Step::Field(_))) {
            Some(Step::Field(name)) => &**name,
            _ => return named(base),
        },
        ExprKind::Column(parts) | ExprKind::Star(parts) => parts.last()?,
        ExprKind::Default => "default",
        ExprKind::Call(call) => &call.name.name,
        ExprKind::Row { .. } => "row",
        ExprKind::Exists(_) => "exists",
        ExprKind::Array(_) | ExprKind::ArrayQuery(_) => "array",
        ExprKind::Subquery(query) => first_column(query)?,
        _ => return None,
    };
    Some((name, true))
}

/// The name of a query's first column, unless only binding can tell it.
fn first_column(query: &ast::Query) -> Option<&str> {
    match &query.body {
        QueryBody::Select(select) => {
            let item = select.items.first().filter(|item| !super::rows::is_expanded(&item.expr))?;
            item.alias.as_deref().or_else(|| output_name(&item.expr))
        }
        QueryBody::Values(_) => Some("column1"),
        QueryBody::SetOperation { left: query, .. } | QueryBody::Nested(query) => first_column(query),
    }
}
