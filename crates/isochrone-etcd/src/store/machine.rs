//! The sequencer's machine for keys: it evaluates commands, ends leases, and compacts.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::Bytes;
use isochrone_base::codec::DecodeError;
use isochrone_base::memory::Budget;
use isochrone_sequencer::{ANSWER_BYTES_MAX, Draft, Machine};
use prost::Message as _;

use super::calls::{self, Command, Import};
use super::leases::Leases;
use super::restore::being_restored;
use super::rows::{self, State, Unfinished};
use super::view::Allowance;
use super::writer::Writer;
use crate::error::{Error, Result};
use crate::grants::Grants;
use crate::messages::*;

/// Rows that one command may read, since all others wait for it.
const ROWS_MAX: usize = 1_000_000;
/// How often the lease clock is logged while anything depends on it. A new leader loses at most so much of it.
const CLOCK_EVERY: Duration = Duration::from_secs(1);
/// Compacted versions stay so long, for watchers that are only a moment behind.
const COLLECT_AFTER: Duration = Duration::from_secs(1);
/// No further lease ends in an entry of this size.
const EXPIRY_BYTES: usize = 256 << 10;
/// Unfinished work that takes longer holds renewals up.
const HELD_UP_AFTER: Duration = Duration::from_millis(250);
/// A restore that is silent for so long is taken back.
const RESTORE_SILENCE_MAX: Duration = Duration::from_secs(120);

static ROOT: Grants = Grants::ROOT;

/// The settings of the cluster that concern keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Settings {
    /// Bytes of all versions; 0 while disks are full.
    pub(super) quota: u64,
    /// History is compacted automatically when it is older; zero: never.
    pub(super) retention: Duration,
    /// The node knows the roles. While the cluster cannot tell them, no renewal is let in.
    pub(super) has_roles: bool,
}

/// The response to a command that is unfinished.
enum Awaited {
    Deletion(Vec<KeyValue>),
    Done,
}

pub(super) struct Keys {
    read_settings: Box<dyn Fn() -> Settings + Send>,
    settings: Settings,
    memory: Arc<Budget>,
    state: State,
    /// The state as the last entry has it.
    logged: State,
    leases: Leases,
    awaited: Awaited,
    /// When the last compaction's garbage may be removed, and when a restore was last heard of.
    collect_at: Duration,
    imported_at: Duration,
    /// When no work was unfinished last.
    finished_at: Duration,
}

fn stopped(error: Error) -> isochrone_kv::Error {
    tracing::warn!(%error, "the keys of etcd's API cannot be written");
    isochrone_kv::Error::Internal(error.to_string())
}

/// The answer to a command that has ended.
fn answer(state: &mut State, mut response: impl Response) -> Bytes {
    if state.restore == 0 {
        state.end_revision();
    }
    *response.header() =
        ResponseHeader { revision: state.revision, raft_term: state.term as u64, ..Default::default() };
    calls::tagged(0, &response)
}

impl Keys {
    pub(super) fn new(read_settings: Box<dyn Fn() -> Settings + Send>, memory: Arc<Budget>) -> Keys {
        Keys {
            settings: read_settings(),
            read_settings,
            memory,
            state: State::default(),
            logged: State::default(),
            leases: Leases::default(),
            awaited: Awaited::Done,
            collect_at: Duration::ZERO,
            imported_at: Duration::ZERO,
            finished_at: Duration::ZERO,
        }
    }

