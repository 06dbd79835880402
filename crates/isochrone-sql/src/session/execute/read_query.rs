//! Runs a query that a built-in function was given as a text, as a stable routine would. No row is kept.

use std::sync::Arc;

use isochrone_catalog::call::Call;
use isochrone_catalog::routines::Routine;
use isochrone_exec::Cursor;
use isochrone_exec::host::EachRow;
use isochrone_kv::BoxFuture;
use isochrone_syntax::{compile, script};
use isochrone_types::output::RowSink;
use isochrone_types::text::try_to_text;
use isochrone_types::{Datum, Error, SqlState, Type, Volatility};

use crate::session::utility::{Statement, parse_statement};
use crate::session::{Session, statement_bytes};

/// 22023 unless the columns have these types, and 0A000 if the query writes.
pub(crate) async fn run(
    session: &mut Session,
    text: &str,
    types: Option<&[Type]>,
    each: &mut EachRow<'_>,
) -> Result<(), Error> {
    let routine =
        Routine { procedure: false, volatility: Volatility::Stable, ..Routine::block(String::new()) };
    let call = Call::new(&routine.into(), &session.names(), session.settings.eval(), |_| Ok(Type::Void))?;
    let entered = session.enter_routine(&call)?;
    let result = plan_and_run(session, text, types, each).await.map_err(|mut error| {
        // It is no position in the client's statement.
        error.position = None;
        error
    });
    let left = session.leave_routine(entered);
    result.and(left)
}

async fn plan_and_run(
    session: &mut Session,
    text: &str,
    types: Option<&[Type]>,
    each: &mut EachRow<'_>,
) -> Result<(), Error> {
    let no_query = || Error::new(SqlState::INVALID_CURSOR_DEFINITION, "the text must be one query");
    let mut memory = session.activity().account();
    memory.grow(compile::bounded(text, session.settings.eval(), || Ok(statement_bytes(text)))?)?;
    let [range] = <[_; 1]>::try_from(script::split(text)).map_err(|_| no_query())?;
    let text = &text[range];
    let Statement::Query(tree) = compile::bounded(text, session.settings.eval(), || parse_statement(text))?
    else {
        return Err(no_query());
    };
    // It is planned again if DDL came in while it waited for its tables.
    let planned = loop {
        let version = session.plan_version();
        let (planned, _) = session.plan_nested(&tree, text, Arc::default(), &[])?;
        if planned.writes.is_some() || planned.procedure.is_some() {
            return Err(Error::unsupported("a statement that writes, as the argument of this function"));
        } else if !session.lock_nested(&planned, &[]).await? || session.plan_version() == version {
            break planned;
        }
    };
    let found = Vec::from_iter(planned.columns().ok_or_else(no_query)?.iter().map(|column| column.ty));
    if let Some(types) = types.filter(|types| found != *types) {
        let names = Vec::from_iter(types.iter().map(Type::to_string)).join(", ");
        return Err(Error::invalid_parameter(format!("the query must return the columns ({names})")));
    }
    memory.grow(planned.extra_bytes)?;
    session.admit(&planned, false).await?;
    let mut cursor = Cursor::new(planned.plan.clone(), Vec::new(), session.activity().account());
    let settings = isochrone_types::Settings::clone(session.settings.eval());
    let as_text = |(value, ty): (&Datum, &Type)| match value {
        Datum::Null => Ok(Datum::Null),
        _ => try_to_text(value, ty, &settings).map(Datum::text),
    };
    let mut pass_on = |row: &[Datum]| match types {
        Some(_) => each(row),
        None => each(&row.iter().zip(&found).map(as_text).collect::<Result<Vec<_>, _>>()?),
    };
    session.run_lent(&mut cursor, &mut Sink(&mut pass_on), 0).await.map(drop)
}

struct Sink<'a, 'f>(&'a mut EachRow<'f>);

impl RowSink for Sink<'_, '_> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        (self.0)(row)
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::internal("a query has sent the data of COPY"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        self.copy_data(&[])
    }

    fn ready(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Rows cannot be taken back.
    fn sent(&self) -> bool {
        true
    }

    fn reset(&mut self) {}
}
