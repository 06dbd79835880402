//! One connection, from its first byte to its last: login, then message by message.
//!
//! ```text
//! login ─► wait for a frame ─► handle it ─► (more frames?) ─► handle ... ─► write what is due ─► wait
//!                ▲                                                                  │
//!                └──────────────────────────────────────────────────────────────────┘
//! ```
//! Everything that has arrived is handled before anything is written, so that a pipeline costs one read and one write
//! (P3 says when it is written earlier).
//!
//! A server that drains sends 57P01 as the answer to the client's next request, which it does not run. libpq takes an error
//! that it reads together with ReadyForQuery for a notice, and then reports a closed connection without a SQLSTATE.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use isochrone_env::Timer;
use isochrone_types::{Error, SqlState};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::auth::{Peer, authenticate};
use crate::backend::{Backend, Canceller, IdleEnd, Session};
use crate::cancel::{CancelKeys, Registration};
use crate::encode::{self, Severity};
use crate::error::{Failure, protocol};
use crate::extended::Unnamed;
use crate::face::TxnStatus;
use crate::input::{Frame, Input};
use crate::limits::{NOTIFICATIONS_AT_ONCE, READ_BYTES_MAX};
use crate::metrics::{self, Metrics};
use crate::output::Output;
use crate::startup::{self, Packet, Startup};

/// The secret for cancelling in protocol 3.0, and in 3.2.
const SHORT_SECRET_BYTES: usize = 4;
const LONG_SECRET_BYTES: usize = 32;

/// How long a connection that is to end waits for a request to answer. After that it sends 57P01 unasked.
pub(crate) const REQUEST_WAIT_MAX: Duration = Duration::from_secs(1);

/// What the server is doing, as its connections need to know it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Phase {
    /// Serving.
    Running,
    /// Connections end when their transaction has ended.
    Draining,
    /// Connections end with their statement.
    Stopping,
    /// Connections end now.
    Aborting,
}

impl Phase {
    /// The phase that ends a connection between two requests. `idle`: it has no transaction.
    fn ending(idle: bool) -> Phase {
        if idle { Phase::Draining } else { Phase::Stopping }
    }
}

/// Why a message could not be handled.
pub(crate) enum MessageError {
    /// The statement fails; the connection goes on.
    Sql(Error),
    /// The connection ends.
    Failure(Failure),
}

impl From<Error> for MessageError {
    fn from(e: Error) -> MessageError {
        MessageError::Sql(e)
    }
}

impl From<Failure> for MessageError {
    fn from(f: Failure) -> MessageError {
        MessageError::Failure(f)
    }
}

impl From<io::Error> for MessageError {
    fn from(e: io::Error) -> MessageError {
        MessageError::Failure(Failure::Io(e))
    }
}

/// 57P01.
fn shutdown() -> Failure {
    Failure::Fatal(Error::new(
        SqlState::ADMIN_SHUTDOWN,
        "terminating connection due to administrator command",
    ))
}

/// The receiving side, with what else can end a wait.
pub(crate) struct Link<R> {
    pub input: Input<R>,
    phase: watch::Receiver<Phase>,
    timer: Arc<dyn Timer>,
    /// [`REQUEST_WAIT_MAX`], once it has begun.
    request_wait: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    metrics: Metrics,
    /// Messages and written bytes not yet added to the metrics: it is done once per read.
    messages: u64,
    written: u64,
    /// The client will send nothing more than what is in `input`.
    ended: bool,
}

impl<R: AsyncRead + Unpin + Send> Link<R> {
    pub(crate) fn new(
        reader: R,
        phase: watch::Receiver<Phase>,
        timer: Arc<dyn Timer>,
        metrics: Metrics,
    ) -> Link<R> {
        Link {
            input: Input::new(reader),
            phase,
            timer,
            request_wait: None,
            metrics,
            messages: 0,
            written: 0,
            ended: false,
        }
    }

    /// The next frame, if it is here already.
    fn arrived(&mut self) -> Result<Option<Frame>, Failure> {
        let frame = self.input.frame()?;
        self.messages += u64::from(frame.is_some());
        Ok(frame)
    }

