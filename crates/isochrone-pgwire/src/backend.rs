//! What the wire protocol needs of the query layer, as traits small enough to be faked.
//!
//! The loop drives a session with one call at a time; a future may be dropped half-way (the client's socket failed,
//! the server stops), after which only the session's drop follows, which must roll back.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use isochrone_auth::LoginRole;
use isochrone_base::memory::{Account, Budget};
use isochrone_env::tcp::Timeouts;
use isochrone_types::output::{Notice, Notification, OutputColumn, ReplicationStream, RowSink};
use isochrone_types::settings::Settings;
use isochrone_types::{Datum, Encoding, Error, Type};
use tokio::sync::watch;

use crate::face::{Formats, Outcome, ScriptSink, TxnStatus};

/// Who connects, from the startup packet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientInfo {
    /// The user's name.
    pub user: String,
    /// The oid of the role that it has proved to be.
    pub role: u32,
    /// The method and the identity of that proof, as `system_user` shows them. A trusted client has none.
    pub identity: Option<String>,
    /// It has TLS.
    pub encrypted: bool,
    /// The database's name. The backend answers 3D000 if it has none of that name.
    pub database: String,
    /// It came with `replication=database`.
    pub replication: bool,
    /// Where it is, if it came over a socket.
    pub address: Option<SocketAddr>,
    /// The address that it connected to.
    pub server: Option<SocketAddr>,
    /// Settings given at startup, in order: parameters of the packet and `-c name=value` of its `options`.
    pub settings: Vec<(String, String)>,
}

/// Breaks off the running statement of one session, if there is one; may be called at any time from any thread.
pub type Canceller = Arc<dyn Fn() + Send + Sync>;

/// Resolves when a session that waits for its client is to end.
pub type IdleEnd = Pin<Box<dyn Future<Output = Error> + Send>>;

/// The database behind the server.
pub trait Backend: Send + Sync + 'static {
    /// Its sessions.
    type Session: Session;

    /// What a client of this name has to prove. Without roles, only trusted clients get in.
    fn login_role(&self, _user: &str) -> impl Future<Output = Result<LoginRole, Error>> + Send {
        async { Ok(LoginRole::default()) }
    }

    /// Opens a session. An error is sent to the client as FATAL.
    fn connect(&self, client: &ClientInfo) -> impl Future<Output = Result<Self::Session, Error>> + Send;

    /// Passes on a cancel request for a connection that this server does not have. True if it reached one.
    fn forward_cancel(&self, _process_id: i32, _secret: &[u8]) -> impl Future<Output = bool> + Send {
        async { false }
    }
}

