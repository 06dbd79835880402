//! The extended protocol: Parse, Bind, Describe, Execute, Close. Sync is with the connection.
//!
//! Statements and portals with names are the session's. The unnamed ones live here, until the next of their kind or a
//! simple query. Portals end with their transaction.

use isochrone_base::memory::Account;
use isochrone_types::binary::parse_binary;
use isochrone_types::settings::Settings;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, SqlState, Type};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::backend::Session;
use crate::connection::{Connection, Link, MessageError, stays};
use crate::encode;
use crate::error::protocol;
use crate::face::{Formats, Outcome};
use crate::frontend::{self, Target, Values};
use crate::limits::{NAME_BYTES_MAX, STATEMENT_BYTES_MAX};
use crate::sink::WireSink;

/// The unnamed statement and portal of a connection.
pub(crate) struct Unnamed<S: Session> {
    statement: Option<S::Statement>,
    portal: Option<(S::Portal, Formats)>,
    /// Pays for parameters. (Statements pay for themselves.)
    memory: Account,
}

impl<S: Session> Unnamed<S> {
    /// None yet.
    pub(crate) fn new(memory: Account) -> Unnamed<S> {
        Unnamed { statement: None, portal: None, memory }
    }

    /// A simple query begins.
    pub(crate) fn clear(&mut self) {
        self.statement = None;
        self.drop_portal();
    }

    /// The transaction has ended.
    pub(crate) fn drop_portal(&mut self) {
        self.portal = None;
        self.memory.shrink(usize::MAX);
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let text = format!("a name of {} bytes is too long: at most {NAME_BYTES_MAX} are possible", name.len());
    Err(Error::new(SqlState::NAME_TOO_LONG, text))
}

/// 54000 for a text that is too long.
pub(crate) fn check_text(text: &str) -> Result<(), Error> {
    if text.len() <= STATEMENT_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "a statement of {} bytes is too long: at most {STATEMENT_BYTES_MAX} are possible",
        text.len()
    );
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text))
}

fn datum(ty: &Type, binary: bool, bytes: &[u8], settings: &Settings) -> Result<Datum, Error> {
    if binary {
        return parse_binary(ty, bytes, settings);
    }
    parse_text(ty, &settings.client_encoding.decode(bytes)?, settings)
}

pub(crate) fn parameters(
    bind: &frontend::Bind<'_>,
    types: &[Type],
    settings: &Settings,
) -> Result<Vec<Datum>, Error> {
    let n = bind.parameter_count;
    let codes = bind.parameter_formats.len() / 2;
    if codes > 1 && codes != n {
        return Err(protocol(format!("bind message has {codes} parameter formats but {n} parameters")));
    }
    if n != types.len() {
        let statement = &bind.statement;
        return Err(protocol(format!(
            "bind message supplies {n} parameters, but prepared statement \"{statement}\" requires {}",
            types.len()
        )));
    }
    let mut values = Values::new(bind.parameters);
    let mut out = Vec::with_capacity(n);
    for (i, ty) in types.iter().enumerate() {
        let binary = frontend::format_code(bind.parameter_formats, i)?;
        out.push(match values.next()? {
            Some(bytes) => datum(ty, binary, bytes, settings)?,
            None => Datum::Null,
        });
    }
    Ok(out)
}

fn result_formats(codes: &[u8], columns: usize) -> Result<Formats, Error> {
    let n = codes.len() / 2;
    if n <= 1 {
        return Ok(Formats::All(frontend::format_code(codes, 0)?));
    }
    if n != columns {
        return Err(protocol(format!("bind message has {n} result formats but query has {columns} columns")));
    }
    let each: Result<Box<[bool]>, Error> = (0..n).map(|i| frontend::format_code(codes, i)).collect();
    Ok(Formats::Each(each?))
}

