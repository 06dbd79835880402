//! The statement behind the protocol's FunctionCall message.

use std::sync::Arc;

use isochrone_catalog::routines::Mode;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::{Call, Dml, ExprKind};
use isochrone_syntax::builder::{qualified, select};
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::{Error, SqlState, Type};

use super::utility::Statement;
use super::{Prepared, Session};

/// Prepares `SELECT function($1, ..)` for the function with this oid.
pub(crate) fn prepare(session: &mut Session, oid: u32) -> BoxFuture<'_, Result<Arc<Prepared>, Error>> {
    Box::pin(async move {
        session.ctx.db.settle().await?;
        let names = session.names();
        let missing =
            || Error::new(SqlState::UNDEFINED_FUNCTION, format!("function with OID {oid} does not exist"));
        let function = names.function_by_oid(oid).ok_or_else(missing)?;
        if function.set || function.procedure || function.aggregate.is_some() {
            return Err(Error::unsupported(format!(
                "calling \"{}\" by the function call message",
                function.name
            )));
        }
        let types = Vec::from_iter(function.inputs().map(|ty| Some(ty.or(Type::Unknown))));
        let args = (1..=types.len() as u32).map(|n| ExprKind::Parameter(n).into()).collect();
        let name = qualified(names.schema_name(function.schema).unwrap_or(SYSTEM), &function.name);
        let call = Call {
            variadic: function.parameters.iter().any(|p| p.mode == Mode::Variadic),
            ..Call::new(name, args)
        };
        let query = Dml::Query(select([ExprKind::Call(Box::new(call)).into()], None, None));
        let (text, statement) =
            (query.to_string(), Statement::Query(Tree::new(Depth::Shallow, || query).into()));
        session.prepare_alone(&text, Some(&statement), &types).await
    })
}
