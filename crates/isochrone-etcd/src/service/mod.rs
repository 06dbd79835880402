//! etcd's services over HTTP: each request is routed, its client checked, and its call run.

mod auth;
mod client;
mod cluster;
mod elections;
mod methods;
mod outage;
mod streams;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use hyper::body::{Body, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};

pub use self::client::{AuthAnswer, AuthCall, Client};
use self::methods::Method;
use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::{self, Done, Empty, LeaseLeasesResponse, LeaseStatus, Message};
use crate::store::Store;
use crate::watch::Watches;
use crate::wire::{self, Format, Inbound, Outbound};

/// Bytes of a request, and of one that needs no grants.
const REQUEST_BYTES_MAX: usize = 2 << 20;
const ANONYMOUS_BYTES_MAX: usize = 4 << 10;
/// Longest wait for the request of a call that has only one.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(60);

/// The API on one node.
pub struct Service {
    store: Arc<Store>,
    watches: Arc<Watches>,
    is_stopping: AtomicBool,
}

/// What a call knows of its surroundings.
#[derive(Clone)]
struct Context {
    service: Arc<Service>,
    client: Arc<dyn Client>,
    format: Format,
    /// The client wants its streams to end when the node has no leader.
    needs_leader: bool,
}

impl Service {
    /// Watchers get events while [`Watches::run`] runs.
    pub fn new(store: Arc<Store>, watches: Arc<Watches>) -> Arc<Service> {
        Arc::new(Service { store, watches, is_stopping: AtomicBool::new(false) })
    }

    /// Streams and waits for locks end within a second, so that their clients turn to another node.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Answers one request of HTTP/1.1 or HTTP/2.
    pub async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: Arc<dyn Client>,
    ) -> Response<Outbound> {
        let (head, mut body) = request.into_parts();
        let is_grpc = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let (format, path) = (if is_grpc { Format::Grpc } else { Format::Json }, head.uri.path());
        let method = if is_grpc { Method::of_grpc(path) } else { Method::of_json(path) };
        if let Err(error) = client.admit(method.is_some_and(Method::needs_grants)) {
            client.was_refused("", &error);
            return Outbound::failure(format, &error);
        }
        if !is_grpc && let Some(response) = self.probe(&head.uri).await {
            return response;
        }
        let Some(method) = method.filter(|_| head.method == hyper::Method::POST) else {
            let path = &path[..path.floor_char_boundary(200)];
            let why = format_args!("{} {path} is not supported", head.method);
            return Outbound::failure(format, &Error::new(Code::UNIMPLEMENTED, why));
        };
        let chunks = futures_util::stream::poll_fn(move |cx| {
            let data = |frame: hyper::body::Frame<_>| frame.into_data().unwrap_or_default();
            std::pin::Pin::new(&mut body).poll_frame(cx).map(|frame| frame.map(|frame| frame.ok().map(data)))
        });
        let bytes_max = if method.needs_grants() { REQUEST_BYTES_MAX } else { ANONYMOUS_BYTES_MAX };
        let inbound = Inbound::new(Box::pin(chunks), format, bytes_max, self.store.env.memory.account());
        let is_true = |name: &str| head.headers.get(name).is_some_and(|value| value == "true");
        let needs_leader = is_true("hasleader") || is_true("grpc-metadata-hasleader");
        let began_ns = self.store.env.clock.monotonic_ns();
        let context = Context { service: self, client, format, needs_leader };
        let answered = context.call(method, inbound).await;
        let seconds = context.store().env.clock.monotonic_ns().saturating_sub(began_ns) as f64 / 1e9;
        let outcome = answered.as_ref().map_or_else(|error| error.code.name(), |_| "OK");
        metrics::counter!(crate::metrics::REQUESTS, "method" => method.name(), "code" => outcome)
            .increment(1);
        metrics::histogram!(crate::metrics::REQUEST_SECONDS, "method" => method.name()).record(seconds);
        answered.unwrap_or_else(|error| {
            if error.is_refusal() {
                context.client.was_refused(method.name(), &error);
            }
            Outbound::failure(format, &error)
        })
    }
}

impl Context {
    fn store(&self) -> &Store {
        &self.service.store
    }

    /// Waits for the only request of a call. A client that is not let in does not get to keep it waiting.
    async fn receive(&self, method: Method, inbound: &mut Inbound) -> Result<()> {
        let late = async {
            if method.needs_grants() {
                self.client.grants().await?;
            }
            self.store().env.timer.sleep(REQUEST_WAIT_MAX).await;
            Err(Error::new(Code::UNAVAILABLE, "the request took too long to arrive"))
        };
        tokio::select! {
            biased;
            received = inbound.receive() => received,
            late = late => late,
        }
    }

