//! A server whose database is not there yet: clients are answered with why, and do not wait in the dark.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;

use isochrone_auth::LoginRole;
use isochrone_env::Timer;
use isochrone_types::Error as SqlError;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::backend::{Backend, ClientInfo, Session};
use crate::connection::Phase;
use crate::error::Error;
use crate::server::{Config, SecretSource, Server};

/// Every login fails with what `why` says at that moment.
struct NotYet<W, S> {
    why: W,
    session: PhantomData<fn() -> S>,
    /// Logins under way end by themselves, whoever serves the next ones.
    _running: watch::Sender<Phase>,
}

impl<W: Fn() -> SqlError + Send + Sync + 'static, S: Session> Backend for NotYet<W, S> {
    type Session = S;

    async fn login_role(&self, _user: &str) -> Result<LoginRole, SqlError> {
        Err((self.why)())
    }

    async fn connect(&self, _client: &ClientInfo) -> Result<Self::Session, SqlError> {
        Err((self.why)())
    }
}

/// Answers each login with the error that `why` gives, until `until` resolves; then gives the listening socket back, for a
/// [`Server`] that has a database. `S` is the session type of that server; none is opened here.
///
/// # Errors
/// The limits make no sense.
pub async fn turn_away<S: Session>(
    listener: TcpListener,
    config: Config,
    timer: Arc<dyn Timer>,
    secrets: SecretSource,
    why: impl Fn() -> SqlError + Send + Sync + 'static,
    until: impl Future<Output = ()> + Send,
) -> Result<TcpListener, Error> {
    let (running, phase) = watch::channel(Phase::Running);
    let server =
        Server::new(config, NotYet::<_, S> { why, session: PhantomData, _running: running }, timer, secrets)?;
    let mut tasks = JoinSet::new();
    tokio::select! {
        biased;
        () = until => {}
        broken = server.accept_loop(&listener, &phase, &mut tasks) => broken?,
    }
    tasks.detach_all();
    Ok(listener)
}
