//! Follower reads (R6), and how a replica learns the closed timestamp.
//!
//!     leaseholder ── entries, each with a closed timestamp ──────────────▶ replica: closed with what is visible here
//!          └──────── (shard, index i, closed c), node to node ───────────▶ replica: closed once i is visible here
//!
//! A closed timestamp in an entry costs nothing where there are entries. Between them the leaseholder's node tells the others,
//! without a log write: [`LocalShards::closed_news`] and [`LocalShards::hear_closed`]. What it tells must bind every
//! leaseholder after it, who never hears of it. The read limit binds them already (R1: nothing is written at or below
//! the limit of a predecessor, and that limit is in the log), so only what lies at or below it is told. The limit stands at
//! most 300 ms ahead of the clock and closed timestamps behind it: an entry that raises the limit gives room for about a
//! second. A shard that is read anyway has such entries; one that was written to, or read at a replica, in the last
//! [`crate::Config::closed_keep`] gets them for that (`background`). Any other goes quiet, and is closed by
//! its node's epoch ([`crate::reads::quiet`]), up to a second later. Who reads it more freshly asks the
//! leaseholder once, which wakes it.
//!
//! Invariants
//!   F1  What is told was promised in the same step: `c` is below every write in flight, and `closed_proposed`, above which
//!       every p of this term is chosen (R11.6), is at least `c`.
//!   F2  `c <= repl.read_limit`, as it was applied here. A Release (`handover`) writes a lower limit, but none below
//!       `closed_proposed`. So `low` of every later leaseholder is at least `c`, of both halves of a split, too.
//!   F3  A replica believes `c` when its engine shows `i`: everything at or below `c` that will ever be is then visible here,
//!       or stands here as prepared. Messages may be lost, doubled or late: every one is true forever.
//!   F4  A replica answers only at `T <= closed`, or under a grant ([`crate::reads::grants`]). Nothing foreign with `p <= T`
//!       stands on what is read, at a moment before the engine is read; and the replica has not been replaced, nor its old
//!       versions collected, at a moment after. It leaves an uncertain read to the leaseholder, whose window may be narrower.
//!
//! F1 and F2 are what T7 needs: no version appears at or below a closed timestamp that anybody was told. They hold whatever
//! clocks do; a bad clock costs freshness.
//!
//! How it fails: with `NotLeader`, like every request to who does not lead; the leaseholder answers instead.

use std::collections::BTreeMap;

use isochrone_base::{KeyRange, LogIndex, NodeId, ShardId, Timestamp, bank};
use isochrone_kv::ScanOptions;

use crate::api::{Answers, Error, Lookups, Page, ReadAs, Seen};
use crate::config::us;
use crate::reads::read::{ReadPage, first_part, join, outside, row_for};
use crate::reads::view::NoticedPieces;
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};
use crate::writes::pending_writes::PendingWrite;

/// A closed timestamp is told again when it has risen by this much.
const TELL_STEP_US: u64 = 100_000;
/// Closed timestamps of one shard that wait for entries to become visible; at the bound the newest is replaced.
pub(crate) const PENDING_MAX: usize = 8;
/// Shards in one message to a node; others have their turn in the next one.
pub const CLOSED_NEWS_MAX: usize = 10_000;

/// One closed timestamp, as a leaseholder tells it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Closed {
    /// The shard.
    pub shard: ShardId,
    /// It counts for replicas that have applied this entry.
    pub index: LogIndex,
    /// No version will appear at or below it.
    pub closed: Timestamp,
}

/// What one node tells another about what is closed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClosedNews {
    /// Of shards that the sender leads.
    pub closed: Vec<Closed>,
    /// Shards that the sender answers reads of, and wants to go on hearing of; led by the receiver, as far as it knows.
    pub wanted: Vec<ShardId>,
}

