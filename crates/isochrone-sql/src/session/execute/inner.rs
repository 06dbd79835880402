//! Plans and runs the trees that stand inside another statement, or that the server has built.
//!
//! The text that goes with such a tree is the one that its spans refer to. It is no key for the plan cache.

use std::sync::Arc;

use isochrone_syntax::ast::{Dml, Expr, Meaning, TypeName};
use isochrone_syntax::builder;
use isochrone_syntax::stack::Tree;
use isochrone_types::{Datum, Error, Type, fit};

use super::rows::Rows;
use crate::session::{Prepared, Session};

/// Rows that [`query_rows`] keeps.
const ROWS_MAX: usize = 100_000;

/// A name that stands for this very type.
fn type_name(ty: Type) -> TypeName {
    let mut name = TypeName::built_in(ty.name());
    if ty.is_user_defined() {
        name.name.meaning = Meaning::Object(ty.oid());
    }
    name
}

/// Runs a tree in the session's transaction, and keeps its rows.
pub(crate) async fn query_rows(
    session: &mut Session,
    tree: Tree<Dml>,
    text: &Arc<str>,
) -> Result<Vec<Vec<Datum>>, Error> {
    let (mut portal, mut rows) =
        (session.bind_inner(tree.into(), text)?, Rows { max: ROWS_MAX, ..Rows::default() });
    Box::pin(session.run_query(&mut portal, 0, &mut rows)).await?;
    Ok(rows.rows)
}

/// The values of expressions, each cast to its type without the type's modifiers.
pub(crate) async fn values_as(
    session: &mut Session,
    exprs: Tree<Vec<Expr>>,
    types: &[Type],
    text: &Arc<str>,
) -> Result<Vec<Datum>, Error> {
    let types = types.iter().map(|ty| type_name(*ty));
    let query = exprs.map(|exprs| {
        let items = exprs.into_iter().zip(types).map(|(expr, ty)| builder::cast(expr, ty));
        Dml::Query(builder::select(items, None, None))
    });
    match <[_; 1]>::try_from(query_rows(session, query, text).await?) {
        Ok([row]) => Ok(row),
        Err(_) => Err(Error::unsupported("a set-returning function in place of one value")),
    }
}

/// The values of EXECUTE's arguments.
pub(crate) async fn arguments(
    session: &mut Session,
    prepared: &Prepared,
    args: Tree<Vec<Expr>>,
    text: &Arc<str>,
) -> Result<Vec<Datum>, Error> {
    if args.len() != prepared.params.len() {
        let detail = format!("Expected {} parameters but got {}.", prepared.params.len(), args.len());
        return Err(Error::syntax("wrong number of parameters for prepared statement").with_detail(detail));
    }
    if args.is_empty() {
        return Ok(Vec::new());
    }
    // A cast to a domain would cut a value that is too long for it.
    session.settings.share_names(&session.txn);
    let plain = prepared.params.iter().map(|ty| session.settings.eval().catalog.plain(*ty));
    let plain = plain.collect::<Result<Vec<_>, _>>()?;
    let mut values = values_as(session, args, &plain, text).await?;
    let settings = session.settings.eval();
    for (n, domain) in prepared.params.iter().enumerate().filter(|(_, ty)| ty.has_domain()) {
        values[n] = fit::to_type(std::mem::take(&mut values[n]), &plain[n], settings)?;
        settings.catalog.check(&values[n], *domain, settings)?;
    }
    Ok(values)
}
