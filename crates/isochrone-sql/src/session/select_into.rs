//! SELECT INTO, which is another way to write CREATE TABLE AS.

use isochrone_syntax::stack::Tree;
use isochrone_types::Error;
use sqlparser::ast::helpers::stmt_create_table::CreateTableBuilder;
use sqlparser::ast::{self, Expr, ObjectName, SelectInto, SetExpr};

/// The INTO of the leftmost SELECT.
fn target(mut body: &SetExpr) -> Option<&SelectInto> {
    loop {
        body = match body {
            SetExpr::Select(select) => return select.into.as_ref(),
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(query) => &query.body,
            _ => return None,
        };
    }
}

fn remove_target(mut body: &mut SetExpr) {
    loop {
        body = match body {
            SetExpr::Select(select) => return select.into = None,
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(query) => &mut query.body,
            _ => return,
        };
    }
}

/// The CREATE TABLE AS for a SELECT INTO; any other statement as it is.
pub(super) fn resolve(tree: Tree<ast::Statement>) -> Result<Tree<ast::Statement>, Error> {
    let ast::Statement::Query(query) = &*tree else { return Ok(tree) };
    let Some(into) = target(&query.body) else { return Ok(tree) };
    let name = ObjectName::from(match &into.targets[..] {
        [Expr::Identifier(name)] => vec![name.clone()],
        [Expr::CompoundIdentifier(parts)] => parts.clone(),
        _ => return Err(Error::syntax("SELECT INTO takes the name of one table")),
    });
    Ok(Tree::new(tree.depth(), || {
        let mut query = query.clone();
        remove_target(&mut query.body);
        CreateTableBuilder::new(name)
            .temporary(into.temporary)
            .unlogged(into.unlogged)
            .query(Some(query))
            .build()
            .into()
    }))
}
