//! The shards of a node: opening, routing by key, application.
//!
//! How the consensus layer drives it, for entries of one shard in log order, from one thread at a time:
//! [`Shards::apply_entries`] does everything. Who wants batches over several shards calls [`Shards::apply`] for each entry
//! (on [`ApplyResult::Cut`]: writes the batch, calls [`Shards::after_write`], applies the entry again), writes the batch
//! to the engine, then calls [`Shards::after_write`] for each shard in it; in that time it holds off
//! [`Shards::collect_garbage`]. Different shards are applied at the same time.
//!
//! Invariant TH7: the map of shards is never locked over a call of the engine, because Raft loops and
//! statements read it. Who changes it takes turns at a mutex of its own, which may be held for longer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockWriteGuard};

use isochrone_base::codec::DecodeError;
use isochrone_base::ids::{INIT_INDEX, INIT_TERM};
use isochrone_base::{
    Bytes, ClusterVersion, Event, Key, KeyRange, LogIndex, Members, NodeId, PieceNo, RangeSet, ShardId, Term,
    Timestamp, TxnId, keyspace, version,
};
use isochrone_clock::Hlc;
use isochrone_storage::mvcc::{self, Space};
use isochrone_storage::{Engine, WriteBatch};

use crate::api::{Mode, PieceRef, Record};
use crate::config::Config;
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::replica::outcome::{ApplyError, ApplyResult, OpenError};
use crate::replica::record::{APPLIED, INSTALLING, REMOVED, Replicated, SHARD};
use crate::replica::rows::Gather;
use crate::replica::snapshot::decode_mark;
use crate::replica::snapshot::inventory::Stamps;
use crate::shard::{Shard, ShardState};

/// [`Shards::apply_entries`] writes a batch when it holds this much.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// With so many that are not purged, a node adds none. Its engine would let writes wait at four times as
/// many.
const RANGE_TOMBSTONES_MAX: usize = 256;

/// What the log layer needs to know of a shard that was opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardMeta {
    /// Its id.
    pub shard: ShardId,
    /// Its keys.
    pub ranges: RangeSet,
    /// The key that it holds for life (M5).
    pub founding_key: Key,
    /// Placement has chosen its keys by the transactions that use them.
    pub is_grouped: bool,
    /// Counts the changes of its keys and of its members.
    pub epoch: u64,
    /// Last applied index that the engine holds.
    pub applied: LogIndex,
    /// Term of that entry.
    pub applied_term: Term,
    /// The members of its group.
    pub members: Members,
    /// No replica needs its log up to here; each truncates as far as its own flushes allow.
    pub truncate_to: LogIndex,
    /// A split has just made it, and its left half is led here: no other node is nearer to leading it.
    pub campaign: bool,
    /// Who leads it, as far as this replica knows.
    pub leader: Option<NodeId>,
    /// The starts of its ranges that somebody has asked for (M6).
    pub boundaries: Arc<[Key]>,
    /// The last step of a merge that has not ended.
    pub merge: Option<(MergeStep, MergeId)>,
}

/// A shard of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewShard {
    /// Its id.
    pub shard: ShardId,
    /// Its keys.
    pub range: KeyRange,
    /// The voters of its group, itself among them.
    pub voters: Vec<NodeId>,
    /// Its log begins at the next index.
    pub applied: LogIndex,
}

/// What inspection shows of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordInfo {
    /// The shard it lies in.
    pub shard: ShardId,
    /// The transaction attempt.
    pub txn: TxnId,
    /// The piece.
    pub piece: PieceNo,
    /// Its state.
    pub record: Record,
    /// Its deadline.
    pub deadline: Timestamp,
    /// Candidate timestamp, where it is still known.
    pub candidate: Option<Timestamp>,
    /// Mode, where it is still known.
    pub mode: Option<Mode>,
    /// All pieces, where they are still known.
    pub pieces: Vec<PieceRef>,
    /// The anchor, where it is still known.
    pub anchor: Option<PieceNo>,
    /// Keys it writes, while it is prepared.
    pub keys: usize,
}

