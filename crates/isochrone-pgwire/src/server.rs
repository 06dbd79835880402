//! Accepting connections, bounding their number, ending them.
//!
//! A drain: no new connections; idle ones end with 57P01 at their next request or within a second, busy ones when their
//! transaction has ended. After [`Config::drain`] statements are cancelled and connections end with their statement. One that
//! still runs after [`STOP_GRACE`] is dropped, and its client hears that the outcome is unknown (40003).

use std::any::Any;
use std::future::{Future, poll_fn};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use isochrone_env::Timer;
use isochrone_net::Security;
use isochrone_net::admission::{Admission, Ticket};
use isochrone_net::keepalive::Monitor;
use isochrone_net::tls::Port;
use isochrone_types::{Error as SqlError, SqlState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::auth::{Peer, negotiate};
use crate::backend::{Backend, Session};
use crate::cancel::CancelKeys;
use crate::connection::{Connection, Link, Login, Phase, REQUEST_WAIT_MAX, Shared, login, serve};
use crate::encode::{self, Severity};
use crate::error::{Error, Failure};
use crate::metrics::{self, Metrics};
use crate::output::Output;

/// How long connections have after their statements were cancelled.
pub const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long a connection that ends with an error waits for the client to read it.
const LINGER: Duration = Duration::from_secs(1);
/// How long accepting pauses after a failure that is not the connection's (no file descriptors left).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Of failures to accept in a row, one in so many is logged.
const SAY_EVERY: u32 = 100;

/// Where the secrets for cancelling come from: unpredictable bits.
pub type SecretSource = Arc<dyn Fn() -> io::Result<u32> + Send + Sync>;

/// Secrets from the operating system.
pub fn os_secrets() -> SecretSource {
    Arc::new(|| isochrone_env::os::entropy().map(|bits| (bits >> 32) as u32))
}

/// The limits of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// Connections that are logged in; further logins get 53300. Default 1,000.
    pub connections_max: usize,
    /// Connections before or in their login; a further one evicts one of these ([`Admission`]). Default 1,024.
    pub logins_max: usize,
    /// How long a login may take, negotiation included. Default 10 s.
    pub login_timeout: Duration,
    /// How long a drain waits for transactions to end. Default 10 s.
    pub drain: Duration,
    /// Certificates, and who is trusted. Default: none, and this machine.
    pub security: Arc<Security>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            connections_max: 1_000,
            logins_max: 1_024,
            login_timeout: Duration::from_secs(10),
            drain: Duration::from_secs(10),
            security: Arc::default(),
        }
    }
}

impl Config {
    /// Refuses limits that make no sense.
    pub fn validate(&self) -> Result<(), Error> {
        let max = Semaphore::MAX_PERMITS.min(1 << 24);
        for (name, n) in [("connections_max", self.connections_max), ("logins_max", self.logins_max)] {
            if n == 0 || n > max {
                return Err(Error::Config(format!("{name} is {n}: must be from 1 to {max}")));
            }
        }
        Ok(())
    }
}

/// A server for the PostgreSQL protocol.
pub struct Server<B> {
    config: Config,
    shared: Arc<Shared<B>>,
    timer: Arc<dyn Timer>,
}

impl<B: Backend> Server<B> {
    /// A server for this database.
    pub fn new(
        config: Config,
        backend: B,
        timer: Arc<dyn Timer>,
        secrets: SecretSource,
    ) -> Result<Server<B>, Error> {
        config.validate()?;
        let shared = Shared {
            security: config.security.clone(),
            backend,
            keys: Arc::new(CancelKeys::default()),
            metrics: Metrics::new(),
            connections: Arc::new(Semaphore::new(config.connections_max)),
            secrets,
        };
        Ok(Server { config, shared: Arc::new(shared), timer })
    }

    /// Serves until `shutdown` resolves, then drains; returns when every connection has ended. An error means that
    /// the listening socket is broken; connections are then drained as well.
    pub async fn serve(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), Error> {
        let (phase, watch) = watch::channel(Phase::Running);
        let mut tasks = JoinSet::new();
        let result = {
            let mut shutdown = pin!(shutdown);
            let mut accept = pin!(self.accept_loop(&listener, &watch, &mut tasks));
            tokio::select! {
                biased;
                _ = &mut shutdown => Ok(()),
                r = &mut accept => r,
            }
        };
        // New clients are refused by the kernel from here on.
        drop(listener);
        phase.send_replace(Phase::Draining);
        if !self.join_within(&mut tasks, self.config.drain).await {
            tracing::info!(connections = tasks.len(), "draining takes too long, cancelling statements");
            phase.send_replace(Phase::Stopping);
            self.shared.keys.terminate_all();
            if !self.join_within(&mut tasks, STOP_GRACE).await {
                tracing::warn!(connections = tasks.len(), "aborting connections");
                phase.send_replace(Phase::Aborting);
                self.join_within(&mut tasks, LINGER).await;
                tasks.shutdown().await;
            }
        }
        result
    }

