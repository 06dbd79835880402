//! Watches. A watcher is a cursor over revisions, and its events are read only when its client can take them: from
//! the node's recent changes, or from the rows. So a slow client holds no memory and delays nobody.
//!
//! Invariant ET2: a watcher gets every change of its keys from its start on, once and in order, and each revision
//! whole. Otherwise it is cancelled, with the reason. Progress is reported only behind all events up to it.
//!
//! Invariant ET4: watchers that catch up share one scan of the history, as far as its index fits into memory.
//! Beyond that, a watcher reads only the revisions around its own changes.
//!
//! Invariant ET5: a stream outlasts an outage, unless its client requires a leader. It sends no event while
//! its node cannot know the client's permissions.

mod history;
mod hub;

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, KeyRange, bank};
use isochrone_sequencer::Consistency;
use tokio::sync::Notify;

use self::history::Run;
use self::hub::Page;
pub use self::hub::Watches;
use crate::error::{Error, Result};
use crate::grants::Grants;
use crate::messages::{
    Event, Permission, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, key_range,
};
use crate::store::{Changes, ChangesRequest, PAGE_BYTES, REVISION_BYTES_MAX};
use crate::validate;

/// The id in a response that is for no single watcher.
const NO_WATCHER: i64 = -1;
/// A refusal as etcd words it in a watch's response. Its clients look for this form.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
/// What a watcher takes in memory beside its keys, about.
const WATCHER_BYTES: usize = 512;

/// Why a watcher cannot go on.
enum Gap {
    /// The revisions below this one are compacted.
    Compacted(i64),
    /// Its events of this revision do not fit into a response.
    TooLarge(i64),
}

struct Watcher {
    request: WatchCreateRequest,
    keys: KeyRange,
    /// It has had all its events below this revision.
    next: i64,
    /// Events up to this revision have no previous value: it was compacted when the watch began.
    compacted: i64,
    /// It was cancelled by the server, and keeps its id until its client cancels it too.
    has_ended: bool,
    has_sent_lately: bool,
}

impl Watcher {
    fn bytes(&self) -> usize {
        WATCHER_BYTES + 4 * (self.keys.start.len() + self.keys.end.len())
    }

    /// Its own form of an event, if it wants it.
    fn select(&self, event: &Event) -> Option<Event> {
        let is_wanted = event.revision() >= self.next
            && self.keys.contains(event.key())
            && !self.request.filters.contains(&event.kind);
        let has_prev = self.request.prev_kv && event.revision() > self.compacted;
        is_wanted.then(|| Event {
            kind: event.kind,
            kv: event.kv.clone(),
            prev_kv: event.prev_kv.as_ref().filter(|_| has_prev).cloned(),
        })
    }

    /// Its next events among the recent changes, up to a page's worth.
    fn read_recent(&mut self, pages: &[Arc<Page>]) -> Vec<Event> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        for page in &pages[pages.partition_point(|page| page.next <= self.next)..] {
            let selected = page.events.iter().filter_map(|event| self.select(event));
            events.extend(selected.inspect(|event| bytes += event.bytes()));
            self.next = page.next;
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        events
    }

    /// Adds its next events from the rows, up to a page's worth. Those that it has added count also if it
    /// fails.
    async fn catch_up(
        &mut self,
        watches: &Watches,
        upto: i64,
        events: &mut Vec<Event>,
    ) -> Result<Option<Gap>> {
        let (segment, mut bytes) = (watches.history.segment(self.next..=upto).await, 0);
        for run in segment.runs(&self.keys, self.next..=upto) {
            self.next = run.from;
            let changes = self.read_rows(watches, &run).await?;
            if changes.is_compacted {
                return Ok(Some(Gap::Compacted(changes.next)));
            } else if changes.is_too_large {
                return Ok(Some(Gap::TooLarge(run.from)));
            }
            let selected = changes.events.iter().filter_map(|event| self.select(event));
            events.extend(selected.inspect(|event| bytes += event.bytes()));
            self.next = changes.next + i64::from(bank::has("watch-skips-a-revision"));
            if self.next <= run.upto || bytes >= PAGE_BYTES {
                return Ok(None);
            }
            tokio::task::coop::consume_budget().await;
        }
        self.next = self.next.max(segment.next.min(upto + 1));
        Ok(None)
    }

