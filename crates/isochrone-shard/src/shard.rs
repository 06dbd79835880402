//! One shard on this node: its replicated state, and what its leaseholder keeps in memory.
//!
//!     any thread ── read / evaluate ──▶ mutex ──▶ engine (outside the mutex)
//!                        │                ▲
//!                        ▼ propose        │ after_write: in-flight entries go, waiters wake, replies leave
//!                    the shard's log ──▶ apply (one thread) ──▶ batch ──▶ engine
//!
//! Invariants
//!   S1  The mutex is held for memory only: never over an engine call, a wait, or a proposal. The one exception is the
//!       lookup of a key in the middle of another transaction's large piece (see `pending_writes`).
//!   S2  `repl` is what the entries applied so far made, whether or not the engine shows it yet. Whatever the engine
//!       does not show yet is in `pending_writes`: a write in flight or prepared leaves it in `after_write`
//!       only. So who finds no pending write on a key at or below T finds everything at or below T in the
//!       engine.
//!   S3  A proposal of this term stands in `inflight` (R3) until it was applied, or is certainly not logged, or the term
//!       is over. A lost answer removes nothing.
//!   S4  Nothing is read, validated or cached unless `serving`: an entry of the own term was applied and is visible,
//!       and the cache's low is at least the read limit of every predecessor (R1), whose epoch is fenced (QS2). Reads and validations also need
//!       the lease: the monotonic clock below `lease_until`, once more after the engine answered (C7).
//!   S5  Recorded reads never pass `repl.read_limit` (R1); a validation inside a prepare may, up to the limit that
//!       its own entry carries: it counts only if that entry is applied.
//!   S6  The clock has seen every timestamp of an entry before anybody hears of the entry: so a write acknowledged
//!       before a read began is at or below the leaseholder's clock (R5, see `read`).
//!   S7  While the shard is handed over (`handing_over`) nothing is served, evaluated or proposed but the entries of
//!       the hand-over itself (see `handover`).
//!
//! A key under evaluation is latched: a write in flight whose p is not known yet. Reads pass it (p will lie above
//! them, because they are in the cache when p is chosen); writers wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use isochrone_base::{
    Key, KeyRange, LogIndex, Members, NodeId, PieceNo, RangeSet, ShardId, Term, Timestamp, TxnId, bank,
};
use isochrone_clock::Hlc;
use isochrone_storage::Engine;
use isochrone_storage::mvcc::DeadSpans;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

use crate::api::{BoxFuture, Error, ReadAs, Suspect};
use crate::config::{Config, us};
use crate::lifecycle::admin::{Admin, Checkpoint};
use crate::lifecycle::merge::MergeStep;
use crate::lifecycle::usage::Meter;
use crate::locks::grace::Grace;
use crate::reads::follower::Following;
use crate::reads::grants::{Grants, Leases, RecentWrites};
use crate::reads::overtaken::Overtaken;
use crate::reads::quiet::Quiet;
use crate::reads::tscache::{TsCache, key_hash};
use crate::replica::command::{Command, Entry, LoggedPiece};
use crate::replica::outcome::Outcome;
use crate::replica::record::{PreparedPiece, RecordKey, Replicated};
use crate::replica::snapshot::written::WrittenKeys;
pub use crate::state::ShardState;
use crate::waiting::{APPLIED, Blocked, IDLE, LEASE, LIMIT, Obstacle, SERVE, piece_hash};
use crate::writes::pending_writes::{Latch, PendingWrite, PendingWrites};
use crate::writes::piggyback::{Queue, Resolving};
use crate::writes::proposer::{Applied, ProposeError};

/// Proposals of one shard that may be in flight; one more is answered "not served" (the caller backs off).
pub const INFLIGHT_MAX: usize = 65_536;

/// Pieces of a staged transaction that one look for suspects names; the others follow when these are gone.
const SUSPECT_PIECES_MAX: usize = 1_024;

/// Keys from which one look at their whole span is tried first.
const SPAN_KEYS_MIN: usize = 16;

/// Entries that may be applied during a scan; after more it is read again, whatever they wrote.
const RECENT_MAX: usize = 128;

/// A proposal under evaluation or in flight.
pub(crate) struct InFlight {
    pub(crate) latch: Arc<Latch>,
    pub(crate) piece: Option<(TxnId, PieceNo)>,
    /// The staged piece that it gives a timestamp to (R28).
    pub(crate) fixes: Option<Arc<PreparedPiece>>,
    /// It is a split or a freeze, after which another shard may write some of the keys (GR7).
    pub(crate) moves_keys: bool,
    /// Of a split: the lease ends here at the latest (L6).
    lease_max_ns: Option<u64>,
    done: Option<oneshot::Sender<Outcome>>,
    /// Who waits for the follow-ups that it carries.
    follow_ups: Vec<oneshot::Sender<()>>,
    resolving: Vec<Resolving>,
}

