//! A server whose database is not there yet: clients are answered with why, and do not wait in the dark.

use std::future::Future;
use std::sync::Arc;

use isochrone_env::Timer;
use isochrone_sql::session::login::LoginRole;
use isochrone_types::Error as SqlError;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::backend::{Backend, ClientInfo};
use crate::connection::Phase;
use crate::error::Error;
use crate::server::{Config, SecretSource, Server};

/// Every login fails with what `why` says at that moment.
struct NotYet<W> {
    why: W,
    /// Logins under way end by themselves, whoever serves the next ones.
    _running: watch::Sender<Phase>,
}

impl<W: Fn() -> SqlError + Send + Sync + 'static> Backend for NotYet<W> {
    type Session = isochrone_sql::session::Session;

    async fn login_role(&self, _user: &str) -> Result<LoginRole, SqlError> {
        Err((self.why)())
    }

    async fn connect(&self, _client: &ClientInfo) -> Result<Self::Session, SqlError> {
        Err((self.why)())
    }
}

/// Answers each login with the error that `why` gives, until `until` resolves; then gives the listening socket back, for a
/// [`Server`] that has a database.
///
/// # Errors
/// The limits make no sense.
pub async fn turn_away(
    listener: TcpListener,
    config: Config,
    timer: Arc<dyn Timer>,
    secrets: SecretSource,
    why: impl Fn() -> SqlError + Send + Sync + 'static,
    until: impl Future<Output = ()> + Send,
) -> Result<TcpListener, Error> {
    let (running, phase) = watch::channel(Phase::Running);
    let server = Server::new(config, NotYet { why, _running: running }, timer, secrets)?;
    let mut tasks = JoinSet::new();
    tokio::select! {
        biased;
        () = until => {}
        broken = server.accept_loop(&listener, &phase, &mut tasks) => broken?,
    }
    tasks.detach_all();
    Ok(listener)
}