    async fn read_rows(&self, watches: &Watches, run: &Run) -> Result<Changes> {
        let WatchCreateRequest { key, range_end, prev_kv, .. } = self.request.clone();
        let (Run { from, upto, is_small }, revision_bytes_max) = (*run, REVISION_BYTES_MAX as u64);
        // Previous values are not counted in the size of a run.
        let is_small = is_small && !prev_kv;
        let request = ChangesRequest { key, range_end, from, upto, prev_kv, revision_bytes_max, is_small };
        let (_, changes) = watches.store.changes(request.clone(), Consistency::Local).await?;
        if changes.next != from {
            return Ok(changes);
        }
        // The replica here is behind what the leader has told this node.
        Ok(watches.store.changes(request, Consistency::Linearizable).await?.1)
    }
}

/// The watchers of one client's stream.
pub struct WatchStream {
    watches: Arc<Watches>,
    number: u64,
    wake: Arc<Notify>,
    watchers: BTreeMap<i64, Watcher>,
    memory: Account,
    next_id: i64,
    /// The watcher that is served first next time, so that none waits for another to catch up.
    first_id: i64,
    /// The header of the last request.
    header: ResponseHeader,
    /// The revision that a request for progress waits for.
    awaited: Option<i64>,
    is_notifying: bool,
}

impl WatchStream {
    /// Without watchers.
    pub fn new(watches: Arc<Watches>) -> WatchStream {
        let ((number, wake), memory) = (watches.open_stream(), watches.store.env.memory.account());
        let (watchers, header) = Default::default();
        WatchStream {
            watches,
            number,
            wake,
            watchers,
            memory,
            next_id: 0,
            first_id: 0,
            header,
            awaited: None,
            is_notifying: false,
        }
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse {
            header: Some(ResponseHeader { revision, ..self.header.clone() }),
            watch_id,
            ..Default::default()
        }
    }

    /// Takes a client's request. Returns what is to be sent at once. After an error, nothing has changed.
    pub async fn request(&mut self, request: WatchRequest, grants: &Grants) -> Result<Vec<WatchResponse>> {
        let summary = self.watches.store.summary(false).await?;
        self.header = summary.header.unwrap_or_default();
        let revision = self.header.revision;
        if let Some(create) = request.create_request {
            return Ok(match self.create(create, grants, summary.compacted) {
                Ok(responses) => responses,
                Err(cancel_reason) => {
                    vec![WatchResponse {
                        created: true,
                        canceled: true,
                        cancel_reason,
                        ..self.response(NO_WATCHER, revision)
                    }]
                }
            });
        }
        if let Some(cancel) = request.cancel_request {
            self.end(cancel.watch_id);
            let gone =
                self.watchers.remove(&cancel.watch_id).inspect(|gone| self.memory.shrink(gone.bytes()));
            return Ok(Vec::from_iter(
                gone.map(|_| WatchResponse { canceled: true, ..self.response(cancel.watch_id, revision) }),
            ));
        }
        if request.progress_request.is_some() {
            self.awaited = Some(revision);
            self.wake.notify_one();
        }
        Ok(Vec::new())
    }

