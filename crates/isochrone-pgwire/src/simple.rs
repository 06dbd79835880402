//! The simple protocol, a script of statements per Query; and COPY FROM STDIN, which both protocols share.

use isochrone_types::{Error, SqlState};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::backend::Session;
use crate::connection::{Connection, Link, MessageError, stays};
use crate::encode;
use crate::error::{Failure, protocol};
use crate::extended::check_text;
use crate::face::{Formats, Outcome};
use crate::frontend;
use crate::output::Output;
use crate::sink::WireSink;

impl<W: AsyncWrite + Unpin + Send, S: Session> Connection<W, S> {
    /// Query, up to the ReadyForQuery that follows it.
    pub(crate) async fn query<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        steps: Result<Vec<S::Step>, Error>,
    ) -> Result<(), Failure> {
        let result = match steps {
            Ok(steps) => self.script(link, steps).await,
            Err(e) => Err(MessageError::Sql(e)),
        };
        self.end_query(link, result).await
    }

    /// The error of a Query or a FunctionCall, if it has one, and ReadyForQuery.
    pub(crate) async fn end_query<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        result: Result<(), MessageError>,
    ) -> Result<(), Failure> {
        match result {
            Ok(()) => {}
            Err(MessageError::Sql(e)) => self.error(&link.unless_fatal(e)?),
            Err(MessageError::Failure(f)) => return Err(f),
        }
        self.end_cycle().await
    }

    /// The statements of a Query's body.
    pub(crate) fn steps(&mut self, body: &[u8]) -> Result<Vec<S::Step>, Error> {
        self.unnamed.clear();
        let text = frontend::query(body, self.session.encoding())?;
        check_text(&text)?;
        self.session.script(&text)
    }

    async fn script<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        steps: Vec<S::Step>,
    ) -> Result<(), MessageError> {
        if steps.is_empty() {
            encode::empty(&mut self.out.buf, b'I');
            return Ok(());
        }
        let mut steps = steps.into_iter().peekable();
        while let Some(step) = steps.next() {
            let last = steps.peek().is_none();
            let session = &mut self.session;
            let settings = session.settings().clone();
            let (outcome, copying) = self
                .out
                .drive(
                    |cx| link.poll_gone(cx),
                    async |out| {
                        let mut sink = WireSink::new(out, &[], &Formats::All(false), &settings);
                        let outcome = session.step(step, last, &mut sink).await;
                        (outcome, sink.copying)
                    },
                )
                .await?;
            self.notices();
            if let Some(sender) = self.session.take_sender().filter(|_| outcome.is_ok()) {
                Box::pin(self.copy_both(link, sender)).await?;
            }
            match outcome? {
                Outcome::Suspended => {
                    return Err(Error::internal("a statement without a row limit was suspended").into());
                }
                outcome => self.outcome(link, outcome, copying).await?,
            }
        }
        Ok(())
    }

    /// COPY FROM STDIN: feeds the session until the client is done, or until the statement is broken off while it waits
    /// for the client. After an error the client may go on sending CopyData: the main loop ignores it.
    pub(crate) async fn copy_in<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
    ) -> Result<(), MessageError> {
        self.out.due = true;
        let mut ends = self.session.copy_end();
        loop {
            let frame = match link.next(&mut self.out, false, &mut ends).await? {
                Ok(frame) => frame,
                Err(why) => {
                    self.session.copy_fail(&why).await;
                    return Err(why.into());
                }
            };
            if let Some(refused) = frame.refused {
                let e = Error::from(refused);
                self.session.copy_fail(&e).await;
                return Err(e.into());
            }
            let body = link.input.body(frame);
            let session = &mut self.session;
            let refused = match frame.tag {
                b'd' => {
                    self.out.drive(stays, async |_| session.copy_data(body).await).await??;
                    continue;
                }
                b'c' => {
                    let done = async |_: &mut Output<W>| session.copy_done().await;
                    let outcome = self.out.drive(|cx| link.poll_gone(cx), done).await??;
                    self.notices();
                    let Outcome::Complete(tag) = outcome else {
                        return Err(Error::internal(format!("COPY ended with {outcome:?}")).into());
                    };
                    encode::command_complete(&mut self.out.buf, &tag);
                    return Ok(());
                }
                // Clients send them behind Execute before they know that it is a COPY.
                b'H' | b'S' => continue,
                b'X' => return Err(Failure::Closed.into()),
                b'f' => match frontend::copy_fail(body, session.encoding()) {
                    Ok(reason) => {
                        Error::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {reason}"))
                    }
                    Err(e) => e,
                },
                other => protocol(format!("unexpected message type 0x{other:02X} during COPY from stdin")),
            };
            self.session.copy_fail(&refused).await;
            return Err(refused.into());
        }
    }
}
