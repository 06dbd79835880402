//! Which collation a value has, by the rules of "Collation Support" in PostgreSQL's manual.
//!
//! A text takes the collation of its operands. A COLLATE clause goes before a column's collation, and that
//! before the default. Bound expressions do not hold collations, so that a clause keeps no index from being
//! used. Instead, [`Binder::expr`] passes each operand's collation up to the call or operator that takes it.
//!
//! Where PostgreSQL reports a conflict, a language goes first, and then a collation that knows all letters.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::collations::{applies, declared, has_ascii_case, is_linguistic};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::Span;
use isochrone_syntax::ast::{self, ExprKind};
use isochrone_types::{Datum, Type};

use super::domains::conversion;
use super::routine::called;
use super::{Binder, FIELD_OF};
use crate::expr::{ColId, Expr, Kind};

/// The name of a collation; `None` where nothing has given one.
pub(super) type Collation = Option<Arc<str>>;

/// The collation of an expression.
pub(super) struct Derived {
    pub name: Arc<str>,
    /// The column, field, subquery or cast that implies it; `None` if a COLLATE clause names it.
    pub implied_by: Option<Span>,
}

/// What a binder knows of collations.
#[derive(Default)]
pub(super) struct Collations {
    /// That of the operands of the expression at hand, as far as they are bound.
    pub operands: Option<Derived>,
    columns: BTreeMap<ColId, Arc<str>>,
}

fn precedence(name: &str) -> impl Ord + use<> {
    (name != "default", is_linguistic(name), !has_ascii_case(name))
}

/// The collation of a column that holds values with these.
pub(super) fn common(all: impl IntoIterator<Item = Collation>) -> Collation {
    all.into_iter().flatten().max_by_key(|name| precedence(name))
}

impl Collations {
    pub fn of_column(&self, col: ColId) -> Collation {
        self.columns.get(&col).cloned()
    }

    pub fn set_column(&mut self, col: ColId, collation: Collation) {
        match collation {
            Some(name) => self.columns.insert(col, name),
            None => self.columns.remove(&col),
        };
    }

    /// What the columns in a value imply. It serves where the value's text is not at hand.
    pub fn implied(&self, value: &Expr) -> Collation {
        match &value.kind {
            _ if self.columns.is_empty() || !applies(value.ty) => None,
            Kind::Col(col) => self.of_column(*col),
            Kind::Sub(sub) => self.of_column(*sub.cols.first()?),
            _ => {
                let mut found = None;
                value.children(&mut |child| found = common([found.take(), self.implied(child)]));
                found
            }
        }
    }

    /// The expression at hand has one more operand.
    pub fn add_operand(&mut self, operand: Option<Derived>) {
        let both = self.operands.take().into_iter().chain(operand);
        self.operands = both.max_by_key(|c| (c.implied_by.is_none(), precedence(&c.name)));
    }
}

impl Binder<'_> {
    /// Gives the columns of a table their collations.
    pub(super) fn note_collations(&mut self, table: &TableDescriptor, cols: &[ColId]) {
        for (col, column) in cols.iter().zip(&table.columns) {
            // Only the parts of a domain have no name. Their VALUE has the collation of the base type.
            let name = match self.catalog.names().filter(|_| table.name.is_empty()) {
                Some(names) => names.domain_collation(column.declared()),
                None => column.collation.as_deref(),
            };
            self.collations.set_column(*col, name.map(Arc::from));
        }
    }

    /// The collation of `written`, which has just been bound as `value`.
    pub(super) fn derive_collation(&mut self, written: &ast::Expr, value: &Expr) -> Option<Derived> {
        let implied = match &written.kind {
            _ if !applies(value.ty) => None,
            ExprKind::Collate(_, name) => {
                return Some(Derived { name: name.name.as_str().into(), implied_by: None });
            }
            ExprKind::Column(_) | ExprKind::Subquery(_) | ExprKind::ArrayQuery(_) => {
                self.collations.implied(value)
            }
            _ if self.collations.operands.is_some() => return self.collations.operands.take(),
            ExprKind::Indirection(..) => self.field_collation(value),
            ExprKind::Cast(..) | ExprKind::Call(_) => {
                let domain = conversion(value).map(|(_, ty)| ty).or_else(|| Some(called(value)?.result))?;
                self.catalog.names()?.domain_collation(domain).map(Arc::from)
            }
            _ => None,
        };
        implied.map(|name| Derived { name, implied_by: Some(written.span) })
    }

    /// The collation of a field of a row, or of a column that `*` stands for.
    pub(super) fn field_collation(&self, value: &Expr) -> Collation {
        match &value.kind {
            Kind::Subscript(two) => self.field_collation(&two[0]),
            Kind::Call(f, args)
                if f.name() == FIELD_OF
                    && let [row, Expr { kind: Kind::Const(Datum::Int4(at)), .. }] = &args[..] =>
            {
                self.field_collations(row.ty).nth(*at as usize)?
            }
            _ => self.collations.implied(value),
        }
    }

    /// The collation of each field of a named row type.
    pub(super) fn field_collations(&self, row: Type) -> impl Iterator<Item = Collation> {
        let parts = self.catalog.names().filter(|_| row.is_row()).and_then(|names| names.parts_of(row));
        let fields = parts.into_iter().flat_map(|parts| &parts.columns).filter(|c| !c.hidden);
        fields.map(|c| c.collation.as_deref().map(Arc::from))
    }

    /// Binds something whose collation does not pass to the expression at hand, and gives that collation.
    pub(super) fn with_collation<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> (T, Collation) {
        let outer = self.collations.operands.take();
        let bound = bind(self);
        (bound, std::mem::replace(&mut self.collations.operands, outer).map(|own| own.name))
    }

    /// The same, where the collation is of no use.
    pub(super) fn collated_apart<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        self.with_collation(bind).0
    }

    /// The collation of a query's column, as the catalog stores it.
    pub(crate) fn stored_collation(&self, col: ColId) -> Option<String> {
        declared(&self.collations.of_column(col)?, Type::Text).ok()?
    }
}