/// What a replica was told, and a leaseholder does for those who read at replicas.
#[derive(Debug, Default)]
pub(crate) struct Following {
    /// F3: the highest that counts.
    pub(crate) told: Timestamp,
    pending: Vec<(LogIndex, Timestamp)>,
    /// The closed timestamp of the entries that the engine shows.
    visible: Timestamp,
    /// A read was answered here since the last message, and the shard was not quiet.
    pub(crate) served: bool,
    /// The leaseholder closes timestamps although nothing is written, until this moment of the monotonic clock.
    pub(crate) wanted_until_ns: u64,
    /// The highest write when the leaseholder looked last.
    pub(crate) newest_seen: Timestamp,
    /// What was told last.
    tells: Timestamp,
}

impl Following {
    /// Of a shard whose engine shows entries that close `visible`.
    pub(crate) fn new(visible: Timestamp) -> Following {
        Following { visible, ..Following::default() }
    }

    /// Nothing at or below will change but by the end of what stands as prepared.
    pub(crate) fn closed(&self) -> Timestamp {
        self.told.max(self.visible)
    }

    /// Entries up to `index` are visible, which close `closed`.
    pub(crate) fn visible_to(&mut self, index: LogIndex, closed: Timestamp) {
        self.visible = self.visible.max(closed);
        if !self.pending.is_empty() {
            let told = self.pending.iter().filter(|(i, _)| *i <= index).map(|(_, c)| *c).max();
            self.told = self.told.max(told.unwrap_or_default());
            self.pending.retain(|(i, _)| *i > index);
        }
    }

    /// Promises that wait for their entries.
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// F3. `written`: the last entry that the engine shows.
    pub(crate) fn hear(&mut self, written: LogIndex, Closed { index, closed, .. }: Closed) {
        if index <= written || bank::has("follower-believes-early") {
            self.told = self.told.max(closed);
        } else if closed > self.told {
            if self.pending.len() >= PENDING_MAX {
                self.pending.pop();
            }
            self.pending.push((index, closed));
        }
    }
}

/// The check that a replica may read some keys: [`Shard::may_follow`] or [`Shard::may_answer`].
pub(crate) type Admission = fn(&Shard, &mut Inner, ReadAs, &KeyRange) -> Result<(), Error>;

impl Inner {
    /// R6: must a reader at a replica leave these keys to the leaseholder, which waits for a prepare on them?
    pub(crate) fn is_blocked(&self, who: ReadAs, keys: &KeyRange) -> bool {
        let stops = |s: &PendingWrite| s.p() <= who.ts.max(who.uncertain_to);
        match keys.is_point() {
            true => self.pending_write_on(&keys.start, who.txn, stops).is_some(),
            false => self.pending_write_in(keys, who.txn, stops).is_some(),
        }
    }
}

impl Shard {
    /// The leaseholder closes timestamps for a while, whether or not anything is written.
    pub(crate) fn want_closed(&self, g: &mut Inner) {
        self.touch();
        let keep_ns = u64::try_from(self.config.closed_keep.as_nanos()).unwrap_or(u64::MAX);
        g.following.wanted_until_ns = self.clock.monotonic_ns().saturating_add(keep_ns);
    }

    /// A read of the past came to the leaseholder: the next ones shall be answered by a replica.
    pub(crate) fn note_old_read(&self, g: &mut Inner, who: ReadAs) {
        let lag = us(self.config.closed_lag);
        if who.uncertain_to == who.ts && who.ts.plus_micros(lag) < self.clock.last() && g.term != 0 {
            self.want_closed(g);
        }
    }

    /// Has the shard other replicas?
    pub(crate) fn has_followers(&self, g: &Inner) -> bool {
        g.repl.members.all().len() > 1
    }

    /// F1, F2: what can be told now, if it is worth a message. From then on it is promised.
    fn promise(&self, g: &mut Inner) -> Option<Closed> {
        if !g.serving || !self.has_followers(g) {
            return None;
        }
        let mut to = self.clock.latest().minus_micros(us(self.config.closed_lag));
        if !bank::has("closed-above-the-read-limit") {
            to = to.min(g.repl.read_limit);
        }
        if let Some(p) = g.lowest_in_flight() {
            to = to.min(p.prev());
        }
        if to < g.following.tells.max(g.repl.closed).plus_micros(TELL_STEP_US) {
            return None;
        }
        g.closed_proposed = g.closed_proposed.max(to);
        g.following.tells = to;
        Some(Closed { shard: self.id, index: g.repl.applied, closed: to })
    }