/// An evaluated command, ready to be proposed.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) entry: Entry,
    pub(crate) outcome: oneshot::Receiver<Outcome>,
}

/// A proposal whose request was dropped before its fate was known.
pub(crate) struct LeftAlone {
    pub(crate) term: Term,
    pub(crate) seq: u64,
    pub(crate) fate: BoxFuture<'static, Result<Applied, ProposeError>>,
}

/// What `after_write` has to do for an entry.
pub(crate) struct Effect {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    /// Term and number of the proposal; `None` for the empty entry.
    pub(crate) proposal: Option<(Term, u64)>,
    pub(crate) outcome: Outcome,
    /// Closed behind the entry.
    pub(crate) closed: Timestamp,
    /// It changes what reads at this timestamp and above see; `MAX`: no read.
    pub(crate) changes_from: Timestamp,
    /// The piece whose versions it wrote, unless `resolved` has all its keys.
    pub(crate) committed: Option<LoggedPiece>,
    /// A prepare that is resolved.
    pub(crate) resolved: Option<Arc<PreparedPiece>>,
    /// The right half of a split.
    pub(crate) created: Option<Arc<Shard>>,
    /// The shard's range has changed.
    pub(crate) shrunk: bool,
    /// The sequence that it appended to.
    pub(crate) appended: Option<Key>,
}

impl Effect {
    /// Of an entry that writes nothing, and that nobody waits for.
    pub(crate) fn plain(index: LogIndex, term: Term, closed: Timestamp) -> Effect {
        Effect {
            index,
            term,
            proposal: None,
            outcome: Outcome::Done,
            closed,
            changes_from: Timestamp::MAX,
            committed: None,
            resolved: None,
            created: None,
            shrunk: false,
            appended: None,
        }
    }
}

pub(crate) struct Inner {
    pub(crate) repl: Replicated,
    pub(crate) pending_writes: PendingWrites,
    pub(crate) pending: VecDeque<Effect>,
    /// The term this node leads in; 0: it does not.
    pub(crate) term: Term,
    /// Who leads the shard, as far as this node knows.
    pub(crate) leader: Option<NodeId>,
    pub(crate) serving: bool,
    /// The end of the group's lease in this term. [`Shard::lease_until`] stays behind it during a split (L6).
    group_lease_ns: u64,
    /// An entry of the own term is visible (R1).
    pub(crate) is_ready: bool,
    /// No mark of a predecessor is left to be fenced in this term (QS2).
    pub(crate) is_fenced: bool,
    /// When a hand-over began, by the monotonic clock (S7).
    pub(crate) handing_over: Option<u64>,
    /// A snapshot is taking this replica's place.
    pub(crate) retired: bool,
    /// The leadership was lost, and the locks in memory have not been forgotten yet.
    pub(crate) left: bool,
    pub(crate) grace: Grace,
    pub(crate) cache: TsCache,
    pub(crate) overtaken: Overtaken,
    next_seq: u64,
    pub(crate) inflight: BTreeMap<u64, InFlight>,
    /// Of these, those that nobody waits for.
    left_alone: Vec<LeftAlone>,
    pub(crate) queue: Queue,
    pub(crate) by_piece: FxHashMap<(TxnId, PieceNo), u64>,
    /// The highest closed timestamp proposed, or told to others, in this term: every p chosen lies above it (F1).
    pub(crate) closed_proposed: Timestamp,
    /// The highest of them that went into an entry.
    pub(crate) closed_logged: Timestamp,
    pub(crate) following: Following,
    /// Old versions have not been cleared here since then, by the physical clock. What came with a split, a merge or a
    /// snapshot may have been.
    pub(crate) intact_since: Timestamp,
    /// What its leaders have granted to this replica.
    pub(crate) grants: Grants,
    pub(crate) recent_writes: RecentWrites,
    /// Those that it has given in this term.
    pub(crate) read_leases: Leases,
    /// Its node's list of quiet shards, while it is on it.
    pub(crate) listed: Option<Arc<Quiet>>,
    pub(crate) meter: Meter,
    pub(crate) checkpoint: Option<Box<Checkpoint>>,
    /// The last split that has held prepares back.
    pub(crate) waiting_split: Option<Box<crate::lifecycle::split::WaitingSplit>>,
    /// While somebody follows the global log here.
    pub(crate) changes: Option<crate::reads::changes::ChangeIndex>,
    /// Since when it serves, by the monotonic clock.
    pub(crate) serving_since_ns: u64,
    /// Where the next look for suspects goes on.
    pub(crate) suspects_after: Option<RecordKey>,
    pub(crate) limit_proposed: Timestamp,
    pub(crate) waiters: FxHashMap<u64, Vec<oneshot::Sender<()>>>,
    /// Somebody read since the last look: the lease is worth renewing.
    pub(crate) read_lately: bool,
    pub(crate) stopped: Option<String>,
    /// Counts entries whose effects became visible, and commit notices.
    pub(crate) visible: u64,
    /// [`Effect::changes_from`] of the last of them, newest first, and whether it only resolved a noticed
    /// piece.
    recent: VecDeque<(Timestamp, bool)>,
    /// The last index that the engine is known to hold.
    pub(crate) written: LogIndex,
    /// IC1.
    pub(crate) written_keys: WrittenKeys,
}

