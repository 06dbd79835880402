//! Writes out the types that an expression takes from its columns, so that it means the same when one of them
//! has another type (ADR 111).

use std::collections::{BTreeMap, BTreeSet};

use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::ast::{Expr, ExprKind};
use isochrone_syntax::builder::cast;
use isochrone_syntax::compile;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, Type};

use super::{Binds, Node, Site};
use crate::bind::formula::fixed_settings;
use crate::bind::notes::qualified_type;

/// A string that is compared with a column.
pub struct Comparison<'a> {
    /// The name of the column.
    pub column: &'a str,
    /// The string.
    pub literal: &'a str,
    /// It asks for more than equality.
    pub orders: bool,
}

/// The SQL with casts for its strings, and for integers that its operators convert. The strings of the
/// comparisons that `follows` chooses get none, so they take the type of their column.
pub fn with_types(
    names: &Names,
    site: Site,
    sql: &str,
    follows: &dyn Fn(Comparison<'_>) -> bool,
) -> Result<String, Error> {
    let catalog = &SessionView::detached(names);
    let (settings, mut tree) = (&fixed_settings(catalog), Node::parse(site, sql)?);
    let mut types = Binds { catalog, settings, site, old: None }.pass(&tree, sql)?.notes.implied_types;
    if let (Node::Expr(row), Site::Row(_, ty @ Type::Composite(_))) = (&*tree, site)
        && matches!(row.kind, ExprKind::Row { .. })
    {
        types.insert(place(row), ty);
    }
    let depth = tree.depth();
    let print = || {
        tree.walk(&mut Typer { names, types, follows, done: BTreeSet::new() });
        Ok(Node::to_string(&tree))
    };
    depth.run(|| compile::bounded(sql, settings, print))
}

fn place(expr: &Expr) -> (u32, u32) {
    (expr.span.start, expr.span.end)
}

/// The pairs that an expression compares, and whether it asks for more than equality.
fn compared(expr: &Expr) -> (Vec<[&Expr; 2]>, bool) {
    let is_equality = |symbol: &str| matches!(symbol, "=" | "<>" | "!=");
    match &expr.kind {
        ExprKind::Binary(left, op, right) if is_equality(&op.symbol) => (vec![[&**left, &**right]], false),
        ExprKind::Binary(left, op, right) if matches!(&*op.symbol, "<" | "<=" | ">" | ">=") => {
            (vec![[&**left, &**right]], true)
        }
        ExprKind::Distinct { left, right, .. } => (vec![[&**left, &**right]], false),
        ExprKind::Between { expr, low, high, .. } => (vec![[&**expr, &**low], [&**expr, &**high]], true),
        ExprKind::InList { expr, list, .. } => (list.iter().map(|item| [&**expr, item]).collect(), false),
        ExprKind::Case { operand: Some(operand), whens, .. } => {
            (whens.iter().map(|(when, _)| [&**operand, when]).collect(), false)
        }
        _ => (Vec::new(), false),
    }
}

struct Typer<'a> {
    names: &'a Names,
    types: BTreeMap<(u32, u32), Type>,
    follows: &'a dyn Fn(Comparison<'_>) -> bool,
    /// The expressions that get no cast, or have one.
    done: BTreeSet<(u32, u32)>,
}

impl Visitor for Typer<'_> {
    fn expr(&mut self, expr: &mut Expr) {
        if let Some(&ty) = self.types.get(&place(expr))
            && self.done.insert(place(expr))
        {
            *expr = cast(std::mem::replace(expr, ExprKind::Default.into()), qualified_type(self.names, ty));
            return;
        }
        let (pairs, orders) = compared(expr);
        for [column, value] in pairs.into_iter().flat_map(|[a, b]| [[a, b], [b, a]]) {
            if let (Some(column), Some(literal)) = (column.as_ident(), value.as_string())
                && (self.follows)(Comparison { column: &column.value, literal, orders })
            {
                self.done.insert(place(value));
            }
        }
        match &expr.kind {
            ExprKind::Cast(operand, _) => _ = self.done.insert(place(operand)),
            // These strings are printed as keywords.
            ExprKind::Call(call) if call.special => {
                let keyword = match &*call.name.name {
                    "extract" => call.args.first(),
                    "normalize" | "is_normalized" => call.args.get(1),
                    _ => None,
                };
                self.done.extend(keyword.map(|argument| place(&argument.value)));
            }
            _ => {}
        }
    }
}