    /// What this replica can answer up to without waiting; `None`: nothing, it is being replaced or has stopped.
    pub(crate) fn readable(&self) -> Option<Timestamp> {
        let mut g = self.lock();
        if g.retired || g.stopped.is_some() {
            return None;
        }
        self.hear_quiet(&mut g);
        let mut to = g.following.closed();
        if g.serving && self.leased() {
            // The leaseholder itself: whatever is past.
            to = to.max(self.clock.physical());
            if let Some(p) = g.lowest_in_flight() {
                to = to.min(p.prev());
            }
        }
        Some(g.repl.lowest_prepared().map_or(to, |p| to.min(p.prev())))
    }

    /// F4, before the engine is read. `whole`: what is read.
    pub(crate) fn may_follow(&self, g: &mut Inner, who: ReadAs, whole: &KeyRange) -> Result<(), Error> {
        let not_here = Error::NotLeader { shard: self.id, leader: g.leader };
        if let Some(why) = &g.stopped {
            return Err(Error::Stopped(why.clone()));
        }
        if g.retired || who.uncertain_to > who.ts {
            return Err(not_here);
        }
        self.hear_quiet(g);
        if who.ts > g.following.closed() && !bank::has("follower-ignores-closed") {
            return Err(not_here);
        }
        if who.ts < g.repl.gc_threshold {
            return Err(Error::BelowThreshold { ts: who.ts, threshold: g.repl.gc_threshold });
        }
        if g.is_blocked(who, whole) {
            return Err(not_here);
        }
        g.following.served |= g.repl.quiet.is_none();
        self.touch();
        Ok(())
    }

    /// The same, or under a grant.
    pub(crate) fn may_answer(&self, g: &mut Inner, who: ReadAs, whole: &KeyRange) -> Result<(), Error> {
        match self.may_follow(g, who, whole) {
            Err(Error::NotLeader { .. }) if self.is_granted(g, who, whole) => Ok(()),
            closed => closed,
        }
    }

    /// F4 for an error of the read itself.
    fn unless_uncertain(&self, error: Error) -> Error {
        match error {
            Error::Uncertain(_) => Error::NotLeader { shard: self.id, leader: self.lock().leader },
            error => error,
        }
    }

    /// F4, after the engine was read.
    pub(crate) fn followed(&self, who: ReadAs) -> Result<(), Error> {
        let g = self.lock();
        if g.retired || g.stopped.is_some() {
            return Err(Error::NotServed(format!("shard {} was replaced while it was read", self.id)));
        }
        if who.ts < g.repl.gc_threshold {
            return Err(Error::BelowThreshold { ts: who.ts, threshold: g.repl.gc_threshold });
        }
        Ok(())
    }

    /// R6 for one key.
    pub(crate) fn get_as_replica(&self, who: ReadAs, key: &[u8]) -> Result<Option<Seen>, Error> {
        {
            let mut g = self.lock();
            if !g.repl.ranges.contains(key) {
                return Err(self.not_here(key));
            }
            self.may_answer(&mut g, who, &KeyRange::point(key))?;
        }
        let row = row_for(&self.reader(), who, key).map_err(|e| self.unless_uncertain(e))?;
        self.followed(who).map(|()| row)
    }

