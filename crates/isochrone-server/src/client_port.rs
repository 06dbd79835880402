//! Accepts the clients of etcd's API or of Kafka's protocol, within bounds, and lets them finish when the node drains.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use isochrone_net::Security;
use isochrone_net::admission::{Admission, Ticket};
use isochrone_net::tls::Port;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Connections without a login; at most half of all connections, too.
const LOGINS_MAX: usize = 512;
/// How long calls get to finish when the node drains.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// A bound port.
pub(crate) struct ClientPort {
    pub port: Port,
    pub listener: TcpListener,
    /// Where clients reach it, as HOST:PORT.
    pub advertised: String,
    pub security: Arc<Security>,
    /// Open connections; further ones are closed at once.
    pub connections_max: usize,
}

impl ClientPort {
    /// Runs `serve` for each connection until `shutdown` resolves. Then the receivers change, and it waits a
    /// bounded time for the connections to end.
    pub async fn accept<F: Future<Output = ()> + Send + 'static>(
        self,
        shutdown: impl Future<Output = ()>,
        serve: impl Fn(TcpStream, IpAddr, Ticket, watch::Receiver<()>) -> F,
    ) {
        let ClientPort { port, listener, security, connections_max, .. } = self;
        let (admission, (stop, stopping)) =
            (Admission::new(LOGINS_MAX.min(connections_max / 2)), watch::channel(()));
        let (mut connections, mut shutdown) = (JoinSet::new(), std::pin::pin!(shutdown));
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut shutdown => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, peer)) if connections.len() < connections_max => {
                    let ticket = admission.enter(peer.ip()).await;
                    connections.spawn(serve(stream, peer.ip(), ticket, stopping.clone()));
                }
                Ok((_, peer)) => security.refused(port, peer.ip(), "too many connections"),
                // Out of file descriptors, mostly.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        drop((listener, stop));
        let ended = async { while connections.join_next().await.is_some() {} };
        let _the_rest_are_cut = tokio::time::timeout(DRAIN_MAX, ended).await;
    }
}
