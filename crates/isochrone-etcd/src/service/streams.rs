//! The calls that last: watches and the renewals of leases. They end when the node stops, or the client loses its
//! login. Watches wait through an outage (ET5).

use std::pin::Pin;
use std::sync::atomic::Ordering;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};

use super::Context;
use super::outage::{CHECK_EVERY, Patience};
use crate::error::{Code, Error, Result};
use crate::grants::Grants;
use crate::messages::{LeaseResponse, WatchRequest, WatchResponse};
use crate::watch::WatchStream;
use crate::wire::Inbound;

/// After so many looks at whether the stream may go on, idle watchers hear of progress if they have asked for
/// it.
const CHECKS_PER_PROGRESS: u32 = 5;
/// Renewals of one stream that are under way at a time.
const RENEWALS_MAX: usize = 256;

/// The watchers of one call.
pub(super) struct Watching {
    context: Context,
    pub(super) stream: WatchStream,
    pub(super) grants: Grants,
    /// `None` once the client has sent its last request. Its watchers go on.
    requests: Option<Inbound>,
    next_check: Pin<Box<dyn Future<Output = ()> + Send>>,
    checks: u32,
}

impl Watching {
    pub(super) fn new(context: Context, grants: Grants, requests: Option<Inbound>) -> Watching {
        let (stream, next_check) = (WatchStream::new(context.service.watches.clone()), context.next_check());
        Watching { context, stream, grants, requests, next_check, checks: 0 }
    }

    /// Waits for the next responses.
    pub(super) async fn next(&mut self) -> Result<Vec<WatchResponse>> {
        loop {
            let requests = self.requests.as_mut().map(|requests| requests.next::<WatchRequest>());
            let (mut request, mut is_ready) = (None, false);
            tokio::select! {
                biased;
                () = &mut self.next_check => {
                    self.context.check_service()?;
                    (self.next_check, self.checks) = (self.context.next_check(), self.checks.wrapping_add(1));
                    if self.checks.is_multiple_of(CHECKS_PER_PROGRESS) {
                        self.stream.notify_progress();
                    }
                }
                Some(next) = futures_util::future::OptionFuture::from(requests) => request = Some(next?),
                () = self.stream.ready() => is_ready = true,
            }
            let (context, mut responses) = (&self.context, Vec::new());
            let grants = loop {
                if let Some(grants) = context.attempt(context.client.grants()).await? {
                    break grants;
                }
            };
            if grants != self.grants {
                responses = self.stream.restrict(&grants);
                self.grants = grants;
            }
            match request {
                Some(Some(request)) => loop {
                    let answer = self.stream.request(request.clone(), &self.grants);
                    if let Some(answer) = context.attempt(answer).await? {
                        responses.extend(answer);
                        break;
                    }
                },
                Some(None) => self.requests = None,
                None if is_ready => {
                    responses.extend(context.attempt(self.stream.responses()).await?.into_iter().flatten())
                }
                None => {}
            }
            if !responses.is_empty() {
                return Ok(responses);
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl Context {
    fn next_check(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.store().env.timer.sleep(CHECK_EVERY)
    }

    fn check_service(&self) -> Result<()> {
        if self.service.is_stopping.load(Ordering::Relaxed) {
            return Err(Error::STOPPED);
        }
        // Other nodes can serve it, so waiting would not help.
        if let Some(why) = self.store().out_of_service() {
            return Err(Error::new(Code::UNAVAILABLE, format_args!("this node is out of service: {why}")));
        }
        if self.needs_leader && self.service.watches.is_cut_off() { Err(Error::NO_LEADER) } else { Ok(()) }
    }

    /// See [`Patience::attempt`].
    async fn attempt<T>(&self, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        let patience = Patience { timer: &*self.store().env.timer, needs_leader: self.needs_leader };
        patience.attempt(work, || self.check_service()).await
    }

    pub(super) fn watch(
        self,
        requests: Inbound,
        grants: Grants,
    ) -> impl Stream<Item = Result<Vec<WatchResponse>>> {
        stream::try_unfold(Watching::new(self, grants, Some(requests)), |mut watching| async move {
            Ok(Some((watching.next().await?, watching)))
        })
    }

    /// A client sends the renewals of all its leases on one stream, so they must not wait for each other.
    pub(super) fn keep_alive(self, requests: Inbound) -> impl Stream<Item = Result<Vec<LeaseResponse>>> {
        let requests = stream::try_unfold((self, requests), |(context, mut requests)| async move {
            loop {
                tokio::select! {
                    biased;
                    request = requests.next() => {
                        return Ok(request?.map(|request| ((context.clone(), request), (context, requests))));
                    }
                    () = context.next_check() => context.check_service()?,
                }
            }
        });
        let renewals = requests.map_ok(|(context, request)| async move {
            context.check_service()?;
            context.store().renew(request, &context.client.grants().await?).await
        });
        renewals.try_buffered(RENEWALS_MAX).map(|response| response.map(|response| vec![response]))
    }
}
