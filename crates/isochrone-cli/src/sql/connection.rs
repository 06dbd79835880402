//! The shell's connection. The driver keeps the transaction's status to itself, so it is read off the bytes on their way.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use anyhow::Result;
use isochrone_net::sslmode::Tls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio_postgres::config::Host;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};

/// For messages.
pub(super) fn without_password(url: &str) -> &str {
    let in_front = url.split_once('@').is_some_and(|(user, _)| user.matches(':').count() > 1);
    if in_front || url.contains("password") { "the server" } else { url }
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

async fn dial((host, port): &(Host, u16), tls: &Tls) -> io::Result<Box<dyn Socket>> {
    Ok(match host {
        Host::Tcp(name) => Box::new(tls.connect(name, *port).await?),
        Host::Unix(directory) => {
            Box::new(UnixStream::connect(directory.join(format!(".s.PGSQL.{port}"))).await?)
        }
    })
}

pub(crate) struct Connection {
    pub client: Client,
    pub database: String,
    tls: Arc<Tls>,
    address: (Host, u16),
    status: Arc<AtomicU8>,
    task: JoinHandle<()>,
}

impl Connection {
    /// Connects to the first host of the URL that lets it in.
    pub async fn open(url: &str) -> Result<Connection> {
        let mut url = url.to_owned();
        let tls = Arc::new(Tls::of(&mut url)?);
        let mut config: Config = url.parse()?;
        if let (None, Ok(password)) = (config.get_password(), std::env::var("PGPASSWORD")) {
            config.password(password);
        }
        let hosts = match config.get_hostaddrs() {
            [] => config.get_hosts().to_vec(),
            addresses => addresses.iter().map(|a| Host::Tcp(a.to_string())).collect(),
        };
        let patience = config.get_connect_timeout().copied().unwrap_or(std::time::Duration::MAX);
        let mut error = anyhow::anyhow!("the URL names no host");
        for (host, port) in
            hosts.into_iter().zip(config.get_ports().iter().cycle().copied().chain(std::iter::repeat(5432)))
        {
            error =
                match tokio::time::timeout(patience, Connection::login(&config, tls.clone(), (host, port)))
                    .await
                {
                    Ok(Ok(connection)) => return Ok(connection),
                    Ok(Err(refused)) => refused,
                    Err(late) => late.into(),
                };
        }
        Err(error)
    }

    async fn login(config: &Config, tls: Arc<Tls>, address: (Host, u16)) -> Result<Connection> {
        let (reader, writer) = tokio::io::split(dial(&address, &tls).await?);
        let status = Arc::<AtomicU8>::default();
        let reader = StatusReader { reader, header: Vec::new(), tag: 0, left: 0, status: status.clone() };
        let (client, mut connection) = config.connect_raw(tokio::io::join(reader, writer), NoTls).await?;
        let task = tokio::spawn(async move {
            while let Some(message) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
                match message {
                    Ok(AsyncMessage::Notice(notice)) => eprintln!("{}", super::describe(&notice, "")),
                    Ok(AsyncMessage::Notification(n)) => println!(
                        "Notification on {:?} from session {}: {:?}",
                        n.channel(),
                        n.process_id(),
                        n.payload()
                    ),
                    Ok(_) => {}
                    Err(error) => return eprintln!("{:#}", anyhow::Error::from(error)),
                }
            }
        });
        let database = config.get_dbname().or(config.get_user()).unwrap_or_default().to_string();
        Ok(Connection { client, database, tls, address, status, task })
    }

    /// For the prompt.
    pub fn transaction_sign(&self) -> &'static str {
        match self.status.load(Relaxed) {
            b'T' => "*",
            b'E' => "!",
            _ => "",
        }
    }

    /// While the result lives, Ctrl-C cancels the statement and not the shell.
    pub fn cancel_on_ctrl_c(&self) -> JoinSet<()> {
        let (address, token) = (self.address.clone(), self.client.cancel_token());
        let tls = self.tls.clone();
        JoinSet::from_iter([async move {
            while tokio::signal::ctrl_c().await.is_ok()
                && let Ok(socket) = dial(&address, &tls).await
            {
                let _ = token.cancel_query_raw(socket, NoTls).await;
            }
        }])
    }

    pub async fn close(self) {
        drop(self.client);
        let _ = self.task.await;
    }
}

/// Follows the server's frames and keeps the body of the last ReadyForQuery.
struct StatusReader<R> {
    reader: R,
    header: Vec<u8>,
    /// Of the frame whose body still has `left` bytes.
    tag: u8,
    left: u32,
    status: Arc<AtomicU8>,
}

impl<R: AsyncRead + Unpin> AsyncRead for StatusReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let from = buf.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buf))?;
        for &byte in &buf.filled()[from..] {
            if self.left > 0 {
                self.left -= 1;
                if self.tag == b'Z' {
                    self.status.store(byte, Relaxed);
                }
            } else if let [tag, a, b, c] = self.header[..] {
                (self.tag, self.left) = (tag, u32::from_be_bytes([a, b, c, byte]).saturating_sub(4));
                self.header.clear();
            } else {
                self.header.push(byte);
            }
        }
        Poll::Ready(Ok(()))
    }
}