    fn writer<'a>(&'a mut self, draft: &'a mut Draft, grants: &'a Grants) -> (Writer<'a>, &'a mut Leases) {
        let allowance = Allowance::new(self.memory.account(), ANSWER_BYTES_MAX, ROWS_MAX);
        (
            Writer { draft, state: &mut self.state, allowance, grants, quota: self.settings.quota },
            &mut self.leases,
        )
    }

    fn advance_clock(&mut self, now: Duration) {
        let has_history = self.state.revision > self.state.compacted.max(1);
        let runs = self.state.leases > 0 || (has_history && !self.settings.retention.is_zero());
        // Time does not count while renewals are held up.
        if self.state.unfinished.is_none() {
            self.finished_at = now;
        }
        let serves =
            self.state.restore == 0 && self.settings.has_roles && now <= self.finished_at + HELD_UP_AFTER;
        self.state.clock_ms = self.leases.advance(now, runs && serves);
    }

    /// `None`: it is unfinished.
    fn command(&mut self, draft: &mut Draft, request: Bytes, now: Duration) -> Result<Option<Bytes>> {
        let (kind, grants, body) = calls::decode_command(request)?;
        if self.state.restore != 0 && kind != Import::KIND {
            return Err(being_restored());
        }
        let (mut w, leases) = self.writer(draft, &grants);
        let mut awaited = Awaited::Done;
        macro_rules! answer {
            ($response:expr) => {{
                let response = $response;
                return Ok(Some(answer(w.state, response)));
            }};
        }
        match kind {
            PutRequest::KIND => {
                let put = PutRequest::decode(body)?;
                w.check_lease(put.lease)?;
                answer!(w.put(&put)?)
            }
            TxnRequest::KIND => answer!(w.txn(&TxnRequest::decode(body)?)?),
            LeaseGrantRequest::KIND => answer!(leases.grant(&mut w, &LeaseGrantRequest::decode(body)?)?),
            LeaseKeepAliveRequest::KIND => {
                answer!(leases.renew(&mut w, LeaseKeepAliveRequest::decode(body)?.id)?)
            }
            LeaseTimeToLiveRequest::KIND => answer!(w.time_to_live(&LeaseTimeToLiveRequest::decode(body)?)?),
            LeaseRevokeRequest::KIND => leases.revoke(&mut w, LeaseRevokeRequest::decode(body)?.id)?,
            DeleteRangeRequest::KIND => {
                let DeleteRangeRequest { key, range_end, prev_kv } = DeleteRangeRequest::decode(body)?;
                let doomed = rows::newest_range(&key_range(&key, &range_end));
                let before =
                    prev_kv.then(|| w.view().range(&RangeRequest { key, range_end, ..Default::default() }));
                awaited = Awaited::Deletion(before.transpose()?.unwrap_or_default().kvs);
                w.state.unfinished = Some(Unfinished::Delete(doomed));
                w.step()?;
            }
            Member::KIND => {
                let member = Member::decode(body)?;
                let key = rows::numbered(rows::MEMBER, member.id as i64);
                match member.client_urls.into_iter().next() {
                    Some(address) => w.draft.put(key, address),
                    None => w.draft.delete(key),
                }
            }
            Import::KIND => {
                w.import(leases, Import::decode(body)?)?;
                self.imported_at = now;
            }
            CompactionRequest::KIND => {
                let CompactionRequest { revision, physical } = CompactionRequest::decode(body)?;
                self.compact(revision, if physical { now } else { now + COLLECT_AFTER })?;
            }
            _ => return Err(DecodeError::Invalid("kind of a command").into()),
        }
        self.awaited = awaited;
        Ok(self.answer_if_finished())
    }

    fn answer_if_finished(&mut self) -> Option<Bytes> {
        if self.state.unfinished.is_some() {
            return None;
        }
        Some(match std::mem::replace(&mut self.awaited, Awaited::Done) {
            Awaited::Done => answer(&mut self.state, Done::default()),
            Awaited::Deletion(prev_kvs) => {
                let deleted = self.state.changes.into();
                answer(&mut self.state, DeleteRangeResponse { header: None, deleted, prev_kvs })
            }
        })
    }

    fn compact(&mut self, revision: i64, collect_at: Duration) -> Result<()> {
        if revision <= self.state.compacted {
            return Err(Error::COMPACTED);
        }
        if revision > self.state.revision {
            return Err(Error::FUTURE_REVISION);
        }
        // Frequent compactions must not put the collection off for ever.
        let is_waiting = self.state.intact_from < self.state.compacted;
        self.collect_at = if is_waiting { self.collect_at.min(collect_at) } else { collect_at };
        self.state.compacted = revision;
        Ok(())
    }

    /// Ends leases, compacts and collects, a bounded part of each. Returns in how long there is more to do.
    fn maintain(&mut self, draft: &mut Draft, now: Duration) -> Result<Duration> {
        if self.state.restore != 0 {
            if now >= self.imported_at + RESTORE_SILENCE_MAX {
                tracing::warn!("a restore of the keys of etcd's API has gone silent, and is taken back");
                self.state.restore = 0;
                let (mut w, leases) = self.writer(draft, &ROOT);
                w.wipe(leases);
            }
            return Ok(CLOCK_EVERY);
        }
        let ((since_ms, revision), retention) = (self.state.checkpoint, self.settings.retention);
        if !retention.is_zero()
            && (revision <= self.state.compacted.max(1)
                || self.state.clock_ms - since_ms >= retention.as_millis() as i64)
        {
            let _unless_a_client_was_first =
                (revision > 1).then(|| self.compact(revision, now + COLLECT_AFTER));
            self.state.checkpoint = (self.state.clock_ms, self.state.revision);
        }
        let (collect_in, room) = (self.collect_at.saturating_sub(now), draft.bytes() + EXPIRY_BYTES);
        let (mut w, leases) = self.writer(draft, &ROOT);
        while let Some((id, Duration::ZERO)) = leases.next_end().filter(|_| w.draft.bytes() < room) {
            leases.revoke(&mut w, id)?;
            metrics::counter!(crate::metrics::LEASES_EXPIRED).increment(1);
            if w.state.unfinished.is_some() {
                return Ok(Duration::ZERO);
            }
            w.state.end_revision();
        }
        let mut due = leases.next_end().map_or(CLOCK_EVERY, |(_, left)| left.min(CLOCK_EVERY));
        if w.state.intact_from < w.state.compacted {
            match collect_in {
                Duration::ZERO => w.begin_collecting(),
                left => due = due.min(left),
            }
        }
        if w.has_garbage() {
            w.collect()?;
        }
        Ok(if w.has_garbage() { Duration::ZERO } else { due })
    }
}

