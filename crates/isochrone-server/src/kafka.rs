//! The port of Kafka's protocol. Its admin calls run as SQL, in a session of the client's role.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use isochrone_kafka::{Definitions, Service};
use isochrone_sql::session::Frontend;

use crate::client_port::ClientPort;
use crate::own_sql;

/// How long a node that drains tries to leave the list of brokers.
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(1);
/// Between two attempts to leave it at the start.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Serves the topics of `database` until `shutdown` resolves.
pub(crate) fn serve(
    port: ClientPort,
    frontend: Arc<Frontend>,
    database: String,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<impl Future<Output = ()>> {
    let (host, number) = port.advertised.rsplit_once(':').context("--advertise-kafka needs a port")?;
    let address = (host.trim_matches(['[', ']']).to_owned(), number.parse()?);
    let (db, sessions) = (frontend.database().clone(), frontend.clone());
    let definitions: Definitions = Box::new(move |user, database, statements| {
        let frontend = sessions.clone();
        Box::pin(
            async move { own_sql::execute(frontend.connect(&user, &database).await?, &statements).await },
        )
    });
    let service = Service::new(db, database, address, port.security.clone(), definitions);
    Ok(async move {
        let shutdown = async {
            tokio::select! {
                biased;
                () = shutdown => {}
                () = service.run() => {}
            }
            let _others_see_that_it_is_down = tokio::time::timeout(LEAVE_WAIT_MAX, leave(&frontend)).await;
        };
        port.accept(shutdown, |stream, _, ticket, stopping| service.clone().serve(stream, ticket, stopping))
            .await;
    })
}

/// Takes this node from the list of brokers, where an earlier start may have left it.
pub(crate) async fn leave(frontend: &Frontend) {
    while let Ok(topics) = frontend.database().topics()
        && topics.announce(None).await.is_err()
    {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
