//! On a table named `new` or `old`, released versions let a trigger's condition name that row with the table's
//! schema, as in `public.new.n`. The schema is removed here, since the row is not the table.

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::ast::{Expr, ExprKind};
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};

pub(super) fn unqualified(mut condition: Tree<Expr>, table: &TableDescriptor) -> Tree<Expr> {
    if matches!(&*table.name, "old" | "new") {
        condition.depth().run(|| condition.walk(&mut Unqualify(table)));
    }
    condition
}

struct Unqualify<'a>(&'a TableDescriptor);

impl Visitor for Unqualify<'_> {
    fn expr(&mut self, expr: &mut Expr) {
        let (qualifiers, parts) = match &mut expr.kind {
            ExprKind::Column(parts) => (parts.len().saturating_sub(1), parts),
            ExprKind::Star(parts) => (parts.len(), parts),
            _ => return,
        };
        if let [schema, row] | [_, schema, row] = &parts[..qualifiers]
            && schema.value == self.0.schema
            && row.value == self.0.name
        {
            parts.drain(..qualifiers - 1);
        }
    }
}