    /// The next frame; writes what is due before it waits. `idle`: between transactions, where a server that drains
    /// ends the connection. `ends`: the wait, if it may not last for ever; then the reason is given instead of a frame.
    pub(crate) async fn next<W: AsyncWrite + Unpin + Send>(
        &mut self,
        out: &mut Output<W>,
        idle: bool,
        ends: &mut Option<IdleEnd>,
    ) -> Result<Result<Frame, Error>, Failure> {
        loop {
            if let Some(frame) = self.arrived()? {
                return Ok(Ok(frame));
            }
            match ends {
                None => self.fill(out, idle).await?,
                Some(ends) => {
                    tokio::select! {
                        biased;
                        filled = self.fill(out, idle) => filled?,
                        why = ends => return Ok(Err(why)),
                    }
                }
            }
        }
    }

    /// The body of the next message, which must be an answer to a request for authentication. No larger one is waited for.
    pub(crate) async fn password_message<W: AsyncWrite + Unpin + Send>(
        &mut self,
        out: &mut Output<W>,
    ) -> Result<Vec<u8>, Failure> {
        loop {
            match self.input.rest().first() {
                None | Some(b'p') => {}
                Some(b'X') => return Err(Failure::Closed),
                Some(tag) => {
                    return Err(Failure::Fatal(protocol(format!(
                        "expected SASL response, got message type {tag}"
                    ))));
                }
            }
            match self.arrived()? {
                Some(frame) => return Ok(self.input.body(frame).to_vec()),
                None => self.fill(out, true).await?,
            }
        }
    }

    /// Asked while a statement waits: has the client left? Reads ahead for that, up to a bound. A client that has sent
    /// more than this statement before it left wants it done.
    pub(crate) fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.ended && self.input.rest().len() < READ_BYTES_MAX {
            let read = ready!(pin!(self.input.fill()).poll(cx));
            match read {
                Ok(0) if self.input.rest().is_empty() => return Poll::Ready(()),
                Ok(0) => self.ended = true,
                Ok(n) => self.metrics.bytes_in.increment(n as u64),
                Err(_) => return Poll::Ready(()),
            }
        }
        Poll::Pending
    }

    /// Reads once, after writing what is due.
    async fn fill<W: AsyncWrite + Unpin + Send>(
        &mut self,
        out: &mut Output<W>,
        idle: bool,
    ) -> Result<(), Failure> {
        if out.due {
            out.flush().await?;
        }
        out.idle();
        self.metrics.messages.increment(std::mem::take(&mut self.messages));
        let written = out.written().max(self.written);
        self.metrics.bytes_out.increment(written - self.written);
        self.written = written;
        let end = Phase::ending(idle && self.input.rest().is_empty());
        let read = tokio::select! {
            biased;
            n = self.input.fill() => Some(n?),
            // An error means that the server is gone, which is the end as well.
            _ = self.phase.wait_for(|p| *p >= end) => None,
        };
        let n = match read {
            Some(n) => n,
            None => Box::pin(self.last_read()).await?,
        };
        if n == 0 {
            return Err(Failure::Closed);
        }
        self.metrics.bytes_in.increment(n as u64);
        Ok(())
    }

    /// Reads once for a connection that is to end; 57P01 if the client stays silent.
    async fn last_read(&mut self) -> Result<usize, Failure> {
        let wait = self.request_wait.get_or_insert_with(|| self.timer.sleep(REQUEST_WAIT_MAX));
        tokio::select! {
            biased;
            n = self.input.fill() => Ok(n?),
            () = wait => Err(shutdown()),
            _ = self.phase.wait_for(|p| *p >= Phase::Aborting) => Err(shutdown()),
        }
    }

    fn has_reached(&self, phase: Phase) -> bool {
        *self.phase.borrow() >= phase
    }

    /// A statement's error, unless it ends the connection. A server that stops has cancelled the statement itself.
    pub(crate) fn unless_fatal(&self, e: Error) -> Result<Error, Failure> {
        match e.sqlstate {
            SqlState::QUERY_CANCELED if self.has_reached(Phase::Stopping) => Err(shutdown()),
            _ if is_over(&e) => Err(Failure::Fatal(e)),
            _ => Ok(e),
        }
    }
}