    async fn join_within(&self, tasks: &mut JoinSet<()>, limit: Duration) -> bool {
        let mut sleep = self.timer.sleep(limit);
        loop {
            tokio::select! {
                biased;
                joined = tasks.join_next() => match joined {
                    Some(joined) => joined_task(joined),
                    None => return true,
                },
                _ = &mut sleep => return tasks.is_empty(),
            }
        }
    }

    pub(crate) async fn accept_loop(
        &self,
        listener: &TcpListener,
        phase: &watch::Receiver<Phase>,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), Error> {
        let logins = Admission::new(self.config.logins_max);
        // Connections that are closing hold a file descriptor too. The one beyond this evicts a login.
        let sockets_max = self.config.connections_max + self.config.logins_max;
        let mut failures = 0;
        loop {
            let (stream, peer) = tokio::select! {
                biased;
                Some(joined) = tasks.join_next() => {
                    joined_task(joined);
                    continue;
                }
                accepted = listener.accept(), if tasks.len() <= sockets_max => match accepted {
                    Ok(accepted) => accepted,
                    Err(e) => {
                        // Out of file descriptors, mostly: sessions that end give them back.
                        if failures % SAY_EVERY == 0 {
                            tracing::warn!(error = %e, failures, "cannot accept a connection; tried again");
                        }
                        failures += 1;
                        self.timer.sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                },
            };
            failures = 0;
            self.shared.metrics.accepted.increment(1);
            if let Err(e) = stream.set_nodelay(true) {
                tracing::debug!(%peer, error = %e, "cannot set TCP_NODELAY");
            }
            let deadline = LoginDeadline {
                ticket: logins.enter(peer.ip()).await,
                timeout: self.timer.sleep(self.config.login_timeout),
            };
            tasks.spawn(accepted(
                stream,
                peer.ip(),
                self.shared.clone(),
                phase.clone(),
                self.timer.clone(),
                deadline,
            ));
        }
    }
}

/// What ends a connection that has not logged in.
pub(crate) struct LoginDeadline {
    pub ticket: Ticket,
    pub timeout: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl LoginDeadline {
    async fn bound<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let (sqlstate, why) = tokio::select! {
            biased;
            done = work => return done,
            () = &mut self.timeout => (SqlState::INVALID_AUTHORIZATION_SPECIFICATION, "the login took too long"),
            why = self.ticket.evicted() => (SqlState::TOO_MANY_CONNECTIONS, why),
        };
        Err(Failure::Fatal(SqlError::new(sqlstate, why)))
    }
}

/// One socket as a task.
async fn accepted<B: Backend>(
    stream: TcpStream,
    client: std::net::IpAddr,
    shared: Arc<Shared<B>>,
    mut phase: watch::Receiver<Phase>,
    timer: Arc<dyn Timer>,
    mut deadline: LoginDeadline,
) {
    let negotiation = Box::pin(async {
        // A client that gets as far as its login hears why it is refused.
        let drained = async {
            let _or_gone = phase.wait_for(|p| *p >= Phase::Draining).await.is_err();
            timer.sleep(REQUEST_WAIT_MAX).await;
        };
        tokio::select! {
            biased;
            negotiated = negotiate(stream, &shared.security) => Ok(negotiated?),
            () = drained => Err(Failure::Closed),
        }
    });
    match deadline.bound(negotiation).await {
        Ok((socket, head, peer)) => {
            let (reader, writer) = socket.into_inner();
            run(io::Cursor::new(head).chain(reader), writer, shared, phase, timer, deadline, peer.into())
                .await;
        }
        Err(failure) => report(&shared.security, client, &failure),
    }
}

/// Counts and logs a login that has failed.
fn report(security: &Security, client: std::net::IpAddr, failure: &Failure) {
    metrics::refused(reason(failure));
    match failure {
        Failure::Fatal(e) if e.sqlstate != SqlState::CANNOT_CONNECT_NOW => {
            security.refused(Port::Sql, client, &e.message)
        }
        Failure::Io(e) if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Other) => {
            security.refused(Port::Sql, client, &e.to_string())
        }
        _ => {}
    }
}

/// Connections catch the panics of their sessions; one that arrives here is our own.
fn joined_task(joined: Result<(), tokio::task::JoinError>) {
    if let Err(e) = joined
        && e.is_panic()
    {
        tracing::error!(error = %e, "a connection ended in a panic");
    }
}

/// Polls a future that may panic. The caller pins it, because a task would otherwise keep room for it twice.
async fn guarded<F: Future + Unpin>(mut f: F) -> Result<F::Output, Box<dyn Any + Send>> {
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| Pin::new(&mut f).poll(cx))) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(value)) => Poll::Ready(Ok(value)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// XX000 for the client; the text stays with us.
fn panicked(panic: &(dyn Any + Send), metrics: &Metrics) -> Failure {
    tracing::error!(panic = panic_text(panic), "a session panicked");
    metrics.panics.increment(1);
    Failure::Fatal(SqlError::internal("internal error: the session is closed"))
}

/// Resolves when the server stops waiting for statements.
async fn aborted(mut phase: watch::Receiver<Phase>) -> Failure {
    // An error means that the server is gone.
    let _or_gone = phase.wait_for(|p| *p >= Phase::Aborting).await;
    let text = "terminating connection due to administrator command; the outcome of the statement is unknown";
    Failure::Fatal(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text))
}

