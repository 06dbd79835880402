//! A session at either server. Values travel as text, in forms that mean the same at both.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use isochrone_net::tls::Socket;
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::endpoint::Endpoint;

/// For one host, unless the URL has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// These override what a role or a database has set, the fence among it. Older servers lack some of them.
const SETTINGS: &str = "SELECT pg_catalog.set_config(name, value, false) FROM (VALUES
    ('search_path', 'pg_catalog'), ('standard_conforming_strings', 'on'), ('row_security', 'off'),
    ('DateStyle', 'ISO, MDY'), ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('bytea_output', 'hex'),
    ('extra_float_digits', '3'), ('lc_monetary', 'C'),
    ('synchronous_commit', 'local'), ('default_transaction_read_only', 'off'),
    ('default_transaction_isolation', 'read committed'), ('statement_timeout', '0'), ('lock_timeout', '0'),
    ('idle_in_transaction_session_timeout', '0'), ('idle_session_timeout', '0'), ('transaction_timeout', '0')
    ) AS settings (name, value) WHERE pg_catalog.current_setting(name, true) IS NOT NULL";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot connect to {side}: {message}")]
    Unreachable { side: &'static str, message: String },
    #[error("the connection to {side} was lost: {message}")]
    Lost { side: &'static str, message: String },
    #[error("{side} says: {message}")]
    Refused { side: &'static str, code: SqlState, message: String },
}

impl Error {
    fn new(side: &'static str, error: tokio_postgres::Error) -> Error {
        let Some(refusal) = error.as_db_error() else {
            return Error::Lost { side, message: format!("{:#}", anyhow::Error::from(error)) };
        };
        let detail = refusal.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
        Error::Refused {
            side,
            code: refusal.code().clone(),
            message: format!("{}{detail}", refusal.message()),
        }
    }

    /// Whether the same work may succeed on new connections.
    pub fn is_transient(&self) -> bool {
        match self {
            Error::Unreachable { .. } | Error::Lost { .. } => true,
            Error::Refused { code, .. } => {
                ["08", "40", "57P0"].iter().any(|class| code.code().starts_with(class))
            }
        }
    }
}

pub fn has_code(error: &anyhow::Error, expected: &SqlState) -> bool {
    matches!(error.downcast_ref(), Some(Error::Refused { code, .. }) if code == expected)
}

/// The server's message if it refused a statement for a lasting reason. Other errors stay errors.
pub fn refusal(result: Result<()>) -> Result<Option<String>> {
    let Err(error) = result else { return Ok(None) };
    match error.downcast_ref() {
        Some(refused @ Error::Refused { message, .. }) if !refused.is_transient() => {
            Ok(Some(message.clone()))
        }
        _ => Err(error),
    }
}

/// Dropping it closes the socket, even while a statement runs.
pub struct Connection {
    side: &'static str,
    client: Client,
    task: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Tries all hosts, beginning with the one at `first`, so that several sessions use several nodes.
    pub async fn open(endpoint: &Endpoint, first: usize) -> Result<Connection> {
        let (side, count) = (endpoint.side, endpoint.addresses.len());
        let patience = endpoint.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        let mut failures = Vec::new();
        for (host, port) in endpoint.addresses.iter().cycle().skip(first).take(count) {
            let login = tokio::time::timeout(patience, Connection::login(endpoint, host, *port)).await;
            let error = match login {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("no answer within {} s", patience.as_secs()),
            };
            let reason = match error.downcast_ref::<Error>() {
                Some(error_of_server) if !error_of_server.is_transient() => return Err(error),
                Some(Error::Lost { message, .. } | Error::Refused { message, .. }) => message.clone(),
                _ => error.to_string(),
            };
            failures.push(format!("{host}:{port}: {reason}"));
        }
        Err(Error::Unreachable { side, message: failures.join("; ") }.into())
    }

    async fn login(endpoint: &Endpoint, host: &str, port: u16) -> Result<Connection> {
        let (side, socket) = (endpoint.side, dial(endpoint, host, port).await?);
        let (client, driver) =
            endpoint.config.connect_raw(socket, NoTls).await.map_err(|error| Error::new(side, error))?;
        // The client's next request reports how the driver has ended.
        let task = tokio::spawn(async move { drop(driver.await) });
        let connection = Connection { side, client, task };
        connection.execute(SETTINGS).await?;
        Ok(connection)
    }

    fn failed(&self, error: tokio_postgres::Error) -> anyhow::Error {
        Error::new(self.side, error).into()
    }

    /// Several statements without BEGIN are one transaction.
    pub async fn execute(&self, sql: &str) -> Result<()> {
        self.client.batch_execute(sql).await.map_err(|error| self.failed(error))
    }

    /// NULL is the empty text.
    pub async fn rows<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>> {
        let mut rows = Vec::new();
        for message in self.client.simple_query(sql).await.map_err(|error| self.failed(error))? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let mut values = [const { String::new() }; N];
            for (at, value) in values.iter_mut().enumerate() {
                let text = row.try_get(at).with_context(|| format!("{} sent an invalid row", self.side))?;
                value.push_str(text.unwrap_or_default());
            }
            rows.push(values);
        }
        Ok(rows)
    }

    pub async fn row<const N: usize>(&self, sql: &str) -> Result<[String; N]> {
        self.rows(sql).await?.pop().with_context(|| format!("{} sent no row", self.side))
    }

    pub async fn column(&self, sql: &str) -> Result<Vec<String>> {
        Ok(self.rows(sql).await?.into_iter().map(|[value]| value).collect())
    }

    pub async fn value(&self, sql: &str) -> Result<String> {
        self.row(sql).await.map(|[value]| value)
    }

    pub async fn holds(&self, condition: &str) -> Result<bool> {
        Ok(self.value(&format!("SELECT {condition}")).await? == "t")
    }

    pub async fn is_superuser(&self) -> Result<bool> {
        self.holds("current_setting('is_superuser') = 'on'").await
    }

    pub async fn major_version(&self) -> Result<u64> {
        Ok(number(&self.value("SHOW server_version_num").await?)? / 10_000)
    }

    /// Feeds a `COPY .. TO STDOUT` here into a `COPY .. FROM STDIN` there.
    pub async fn pipe(&self, read: &str, there: &Connection, write: &str) -> Result<()> {
        let sink = there.client.copy_in::<_, Bytes>(write).await.map_err(|error| there.failed(error))?;
        let stream = self.client.copy_out(read).await.map_err(|error| self.failed(error))?;
        let (mut sink, mut stream) = (Box::pin(sink), Box::pin(stream));
        while let Some(data) = stream.next().await {
            sink.feed(data.map_err(|error| self.failed(error))?)
                .await
                .map_err(|error| there.failed(error))?;
        }
        sink.as_mut().finish().await.map(drop).map_err(|error| there.failed(error))
    }
}

pub fn number(text: &str) -> Result<u64> {
    text.parse().with_context(|| format!("a server sent \"{text}\" in place of a number"))
}

async fn dial(endpoint: &Endpoint, host: &str, port: u16) -> io::Result<Socket> {
    if !host.starts_with('/') {
        return endpoint.tls.connect(host, port).await;
    }
    let (reader, writer) = UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?.into_split();
    Ok(tokio::io::join(Box::new(reader), Box::new(writer)))
}