    fn create(
        &mut self,
        mut request: WatchCreateRequest,
        grants: &Grants,
        compacted: i64,
    ) -> std::result::Result<Vec<WatchResponse>, String> {
        // Copies, since the request may be a small part of a large buffer.
        request.key = Bytes::copy_from_slice(if request.key.is_empty() { &[0] } else { &request.key });
        request.range_end = Bytes::copy_from_slice(&request.range_end);
        request.filters =
            [Event::PUT, Event::DELETE].into_iter().filter(|kind| request.filters.contains(kind)).collect();
        validate::keys(&request.key, &request.range_end).map_err(|error| error.to_string())?;
        if request.start_revision < 0 {
            return Err(Error::COMPACTED.to_string());
        }
        grants.allow(Permission::READ, &request.key, &request.range_end).map_err(|_| DENIED)?;
        let keys = key_range(&request.key, &request.range_end);
        if keys.is_empty() {
            return Err("mvcc: watcher range is empty".into());
        }
        let id = match request.watch_id {
            0 => (self.next_id..).find(|id| !self.watchers.contains_key(id)).unwrap_or_default(),
            id if self.watchers.contains_key(&id) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
            }
            id => id,
        };
        let revision = self.header.revision;
        let next = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        let has_ended = next < compacted;
        let watcher = Watcher { keys, next, compacted, has_ended, has_sent_lately: false, request };
        self.memory.grow(watcher.bytes()).map_err(|error| Error::from(error).to_string())?;
        if watcher.request.watch_id == 0 {
            self.next_id = id + 1;
        }
        let mut responses = vec![WatchResponse { created: true, ..self.response(id, revision) }];
        if has_ended {
            responses.push(WatchResponse {
                canceled: true,
                compact_revision: compacted,
                ..self.response(id, 0)
            });
        } else {
            metrics::gauge!(crate::metrics::WATCHERS).increment(1);
            self.watches.add((self.number, id), &watcher.keys, next, revision);
        }
        self.watchers.insert(id, watcher);
        Ok(responses)
    }

    fn end(&mut self, id: i64) {
        if let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| !watcher.has_ended) {
            watcher.has_ended = true;
            metrics::gauge!(crate::metrics::WATCHERS).decrement(1);
            self.watches.remove((self.number, id), &watcher.keys);
        }
    }

    /// Cancels the watchers whose keys the client may not read any more.
    pub fn restrict(&mut self, grants: &Grants) -> Vec<WatchResponse> {
        let may_read =
            |w: &Watcher| grants.allow(Permission::READ, &w.request.key, &w.request.range_end).is_ok();
        let denied = self.watchers.iter().filter(|(_, w)| !w.has_ended && !may_read(w));
        let denied = Vec::from_iter(denied.map(|(id, _)| *id));
        let cancel = |id| {
            self.end(id);
            WatchResponse { canceled: true, cancel_reason: DENIED.into(), ..self.response(id, 0) }
        };
        denied.into_iter().map(cancel).collect()
    }

    /// Lets the watchers that asked for it hear of progress, unless they have had events since the last call.
    pub fn notify_progress(&mut self) {
        self.is_notifying = true;
        self.wake.notify_one();
    }

    /// Resolves when [`WatchStream::responses`] may have something. Dropping it loses nothing.
    pub async fn ready(&self) {
        self.wake.notified().await;
    }

    /// The next responses, about a page's worth. An error loses nothing, so the call may be repeated. If it
    /// is dropped half way, the stream is over.
    pub async fn responses(&mut self) -> Result<Vec<WatchResponse>> {
        let mut marked = self.watches.take_marks(self.number, self.awaited);
        let (mut out, mut behind, mut bytes, mut failure) = (Vec::new(), Vec::new(), 0, None);
        for (id, from) in marked.marks.split_off(&self.first_id).into_iter().chain(marked.marks) {
            let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| !watcher.has_ended) else {
                continue;
            };
            watcher.next = watcher.next.max(from);
            if bytes < PAGE_BYTES && failure.is_none() && watcher.next <= marked.revision {
                self.first_id = id.saturating_add(1);
                let (mut events, mut outcome) = (Vec::new(), Ok(None));
                if marked.pages.first().is_some_and(|page| page.from <= watcher.next) {
                    events = watcher.read_recent(&marked.pages);
                } else {
                    outcome = watcher.catch_up(&self.watches, marked.revision, &mut events).await;
                }
                bytes += events.iter().map(Event::bytes).sum::<usize>();
                self.send(id, events, &mut out);
                match outcome {
                    Ok(gap) => out.extend(gap.map(|gap| self.cancel_at(id, gap))),
                    Err(error) => failure = Some(error),
                }
            }
            let watcher = self.watchers.get(&id).filter(|w| !w.has_ended && w.next <= marked.revision);
            behind.extend(watcher.map(|watcher| (id, watcher.next)));
        }
        if behind.is_empty() {
            self.report_progress(marked.revision, &mut out);
        } else {
            self.watches.mark_again(self.number, behind);
        }
        // What was read before a failure is sent first. The next call meets the failure again, if it lasts.
        failure.filter(|_| out.is_empty()).map_or(Ok(out), Err)
    }

    fn cancel_at(&mut self, id: i64, gap: Gap) -> WatchResponse {
        self.end(id);
        metrics::counter!(crate::metrics::WATCHERS_CANCELLED).increment(1);
        let cancel = WatchResponse { canceled: true, ..self.response(id, 0) };
        match gap {
            Gap::Compacted(compact_revision) => WatchResponse { compact_revision, ..cancel },
            Gap::TooLarge(revision) => {
                let mib = REVISION_BYTES_MAX >> 20;
                let why = format!(
                    "the events of revision {revision} pass {mib} MiB: read the keys, and watch from there"
                );
                WatchResponse { cancel_reason: Error::limit(why).to_string(), ..cancel }
            }
        }
    }

    /// The header has the revision up to which the watcher has had everything, since clients resume from it.
    fn send(&mut self, id: i64, mut events: Vec<Event>, out: &mut Vec<WatchResponse>) {
        let Some(watcher) = self.watchers.get_mut(&id).filter(|_| !events.is_empty()) else { return };
        watcher.has_sent_lately = true;
        let (revision, may_fragment) = (watcher.next - 1, watcher.request.fragment);
        while !events.is_empty() {
            let mut bytes = 0;
            let fits = |event: &&Event| {
                bytes += event.bytes();
                bytes <= validate::WRITE_BYTES_MAX
            };
            let count =
                if may_fragment { events.iter().take_while(fits).count().max(1) } else { events.len() };
            let rest = events.split_off(count);
            out.push(WatchResponse { events, fragment: !rest.is_empty(), ..self.response(id, revision) });
            events = rest;
        }
    }

    /// All watchers have had their events up to `revision`.
    fn report_progress(&mut self, revision: i64, out: &mut Vec<WatchResponse>) {
        if self.awaited.is_none() && !self.is_notifying {
            return;
        }
        let has_begun = |watcher: &Watcher| watcher.request.start_revision <= revision;
        let mut live = self.watchers.values().filter(|watcher| !watcher.has_ended).peekable();
        let has_watchers = live.peek().is_some();
        if self.awaited.take_if(|awaited| *awaited <= revision || !has_watchers).is_some()
            && has_watchers
            && live.all(has_begun)
        {
            out.push(self.response(NO_WATCHER, revision));
        }
        if std::mem::take(&mut self.is_notifying) {
            let is_due = |w: &mut Watcher| {
                !std::mem::take(&mut w.has_sent_lately)
                    && w.request.progress_notify
                    && !w.has_ended
                    && has_begun(w)
                    && w.next <= revision + 1
            };
            let due = Vec::from_iter(self.watchers.iter_mut().filter_map(|(id, w)| is_due(w).then_some(*id)));
            out.extend(due.into_iter().map(|id| self.response(id, revision)));
        }
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        Vec::from_iter(self.watchers.keys().copied()).into_iter().for_each(|id| self.end(id));
        self.watches.close_stream(self.number);
    }
}