/// One shard. See the module.
pub struct Shard {
    pub(crate) id: ShardId,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) clock: Arc<Hlc>,
    pub(crate) node: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) dead_spans: Arc<DeadSpans>,
    inner: Mutex<Inner>,
    /// The term in which reads are served now, 0 for none: looked at again after the engine answered.
    pub(crate) serving_term: AtomicU64,
    /// Reads and validations are allowed while the monotonic clock is below; 0: not led. Written under the mutex.
    pub(crate) lease_until: AtomicU64,
    /// When its last global lease ends at the latest, by the monotonic clock; 0: it has had none.
    pub(crate) global_until_ns: AtomicU64,
    pub(crate) gc_threshold: AtomicU64,
    /// Held from the first entry of a batch to its `after_write`, and by garbage collection.
    pub(crate) applying: Mutex<()>,
    /// See the module `activity`.
    pub(crate) active: AtomicBool,
}

impl Inner {
    /// Does this reader certainly see what it saw when [`Inner::visible`] was this, with the pieces that were
    /// noticed then?
    pub(crate) fn unchanged_since(&self, visible: u64, who: ReadAs) -> bool {
        let entries = (self.visible - visible) as usize;
        let is_unseen = |&(from, was_noticed): &(Timestamp, bool)| {
            from > who.uncertain_to.max(who.ts) || was_noticed && from <= who.ts
        };
        entries <= self.recent.len() && self.recent.iter().take(entries).all(is_unseen)
    }

    /// Reads at `from` and above see something new, unless they had it from a notice.
    pub(crate) fn count_change(&mut self, from: Timestamp, was_noticed: bool) {
        self.visible += 1;
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front((from, was_noticed));
    }

