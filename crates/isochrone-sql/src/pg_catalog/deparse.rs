//! Bound expressions as PostgreSQL prints them: `((price > (0)::numeric) AND (name <> ''::text))`. Tools match such texts
//! against patterns, and compare them with their models.
//!
//! Where a part has no certain SQL form, nothing is printed, and the expression is shown as it was written.

use std::sync::Arc;

use isochrone_types::catalog::Catalog;
use isochrone_types::{Datum, Settings, Type, text};

use super::quote_ident;
use crate::bind::formula::{Formula, Yields, fixed_settings};
use crate::catalog::types::SessionNames;
use crate::ddl::stored::to_shown;
use crate::descriptor::TableDescriptor;
use crate::plan::expr::{Expr, Kind, QuantOp};
use crate::relation::CatalogView;
use crate::stack::Depth;

/// A stored expression for the session's eyes. A bare literal is of type `ty`.
pub(super) fn shown(
    view: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
    text: &str,
    ty: Type,
    pretty: bool,
) -> String {
    let bind = |text: &str| Formula::fixed(view, table, text, Yields::Any(ty.base())).ok();
    // These literals are read anew by every plan.
    let timed =
        ["'now", "'today", "'tomorrow", "'yesterday"].iter().any(|word| text.to_lowercase().contains(word));
    let formula = bind(text).filter(|f| !(timed && f.settings_dependent));
    let printed = formula.and_then(|f| {
        deparse(view, &f, table, text, pretty)
            .filter(|printed| bind(printed).is_some_and(|again| again.expr.ty.same_base(f.expr.ty)))
    });
    printed.or_else(|| view.names().map(|names| to_shown(text, &table.schema, names))).unwrap_or_default()
}

/// The text of a formula that was bound from `source`. `pretty`: with fewer brackets.
pub fn deparse(
    view: &dyn CatalogView,
    formula: &Formula,
    table: &TableDescriptor,
    source: &str,
    pretty: bool,
) -> Option<String> {
    let printer = Printer {
        table,
        source: source.to_lowercase(),
        pretty,
        settings: fixed_settings(view),
        names: SessionNames(view.names()?.clone(), String::new()),
    };
    (formula.expr.depth() == Depth::Shallow)
        .then(|| Depth::Shallow.run(|| printer.expr(&formula.expr, Place::Alone)))?
}

/// How tightly the surroundings bind.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Place {
    Alone,
    InOr,
    InAnd,
    Operand,
}

struct Printer<'a> {
    table: &'a TableDescriptor,
    source: String,
    names: SessionNames,
    pretty: bool,
    settings: Settings,
}

impl Printer<'_> {
    fn list(&self, items: &[Expr], between: &str, place: Place) -> Option<String> {
        Some(items.iter().map(|e| self.expr(e, place)).collect::<Option<Vec<_>>>()?.join(between))
    }

    fn type_name(&self, ty: Type) -> String {
        self.names
            .name(Type::Regtype, ty.oid())
            .unwrap_or_else(|| super::format_type(ty.oid(), Some(ty.typmod())))
    }

    fn cast(&self, text: &str, ty: Type) -> String {
        let ty = self.type_name(ty);
        if self.pretty { format!("{text}::{ty}") } else { format!("({text})::{ty}") }
    }

    fn constant(&self, value: &Datum, ty: Type) -> Option<String> {
        let name = self.type_name(ty);
        if value.is_null() {
            return Some(format!("NULL::{name}"));
        }
        let text = text::to_text(value, &ty, &self.settings);
        let number = text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        Some(match ty {
            // Oids are not the same in a restored database.
            _ if ty.is_reg() => return None,
            Type::Bool => value.is_true().to_string(),
            Type::Int4 if number => text,
            Type::Numeric(None) if number && text.contains('.') => text,
            Type::Int2 | Type::Int8 | Type::Numeric(_) | Type::Float4 | Type::Float8 if number => {
                self.cast(&text, ty)
            }
            _ => format!("'{}'::{name}", text.replace('\'', "''")),
        })
    }

    fn binary(&self, left: &Expr, op: &str, right: &Expr) -> Option<String> {
        // PostgreSQL has operators for integers of different widths.
        let side = |e: &Expr, other: &Expr| match &e.kind {
            Kind::Const(Datum::Int8(n)) if other.ty == Type::Int8 && (0..1 << 31).contains(n) => {
                Some(n.to_string())
            }
            Kind::Cast(inner, _)
                if inner.ty == Type::Int2
                    && e.ty == Type::Int4
                    && matches!(other.kind, Kind::Const(Datum::Int4(_))) =>
            {
                self.expr(inner, Place::Operand)
            }
            _ => self.expr(e, Place::Operand),
        };
        Some(format!("{} {op} {}", side(left, right)?, side(right, left)?))
    }

    fn expr(&self, e: &Expr, place: Place) -> Option<String> {
        let operand = |e: &Expr| self.expr(e, Place::Operand);
        let items = |items: &[Expr]| self.list(items, ", ", Place::Alone);
        let text = match &e.kind {
            Kind::Const(value) => return self.constant(value, e.ty),
            Kind::Slot(at) => return Some(quote_ident(&self.table.columns[*at].name)),
            Kind::Cast(inner, _) => return Some(self.cast(&operand(inner)?, e.ty)),
            Kind::Coalesce(args) => return Some(format!("COALESCE({})", items(args)?)),
            Kind::Array(_, args) if !args.is_empty() => return Some(format!("ARRAY[{}]", items(args)?)),
            Kind::Call(f, args) if f.name().contains(char::is_alphanumeric) => {
                // Not what stands for a special syntax.
                let called =
                    quote_ident(f.name()) == f.name() && self.source.contains(&format!("{}(", f.name()));
                return called.then_some(format!("{}({})", f.name(), items(args)?));
            }
            Kind::Call(f, args) => match &args[..] {
                [left, right] => self.binary(left, f.name(), right)?,
                [only] => format!("{} {}", f.name(), operand(only)?),
                _ => return None,
            },
            Kind::Compare(op, two) => self.binary(&two[0], op.symbol(), &two[1])?,
            Kind::Distinct(two) => self.binary(&two[0], "IS DISTINCT FROM", &two[1])?,
            Kind::And(all) => self.list(all, " AND ", Place::InAnd)?,
            Kind::Or(any) => self.list(any, " OR ", Place::InOr)?,
            Kind::IsNull(inner) => format!("{} IS NULL", operand(inner)?),
            Kind::Is(inner, Some(value)) => {
                format!("{} IS {}", operand(inner)?, if *value { "TRUE" } else { "FALSE" })
            }
            Kind::Not(inner) => match &inner.kind {
                Kind::IsNull(inner) => format!("{} IS NOT NULL", operand(inner)?),
                _ => format!("NOT {}", operand(inner)?),
            },
            Kind::InList(left, list) if left.ty.element().is_none() => {
                format!("{} = ANY (ARRAY[{}])", operand(left)?, items(list)?)
            }
            Kind::Quantified(QuantOp::Compare(op), all, two) => format!(
                "{} {} {} ({})",
                operand(&two[0])?,
                op.symbol(),
                if *all { "ALL" } else { "ANY" },
                items(&two[1..])?
            ),
            _ => return None,
        };
        let tightest = if matches!(e.kind, Kind::Or(_)) { Place::InOr } else { Place::InAnd };
        Some(if self.pretty && place <= tightest { text } else { format!("({text})") })
    }
}