    /// R6 for the part of a range that lies in this shard.
    pub(crate) fn scan_as_replica(
        &self,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Page, Error> {
        self.scan_as_replica_by(Shard::may_answer, who, range, reverse, &mut |view, who, part| {
            self.page(view, who, part, ScanOptions { reverse, rows_max }, bytes_max)
        })
    }

    /// The same, however the rows are read.
    pub(crate) fn scan_as_replica_by(
        &self,
        admit: Admission,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
        read: &mut ReadPage<'_>,
    ) -> Result<Page, Error> {
        let here = {
            let mut g = self.lock();
            let here =
                first_part(range, &g.repl.ranges, reverse).ok_or_else(|| self.not_here(&range.start))?;
            admit(self, &mut g, who, &here)?;
            here
        };
        let view = self.view_with(NoticedPieces::default(), who.ts);
        let mut page = read(&view, who, &here).map_err(|e| self.unless_uncertain(e))?;
        page.rest = join(page.rest, outside(range, &here, reverse), reverse);
        self.followed(who)?;
        Ok(page)
    }
}

impl LocalShards {
    /// What other nodes are to be told now, each of them. To be called every 50 to 100 ms, and sent; lost messages are
    /// made good by later ones.
    pub fn closed_news(&self) -> BTreeMap<NodeId, ClosedNews> {
        let mut news: BTreeMap<NodeId, ClosedNews> = BTreeMap::new();
        for shard in self.shards.active() {
            let mut g = shard.lock();
            let g = &mut *g;
            let full = |news: &BTreeMap<NodeId, ClosedNews>, n: NodeId| {
                news.get(&n).is_some_and(|n| n.closed.len().max(n.wanted.len()) >= CLOSED_NEWS_MAX)
            };
            if g.term == 0 {
                if let Some(leader) = g.leader.filter(|n| *n != shard.node && !full(&news, *n))
                    && std::mem::take(&mut g.following.served)
                {
                    news.entry(leader).or_default().wanted.push(shard.id);
                }
                continue;
            }
            if g.repl.members.all().into_iter().any(|n| full(&news, n)) {
                continue;
            }
            if let Some(told) = shard.promise(g) {
                for node in g.repl.members.all().into_iter().filter(|n| *n != shard.node) {
                    news.entry(node).or_default().closed.push(told);
                }
            }
        }
        news
    }

    /// What another node has told ([`LocalShards::closed_news`]).
    pub fn hear_closed(&self, news: &ClosedNews) {
        for told in &news.closed {
            if let Some(shard) = self.shards.get(told.shard) {
                let mut g = shard.lock();
                let written = g.written;
                g.following.hear(written, *told);
            }
        }
        for shard in &news.wanted {
            if let Some(shard) = self.shards.get(*shard) {
                let mut g = shard.lock();
                if g.term != 0 {
                    shard.want_closed(&mut g);
                }
            }
        }
    }

    /// R6: up to which timestamp this node can answer reads of these ranges by itself, without waiting. `None`: it has not
    /// all of them.
    pub fn readable_here(&self, ranges: &[KeyRange]) -> Option<Timestamp> {
        let mut lowest = Timestamp::MAX;
        for range in ranges {
            let mut at = range.start.clone();
            loop {
                let shard = self.shards.of_key(&at)?;
                lowest = lowest.min(shard.readable()?);
                let end = shard.ranges().range_of(&at)?.end.clone();
                if end.is_empty() || (!range.end.is_empty() && end >= range.end) {
                    break;
                }
                at = end;
            }
        }
        Some(lowest)
    }

    /// For the replica that has this key: up to which timestamp it can answer reads, and since when it has kept all
    /// old versions above its threshold.
    pub fn readable_and_intact(&self, key: &[u8]) -> Option<(Timestamp, Timestamp)> {
        let shard = self.shards.of_key(key).filter(|shard| shard.ranges().contains(key))?;
        let readable = shard.readable()?;
        Some((readable, shard.lock().intact_since))
    }

    /// R6: this node's replica answers, if it can. `NotLeader`, `NotServed`: ask the leaseholder.
    pub fn get_here(&self, who: ReadAs, key: &[u8]) -> Result<Option<Seen>, Error> {
        self.shard_of(key)?.get_as_replica(who, key)
    }

    /// R6: the same for a batch.
    pub fn look_up_here(&self, who: ReadAs, lookups: &Lookups) -> Result<Answers, Error> {
        self.shard_of(lookups.key())?.look_up_as_replica(who, lookups)
    }

    /// R6: the same for a range.
    pub fn scan_here(
        &self,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Page, Error> {
        self.scan_route(range, reverse)?.scan_as_replica(who, range, reverse, rows_max, bytes_max)
    }
}