impl Machine for Keys {
    fn start(&mut self, draft: &mut Draft, now: Duration) -> std::result::Result<(), isochrone_kv::Error> {
        self.state = State::read(draft).map_err(stopped)?;
        self.leases = Leases::load(draft, &self.state, now).map_err(stopped)?;
        (self.awaited, self.collect_at, self.imported_at) = (Awaited::Done, now + COLLECT_AFTER, now);
        self.state.term += 1;
        self.logged = self.state.clone();
        draft.put(vec![rows::STATE], self.state.encode());
        Ok(())
    }

    fn evaluate(
        &mut self,
        draft: &mut Draft,
        request: Bytes,
        now: Duration,
    ) -> std::result::Result<Option<Bytes>, isochrone_kv::Error> {
        self.advance_clock(now);
        let before = self.state.clone();
        Ok(draft.atomically(|draft| self.command(draft, request, now)).unwrap_or_else(|error| {
            self.state = before;
            Some(calls::encode_error(&error))
        }))
    }

    fn is_unfinished(&self) -> bool {
        self.state.unfinished.is_some()
    }

    fn resume(&mut self, draft: &mut Draft) -> std::result::Result<Option<Bytes>, isochrone_kv::Error> {
        self.writer(draft, &ROOT).0.step().map_err(stopped)?;
        Ok(self.answer_if_finished())
    }

    fn finish(
        &mut self,
        draft: &mut Draft,
        now: Duration,
    ) -> std::result::Result<Duration, isochrone_kv::Error> {
        self.settings = (self.read_settings)();
        self.advance_clock(now);
        let due =
            if self.is_unfinished() { Duration::ZERO } else { self.maintain(draft, now).map_err(stopped)? };
        let is_clock_due = self.state.clock_ms - self.logged.clock_ms >= CLOCK_EVERY.as_millis() as i64 / 2;
        let but_for_the_clock = State { clock_ms: self.logged.clock_ms, ..self.state.clone() };
        if self.state != self.logged
            && (draft.bytes() > 0 || is_clock_due || but_for_the_clock != self.logged)
        {
            draft.put(vec![rows::STATE], self.state.encode());
            self.logged = self.state.clone();
        }
        Ok(now + due)
    }
}
