//! Runs the server's own statements in a session, as a client would.

use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::ScriptSink;
use isochrone_sql::session::Session;
use isochrone_syntax::ast::Statement;
use isochrone_syntax::print::separated;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::{Datum, Error, SqlState, text};

/// They take precedence over the defaults of the role and the database, whose owner may be somebody else.
const SETTINGS: [(&str, &str); 7] = [
    ("standard_conforming_strings", "on"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "10s"),
    ("transaction_timeout", "0"),
    ("default_transaction_read_only", "off"),
    ("application_name", "isochrone"),
    ("compute_query_id", "off"),
];

/// A larger result fails.
const RESULT_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
struct Rows {
    rows: Vec<Vec<String>>,
    bytes: usize,
}

/// The rows of a statement that bounds their number, as text. NULL is empty.
pub(crate) async fn run(mut session: Session, sql: &str) -> Result<Vec<Vec<String>>, Error> {
    let mut rows = Rows::default();
    SETTINGS.into_iter().try_for_each(|(name, value)| session.set_initial(name, value))?;
    session.run_script(sql, &mut rows).await?;
    Ok(rows.rows)
}

/// Runs statements as one script. They are printed, since the audit log and the views of sessions show text.
pub(crate) async fn execute(session: Session, statements: &[Statement]) -> Result<(), Error> {
    let sql = separated(statements, "; ").to_string();
    run(session, &sql).await.map(drop)
}

impl RowSink for Rows {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        let show = |datum: &Datum| match datum.as_str() {
            None if !datum.is_null() => text::try_to_text(datum, &datum.natural_type(), &Default::default()),
            text => Ok(text.unwrap_or_default().to_owned()),
        };
        let row: Vec<String> = row.iter().map(show).collect::<Result<_, _>>()?;
        self.bytes += row.iter().map(String::len).sum::<usize>();
        if self.bytes > RESULT_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the result is too large; query it in SQL",
            ));
        }
        self.rows.push(row);
        Ok(())
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        self.copy_out(0)
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::unsupported("COPY without a client"))
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn sent(&self) -> bool {
        false
    }

    fn reset(&mut self) {
        *self = Rows::default();
    }
}

impl ScriptSink for Rows {
    fn columns(&mut self, _: &[OutputColumn]) -> Result<(), Error> {
        Ok(())
    }
}