    /// Gives back the memory that empty tables keep.
    pub(crate) fn shrink(&mut self, now_ns: u64) {
        fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
            if map.is_empty() {
                *map = BTreeMap::new();
            }
        }
        free_if_empty(&mut self.inflight);
        free_if_empty(&mut self.repl.prepared);
        free_if_empty(&mut self.repl.tombstones);
        self.pending.shrink_to_fit();
        self.recent = VecDeque::new();
        self.recent_writes = RecentWrites::after(self.recent_writes.last());
        self.grants.shrink(now_ns);
        self.by_piece.shrink_to_fit();
        self.waiters.shrink_to_fit();
    }

    /// The first thing of another transaction on a key for which `stops` holds.
    pub(crate) fn pending_write_on(
        &self,
        key: &[u8],
        txn: TxnId,
        stops: impl Fn(&PendingWrite) -> bool,
    ) -> Option<&PendingWrite> {
        self.pending_writes.on(key, |s| s.txn() != txn && stops(s))
    }

    /// The same for a range, with its key.
    pub(crate) fn pending_write_in(
        &self,
        range: &KeyRange,
        txn: TxnId,
        stops: impl Fn(&PendingWrite) -> bool,
    ) -> Option<(&[u8], &PendingWrite)> {
        self.pending_writes.within(range, |s| s.txn() != txn && stops(s))
    }

    /// Is there none from the first to the last of many ascending keys? Mostly nobody else writes anywhere
    /// near a large piece, and this spares it a lookup for each key. Few keys get no answer but false.
    pub(crate) fn is_clear_span<'a>(
        &self,
        mut keys: impl DoubleEndedIterator<Item = &'a Key> + ExactSizeIterator,
        txn: TxnId,
        stops: impl Fn(&PendingWrite) -> bool,
    ) -> bool {
        let ends = (keys.len() >= SPAN_KEYS_MIN).then(|| keys.next().zip(keys.next_back())).flatten();
        let span = ends.map(|(first, last)| KeyRange::new(first.clone(), KeyRange::point(last).end));
        span.is_some_and(|span| self.pending_write_in(&span, txn, stops).is_none())
    }

    /// Takes it off its keys, and wakes who waits for them.
    fn remove_pending_write(&mut self, what: &PendingWrite) {
        self.pending_writes.remove(what);
        self.wake_on_keys(what);
    }

    pub(crate) fn wake_on_keys(&mut self, what: &PendingWrite) {
        if !self.waiters.is_empty() {
            what.keys().for_each(|key| self.wake(key_hash(key)));
            if let Some(p) = what.with_keys_in_body() {
                self.wake(piece_hash(p.piece.txn, p.piece.piece));
            }
        }
    }

    /// Registers a command under evaluation. Its keys are latched; p is not known.
    pub(crate) fn register(&mut self, txn: TxnId, piece: Option<(TxnId, PieceNo)>, keys: Vec<Key>) -> u64 {
        self.leave_list();
        self.next_seq += 1;
        let seq = self.next_seq;
        let latch = Arc::new(Latch::new(txn, keys));
        self.pending_writes.insert(&PendingWrite::InFlight(latch.clone()));
        if let Some(id) = piece {
            self.by_piece.insert(id, seq);
        }
        let (fixes, moves_keys, lease_max_ns, done, follow_ups, resolving) = Default::default();
        let flight = InFlight { latch, piece, fixes, moves_keys, lease_max_ns, done, follow_ups, resolving };
        self.inflight.insert(seq, flight);
        seq
    }

    /// Takes a proposal out (S3) and wakes who waits for it.
    pub(crate) fn unregister(&mut self, seq: u64) -> Option<oneshot::Sender<Outcome>> {
        let gone = self.inflight.remove(&seq)?;
        self.remove_pending_write(&PendingWrite::InFlight(gone.latch));
        if let Some((txn, piece)) = gone.piece {
            self.by_piece.remove(&(txn, piece));
            self.wake(piece_hash(txn, piece));
        }
        if let Some(piece) = &gone.fixes {
            piece.promise(Timestamp::MAX);
            if piece.is_staged() {
                // It was not applied: who waits for the p that it would have had looks again.
                for w in &piece.piece.writes {
                    self.wake(key_hash(&w.key));
                }
            }
        }
        for lost in gone.resolving.into_iter().filter(|resolving| !resolving.0.is_resolved()) {
            self.wake_on_keys(&PendingWrite::Prepared(lost.0.clone()));
        }
        if self.inflight.is_empty() {
            self.wake(IDLE);
        }
        gone.done
    }

    /// The lowest p in flight.
    pub(crate) fn lowest_in_flight(&self) -> Option<Timestamp> {
        self.inflight.values().map(|f| f.latch.p()).min()
    }

    pub(crate) fn unprepare(&mut self, p: &Arc<PreparedPiece>) {
        self.remove_pending_write(&PendingWrite::Prepared(p.clone()));
    }

    pub(crate) fn index_prepared(&mut self, p: &Arc<PreparedPiece>) {
        self.pending_writes.insert(&PendingWrite::Prepared(p.clone()));
    }

    fn forget_leadership(&mut self) {
        self.leave_list();
        self.serving = false;
        self.group_lease_ns = 0;
        self.is_ready = false;
        self.is_fenced = false;
        self.handing_over = None;
        let seqs: Vec<u64> = self.inflight.keys().copied().collect();
        for seq in seqs {
            drop(self.unregister(seq));
        }
        self.by_piece.clear();
        self.queue = Queue::default();
        self.closed_proposed = Timestamp::MIN;
        self.closed_logged = Timestamp::MIN;
        self.limit_proposed = Timestamp::MIN;
        self.cache = TsCache::default();
        self.overtaken = Overtaken::default();
        self.read_leases = Leases::default();
        self.waiters.clear();
    }
}

