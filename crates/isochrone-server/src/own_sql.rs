//! Runs the server's own statements in a session, as a client would.

use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{OutputColumn, RowSink, ScriptSink};
use isochrone_sql::session::Session;
use isochrone_types::{Datum, Error};

/// They take precedence over the defaults of the role and the database, whose owner may be somebody else.
const SETTINGS: [(&str, &str); 5] = [
    ("standard_conforming_strings", "on"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "10s"),
    ("default_transaction_read_only", "off"),
    ("application_name", "isochrone"),
];

struct Rows(Vec<Vec<String>>);

/// The rows of a statement whose columns are all of type text, and which bounds their number. NULL is empty.
pub(crate) async fn run(mut session: Session, sql: &str) -> Result<Vec<Vec<String>>, Error> {
    let mut rows = Rows(Vec::new());
    SETTINGS.into_iter().try_for_each(|(name, value)| session.set_initial(name, value))?;
    session.run_script(sql, &mut rows).await?;
    Ok(rows.0)
}

impl RowSink for Rows {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        self.0.push(row.iter().map(|datum| datum.as_str().unwrap_or_default().to_owned()).collect());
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
        self.0.clear();
    }
}

impl ScriptSink for Rows {
    fn columns(&mut self, _: &[OutputColumn]) -> Result<(), Error> {
        Ok(())
    }
}