#[derive(Default)]
pub(crate) struct Map {
    pub(crate) by_id: BTreeMap<ShardId, Arc<Shard>>,
    /// The ranges under which each shard stands in `by_start`.
    listed: BTreeMap<ShardId, RangeSet>,
    /// Each range by its first key, with its shard and its end.
    by_start: BTreeMap<Key, (Arc<Shard>, Key)>,
    /// Snapshots and removals under way, and those that a crash or damage interrupted: the keys whose versions nobody can trust.
    pub(crate) installing: BTreeMap<ShardId, RangeSet>,
    /// Shards that had a replica here, which left its group.
    pub(crate) removed: BTreeSet<ShardId>,
    /// See [`Shards::absorbed`].
    pub(crate) absorbed: BTreeSet<ShardId>,
}

impl Map {
    /// Adds a shard, or follows a change of its keys.
    pub(crate) fn insert(&mut self, shard: Arc<Shard>) {
        self.remove(shard.id);
        let ranges = shard.ranges();
        for range in &ranges {
            self.by_start.insert(range.start.clone(), (shard.clone(), range.end.clone()));
        }
        self.listed.insert(shard.id, ranges);
        self.by_id.insert(shard.id, shard);
    }

    pub(crate) fn remove(&mut self, shard: ShardId) {
        self.by_id.remove(&shard);
        for range in &self.listed.remove(&shard).unwrap_or_default() {
            if self.by_start.get(&range.start).is_some_and(|(s, _)| s.id == shard) {
                self.by_start.remove(&range.start);
            }
        }
    }

    /// The replicas that have some of these keys. A split that is not yet visible has not taken any away.
    pub(crate) fn overlapping<'a>(&'a self, keys: &'a RangeSet) -> impl Iterator<Item = &'a Arc<Shard>> {
        self.listed.iter().filter(|(_, ranges)| keys.overlaps_set(ranges)).map(|(id, _)| &self.by_id[id])
    }

    fn at(&self, key: &[u8]) -> Option<(&Key, &(Arc<Shard>, Key))> {
        self.by_start
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
            .next_back()
            .filter(|(_, (_, end))| end.is_empty() || key < end.as_slice())
    }
}

/// The right to change the map, while others may still read it (TH7).
pub(crate) struct MapTurn<'a> {
    map: &'a RwLock<Map>,
    changed: &'a Event,
    _turn: MutexGuard<'a, ()>,
}

impl Drop for MapTurn<'_> {
    fn drop(&mut self) {
        self.changed.notify();
    }
}

impl<'a> MapTurn<'a> {
    pub(crate) fn write(self) -> MapGuard<'a> {
        MapGuard { map: self.map.write().expect("nothing panics while the shard map is held"), _turn: self }
    }
}

/// The map, locked for a change.
pub(crate) struct MapGuard<'a> {
    map: RwLockWriteGuard<'a, Map>,
    _turn: MapTurn<'a>,
}

impl Deref for MapGuard<'_> {
    type Target = Map;

    fn deref(&self) -> &Map {
        &self.map
    }
}

impl DerefMut for MapGuard<'_> {
    fn deref_mut(&mut self) -> &mut Map {
        &mut self.map
    }
}

impl Shard {
    /// Its descriptor and progress.
    pub fn meta(&self) -> ShardMeta {
        let g = self.lock();
        ShardMeta {
            shard: self.id,
            ranges: g.repl.ranges.clone(),
            founding_key: g.repl.founding_key.clone(),
            is_grouped: g.repl.is_grouped,
            epoch: g.repl.epoch,
            applied: g.written,
            applied_term: g.repl.applied_term,
            members: self.members(&g),
            truncate_to: g.repl.truncate_to,
            campaign: false,
            leader: g.leader,
            boundaries: g.repl.boundaries.clone(),
            merge: g.repl.merge.clone(),
        }
    }
}

/// Takes in all records of a shard.
pub(crate) fn load_records(engine: &dyn Engine, repl: &mut Replicated) -> Result<(), OpenError> {
    let prefix = mvcc::record_prefix(repl.shard);
    let mut records = Gather::default();
    let shard = repl.shard;
    let damaged = |e: DecodeError| OpenError::Damaged(shard, e.to_string());
    for row in engine.scan(&KeyRange::prefix(&prefix), false) {
        let (key, value) = row?;
        if let Some((key, record)) = records.row(key.slice(prefix.len()..), &value).map_err(damaged)? {
            repl.load_record(key, record).map_err(damaged)?;
        }
    }
    records.finish().map_err(damaged)
}

/// See the module.
pub struct Shards {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) node: NodeId,
    pub(crate) clock: Arc<Hlc>,
    pub(crate) config: Arc<Config>,
    pub(crate) map: RwLock<Map>,
    map_turn: Mutex<()>,
    /// Held while a snapshot is installed: one at a time.
    pub(crate) installs: Mutex<()>,
    pub(crate) stamps: Mutex<Stamps>,
}