impl Shard {
    pub(crate) fn new(
        repl: Replicated,
        engine: Arc<dyn Engine>,
        clock: Arc<Hlc>,
        node: NodeId,
        config: Arc<Config>,
    ) -> Shard {
        config.activity.note_bounds(&repl);
        let mut inner = Inner {
            pending_writes: PendingWrites::new(engine.clone()),
            written_keys: WrittenKeys::since(repl.applied, repl.applied_term),
            pending: VecDeque::new(),
            term: 0,
            leader: None,
            serving: false,
            group_lease_ns: 0,
            is_ready: false,
            is_fenced: false,
            handing_over: None,
            retired: false,
            left: false,
            grace: Grace::default(),
            cache: TsCache::default(),
            overtaken: Overtaken::default(),
            next_seq: 0,
            inflight: BTreeMap::new(),
            left_alone: Vec::new(),
            queue: Queue::default(),
            by_piece: FxHashMap::default(),
            closed_proposed: Timestamp::MIN,
            closed_logged: Timestamp::MIN,
            following: Following::new(repl.closed),
            intact_since: clock.physical(),
            grants: Grants::default(),
            recent_writes: RecentWrites::after(repl.applied),
            read_leases: Leases::default(),
            waiting_split: None,
            listed: None,
            meter: Meter::default(),
            checkpoint: None,
            changes: None,
            serving_since_ns: 0,
            suspects_after: None,
            limit_proposed: Timestamp::MIN,
            waiters: FxHashMap::default(),
            read_lately: false,
            stopped: None,
            visible: 0,
            recent: VecDeque::new(),
            written: repl.applied,
            repl,
        };
        let prepared: Vec<Arc<PreparedPiece>> = inner.repl.prepared.values().cloned().collect();
        for p in prepared.iter().filter(|_| !bank::has("prepares-forgotten-at-start")) {
            inner.index_prepared(p);
        }
        Shard {
            id: inner.repl.shard,
            dead_spans: DeadSpans::new(engine.clone(), config.dead_spans),
            engine,
            clock,
            node,
            config,
            gc_threshold: AtomicU64::new(inner.repl.gc_threshold.0),
            inner: Mutex::new(inner),
            serving_term: AtomicU64::new(0),
            lease_until: AtomicU64::new(0),
            global_until_ns: AtomicU64::new(0),
            applying: Mutex::new(()),
            active: AtomicBool::new(false),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nothing panics while a shard is locked")
    }

    /// Its id.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Does this node lead it? (It may not serve yet.)
    pub fn leads(&self) -> bool {
        self.lock().term != 0
    }

    /// Who leads it, as far as this replica knows, and the nodes that have a replica.
    pub fn leader_and_voters(&self) -> (Option<NodeId>, Vec<NodeId>) {
        let g = self.lock();
        (g.leader, g.repl.members.voting())
    }

    /// Its keys.
    pub fn ranges(&self) -> RangeSet {
        self.lock().repl.ranges.clone()
    }

    /// This node leads the shard from now on, in this term. It serves once an entry of the term was applied (R1).
    /// Everything volatile of earlier terms is gone (T13), the lease among it.
    pub(crate) fn lead(&self, term: Term) {
        let mut g = self.lock();
        g.leader = Some(self.node);
        if g.term == term {
            return;
        }
        self.stop_serving(&mut g);
        self.lease_until.store(0, Ordering::Release);
        g.forget_leadership();
        self.config.activity.leading.fetch_add(usize::from(g.term == 0), Ordering::Relaxed);
        self.touch();
        g.term = term;
        // Its earlier locks are still given back here, and new ones must not be forgotten with them.
        g.left &= bank::has("returning-leader-forgets-locks");
        if bank::has("serves-before-its-first-entry") {
            g.cache = TsCache::new(g.repl.read_limit);
            self.start_serving(&mut g);
        }
    }

    /// This node does not lead the shard any more.
    pub(crate) fn follow(&self, leader: Option<NodeId>) {
        let mut g = self.lock();
        g.leader = leader;
        self.touch();
        if g.term == 0 {
            g.left |= leader.is_some() && g.grace.disinherit();
            return;
        }
        self.stop_serving(&mut g);
        self.lease_until.store(0, Ordering::Release);
        g.forget_leadership();
        self.config.activity.leading.fetch_sub(1, Ordering::Relaxed);
        g.term = 0;
        g.left = true;
        self.signal_if_leaving(&g);
    }

    /// C7: reads may be served until this moment of the monotonic clock. A lease of another term is none.
    pub(crate) fn set_lease(&self, g: &mut Inner, term: Term, until_ns: u64) {
        if g.term == term && term != 0 {
            g.group_lease_ns = if bank::has("lease-does-not-end") { u64::MAX } else { until_ns };
            self.take_group_lease(g);
        }
    }

    /// Serves under the group's lease, as far as the splits in flight allow (L6).
    fn take_group_lease(&self, g: &mut Inner) {
        let mut until_ns = g.group_lease_ns;
        if until_ns == self.lease_until.load(Ordering::Acquire) {
            return;
        }
        for max_ns in g.inflight.values_mut().filter_map(|split| split.lease_max_ns.as_mut()) {
            // The endless lease of a sole voter may have been given up since.
            *max_ns = g.group_lease_ns.min(*max_ns);
            until_ns = until_ns.min(*max_ns);
        }
        self.lease_until.store(until_ns, Ordering::Release);
        g.wake(LEASE);
    }

    /// C7: does the lease hold now?
    pub(crate) fn leased(&self) -> bool {
        let until = self.lease_until.load(Ordering::Acquire);
        until == u64::MAX || self.clock.monotonic_ns() < until
    }

    pub(crate) fn wait_lease(&self, g: &mut Inner) -> Blocked {
        self.config.activity.wake(self.id);
        g.blocked(LEASE, Obstacle::Lease)
    }

    /// Nothing is read or evaluated from now on.
    pub(crate) fn stop_serving(&self, g: &mut Inner) {
        self.serving_term.store(0, Ordering::Release);
        g.serving = false;
    }

    /// Serves from now on, if nothing stands in the way.
    pub(crate) fn serve_if_ready(&self, g: &mut Inner) {
        if g.awaited_fence().is_some() {
            return self.config.activity.quiet.fence_wanted.notify_one();
        }
        let free = !g.serving && g.handing_over.is_none() && g.stopped.is_none();
        // With a clock that may be wrong, limits and versions would lie where nobody's clock gets to for long.
        if g.is_ready && free && self.clock.is_set() {
            let low = if bank::has("no-low-water-mark") { Timestamp::MIN } else { g.repl.read_limit };
            g.cache = TsCache::new(low);
            self.inherit_leases(g);
            g.overtaken = Overtaken::since(self.clock.last());
            self.begin_grace_of_term(g);
            self.start_serving(g);
        }
    }

    /// R1 holds: the shard serves.
    pub(crate) fn start_serving(&self, g: &mut Inner) {
        g.serving = true;
        g.is_fenced = true;
        g.serving_since_ns = self.clock.monotonic_ns();
        self.serving_term.store(g.term, Ordering::Release);
        g.wake(SERVE);
        self.config.activity.signals.served(&g.repl.ranges);
        self.config.activity.changed.notify();
    }

    /// A snapshot takes this replica's place: nothing is answered or written for it any more.
    pub(crate) fn retire(&self) {
        self.follow(None);
        self.lock().retired = true;
        self.config.activity.signals.raise_all_in(&self.ranges());
        self.config.activity.forget(self.id);
        // Whoever is writing for it is done when this returns.
        drop(self.applying.lock().expect("nothing panics while entries are applied"));
    }

    /// The shard answers nothing from now on but this reason.
    pub(crate) fn stop(&self, reason: &str) {
        let mut g = self.lock();
        self.stop_serving(&mut g);
        if g.stopped.is_none() {
            g.stopped = Some(reason.to_string());
        }
        g.waiters.clear();
        self.config.activity.signals.raise_all_in(&g.repl.ranges);
        self.config.activity.changed.notify();
    }

    /// Is it served here, in which term? `Ok(None)`: soon.
    pub(crate) fn served(&self, g: &Inner) -> Result<Option<Term>, Error> {
        if g.repl.is_frozen() && !bank::has("frozen-shard-applies") {
            return Err(Error::NotServed(format!("shard {} is being merged", self.id)));
        }
        self.led(g)
    }

    /// The same, frozen or not.
    pub(crate) fn led(&self, g: &Inner) -> Result<Option<Term>, Error> {
        self.touch();
        if let Some(why) = &g.stopped {
            return Err(Error::Stopped(why.clone()));
        }
        if g.retired {
            return Err(Error::NotServed(format!("shard {} is being replaced by a snapshot", self.id)));
        }
        if g.term == 0 {
            return Err(Error::NotLeader { shard: self.id, leader: g.leader });
        }
        if g.handing_over.is_some() {
            // Who will lead is not known yet.
            return Err(Error::NotLeader { shard: self.id, leader: None });
        }
        Ok(g.serving.then_some(g.term))
    }

    pub(crate) fn wait_serving(&self, g: &mut Inner) -> Blocked {
        g.blocked(SERVE, if g.awaited_fence().is_some() { Obstacle::Fence } else { Obstacle::FirstEntry })
    }

    /// After the engine answered: is it still this term's leaseholder who answers (C7), above the GC threshold?
    /// `Ok(Some)`: the lease has run out meanwhile.
    pub(crate) fn still_serving(&self, term: Term, ts: Timestamp) -> Result<Option<Blocked>, Error> {
        // The lease first: that the term still is this one shows afterwards that it was this term's lease.
        let leased = self.leased();
        if self.serving_term.load(Ordering::Acquire) != term {
            let g = self.lock();
            self.served(&g)?;
            return Err(Error::NotServed(format!("leadership of shard {} changed", self.id)));
        }
        let threshold = Timestamp(self.gc_threshold.load(Ordering::Acquire));
        if ts < threshold {
            return Err(Error::BelowThreshold { ts, threshold });
        }
        if leased {
            return Ok(None);
        }
        let mut g = self.lock();
        let blocked = self.wait_lease(&mut g);
        if self.leased() {
            g.wake(LEASE); // renewed between the two looks
        }
        Ok(Some(blocked))
    }

    pub(crate) fn not_here(&self, key: &[u8]) -> Error {
        Error::NotServed(format!("key {key:02x?} is not in shard {}", self.id))
    }

    /// The header's read limit for an entry proposed now: renewed when the shard is being read, and at least
    /// `needed`. That happens early, so that a shard which is also written needs no entry for the renewal alone.
    fn limit_to_carry(&self, g: &Inner, needed: Timestamp) -> Timestamp {
        // What is needed must be applied already, or travel with this very entry: one in flight may be lost.
        let ahead = us(self.config.lease_ahead);
        let needed = if needed > g.repl.read_limit { needed } else { Timestamp::MIN };
        if needed == Timestamp::MIN && !g.read_lately {
            return Timestamp::MIN;
        }
        let now = self.clock.latest();
        let have = g.repl.read_limit.max(g.limit_proposed);
        if needed == Timestamp::MIN && have >= now.plus_micros(ahead - ahead / 8) {
            return Timestamp::MIN;
        }
        needed.max(now.plus_micros(ahead))
    }

    /// The closed timestamp for an entry proposed now: below everything in flight, and behind the clock.
    pub(crate) fn closed_to_carry(&self, g: &Inner, step_us: u64) -> Timestamp {
        let mut to = self.clock.latest().minus_micros(us(self.config.closed_lag));
        if to <= g.repl.closed.max(g.closed_logged).plus_micros(step_us) {
            return Timestamp::MIN;
        }
        if let Some(p) = g.lowest_in_flight() {
            to = to.min(p.prev());
        }
        if to > g.repl.closed.max(g.closed_logged) { to } else { Timestamp::MIN }
    }

    /// Turns a registered evaluation into a proposal.
    pub(crate) fn proposal(
        &self,
        g: &mut Inner,
        seq: u64,
        command: Command,
        limit_needed: Timestamp,
    ) -> Proposal {
        let closed = self.closed_to_carry(g, 100_000);
        let ends_mark = g.repl.quiet.is_some() && !bank::has("quiet-ends-without-limit");
        let told = if ends_mark { g.closed_proposed } else { Timestamp::MIN }; // QS3
        let moves_keys =
            matches!(command, Command::Split { .. } | Command::Admin(Admin::Merge(MergeStep::Freeze, _)));
        let leased = if moves_keys { self.leased_reads(g) } else { Timestamp::MIN };
        let read_limit = self.limit_to_carry(g, limit_needed.max(told).max(leased));
        g.closed_proposed = g.closed_proposed.max(closed);
        g.closed_logged = g.closed_logged.max(closed);
        g.limit_proposed = g.limit_proposed.max(read_limit);
        let (tx, outcome) = oneshot::channel();
        let Queue { items: piggybacked, waiters, resolving } = g.queue.take_for(&command);
        let flight = g.inflight.get_mut(&seq).expect("registered before it is proposed");
        flight.moves_keys = moves_keys;
        if matches!(command, Command::Split { .. }) && !bank::has("lease-outlasts-a-split") {
            flight.lease_max_ns = Some(g.group_lease_ns);
        }
        (flight.done, flight.follow_ups, flight.resolving) = (Some(tx), waiters, resolving);
        let term = g.term;
        Proposal { entry: Entry { term, seq, closed, read_limit, command, piggybacked }, outcome }
    }

    /// Registers and proposes a command that latches no keys.
    pub(crate) fn propose_plain(&self, g: &mut Inner, command: Command, limit_needed: Timestamp) -> Proposal {
        let seq = g.register(TxnId(0), None, Vec::new());
        self.proposal(g, seq, command, limit_needed)
    }

    /// Nobody waits for the fate of a proposal any more; the background tasks do (S3).
    pub(crate) fn left_alone(&self, left: LeftAlone) {
        let mut g = self.lock();
        if g.term == left.term && g.inflight.contains_key(&left.seq) {
            g.left_alone.push(left);
        }
    }

    /// Looks at proposals that nobody waits for: what is certainly not logged is in nobody's way any more.
    pub(crate) fn look_after_left_alone(&self) {
        let left = std::mem::take(&mut self.lock().left_alone);
        for mut one in left {
            match one.fate.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => self.left_alone(one),
                Poll::Ready(Err(ProposeError::NotLeader | ProposeError::Overloaded)) => {
                    self.not_logged(one.term, one.seq);
                }
                Poll::Ready(_) => {}
            }
        }
    }