    /// The request may have changed something by now, so a failure must not say that it has not.
    fn respond(&self, response: impl Message) -> Result<Response<Outbound>> {
        let encoded = wire::encode(self.format, false, &[response], &self.store().env.memory);
        Ok(Outbound::one(self.format, encoded.map_err(|error| Error { code: Code::UNAVAILABLE, ..error })?))
    }

    fn stream<M: Message>(
        &self,
        responses: impl Stream<Item = Result<Vec<M>>> + Send + 'static,
    ) -> Result<Response<Outbound>> {
        let (format, memory) = (self.format, self.store().env.memory.clone());
        // Some clients of the gateway take each chunk for one response.
        let parts = responses.flat_map(move |responses| {
            let parts = match responses {
                Ok(all) if format == Format::Json => {
                    Vec::from_iter(all.chunks(1).map(|one| wire::encode(format, true, one, &memory)))
                }
                all => vec![all.and_then(|all| wire::encode(format, true, &all, &memory))],
            };
            futures_util::stream::iter(parts)
        });
        Ok(Outbound::many(format, parts.boxed()))
    }

    /// The header of a response that reads no keys.
    async fn headed<R: messages::Response>(&self, mut response: R) -> Result<R> {
        *response.header() = self.store().summary(false).await?.header.unwrap_or_default();
        Ok(response)
    }

    /// The frequent calls. The others are boxed, so that these futures stay small.
    async fn call(&self, method: Method, mut inbound: Inbound) -> Result<Response<Outbound>> {
        if !matches!(method, Method::Watch | Method::LeaseKeepAlive) {
            self.receive(method, &mut inbound).await?;
        }
        if !matches!(method, Method::Range | Method::Put | Method::Txn) {
            return Box::pin(self.rare_call(method, inbound)).await;
        }
        let (store, grants) = (self.store(), self.client.grants().await?);
        match method {
            Method::Range => self.respond(store.range(inbound.only()?, &grants).await?),
            Method::Put => self.respond(store.put(inbound.only()?, &grants).await?),
            _ => self.respond(store.txn(inbound.only()?, &grants).await?),
        }
    }

    async fn rare_call(&self, method: Method, mut inbound: Inbound) -> Result<Response<Outbound>> {
        let (store, input) = (self.store(), &mut inbound);
        match method {
            Method::Authenticate => {
                return self.respond(self.authenticate(input.only()?).await?);
            }
            Method::MemberList => return self.respond(self.members(input.only()?).await?),
            Method::Status => return self.respond(self.status(input.only()?).await?),
            Method::AuthStatus => return self.auth(method, input).await,
            _ => {}
        }
        let grants: &Grants = &self.client.grants().await?;
        match method {
            Method::DeleteRange => self.respond(store.delete_range(input.only()?, grants).await?),
            Method::Compact => self.respond(store.compact(input.only()?, grants).await?),
            Method::Watch => self.stream(self.clone().watch(inbound, grants.clone())),
            Method::LeaseGrant => self.respond(store.grant(input.only()?, grants).await?),
            Method::LeaseRevoke => self.respond(store.revoke(input.only()?, grants).await?),
            Method::LeaseKeepAlive => self.stream(self.clone().keep_alive(inbound)),
            Method::LeaseTimeToLive => self.respond(store.time_to_live(input.only()?, grants).await?),
            Method::LeaseLeases => {
                let (Empty {}, all) = (input.only()?, store.leases().await?);
                let leases = all.leases.iter().map(|lease| LeaseStatus { id: lease.id }).collect();
                self.respond(LeaseLeasesResponse { header: all.header, leases })
            }
            Method::Alarm => self.respond(self.alarms(input.only()?).await?),
            Method::Defragment => {
                let (Empty {}, ()) = (input.only()?, grants.require_root()?);
                self.respond(self.headed(Done::default()).await?)
            }
            Method::Lock => self.respond(self.lock(input.only()?).await?),
            Method::Unlock => self.respond(self.unlock(input.only()?, grants).await?),
            Method::Campaign => self.respond(self.campaign(input.only()?).await?),
            Method::Proclaim => self.respond(self.proclaim(input.only()?, grants).await?),
            Method::Leader => self.respond(self.leader(input.only()?, grants).await?),
            Method::Observe => self.stream(self.clone().observe(input.only()?)),
            Method::Resign => self.respond(self.resign(input.only()?, grants).await?),
            _ => self.auth(method, input).await,
        }
    }
}
