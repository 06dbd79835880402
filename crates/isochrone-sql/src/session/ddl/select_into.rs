//! SELECT INTO, which is another way to write CREATE TABLE AS.

use isochrone_syntax::ast::{
    CreateTableAs, Ddl, Dml, NewRelation, Query, QueryBody, SelectInto, TableSource, TableStorage,
};
use isochrone_syntax::stack::Tree;

use crate::session::utility::Statement;

/// Takes the INTO out of the leftmost SELECT.
fn take_target(mut query: &mut Query) -> Option<Box<SelectInto>> {
    loop {
        query = match &mut query.body {
            QueryBody::Select(select) => return select.into.take(),
            QueryBody::SetOperation { left, .. } | QueryBody::Nested(left) => left,
            QueryBody::Values(_) => return None,
        };
    }
}

/// The CREATE TABLE AS for a SELECT INTO, or any other statement as it is.
pub(crate) fn resolve(mut tree: Tree<Dml>) -> Statement {
    let into = if let Dml::Query(query) = &mut *tree { take_target(query) } else { None };
    let (Some(into), Dml::Query(query)) = (into, &*tree) else { return Statement::Query(tree.into()) };
    let create = tree.derive(|_| {
        Ddl::CreateTableAs(Box::new(CreateTableAs {
            relation: NewRelation {
                persistence: into.persistence,
                if_not_exists: false,
                name: into.name.parts,
            },
            columns: Vec::new(),
            storage: TableStorage::default(),
            source: TableSource::Query(query.clone()),
            no_data: false,
        }))
    });
    Statement::Ddl(create.into())
}