/// One connection, from its startup packet on.
pub(crate) async fn run<R, W, B>(
    reader: R,
    writer: W,
    shared: Arc<Shared<B>>,
    phase: watch::Receiver<Phase>,
    timer: Arc<dyn Timer>,
    mut deadline: LoginDeadline,
    peer: Box<Peer>,
) where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
    B: Backend,
{
    let abort = Box::pin(aborted(phase.clone()));
    let mut link = Link::new(reader, phase, timer.clone(), shared.metrics.clone());
    let mut out = Output::new(writer);
    // Boxed: the login's state is large and short-lived, the task's memory is for its whole life.
    let login = guarded(Box::pin(deadline.bound(login(&mut link, &mut out, &shared, &peer)))).await;
    let login = match login {
        Ok(Ok(login)) => login,
        Ok(Err(failure)) => {
            report(&shared.security, peer.address.ip(), &failure);
            tokio::select! {
                biased;
                () = finish(link, out, failure, &*timer) => return,
                _ = deadline.ticket.evicted() => return,
            }
        }
        Err(panic) => {
            metrics::refused("panic");
            let failure = panicked(&*panic, &shared.metrics);
            out.discard();
            return finish(link, out, failure, &*timer).await;
        }
    };
    drop(deadline);
    shared.metrics.connections.increment(1.0);
    let Login { session, key, permit } = login;
    // The session is not borrowed before this move, or the task would keep room for it twice.
    let mut connection = Connection::new(out, session);
    link.input.memory = Some(connection.session.account());
    let monitoring = peer.monitor.map(|monitor| end_with_client(monitor, &connection.session));
    let served = {
        let serving = pin!(serve(&mut link, &mut connection));
        tokio::select! {
            biased;
            served = guarded(serving) => served,
            failure = abort => Ok(Err(failure)),
        }
    };
    let failure = match served {
        Ok(Ok(never)) => match never {},
        Ok(Err(failure)) => failure,
        Err(panic) => {
            connection.out.discard();
            panicked(&*panic, &shared.metrics)
        }
    };
    let Connection { out, session, unnamed, .. } = connection;
    drop((key, monitoring));
    // The session rolls back before the client hears the end. A drop that panics is caught as well.
    let dropped = catch_unwind(AssertUnwindSafe(|| drop((unnamed, session))));
    if let Err(panic) = dropped {
        panicked(&*panic, &shared.metrics);
    }
    drop(permit);
    shared.metrics.connections.decrement(1.0);
    finish(link, out, failure, &*timer).await;
}

/// Ends the session when its client is gone, unless the result is dropped first. It is a task of its own,
/// because a statement may compute for long without yielding to the connection's task.
fn end_with_client(monitor: Monitor, session: &impl Session) -> JoinSet<()> {
    let (timeouts, terminate, pid) = (session.tcp_timeouts(), session.terminator(), session.process_id());
    JoinSet::from_iter([async move {
        monitor.client_gone(timeouts).await;
        terminate();
        tracing::info!(session = pid, "the connection to a client was lost");
    }])
}

fn reason(failure: &Failure) -> &'static str {
    match failure {
        Failure::Closed => "closed",
        Failure::Io(_) => "io",
        Failure::Fatal(e) => match e.sqlstate {
            SqlState::TOO_MANY_CONNECTIONS => "too_many",
            SqlState::PROTOCOL_VIOLATION => "protocol",
            _ => "refused",
        },
    }
}

/// Says why, if the client is to know, and closes. What the client is still sending is read for a moment: closing
/// over unread bytes would make the kernel drop the error on its way.
async fn finish<R, W>(mut link: Link<R>, mut out: Output<W>, failure: Failure, timer: &dyn Timer)
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
{
    let fatal = match failure {
        Failure::Closed => None,
        Failure::Io(e) => {
            tracing::debug!(error = %e, "a connection failed");
            return;
        }
        Failure::Fatal(e) => Some(e),
    };
    if let Some(e) = &fatal {
        tracing::debug!(sqlstate = %e.sqlstate, message = %e.message, "closing a connection");
        metrics::error(e.sqlstate.code());
        encode::error(&mut out.buf, Severity::Fatal, e);
    }
    let goodbye = async {
        if out.flush().await.is_err() || out.shutdown().await.is_err() || fatal.is_none() {
            return;
        }
        loop {
            let n = link.input.rest().len();
            link.input.consume(n);
            if !matches!(link.input.fill().await, Ok(1..)) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        _ = goodbye => {}
        _ = timer.sleep(LINGER) => {}
    }
}