impl Shards {
    /// The settings that they were opened with.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The shards of a new cluster: system and catalog in the first, user tables in the second, all with
    /// the same voters.
    pub fn initial(voters: &[NodeId]) -> Vec<NewShard> {
        let user = keyspace::first_user_key();
        let ranges = [KeyRange::new(Key::new(), user.clone()), KeyRange::new(user, Key::new())];
        let shard = |(id, range)| NewShard {
            shard: ShardId(id),
            range,
            voters: voters.to_vec(),
            applied: INIT_INDEX,
        };
        (1..).zip(ranges).map(shard).collect()
    }

    /// Writes the first descriptors into an empty engine.
    ///
    /// # Errors
    /// `NotEmpty` if there are shards already.
    pub fn bootstrap(engine: &dyn Engine, initial: &[NewShard]) -> Result<(), OpenError> {
        if engine.scan(&Space::State.all(), false).next().transpose()?.is_some() {
            return Err(OpenError::NotEmpty);
        }
        let mut batch = WriteBatch::new();
        for new in initial {
            let mut repl = Replicated::new(new.shard, new.range.clone().into());
            repl.members = new.voters.clone().into();
            (repl.applied, repl.truncate_to) = (new.applied, new.applied);
            repl.applied_term = if new.applied == 0 { 0 } else { INIT_TERM };
            repl.put_shard(&mut batch);
            repl.put_applied(&mut batch);
        }
        engine.write(batch)?;
        Ok(())
    }

    /// Opens every shard that the engine holds. The clock is moved above every timestamp found.
    ///
    /// # Errors
    /// `Storage` if the engine fails, `Damaged` if what it holds cannot be read.
    pub fn open(
        engine: Arc<dyn Engine>,
        node: NodeId,
        clock: Arc<Hlc>,
        config: Config,
    ) -> Result<Arc<Shards>, OpenError> {
        let config = Arc::new(Config { activity: Arc::default(), ..config });
        let mut map = Map::default();
        let mut found: BTreeMap<ShardId, (Option<Bytes>, Option<Bytes>)> = BTreeMap::new();
        for row in engine.scan(&Space::State.all(), false) {
            let (key, value) = row?;
            let Some((id, name)) = key.get(1..).and_then(|k| k.split_first_chunk::<8>()) else { continue };
            let entry = found.entry(ShardId(u64::from_be_bytes(*id))).or_default();
            match name {
                n if n == SHARD => entry.0 = Some(value),
                n if n == APPLIED => entry.1 = Some(value),
                n if n == REMOVED => drop(map.removed.insert(ShardId(u64::from_be_bytes(*id)))),
                n if n == INSTALLING => {
                    let id = ShardId(u64::from_be_bytes(*id));
                    let ranges = decode_mark(value).map_err(|e| OpenError::Damaged(id, e.to_string()))?;
                    map.installing.insert(id, ranges);
                }
                _ => {}
            }
        }
        for (id, (descriptor, applied)) in found {
            // Other layers may keep state of shards that have no replica here.
            let Some(descriptor) = descriptor else { continue };
            let damaged = |e: DecodeError| OpenError::Damaged(id, e.to_string());
            let applied =
                applied.ok_or_else(|| OpenError::Damaged(id, "its applied index is missing".into()))?;
            let mut repl = Replicated::decode(id, descriptor, applied).map_err(damaged)?;
            load_records(&*engine, &mut repl)?;
            // Read limits only here: later they would drive the clock, and with it every commit, ahead of time.
            clock.update_written(repl.newest);
            clock.update(repl.read_limit.max(repl.closed));
            map.insert(Arc::new(Shard::new(repl, engine.clone(), clock.clone(), node, config.clone())));
        }
        let map = RwLock::new(map);
        Ok(Arc::new(Shards {
            engine,
            node,
            clock,
            config,
            map,
            map_turn: Mutex::new(()),
            installs: Mutex::new(()),
            stamps: Mutex::default(),
        }))
    }