/// A session of the query layer.
pub trait Session: Send + 'static {
    /// A prepared statement.
    type Statement: Clone + Send + Sync + 'static;
    /// A statement with its parameters, running or not.
    type Portal: Send + 'static;
    /// One statement of a script.
    type Step: Send + 'static;

    /// Every setting that clients are told of (ParameterStatus), at startup.
    fn parameters(&mut self) -> Vec<(String, String)>;
    /// Those that changed since the last call.
    fn take_parameter_changes(&mut self) -> Vec<(String, String)>;
    /// Notices since the last call.
    fn take_notices(&mut self) -> Vec<Notice>;
    /// The oldest notification that may be sent now. An error ends the connection.
    fn take_notification(&mut self) -> Result<Option<Arc<Notification>>, Error> {
        Ok(None)
    }
    /// Resolves when there may be one; `None` while there cannot.
    fn notified(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }
    /// The client's encoding.
    fn encoding(&self) -> Encoding {
        self.settings().client_encoding
    }
    /// Where the transaction stands.
    fn status(&self) -> TxnStatus;
    /// The session waits for its client from now on: resolves with the reason, for FATAL, when it is to end. `idle`: the
    /// client is not in the middle of something, so that the wait may last for too long. `None`: it may last for ever.
    fn ends(&self, idle: bool) -> Option<IdleEnd> {
        let _ = idle;
        None
    }
    /// An account for what the connection holds for its client: large messages, answers, parameters.
    fn account(&self) -> Account {
        Budget::unlimited().account()
    }
    /// The settings that text output depends on.
    fn settings(&self) -> &Settings;
    /// Its number, as clients see it: positive, and no other open session has it.
    fn process_id(&self) -> i32;
    /// How to break off its statements.
    fn canceller(&self) -> Canceller;
    /// Whether other servers can pass on a cancel request whose secret has more than four bytes.
    fn takes_long_secret(&self) -> bool {
        true
    }
    /// The secret that its client was given, for cancel requests that other servers pass on.
    fn set_cancel_secret(&mut self, _secret: &[u8]) {}
    /// How to break off its statements for good, when its client is gone.
    fn terminator(&self) -> Canceller {
        self.canceller()
    }
    /// When its client counts as gone.
    fn tcp_timeouts(&self) -> watch::Receiver<Timeouts> {
        watch::channel(Timeouts::default()).1
    }

    /// Prepares one statement. `parameter_types`: those the client gave, 0 where it left the choice to us.
    fn parse(
        &mut self,
        text: &str,
        parameter_types: &[u32],
    ) -> impl Future<Output = Result<Self::Statement, Error>> + Send;
    /// Prepares a call of the function with this oid, whose arguments are its parameters.
    fn function(&mut self, _oid: u32) -> impl Future<Output = Result<Self::Statement, Error>> + Send {
        async { Err(Error::unsupported("the function call message")) }
    }
    /// The types of its parameters.
    fn parameter_types(statement: &Self::Statement) -> &[Type];
    /// The columns of its result; `None` when it has no rows.
    fn columns(statement: &Self::Statement) -> Option<&[OutputColumn]>;
    /// Keeps a statement under a name. Names are the session's, because SQL reaches them too.
    fn name_statement(&mut self, name: &str, statement: Self::Statement) -> Result<(), Error>;
    /// The statement of this name. `runs`: for Bind.
    fn statement(&self, name: &str, runs: bool) -> Result<Self::Statement, Error>;
    /// Forgets a statement, if there is one.
    fn close_statement(&mut self, name: &str);
    /// The statement that a portal runs.
    fn statement_of(portal: &Self::Portal) -> Self::Statement;
    /// Keeps a portal under a name, until its transaction ends.
    fn name_portal(&mut self, name: &str, portal: Self::Portal, formats: Formats) -> Result<(), Error>;
    /// The statement and the result formats of the portal or cursor of this name.
    fn portal(&self, name: &str) -> Result<(Self::Statement, Formats), Error>;
    /// Forgets a portal, if there is one.
    fn close_portal(&mut self, name: &str);
    /// As [`Session::execute`], by name.
    fn execute_named(
        &mut self,
        name: &str,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send;
    /// Gives a statement its parameters, as many as it has, each of its type or NULL.
    fn bind(
        &mut self,
        statement: &Self::Statement,
        parameters: Vec<Datum>,
    ) -> impl Future<Output = Result<Self::Portal, Error>> + Send;
    /// Runs a portal until it is complete or has given `rows_max` rows (0: no limit). `last`: Sync follows, so that an
    /// implicit transaction can be committed before this returns, and retried; the loop does not know it when Sync
    /// has not arrived yet.
    fn execute(
        &mut self,
        portal: &mut Self::Portal,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send;
    /// Sync: the implicit transaction of a pipeline ends. After an error it is rolled back.
    fn sync(&mut self) -> impl Future<Output = Result<(), Error>> + Send;
    /// The loop found an error (a malformed parameter, an unknown portal): an open transaction fails.
    fn fail(&mut self);
    /// The client is about to get this error, whether the session or the loop has found it.
    fn log_error(&mut self, _error: &Error) {}

    /// Splits a script into its statements; an error of syntax anywhere means that none runs.
    fn script(&mut self, text: &str) -> Result<Vec<Self::Step>, Error>;
    /// Runs the next statement of a script. `last`: an implicit transaction is committed before this returns.
    /// After [`Outcome::CopyIn`], `copy_done` ends the statement.
    fn step(
        &mut self,
        step: Self::Step,
        last: bool,
        sink: &mut dyn ScriptSink,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send;

    /// The stream, if the last step was START_REPLICATION.
    fn take_sender(&mut self) -> Option<Box<dyn ReplicationStream>> {
        None
    }

    /// COPY FROM STDIN waits for its client from now on: resolves with the reason when the statement is broken off.
    /// `None`: it never is.
    fn copy_end(&self) -> Option<IdleEnd> {
        None
    }
    /// COPY FROM STDIN: some bytes, cut anywhere.
    fn copy_data(&mut self, data: &[u8]) -> impl Future<Output = Result<(), Error>> + Send;
    /// COPY FROM STDIN: the end.
    fn copy_done(&mut self) -> impl Future<Output = Result<Outcome, Error>> + Send;
    /// COPY FROM STDIN: the client (or the loop, on its behalf) gives up, for this reason. The statement has failed.
    fn copy_fail(&mut self, reason: &Error) -> impl Future<Output = ()> + Send;
}
