//! The port of etcd's API: its connections, under the rules of the other ports.
//!
//!     login       who a client is, by the cluster's roles
//!     roles       etcd's calls for users and roles, as SQL
//!     root        who etcd's user `root` is
//!     confinement keeps those calls from raising privileges in SQL
//!     authority   lets old Go clients in

mod authority;
mod confinement;
mod login;
mod roles;
mod root;

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use isochrone_etcd::{Service, Store, Watches};
use isochrone_net::admission::Ticket;
use isochrone_net::keepalive::ClientStream;
use isochrone_net::tls::{self, Port};
use isochrone_sql::session::Frontend;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::confinement::has_catalog_privileges;
use self::login::{Call, Connection, Logins};
use crate::client_port::ClientPort;

/// A connection is closed if it has made no request within this time.
const FIRST_REQUEST_WAIT_MAX: Duration = Duration::from_secs(60);
/// Of a request's headers.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Calls at a time on one connection. Each counts against the budget of memory.
const CALLS_MAX: u32 = 10_000;
/// Bytes that a client may send on a connection, and on a call, before they are read.
const WINDOW_BYTES: (u32, u32) = (1 << 20, 256 << 10);
/// Bytes of a call's responses that wait for a slow client, beside the last one.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// How often the store's gauges are set.
const EXPORT_EVERY: Duration = Duration::from_secs(2);

/// Serves until `shutdown` resolves and the calls under way have ended.
pub(crate) async fn serve(
    port: ClientPort,
    store: Arc<Store>,
    frontend: Arc<Frontend>,
    shutdown: impl Future<Output = ()>,
) {
    let (watches, advertised) = (Watches::new(store.clone()), port.advertised.clone());
    let (service, logins) =
        (Service::new(store.clone(), watches.clone()), Logins::new(frontend, port.security.clone()));
    let mut background = JoinSet::new();
    background.spawn(async move { watches.run().await });
    background.spawn(async move {
        store.announce(Some(advertised)).await;
        loop {
            isochrone_etcd::metrics::export(&store);
            isochrone_env::os::tick(EXPORT_EVERY).await;
        }
    });
    let shutdown = async {
        shutdown.await;
        service.stop();
    };
    let serve = |stream, address, ticket, stopping| {
        connection(service.clone(), logins.clone(), stream, address, ticket, stopping)
    };
    port.accept(shutdown, serve).await;
}

/// A connection may be evicted by newer ones until a call of it has logged in.
async fn connection(
    service: Arc<Service>,
    logins: Arc<Logins>,
    stream: TcpStream,
    address: IpAddr,
    mut ticket: Ticket,
    stopping: watch::Receiver<()>,
) {
    let (progress, mut stage) = watch::channel(login::Stage::Silent);
    let mut calls = std::pin::pin!(calls(service, logins.clone(), stream, progress, stopping));
    let logged_in = async {
        let first = tokio::time::timeout(FIRST_REQUEST_WAIT_MAX, stage.changed()).await;
        first.is_ok() && stage.wait_for(|stage| *stage == login::Stage::LoggedIn).await.is_ok()
    };
    let ended = tokio::select! {
        biased;
        ended = &mut calls => ended,
        has_logged_in = logged_in => match has_logged_in {
            true => {
                drop(ticket);
                calls.await
            }
            false => Err(io::Error::other("the first request took too long")),
        },
        why = ticket.evicted() => Err(io::Error::other(why)),
    };
    if let Err(error) = ended {
        logins.security.refused(Port::Etcd, address, &error.to_string());
    }
}

async fn calls(
    service: Arc<Service>,
    logins: Arc<Logins>,
    stream: TcpStream,
    progress: watch::Sender<login::Stage>,
    mut stopping: watch::Receiver<()>,
) -> io::Result<()> {
    let (address, origin) = (stream.peer_addr()?.ip(), logins.security.origin(&stream)?);
    stream.set_nodelay(true)?;
    let begins_tls = tls::begins(&stream).await?;
    let (stream, monitor) = ClientStream::new(stream);
    let (socket, tls) = match begins_tls {
        true => logins.security.accept(Port::Etcd, stream).await.map(|(socket, tls)| (socket, Some(tls)))?,
        false => (stream.plain(), None),
    };
    let connection = Arc::new(Connection::new(logins, address, origin, tls, progress));
    let holders = Arc::downgrade(&connection);
    let answer = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let (head, body) = request.into_parts();
        let client = Arc::new(Call::new(connection.clone(), &head));
        let answered = service.clone().answer(hyper::Request::from_parts(head, body), client);
        async move { Ok::<_, Infallible>(answered.await) }
    });
    let mut http = auto::Builder::new(TokioExecutor::new());
    // Clients of the gateway keep idle connections, and do not expect them to be closed.
    http.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(4 * HEAD_BYTES_MAX);
    http.http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_concurrent_streams(CALLS_MAX)
        .max_pending_accept_reset_streams(CALLS_MAX as usize)
        .initial_connection_window_size(WINDOW_BYTES.0)
        .initial_stream_window_size(WINDOW_BYTES.1)
        .max_send_buf_size(SEND_BUFFER_BYTES);
    let mut served = std::pin::pin!(http.serve_connection(TokioIo::new(authority::ignored(socket)), answer));
    // The connection is woken by the first of its calls that responds. If it has several, it lets the others that are
    // ready run first, so that their responses share one write. Each call holds the connection, as the service does.
    let mut has_yielded = false;
    let in_batches = std::future::poll_fn(|cx| {
        has_yielded = !has_yielded && holders.strong_count() > 2;
        if has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        served.as_mut().poll(cx)
    });
    tokio::select! {
        biased;
        _ = in_batches => return Ok(()),
        () = monitor.client_gone(watch::channel(Default::default()).1) => return Ok(()),
        _ = stopping.changed() => served.as_mut().graceful_shutdown(),
    }
    let _gone = served.await;
    Ok(())
}