impl<W: AsyncWrite + Unpin + Send, S: Session> Connection<W, S> {
    fn statement(&self, name: &str, runs: bool) -> Result<S::Statement, Error> {
        if !name.is_empty() {
            return self.session.statement(name, runs);
        }
        self.unnamed.statement.clone().ok_or_else(|| {
            Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, "unnamed prepared statement does not exist")
        })
    }

    fn portal(&self, name: &str) -> Result<(S::Statement, Formats), Error> {
        match &self.unnamed.portal {
            Some((portal, formats)) if name.is_empty() => Ok((S::statement_of(portal), formats.clone())),
            _ => self.session.portal(name),
        }
    }

    /// Parse.
    pub(crate) async fn parse(&mut self, body: &[u8]) -> Result<(), MessageError> {
        let parse = frontend::parse(body, self.session.encoding())?;
        check_name(&parse.name)?;
        check_text(&parse.text)?;
        if parse.name.is_empty() {
            self.unnamed.statement = None;
        }
        let (oids, _) = parse.types.as_chunks::<4>();
        let oids: Vec<u32> = oids.iter().map(|b| u32::from_be_bytes(*b)).collect();
        let session = &mut self.session;
        let statement = self.out.drive(stays, async |_| session.parse(&parse.text, &oids).await).await??;
        match &*parse.name {
            "" => self.unnamed.statement = Some(statement),
            name => session.name_statement(name, statement)?,
        }
        encode::empty(&mut self.out.buf, b'1');
        Ok(())
    }

    /// Bind.
    pub(crate) async fn bind(&mut self, body: &[u8]) -> Result<(), MessageError> {
        let bind = frontend::bind(body, self.session.encoding())?;
        check_name(&bind.portal)?;
        if bind.portal.is_empty() {
            self.unnamed.portal = None;
        }
        let statement = self.statement(&bind.statement, true)?;
        self.unnamed.memory.set(bind.parameters.len()).map_err(Error::from)?;
        let session = &mut self.session;
        let values = parameters(&bind, S::parameter_types(&statement), session.settings())?;
        let formats = result_formats(bind.result_formats, S::columns(&statement).map_or(0, <[_]>::len))?;
        let portal = self.out.drive(stays, async |_| session.bind(&statement, values).await).await??;
        match &*bind.portal {
            "" => self.unnamed.portal = Some((portal, formats)),
            name => session.name_portal(name, portal, formats)?,
        }
        encode::empty(&mut self.out.buf, b'2');
        Ok(())
    }

    /// Describe.
    pub(crate) fn describe(&mut self, body: &[u8]) -> Result<(), MessageError> {
        let encoding = self.session.encoding();
        let (statement, formats) = match frontend::target(body, "DESCRIBE", encoding)? {
            (Target::Statement, name) => {
                let statement = self.statement(&name, false)?;
                encode::parameter_description(&mut self.out.buf, S::parameter_types(&statement));
                (statement, Formats::All(false))
            }
            (Target::Portal, name) => self.portal(&name)?,
        };
        match S::columns(&statement) {
            Some(columns) => encode::row_description(&mut self.out.buf, columns, &formats, encoding),
            None => encode::empty(&mut self.out.buf, b'n'),
        }
        Ok(())
    }

    /// Execute.
    pub(crate) async fn execute<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        body: &[u8],
    ) -> Result<(), MessageError> {
        let (name, rows_max) = frontend::execute(body, self.session.encoding())?;
        let (statement, formats) = self.portal(&name)?;
        let (session, unnamed) = (&mut self.session, &mut self.unnamed.portal);
        let last = link.input.sync_follows();
        let settings = session.settings().clone();
        let (outcome, copying) = self
            .out
            .drive(
                |cx| link.poll_gone(cx),
                async |out| {
                    let mut sink =
                        WireSink::new(out, S::columns(&statement).unwrap_or_default(), &formats, &settings);
                    let outcome = match unnamed {
                        Some((portal, _)) if name.is_empty() => {
                            session.execute(portal, rows_max, last, &mut sink).await
                        }
                        _ => session.execute_named(&name, rows_max, last, &mut sink).await,
                    };
                    (outcome, sink.copying)
                },
            )
            .await?;
        self.notices();
        self.outcome(link, outcome?, copying).await
    }

    /// Close: fine if there is none of that name.
    pub(crate) fn close(&mut self, body: &[u8]) -> Result<(), MessageError> {
        let (target, name) = frontend::target(body, "CLOSE", self.session.encoding())?;
        match (target, &*name) {
            (Target::Statement, "") => self.unnamed.statement = None,
            (Target::Statement, name) => self.session.close_statement(name),
            (Target::Portal, "") => self.unnamed.drop_portal(),
            (Target::Portal, name) => self.session.close_portal(name),
        }
        encode::empty(&mut self.out.buf, b'3');
        Ok(())
    }

    /// What Complete, Suspended and the others are on the wire.
    pub(crate) async fn outcome<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        outcome: Outcome,
        copying: bool,
    ) -> Result<(), MessageError> {
        let out = &mut self.out.buf;
        match outcome {
            Outcome::Complete(tag) => {
                if copying {
                    encode::empty(out, b'c');
                }
                encode::command_complete(out, &tag);
            }
            Outcome::Suspended => encode::empty(out, b's'),
            Outcome::Empty => encode::empty(out, b'I'),
            Outcome::CopyIn { columns, binary } => {
                encode::copy_response(out, b'G', columns, binary);
                self.copy_in(link).await?;
            }
        }
        self.out.relieve().await?;
        Ok(())
    }
}
