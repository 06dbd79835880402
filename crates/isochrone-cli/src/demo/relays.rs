//! Distance on one machine. Nodes reach each other through relays, which delay what crosses between regions.
//!
//!     node of eu ──▶ relay of a node of us ── later, both ways ──▶ that node
//!
//! A relay learns who calls from the first frame of a stream. The relays have a thread of their own, because
//! the shell blocks that of the demo.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use isochrone_env::Clock;
use isochrone_env::os::OsClock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

/// The most that one read takes.
const CHUNK_BYTES: usize = 64 << 10;
/// Chunks on their way in one direction of a stream. With so many, the relay reads no more.
const CHUNKS_MAX: usize = 256;

/// A node behind its relay.
pub(super) struct Route {
    pub(super) region: &'static str,
    /// Where the node listens.
    pub(super) node: SocketAddr,
}

struct Shared {
    /// By the address of the relay, which the node advertises.
    routes: BTreeMap<SocketAddr, Route>,
    one_way_ns: AtomicU64,
    clock: OsClock,
}

/// The relays run until this is dropped.
pub(super) struct Relays {
    shared: Arc<Shared>,
    _stop: oneshot::Sender<()>,
}

impl Relays {
    /// Listens at each address. Nothing is delayed yet.
    pub(super) fn start(routes: BTreeMap<SocketAddr, Route>) -> io::Result<Relays> {
        let shared = Arc::new(Shared { routes, one_way_ns: AtomicU64::new(0), clock: OsClock::new(0) });
        let listeners: Vec<_> =
            shared.routes.keys().map(std::net::TcpListener::bind).collect::<Result<_, _>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        for listener in listeners {
            runtime.spawn(accept(listener, shared.clone()));
        }
        std::thread::Builder::new().name("relays".into()).spawn(move || runtime.block_on(stopped))?;
        Ok(Relays { shared, _stop: stop })
    }

    /// From now on a round trip between two regions takes this long.
    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        self.shared.one_way_ns.store(round_trip.as_nanos() as u64 / 2, Relaxed);
    }
}

async fn accept(listener: std::net::TcpListener, shared: Arc<Shared>) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let (at, listener) = (listener.local_addr()?, TcpListener::from_std(listener)?);
    loop {
        // A stream that fails is the nodes' to notice.
        tokio::spawn(relay(listener.accept().await?.0, at, shared.clone()));
    }
}

async fn relay(mut caller: TcpStream, at: SocketAddr, shared: Arc<Shared>) -> io::Result<()> {
    let mut first = Vec::new();
    let hello = loop {
        match isochrone_net::first_hello(&first) {
            Ok(None) if caller.read_buf(&mut first).await? == 0 => return Ok(()),
            Ok(None) => {}
            // On one machine, only the request for a certificate uses TLS. It is not delayed.
            hello => break hello.ok().flatten(),
        }
    };
    let to = &shared.routes[&at];
    let from = hello.and_then(|hello| shared.routes.get(&hello.address.parse().ok()?));
    let is_far = from.is_some_and(|from| from.region != to.region);
    let mut node = TcpStream::connect(to.node).await?;
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((from_caller, to_caller), (from_node, to_node)) = (caller.split(), node.split());
    let there = pass(first.as_slice().chain(from_caller), to_node, is_far, &shared);
    tokio::try_join!(there, pass(from_node, to_caller, is_far, &shared)).map(drop)
}

/// Copies one direction of a stream, in order.
async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    is_far: bool,
    shared: &Shared,
) -> io::Result<()> {
    let (send, mut on_their_way) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            let due_ns = shared.clock.monotonic_ns() + u64::from(is_far) * shared.one_way_ns.load(Relaxed);
            send.send((due_ns, buffer[..len].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let write = async move {
        while let Some((due_ns, chunk)) = on_their_way.recv().await {
            if let Some(left_ns @ 1..) = due_ns.checked_sub(shared.clock.monotonic_ns()) {
                tokio::time::sleep(Duration::from_nanos(left_ns)).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