    /// A proposal is certainly not logged (S3).
    pub(crate) fn not_logged(&self, term: Term, seq: u64) {
        let mut g = self.lock();
        if g.term == term {
            drop(g.unregister(seq));
            self.take_group_lease(&mut g);
            g.limit_proposed = g.repl.read_limit;
            g.wake(LIMIT);
        }
    }

    /// The batch that holds the entries up to `index` is visible in the engine: now others may see it. Returns the
    /// shards that were created, and whether the shard's own range has changed.
    pub(crate) fn after_write(&self, index: LogIndex) -> (Vec<Arc<Shard>>, bool) {
        let mut created = Vec::new();
        let mut shrunk = false;
        let mut g = self.lock();
        let g = &mut *g;
        // S6: before anybody hears of it.
        self.clock.update_written(g.repl.newest);
        self.config.activity.note_bounds(&g.repl);
        self.touch();
        while g.pending.front().is_some_and(|e| e.index <= index) {
            let effect = g.pending.pop_front().expect("looked at just now");
            // DD1: the writes are complete before they cease to be pending.
            if let Some(piece) = effect.committed.as_ref().or(effect.resolved.as_ref().map(|p| &p.piece)) {
                self.dead_spans.cut(piece.writes.iter().map(|w| w.key.as_slice()));
                if g.term != 0 {
                    self.config.activity.signals.committed(piece);
                }
            }
            g.count_change(
                effect.changes_from,
                effect.resolved.as_ref().is_some_and(|p| p.noticed().is_some()),
            );
            g.written = effect.index;
            g.following.visible_to(effect.index, effect.closed);
            if let Some(p) = &effect.resolved {
                g.unprepare(p);
            }
            created.extend(effect.created);
            shrunk |= effect.shrunk;
            if let Some(sequence) = &effect.appended {
                self.config.activity.signals.raise(sequence);
            }
            let own = effect.proposal.filter(|(term, _)| *term == g.term && *term == effect.term);
            if effect.proposal.is_some() {
                g.recent_writes.applied(effect.index, own.and_then(|(_, seq)| g.inflight.get(&seq)));
            }
            if let Some(done) = own.and_then(|(_, seq)| g.unregister(seq)) {
                let _ = done.send(effect.outcome);
            }
            if effect.term == g.term {
                // R1: and with it everything any predecessor wrote.
                g.is_ready = true;
                self.serve_if_ready(g);
            }
        }
        self.take_group_lease(g);
        self.gc_threshold.store(g.repl.gc_threshold.0, Ordering::Release);
        g.wake(LIMIT);
        g.wake(APPLIED);
        (created, shrunk)
    }

