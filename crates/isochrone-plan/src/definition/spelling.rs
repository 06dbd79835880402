//! Spells out what a definition leaves implied, and what a later change of the catalog could therefore alter:
//! the columns of `*`, the tables of columns, and the names of output columns.

use isochrone_syntax::ast::{Expr, ExprKind, Ident, PG_CATALOG, SelectItem, Step};
use isochrone_syntax::compile;
use isochrone_syntax::visit::Visitor;

use crate::bind::notes::{Notes, Reference};
use crate::bind::{is_expanded, output_name};

/// Changes a tree by the notes of its binding.
pub(super) struct SpellOut<'a>(pub &'a Notes);

impl SpellOut<'_> {
    /// The columns or fields that a `*` stands for.
    fn expansion(&self, star: &Expr) -> Option<Vec<Expr>> {
        let columns = self.0.stars.get(&star.span.end).filter(|all| is_expanded(star) && !all.is_empty())?;
        let named = |(table, name): &Reference| {
            compile::build(star.span.range().len());
            let (mut kind, name) = (star.kind.clone(), Ident::new(&**name));
            match &mut kind {
                ExprKind::Indirection(_, steps) => _ = steps.splice(steps.len() - 1.., [Step::Field(name)]),
                _ => {
                    kind = ExprKind::Column(
                        table.iter().map(|table| Ident::new(&**table)).chain([name]).collect(),
                    )
                }
            }
            kind.into()
        };
        Some(columns.iter().map(named).collect())
    }
}

impl Visitor for SpellOut<'_> {
    fn items(&mut self, items: &mut Vec<SelectItem>) {
        for item in std::mem::take(items) {
            match self.expansion(&item.expr) {
                Some(columns) => {
                    items.extend(columns.into_iter().map(|expr| SelectItem { expr, alias: None }))
                }
                None => items.push(item),
            }
        }
        for item in items.iter_mut().filter(|item| item.alias.is_none() && !is_expanded(&item.expr)) {
            item.alias = output_name(&item.expr).map(Ident::new);
        }
    }

    fn expr(&mut self, expr: &mut Expr) {
        match &mut expr.kind {
            // Only `pg_catalog` chooses among operators, and earlier releases ignored that too.
            ExprKind::Prefix(op, _) | ExprKind::Binary(_, op, _) | ExprKind::Quantified { op, .. } => {
                op.schema.take_if(|schema| schema != PG_CATALOG || !self.0.is_new);
            }
            ExprKind::Row { items, .. } => {
                for item in std::mem::take(items) {
                    items.extend(self.expansion(&item).unwrap_or_else(|| vec![item]));
                }
            }
            ExprKind::Column(parts)
                if let Some(name) = parts.last().filter(|name| name.span.is_known())
                    && let Some(table) = self.0.qualifiers.get(&name.span.start) =>
            {
                parts.splice(..parts.len() - 1, table.as_deref().map(Ident::new));
            }
            // In a definition this can only be a column, which earlier releases let have that name.
            ExprKind::Default if self.0.qualifiers.contains_key(&expr.span.start) => {
                expr.kind = ExprKind::Column(vec![Ident::new("default")]);
            }
            _ => {}
        }
    }
}