/// What the connections of a server share.
pub(crate) struct Shared<B> {
    pub backend: B,
    pub security: Arc<isochrone_net::Security>,
    pub keys: Arc<CancelKeys>,
    pub metrics: Metrics,
    /// Permits for connections that are logged in.
    pub connections: Arc<tokio::sync::Semaphore>,
    pub secrets: crate::server::SecretSource,
}

/// A connection that is logged in, without its receiving side.
pub(crate) struct Connection<W, S: Session> {
    pub out: Output<W>,
    pub session: S,
    pub unnamed: Unnamed<S>,
    /// After an error in the extended protocol, until Sync.
    skipping: bool,
}

/// What a login gives.
pub(crate) struct Login<S> {
    pub session: S,
    pub key: Registration,
    pub permit: OwnedSemaphorePermit,
}

/// The login: answers negotiation, serves a cancel request (then the connection is over), opens the session.
pub(crate) async fn login<R, W, B>(
    link: &mut Link<R>,
    out: &mut Output<W>,
    shared: &Shared<B>,
    peer: &Peer,
) -> Result<Login<B::Session>, Failure>
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
    B: Backend,
{
    let (mut ssl, mut gss) = (false, false);
    let startup = loop {
        // Terminate, from a client that changed its mind.
        if link.input.rest().starts_with(b"X\0\0\0") {
            return Err(Failure::Closed);
        }
        let Some((packet, n)) = startup::packet(link.input.rest()).map_err(Failure::Fatal)? else {
            link.fill(out, true).await?;
            continue;
        };
        link.input.consume(n);
        // Each may be asked once.
        match packet {
            Packet::Ssl if !ssl => ssl = true,
            Packet::Gss if !gss => gss = true,
            Packet::Ssl | Packet::Gss => {
                return Err(Failure::Fatal(protocol("encryption was asked for twice")));
            }
            Packet::Cancel { process_id, secret } => {
                // The client waits for the connection to close before it sends its next statement.
                let hit = shared.keys.cancel(process_id, &secret)
                    || shared.backend.forward_cancel(process_id, &secret).await;
                metrics::cancel(hit);
                return Err(Failure::Closed);
            }
            Packet::Startup(startup) => break startup,
        }
        out.buf.push(b'N');
        out.due = true;
    };
    let Startup { minor, unknown_options, mut client } = startup;
    (client.address, client.server) = (Some(peer.address), Some(peer.server));
    if peer.tls.is_none() && !peer.origin.local && !peer.origin.trusted {
        return Err(Failure::Fatal(
            Error::new(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "connections from other machines are not accepted without encryption",
            )
            .with_hint("Connect with sslmode=verify-full, and the cluster's ca.crt as sslrootcert."),
        ));
    }
    if minor > startup::MINOR_MAX || !unknown_options.is_empty() {
        encode::negotiate_protocol_version(&mut out.buf, minor.min(startup::MINOR_MAX), &unknown_options);
    }
    let role = shared.backend.login_role(&client.user).await.map_err(Failure::Fatal)?;
    (client.role, client.encrypted) = (role.oid, peer.tls.is_some());
    let method = authenticate(link, out, &shared.security, peer, &client.user, role).await?;
    client.identity = match method {
        "trust" => None,
        "certificate" => Some(format!("cert:CN={}", client.user)),
        _ => Some(format!("scram-sha-256:{}", client.user)),
    };
    let permit = Arc::clone(&shared.connections).try_acquire_owned().map_err(|_| {
        Failure::Fatal(Error::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already"))
    })?;
    if link.has_reached(Phase::Draining) {
        let text = "the database system is shutting down";
        return Err(Failure::Fatal(Error::new(SqlState::CANNOT_CONNECT_NOW, text)));
    }
    let mut secret = Vec::new();
    while secret.len() < if minor < 2 { SHORT_SECRET_BYTES } else { LONG_SECRET_BYTES } {
        secret.extend((shared.secrets)()?.to_be_bytes());
    }
    let mut session = shared.backend.connect(&client).await.map_err(Failure::Fatal)?;
    let cancel: Canceller = session.canceller();
    let process_id = session.process_id();
    if !session.takes_long_secret() {
        secret.truncate(SHORT_SECRET_BYTES);
    }
    session.set_cancel_secret(&secret);
    let key = shared.keys.register(process_id, secret.clone(), cancel, session.terminator());
    let (address, tls) = (peer.address.ip().to_string(), if peer.tls.is_some() { "on" } else { "off" });
    shared.security.audit(
        "login",
        &[
            ("port", "sql"),
            ("client", &address),
            ("user", &client.user),
            ("database", &client.database),
            ("method", method),
            ("tls", tls),
            ("session", &process_id.to_string()),
        ],
    );
    encode::authentication_ok(&mut out.buf);
    for (name, value) in session.parameters() {
        encode::parameter_status(&mut out.buf, &name, &value);
    }
    encode::backend_key_data(&mut out.buf, process_id, &secret);
    for notice in session.take_notices() {
        encode::notice(&mut out.buf, &notice);
    }
    encode::ready_for_query(&mut out.buf, TxnStatus::Idle);
    out.due = true;
    Ok(Login { session, key, permit })
}

/// Serves a connection that is logged in until it ends. `out` is handed back by the caller's panic handling.
pub(crate) async fn serve<R, W, S>(
    link: &mut Link<R>,
    connection: &mut Connection<W, S>,
) -> Result<std::convert::Infallible, Failure>
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
    S: Session,
{
    // ReadyForQuery was the last answer.
    let mut ready = true;
    loop {
        link.request_wait = None;
        let idle = !connection.skipping && connection.session.status() == TxnStatus::Idle;
        // Until Sync, or with half a message sent, the client is in the middle of something.
        let waits = !connection.skipping && link.input.rest().is_empty();
        let frame = match link.arrived()? {
            Some(frame) => frame,
            None => {
                let mut ends = connection.session.ends(waits);
                loop {
                    let notified = connection.session.notified();
                    let next = link.next(&mut connection.out, idle, &mut ends);
                    let Some(notified) = notified else { break next.await };
                    tokio::select! {
                        biased;
                        next = next => break next,
                        () = notified => {}
                    }
                    connection.notifications().await?;
                }?
                .map_err(Failure::Fatal)?
            }
        };
        // These have no answer.
        if !matches!(frame.tag, b'X' | b'H' | b'd' | b'c' | b'f') {
            if ready && link.has_reached(Phase::ending(idle)) {
                return Err(shutdown());
            }
            ready = frame.tag == b'S' || matches!(frame.tag, b'Q' | b'F') && !connection.skipping;
        }
        connection.message(link, frame).await?;
        connection.out.relieve().await?;
    }
}

/// For [`Output::drive`] where the client's own bytes are being used, or the work is short.
pub(crate) fn stays(_: &mut Context<'_>) -> Poll<()> {
    Poll::Pending
}

/// Did the session say that it is over? These are errors of a statement alone only if a routine raises them.
fn is_over(e: &Error) -> bool {
    [SqlState::ADMIN_SHUTDOWN, SqlState::TRANSACTION_TIMEOUT].contains(&e.sqlstate) && !e.is_raised()
}

impl<W: AsyncWrite + Unpin + Send, S: Session> Connection<W, S> {
    pub(crate) fn new(mut out: Output<W>, session: S) -> Connection<W, S> {
        out.memory = Some(session.account());
        Connection { out, unnamed: Unnamed::new(session.account()), session, skipping: false }
    }

    /// Handles one message.
    async fn message<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        frame: Frame,
    ) -> Result<(), Failure> {
        if let (Some(refused), false) = (frame.refused, self.skipping) {
            let e = Error::from(refused);
            match frame.tag {
                b'Q' | b'F' => return self.query(link, Err(e)).await,
                b'P' | b'B' => {
                    self.error(&e);
                    self.skipping = true;
                    return Ok(());
                }
                // What a client still sends after a COPY has failed.
                _ => {}
            }
        }
        let body = link.input.body(frame);
        let result = match frame.tag {
            b'X' => return Err(Failure::Closed),
            b'S' => {
                self.skipping = false;
                return self.end_cycle().await;
            }
            _ if self.skipping => return Ok(()),
            b'B' => self.bind(body).await,
            b'D' => self.describe(body),
            b'P' => self.parse(body).await,
            b'C' => self.close(body),
            b'H' => {
                self.out.due = true;
                Ok(())
            }
            // What a client still sends after a COPY has failed.
            b'd' | b'c' | b'f' => Ok(()),
            b'Q' => {
                let steps = self.steps(body);
                return self.query(link, steps).await;
            }
            b'F' => {
                let result = Box::pin(self.function_call(link, frame)).await;
                return self.end_query(link, result).await;
            }
            b'E' => {
                // The body is copied because a COPY would read on into the buffer it lies in; it is a few bytes.
                let mut copy = [0; 64];
                match copy.get_mut(..body.len()) {
                    Some(short) => {
                        short.copy_from_slice(body);
                        let n = short.len();
                        self.execute(link, &copy[..n]).await
                    }
                    None => {
                        let long = body.to_vec();
                        self.execute(link, &long).await
                    }
                }
            }
            other => {
                let text = format!("unexpected message type 0x{other:02X}");
                return Err(Failure::Fatal(protocol(text)));
            }
        };
        match result {
            Ok(()) => Ok(()),
            Err(MessageError::Sql(e)) => {
                self.error(&link.unless_fatal(e)?);
                self.skipping = true;
                Ok(())
            }
            Err(MessageError::Failure(f)) => Err(f),
        }
    }

    /// Sync, and the end of a Query: the implicit transaction ends, the client may go on.
    pub(crate) async fn end_cycle(&mut self) -> Result<(), Failure> {
        if self.session.status() == TxnStatus::Idle {
            // Before the session ends the implicit transaction that they read in.
            self.unnamed.drop_portal();
        }
        let session = &mut self.session;
        if let Err(e) = self.out.drive(stays, async |_| session.sync().await).await? {
            if is_over(&e) {
                return Err(Failure::Fatal(e));
            }
            self.error(&e);
        }
        self.notices();
        for (name, value) in self.session.take_parameter_changes() {
            encode::in_encoding(&mut self.out.buf, self.session.encoding(), |out| {
                encode::parameter_status(out, &name, &value)
            });
        }
        let status = self.session.status();
        if status == TxnStatus::Idle {
            self.unnamed.drop_portal();
        }
        self.notifications().await?;
        encode::ready_for_query(&mut self.out.buf, status);
        self.out.due = true;
        Ok(())
    }

    /// Sends the notifications that wait, up to a bound, so that a steady stream of them does not keep the client from its turn.
    async fn notifications(&mut self) -> Result<(), Failure> {
        for _ in 0..NOTIFICATIONS_AT_ONCE {
            let Some(n) = self.session.take_notification().map_err(Failure::Fatal)? else { break };
            encode::notification(&mut self.out.buf, &n, self.session.encoding());
            self.out.due = true;
            self.out.relieve().await?;
        }
        Ok(())
    }

    /// Notices of the session, in front of what comes next.
    pub(crate) fn notices(&mut self) {
        for n in self.session.take_notices() {
            encode::in_encoding(&mut self.out.buf, self.session.encoding(), |out| encode::notice(out, &n));
        }
    }

    /// A statement failed.
    #[cold]
    pub(crate) fn error(&mut self, e: &Error) {
        self.session.log_error(e);
        self.session.fail();
        self.notices();
        metrics::error(e.sqlstate.code());
        encode::in_encoding(&mut self.out.buf, self.session.encoding(), |out| {
            encode::error(out, Severity::Error, e)
        });
        self.out.due = true;
    }
}