    /// The members of its group.
    pub(crate) fn members(&self, g: &Inner) -> Members {
        match g.repl.members.is_empty() {
            true => vec![self.node].into(),
            false => g.repl.members.clone(),
        }
    }

    /// Transactions with prepares whose candidate is at or below `before`, at most `max`: each time the next ones, so that
    /// none stands in the way of others. And anchors below the floor that wait for acknowledgements, at most `max`.
    pub(crate) fn suspects(&self, before: Timestamp, max: usize) -> Vec<Suspect> {
        let mut g = self.lock();
        let g = &mut *g;
        let mut out: Vec<Suspect> = Vec::new();
        let mut last_key = None;
        let from = g.suspects_after.take().map_or(Bound::Unbounded, Bound::Excluded);
        for (key, p) in g.repl.prepared.range((from, Bound::Unbounded)) {
            if out.last().is_some_and(|last| last.txn == key.txn && last.pieces.len() >= SUSPECT_PIECES_MAX) {
                last_key = Some(*key);
                continue;
            }
            if p.piece.candidate > before {
                continue;
            }
            let full = out.len() == max;
            match out.last_mut() {
                // The pieces of a transaction stand side by side. Those of a staged one do not know each other.
                Some(last) if last.txn == key.txn => {
                    if !last.is_whole {
                        last.pieces.extend(p.pieces().iter().filter(|x| x.piece == key.piece).cloned());
                    }
                }
                _ if full => {
                    g.suspects_after = last_key;
                    break;
                }
                _ => out.push(p.suspect()),
            }
            last_key = Some(*key);
        }
        let anchors = g
            .repl
            .tombstones
            .range(..=RecordKey::upto(g.repl.floor))
            .filter_map(|(_, t)| t.keep.as_deref().cloned());
        out.extend(anchors.take(max));
        out
    }
}