    pub(crate) fn read_map(&self) -> std::sync::RwLockReadGuard<'_, Map> {
        self.map.read().expect("nothing panics while the shard map is held")
    }

    pub(crate) fn map_turn(&self) -> MapTurn<'_> {
        let _turn = self.map_turn.lock().expect("nothing panics while the map changes");
        MapTurn { map: &self.map, changed: self.changed(), _turn }
    }

    pub(crate) fn write_map(&self) -> MapGuard<'_> {
        self.map_turn().write()
    }

    /// A replica has come or gone, begun to serve or failed, or has applied a split, a step of a merge or a
    /// checkpoint.
    pub fn changed(&self) -> &Event {
        &self.config.activity.changed
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The cluster version, as this node has stored it.
    pub fn version(&self) -> &Arc<ClusterVersion> {
        self.engine.version()
    }

    /// May ranges be removed by range deletions now? Otherwise they go key by key.
    pub(crate) fn deletes_ranges(&self) -> bool {
        self.version().has(version::RANGE_DELETIONS) && self.engine.range_tombstones() < RANGE_TOMBSTONES_MAX
    }

    /// Stores that the cluster version is `to` (V3). Blocks.
    ///
    /// # Errors
    /// See [`Engine::raise_version`].
    pub fn raise_version(&self, to: u32) -> Result<(), isochrone_storage::Error> {
        self.engine.raise_version(to)
    }

    /// All shards, by id. The applied indexes are in the engine when this returns: who truncates logs takes them first and
    /// `Engine::written_seq` afterwards, and has a pair that holds.
    pub fn list(&self) -> Vec<ShardMeta> {
        self.all().iter().map(|s| s.meta()).collect()
    }

    /// The shards that this node leads, by id, with the terms. They may not serve yet.
    pub fn leading(&self) -> Vec<(ShardId, Term)> {
        self.all().iter().map(|s| (s.id, s.lock().term)).filter(|(_, term)| *term != 0).collect()
    }

    /// All shards, by id.
    pub fn all(&self) -> Vec<Arc<Shard>> {
        self.read_map().by_id.values().cloned().collect()
    }

    /// One shard.
    pub fn get(&self, id: ShardId) -> Option<Arc<Shard>> {
        self.read_map().by_id.get(&id).cloned()
    }

    /// The shard that a key lives on, if it has a replica here.
    pub fn of_key(&self, key: &[u8]) -> Option<Arc<Shard>> {
        self.read_map().at(key).map(|(_, (shard, _))| shard.clone())
    }

    /// All ranges of that shard.
    pub(crate) fn ranges_of_key(&self, key: &[u8]) -> Option<RangeSet> {
        let map = self.read_map();
        map.at(key).map(|(_, (shard, _))| map.listed[&shard.id].clone())
    }

    /// The shard that the upper end of a range lives on.
    pub(crate) fn of_end(&self, range: &KeyRange) -> Option<Arc<Shard>> {
        let map = self.read_map();
        let upper =
            if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.as_slice()) };
        map.by_start
            .range::<[u8], _>((Bound::Unbounded, upper))
            .next_back()
            .filter(|(_, (_, end))| end.is_empty() || (!range.end.is_empty() && range.end <= *end))
            .map(|(_, (shard, _))| shard.clone())
    }

    /// The parts of a range by shard, in key order.
    pub(crate) fn cut(&self, range: &KeyRange) -> Vec<KeyRange> {
        self.ranges(range).into_iter().map(|r| r.intersect(range)).filter(|r| !r.is_empty()).collect()
    }

    /// The ranges of the shards that overlap a range, in key order.
    pub fn ranges(&self, range: &KeyRange) -> Vec<KeyRange> {
        let map = self.read_map();
        let first = map.at(&range.start).map_or_else(|| range.start.clone(), |(start, _)| start.clone());
        map.by_start
            .range(first..)
            .map(|(start, (_, end))| KeyRange { start: start.clone(), end: end.clone() })
            .take_while(|r| range.end.is_empty() || r.start < range.end || r.start == range.start)
            .collect()
    }

    /// This node leads the shard in this term. Call it before any entry of that term is applied. The shard serves once
    /// such an entry was applied (R1).
    pub fn lead(&self, shard: ShardId, term: Term) {
        if let Some(s) = self.get(shard) {
            s.lead(term);
        }
    }

    /// The node's clock was set (H7 of the crate clock): what it leads is served from now on.
    pub fn clock_is_set(&self) {
        for shard in self.all() {
            shard.serve_if_ready(&mut shard.lock());
        }
    }

    /// C7: this node, which leads the shard in this term, may serve reads while the monotonic clock is below
    /// `until_ns`; `u64::MAX`: as long as it leads (it is the only voter). The last call counts, also when it is lower.
    pub fn lease(&self, shard: ShardId, term: Term, until_ns: u64) {
        if let Some(s) = self.get(shard) {
            s.set_lease(&mut s.lock(), term, until_ns);
        }
    }

    /// This node does not lead the shard (any more); `leader` does, as far as is known.
    pub fn follow(&self, shard: ShardId, leader: Option<NodeId>) {
        if let Some(s) = self.get(shard) {
            s.follow(leader);
        }
    }

    /// The node's log or storage has failed: every shard answers `Stopped` from now on.
    pub fn stop(&self, reason: &str) {
        self.config.activity.stopped.store(true, std::sync::atomic::Ordering::Relaxed);
        for s in self.all() {
            s.stop(reason);
        }
    }

    /// Applies a committed entry: the replicated state in memory at once, the engine through `batch`, which also gets
    /// the applied index. Nothing of it is visible to readers until the batch is written and
    /// [`Shards::after_write`] called. Entries at or below the applied index are passed over. An empty payload is the
    /// first entry of a leader's term.
    ///
    /// # Errors
    /// The shard cannot go on (damage, a broken invariant): stop the node.
    pub fn apply(
        &self,
        shard: ShardId,
        index: LogIndex,
        term: Term,
        payload: &Bytes,
        batch: &mut WriteBatch,
    ) -> Result<ApplyResult, ApplyError> {
        let s = self.get(shard).ok_or_else(|| ApplyError {
            shard,
            index,
            term,
            reason: "no such shard on this node".into(),
        })?;
        if payload.get(1) == Some(&crate::replica::command::ADMIN) {
            if !batch.is_empty() {
                return Ok(ApplyResult::Cut);
            }
            self.apply_admin(&s, index, term, payload).map_err(|reason| {
                s.stop(&reason);
                ApplyError { shard, index, term, reason }
            })?;
            return Ok(ApplyResult::Applied { created: None, led_here: false });
        }
        s.apply(index, term, payload, batch, &|id| self.get(id).map(|s| s.ranges()))
    }

    /// The batch that holds the entries of this shard up to `index` is visible in the engine.
    pub fn after_write(&self, shard: ShardId, index: LogIndex) {
        let Some(s) = self.get(shard) else { return };
        let (created, shrunk) = s.after_write(index);
        if !shrunk {
            return;
        }
        let mut map = self.write_map();
        for new in created {
            map.insert(new);
        }
        map.insert(s);
    }

    /// Applies an entry that changes the members of a shard's group, and makes it visible.
    ///
    /// # Errors
    /// As [`Shards::apply_entries`].
    pub fn apply_members(
        &self,
        shard: ShardId,
        index: LogIndex,
        term: Term,
        members: &Members,
    ) -> Result<(), ApplyError> {
        let fail = |reason: String| ApplyError { shard, index, term, reason };
        let s = self.get(shard).ok_or_else(|| fail("no such shard on this node".into()))?;
        let _applying = s.applying.lock().expect("nothing panics while entries are applied");
        let mut batch = WriteBatch::new();
        s.apply_members(index, term, members, &mut batch)?;
        if batch.is_empty() {
            return Ok(());
        }
        self.engine.write(batch).map_err(|e| {
            s.stop(&e.to_string());
            fail(e.to_string())
        })?;
        self.after_write(shard, index);
        Ok(())
    }

    /// Applies entries of one shard in order, in as few batches as can be, and makes them visible. Returns the shards
    /// they created.
    ///
    /// # Errors
    /// As [`Shards::apply`]; also when the engine refuses a batch.
    pub fn apply_entries(
        &self,
        shard: ShardId,
        entries: &[(LogIndex, Term, Bytes)],
    ) -> Result<Vec<ShardMeta>, ApplyError> {
        let Some(s) = self.get(shard) else {
            let (index, term) = entries.first().map_or((0, 0), |e| (e.0, e.1));
            return Err(ApplyError { shard, index, term, reason: "no such shard on this node".into() });
        };
        let _applying = s.applying.lock().expect("nothing panics while entries are applied");
        let mut batch = WriteBatch::new();
        let mut created = Vec::new();
        let mut done = 0;
        let flush = |batch: &mut WriteBatch, index: LogIndex, term: Term| {
            if batch.is_empty() {
                return Ok(());
            }
            self.engine.write(std::mem::take(batch)).map_err(|e| {
                s.stop(&e.to_string());
                ApplyError { shard, index, term, reason: e.to_string() }
            })?;
            self.after_write(shard, index);
            Ok(())
        };
        for (index, term, payload) in entries {
            loop {
                match self.apply(shard, *index, *term, payload, &mut batch)? {
                    ApplyResult::Applied { created: new, led_here } => {
                        created.extend(new.map(|shard| (shard, led_here)));
                        break;
                    }
                    ApplyResult::Cut => flush(&mut batch, done, *term)?,
                }
            }
            done = *index;
            if batch.bytes() >= BATCH_BYTES_MAX {
                flush(&mut batch, done, *term)?;
            }
        }
        if let Some((index, term, _)) = entries.last() {
            flush(&mut batch, *index, *term)?;
        }
        let meta = |(id, campaign)| Some(ShardMeta { campaign, ..self.get(id)?.meta() });
        Ok(created.into_iter().filter_map(meta).collect())
    }

    /// One bounded pass of garbage collection below the shard's threshold; `resume` is what the pass before returned.
    /// `None`: done.
    ///
    /// # Errors
    /// The engine failed.
    pub fn collect_garbage(
        &self,
        shard: ShardId,
        resume: Option<Key>,
    ) -> Result<Option<Key>, isochrone_storage::Error> {
        self.engine.wait_for_compaction();
        let Some(s) = self.get(shard) else { return Ok(None) };
        let _applying = s.applying.lock().expect("nothing panics while entries are applied");
        let (ranges, threshold, newest) = {
            let g = s.lock();
            if g.retired {
                return Ok(None);
            }
            (g.repl.ranges.clone(), g.repl.gc_threshold, g.repl.newest)
        };
        if resume.is_none() {
            let bytes =
                ranges.iter().map(|range| self.engine.approximate_bytes(&mvcc::history_range(range))).sum();
            s.lock().meter.count_expiry(bytes, threshold, newest);
        }
        // A pass stays in one range. They go from the last key of the history to the first.
        let histories = ranges.iter().rev().map(|range| (range, mvcc::history_range(range)));
        let mut left =
            histories.filter(|(_, history)| resume.as_ref().is_none_or(|end| history.start < *end));
        let Some((range, history)) = left.next() else { return Ok(None) };
        let end = resume.clone().filter(|end| history.contains(end));
        let progress = mvcc::gc(&*self.engine, range, threshold, mvcc::GcBudget::default(), end)?;
        s.lock().meter.usage.expired += progress.bytes;
        self.engine.write(progress.batch)?;
        Ok(progress.resume.or(left.next().map(|_| history.start)))
    }

    /// The state of every shard, by id.
    pub fn states(&self) -> Vec<ShardState> {
        self.all().iter().map(|s| s.state()).collect()
    }

    /// The same without asking the engine how large they are (`bytes` is 0): for who asks often.
    pub fn states_light(&self) -> Vec<ShardState> {
        self.all().iter().map(|s| s.state_light()).collect()
    }

    /// Records, at most `max`: prepared ones first.
    pub fn records(&self, max: usize) -> Vec<RecordInfo> {
        Shards::records_of(&self.all(), max)
    }

    /// The same of some shards.
    pub fn records_of(shards: &[Arc<Shard>], max: usize) -> Vec<RecordInfo> {
        let mut out = Vec::new();
        for s in shards {
            let g = s.lock();
            for p in g.repl.prepared.values().take(max - out.len()) {
                out.push(RecordInfo {
                    shard: s.id,
                    txn: p.piece.txn,
                    piece: p.piece.piece,
                    record: if p.is_staged() { Record::Staged } else { Record::Prepared(p.p()) },
                    deadline: p.piece.deadline,
                    candidate: Some(p.piece.candidate),
                    mode: Some(p.piece.mode),
                    pieces: p.piece.pieces.clone(),
                    anchor: Some(p.piece.anchor),
                    keys: p.rows(),
                });
            }
        }
        for s in shards {
            let g = s.lock();
            for (key, t) in g.repl.tombstones.iter().rev().take(max - out.len()) {
                out.push(RecordInfo {
                    shard: s.id,
                    txn: key.txn,
                    piece: key.piece,
                    record: t.record(),
                    deadline: key.deadline,
                    candidate: t.keep.as_ref().map(|k| k.candidate),
                    mode: t.keep.as_ref().map(|k| k.mode),
                    pieces: t.keep.as_ref().map_or_else(Vec::new, |k| k.pieces.clone()),
                    anchor: t.keep.as_ref().map(|k| k.anchor),
                    keys: 0,
                });
            }
        }
        out
    }
}
