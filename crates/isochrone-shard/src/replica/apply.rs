//! Application: what a committed entry does, on every replica alike.
//!
//! Depends on the replicated state and the entry, on nothing else: not on who leads, the clock, or memory of evaluation.
//! What evaluation assumed is checked again (R2): term, record, floor, closed, bounds.
//!
//! Batches. Several entries may go into one batch. The replicated state in memory runs ahead of the engine (S2), so
//! records, floor and closed of earlier entries of the batch are seen; versions are looked up in the batch first
//! ([`mvcc::put_version`]). Only commands that scan the engine (split, clear) want everything before them written: they
//! answer [`ApplyResult::Cut`].
//!
//! Broken invariants (T1, T4, T5, T8) are an [`ApplyError`]: the shard stops. They cannot be caused by a client: what a
//! faulty coordinator asks for is refused in evaluation.

use std::sync::Arc;

use isochrone_base::{
    Bytes, Key, KeyRange, LogIndex, Members, NodeId, RangeSet, ShardId, Term, Timestamp, bank, version,
};
use isochrone_storage::{WriteBatch, mvcc};

use crate::api::{Decision, Mode, PieceId, Record};
use crate::replica::body::Body;
use crate::replica::command::{self, Command, Entry, LoggedPiece, Piggybacked, Transition};
use crate::replica::outcome::{ApplyError, ApplyResult, Outcome};
use crate::replica::record::{APPLIED, PreparedPiece, RecordKey, Replicated, SHARD, Tombstone};
use crate::replica::rows;
use crate::shard::{Effect, Inner, Shard};
use crate::writes::pending_writes::PendingWrite;

/// Keys one `clear` entry removes, about; the rest needs another entry. Few, because commits of every shard of the
/// node wait while it is applied: 10,000 keys held them up for 150 ms, these for a few.
pub const CLEAR_KEYS_MAX: usize = 512;

/// Keys that an entry removes.
struct Clear {
    range: KeyRange,
    /// All of them, and not only [`CLEAR_KEYS_MAX`].
    at_once: bool,
}

impl Clear {
    /// A split may have been logged first. What it has taken away, or cut off, is left to the sweep of
    /// orphans.
    fn of(shard: &RangeSet, range: &KeyRange, at_once: bool) -> Option<Clear> {
        Some(Clear { range: shard.overlapping(range).first()?.intersect(range), at_once })
    }
}

/// Why a staged piece is not committed.
const STAGED_ONLY: &str = "R29: commit of a piece that is staged and has no timestamp";

/// Versions that an entry writes.
pub(crate) enum Versions {
    No,
    /// It removes those of these keys instead.
    Consumed(Vec<Key>),
    Of(LoggedPiece, Timestamp),
    OfPrepared(Arc<PreparedPiece>, Timestamp),
}

impl Replicated {
    pub(crate) fn put_shard(&self, batch: &mut WriteBatch) {
        batch.put(mvcc::state_key(self.shard, SHARD), self.encode_shard());
    }

    pub(crate) fn put_applied(&self, batch: &mut WriteBatch) {
        batch.put(mvcc::state_key(self.shard, APPLIED), self.encode_applied());
    }

    fn bury(&mut self, batch: &mut WriteBatch, key: RecordKey, tombstone: Tombstone) {
        if let Some(p) = self.prepared.get(&key) {
            rows::delete_parts(batch, &key.physical(self.shard), &p.piece);
        }
        // T10: a decided record is never prepared or decided again.
        debug_assert!(!self.tombstones.contains_key(&key), "T10: {key:?} is decided already");
        if self.prepared.remove(&key).is_some_and(|p| p.encode_fixed().is_some()) {
            batch.delete(key.physical_fixed(self.shard));
        }
        let forgets = bank::has("tombstone-not-kept") && tombstone.keep.is_none();
        if forgets || (tombstone.keep.is_none() && key.deadline <= self.floor) {
            // Resolved after the floor passed: from here on the floor keeps it from being prepared (T10).
            batch.delete(key.physical(self.shard));
            return;
        }
        batch.put(key.physical(self.shard), tombstone.encode());
        self.tombstones.insert(key, tombstone);
    }

    pub(crate) fn forget(&mut self, batch: &mut WriteBatch, key: RecordKey) {
        batch.delete(key.physical(self.shard));
        self.tombstones.remove(&key);
    }

    /// R21, R35: from now on the tombstone goes with the floor.
    fn release(&mut self, batch: &mut WriteBatch, key: RecordKey) {
        let Some(tombstone) = self.tombstones.get_mut(&key).filter(|t| t.keep.is_some()) else { return };
        tombstone.keep = None;
        if key.deadline <= self.floor || bank::has("anchor-forgets-on-acks") {
            self.forget(batch, key);
        } else {
            batch.put(key.physical(self.shard), tombstone.encode());
        }
    }

    /// R35: the anchor of a piece that may have been resolved early has decided.
    fn anchor_decided(&mut self, batch: &mut WriteBatch, key: RecordKey) {
        if self.tombstones.get(&key).is_some_and(|tombstone| tombstone.awaits_anchor(key.piece)) {
            self.release(batch, key);
        }
    }

    /// R2: is what the evaluation of a piece assumed still so?
    fn recheck(&self, piece: &LoggedPiece, key: RecordKey, p: Timestamp) -> Option<Outcome> {
        if bank::has("record-not-checked-again") {
            return None;
        }
        match self.record(key) {
            Record::None => {}
            record => return Some(Outcome::Record(record)),
        }
        if piece.deadline <= self.floor && !bank::has("deadline-not-checked") {
            return Some(Outcome::PastDeadline);
        }
        if !piece.lies_in(&self.ranges) {
            return Some(Outcome::Rejected("the piece is not wholly in the shard"));
        }
        if p <= self.closed && !bank::has("closed-ignored") {
            return Some(Outcome::Rejected("its timestamp is closed"));
        }
        None
    }

    /// Blocks a piece that is not there (R12, R16, R17, R18.2).
    fn block(&mut self, batch: &mut WriteBatch, id: &PieceId) -> Outcome {
        let key = RecordKey::of(id);
        match self.record(key) {
            Record::None if id.deadline <= self.floor => Outcome::PastDeadline,
            Record::None => {
                self.bury(batch, key, Tombstone { committed: None, keep: None });
                Outcome::Record(Record::Aborted)
            }
            record => Outcome::Record(record),
        }
    }
}

impl Inner {
    /// T8: nobody else has an unresolved prepare on a key of this piece.
    fn assert_free(&self, piece: &LoggedPiece) -> Result<(), String> {
        let unresolved = |s: &PendingWrite| match s {
            // What the engine shows of a body depends on how this replica cuts its batches.
            PendingWrite::Prepared(p) => !p.has_keys_in_body() && self.repl.prepared.contains_key(&p.key()),
            PendingWrite::InFlight(_) => false,
        };
        if self.is_clear_span(piece.writes.iter().map(|w| &w.key), piece.txn, unresolved) {
            return Ok(());
        }
        for w in &piece.writes {
            if let Some(other) = self.pending_write_on(&w.key, piece.txn, unresolved) {
                return Err(format!(
                    "T8: {} and {} are both prepared on {:02x?}",
                    piece.txn,
                    other.txn(),
                    w.key
                ));
            }
        }
        Ok(())
    }
}

impl Shard {
    /// Applies a change of the group's members. Nobody waits for it.
    pub(crate) fn apply_members(
        &self,
        index: LogIndex,
        term: Term,
        members: &Members,
        batch: &mut WriteBatch,
    ) -> Result<(), ApplyError> {
        let mut g = self.lock();
        let refused = match g.retired {
            true => Some("a snapshot is taking its place".to_string()),
            false => g.stopped.clone(),
        };
        if let Some(reason) = refused {
            return Err(ApplyError { shard: self.id, index, term, reason });
        }
        if index <= g.repl.applied {
            return Ok(());
        }
        (g.repl.applied, g.repl.applied_term) = (index, term);
        g.written_keys.note_term(index, term); // IC1: the entry that `recover` forces has a term of its own.
        g.repl.members.clone_from(members);
        g.repl.members_changed();
        self.signal_if_leaving(&g);
        g.repl.put_shard(batch);
        g.repl.put_applied(batch);
        let effect = Effect::plain(index, term, g.repl.closed);
        g.pending.push_back(effect);
        Ok(())
    }

    /// Applies one entry: memory at once, the engine through `batch`; see [`crate::Shards::apply`].
    pub(crate) fn apply(
        &self,
        index: LogIndex,
        term: Term,
        payload: &Bytes,
        batch: &mut WriteBatch,
        here: &dyn Fn(ShardId) -> Option<RangeSet>,
    ) -> Result<ApplyResult, ApplyError> {
        let fail = |reason: String| {
            self.stop(&reason);
            ApplyError { shard: self.id, index, term, reason }
        };
        let entry = Entry::decode(payload).map_err(|e| fail(format!("unreadable entry: {e}")))?;
        // V3: whoever wrote it knew that every node speaks the version.
        self.engine.raise_version(command::cluster_version(payload)).map_err(|e| fail(e.to_string()))?;
        batch.keep_whole(!self.engine.version().has(version::STAGING));
        batch.divide_rows(self.engine.version().has(version::LARGE_COLUMNS));
        batch.omit_markers(self.engine.version().has(version::EXPIRY));

        let right_here = match &entry {
            Some(Entry { command: Command::Split { right, .. }, .. }) => here(*right),
            _ => None,
        };
        let head = match &entry {
            Some(Entry { command: Command::Sequenced(append), .. }) => {
                self.head(&append.sequence, batch).map_err(fail)?
            }
            _ => 0,
        };
        let mut guard = self.lock();
        let g = &mut *guard;
        if let Some(why) = g.stopped.clone() {
            return Err(ApplyError { shard: self.id, index, term, reason: why });
        }
        if g.retired {
            let reason = "a snapshot is taking its place".into();
            return Err(ApplyError { shard: self.id, index, term, reason });
        }
        if index <= g.repl.applied {
            return Ok(ApplyResult::Applied { created: None, led_here: false });
        }
        let scans = |e: &Entry| {
            matches!(
                e.command,
                Command::Split { .. } | Command::ClearRange { .. } | Command::DropRange { .. }
            )
        };
        if entry.as_ref().is_some_and(scans) && !g.pending.is_empty() {
            return Ok(ApplyResult::Cut);
        }
        if let Some(entry) = &entry
            && !entry.piggybacked.is_empty()
            && entry.term == term
            && !g.repl.is_frozen()
        {
            drop(guard);
            let mut items = entry.piggybacked.iter();
            items.try_for_each(|item| self.apply_piggybacked(index, term, item, batch)).map_err(fail)?;
            guard = self.lock();
        }
        let g = &mut *guard;
        let proposal = entry.as_ref().map(|e| (e.term, e.seq));
        let mut effect = Effect { proposal, ..Effect::plain(index, term, Timestamp::MIN) };
        if entry
            .as_ref()
            .is_some_and(|e| e.command.txn().is_some() || matches!(e.command, Command::Sequenced(_)))
        {
            g.meter.usage.written += payload.len() as u64;
        }
        let mut versions = Versions::No;
        let mut clear = None;
        g.repl.applied = index;
        g.repl.applied_term = term;
        g.written_keys.note_term(index, term);
        if let Some(entry) = entry {
            // M1.
            if entry.term == term && (!g.repl.is_frozen() || bank::has("frozen-shard-applies")) {
                g.repl.read_limit = match entry.command {
                    // R1: exactly what was read; what it promised beyond was not used and never will be.
                    Command::Release => entry.read_limit,
                    _ => g.repl.read_limit.max(entry.read_limit),
                };
                if g.repl.quiet.take().is_some() {
                    g.repl.put_shard(batch); // QS3
                }
                let ranges = matches!(entry.command, Command::Admin(_)).then(|| g.repl.ranges.clone());
                let is_split = matches!(entry.command, Command::Split { .. });
                let done = match entry.command {
                    Command::Sequenced(append) => {
                        if g.repl.ranges.contains(&append.sequence) {
                            g.written_keys.note(index, &append, self.config.snapshot_span_bytes);
                        }
                        Ok(g.repl.apply_append(append, head, batch, &mut versions, &mut effect))
                    }
                    command => {
                        self.command(g, command, batch, &mut effect, &mut versions, &mut clear, right_here)
                    }
                };
                effect.outcome = match done {
                    Ok(outcome) => outcome,
                    Err(reason) => {
                        drop(guard);
                        return Err(fail(reason));
                    }
                };
                if is_split {
                    g.written_keys.retain(&g.repl.ranges);
                }
                if clear.is_some() || ranges.is_some_and(|before| before != g.repl.ranges) {
                    g.intact_since = self.clock.physical();
                }
                // Behind the command: its p was chosen above it, and p is never at or below closed.
                g.repl.closed = g.repl.closed.max(entry.closed);
            } else {
                effect.outcome = Outcome::StaleTerm;
            }
        }
        effect.closed = g.repl.closed;
        if !bank::has("applied-index-apart") || index.is_multiple_of(8) {
            g.repl.put_applied(batch);
        }
        // A hand-over takes only the left half of a split away, so the right half's locks stay here (LH1).
        let led_here = g.term == term && !(g.handing_over.is_some() && bank::has("split-during-a-transfer"));
        if led_here && let Some(right) = &effect.created {
            right.lock().grace = g.grace.of_right_half();
        }
        drop(guard);

        // The engine is read outside the mutex (S1); only this thread applies.
        let engine = &*self.engine;
        effect.changes_from = match versions {
            Versions::Of(_, c) | Versions::OfPrepared(_, c) => c,
            Versions::No if clear.is_some() => Timestamp::MIN,
            Versions::No | Versions::Consumed(_) => Timestamp::MAX,
        };
        match versions {
            Versions::No => Ok(()),
            Versions::Consumed(keys) => keys
                .iter()
                .try_for_each(|key| mvcc::remove_key(batch, engine, key))
                .map_err(|e| e.to_string()),
            Versions::Of(piece, c) => write_versions(self, batch, effect.committed.insert(piece), None, c),
            Versions::OfPrepared(p, c) => match p.parts() {
                Some(parts) if p.rows() > 1 => p
                    .take_body(parts, engine, batch)
                    .and_then(|piece| write_versions(self, batch, effect.committed.insert(piece), None, c)),
                value => write_versions(self, batch, &p.piece, value, c),
            },
        }
        .map_err(fail)?;
        if let Some(clear) = clear {
            effect.outcome =
                Outcome::Cleared { rest: self.clear(clear, batch).map_err(|e| fail(e.to_string()))? };
        }
        let created = effect.created.as_ref().map(|s| s.id);
        self.lock().pending.push_back(effect);
        Ok(ApplyResult::Applied { created, led_here })
    }

    /// Returns the first key that is left. The bodies of staged pieces stay.
    fn clear(
        &self,
        Clear { range, at_once }: Clear,
        batch: &mut WriteBatch,
    ) -> Result<Option<Key>, isochrone_storage::Error> {
        let staged = |key: &[u8]| {
            let begins_here =
                |s: &PendingWrite| matches!(s, PendingWrite::Prepared(p) if p.first_key() == key);
            match self.lock().pending_writes.on(key, begins_here)? {
                PendingWrite::Prepared(p) => p.parts(),
                PendingWrite::InFlight(_) => None,
            }
        };
        let mut unversioned = self.engine.scan(&mvcc::Space::Unversioned.range(&range), false);
        if unversioned.next().transpose()?.is_some() && !bank::has("clearing-is-not-noted") {
            let g = &mut *self.lock();
            g.written_keys.note_cleared(g.repl.applied, g.repl.applied_term, &range); // IC1
        }
        let rest = match at_once {
            true => mvcc::drop_range(batch, &*self.engine, &range, CLEAR_KEYS_MAX).map(|()| None)?,
            false => mvcc::clear_range_but(batch, &*self.engine, &range, CLEAR_KEYS_MAX, staged)?,
        };
        if rest.is_none() {
            // Only now: measuring reads the whole shard.
            self.lock().meter.usage.measured = None;
        }
        Ok(rest)
    }

    /// R36. Its effect becomes visible together with that of the entry's command.
    fn apply_piggybacked(
        &self,
        index: LogIndex,
        term: Term,
        item: &Piggybacked,
        batch: &mut WriteBatch,
    ) -> Result<(), String> {
        let mut g = self.lock();
        let prepared = g.repl.prepared.get(&item.record).filter(|p| p.piece.mode != Mode::Staged).cloned();
        let Some((prepared, c)) = prepared.zip(item.commit_ts()) else {
            match item.transition {
                Transition::Commit(_) => g.repl.anchor_decided(batch, item.record),
                Transition::CommitEarly(_) => {}
                Transition::Acked => g.repl.release(batch, item.record),
            }
            return Ok(());
        };
        let is_early =
            item.transition == Transition::CommitEarly(c) && !bank::has("early-tombstone-not-kept");
        g.commit(batch, &prepared, c, is_early)?;
        let effect = Effect { changes_from: c, ..Effect::plain(index, term, g.repl.closed) };
        drop(g);
        write_versions(self, batch, &prepared.piece, None, c)?;
        self.lock().pending.push_back(Effect { resolved: Some(prepared), ..effect });
        Ok(())
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of one application, borrowed apart")]
    fn command(
        &self,
        g: &mut Inner,
        command: Command,
        batch: &mut WriteBatch,
        effect: &mut Effect,
        versions: &mut Versions,
        clear: &mut Option<Clear>,
        right_here: Option<RangeSet>,
    ) -> Result<Outcome, String> {
        Ok(match command {
            // R13.
            Command::Commit1 { piece, p } => {
                let key = RecordKey { deadline: piece.deadline, txn: piece.txn, piece: piece.piece };
                if let Some(found) = g.repl.recheck(&piece, key, p) {
                    return Ok(found);
                }
                g.assert_free(&piece)?;
                g.repl.newest = g.repl.newest.max(p);
                if !bank::has("one-step-commit-leaves-no-record") {
                    g.repl.bury(batch, key, Tombstone { committed: Some(p), keep: None });
                }
                *versions = Versions::Of(piece, p);
                Outcome::Record(Record::Committed(p))
            }
            // R11.8.
            Command::Prepare { piece, p } => {
                let key = RecordKey { deadline: piece.deadline, txn: piece.txn, piece: piece.piece };
                if bank::has("prepare-evaluated-again")
                    && let Some(old) = g.repl.prepared.remove(&key)
                {
                    g.unprepare(&old);
                }
                if let Some(found) = g.repl.recheck(&piece, key, p) {
                    return Ok(found);
                }
                g.assert_free(&piece)?;
                let staged = piece.mode == Mode::Staged;
                if !staged {
                    g.repl.newest = g.repl.newest.max(p);
                }
                let prepared = Arc::new(PreparedPiece::new(p, piece));
                rows::put(batch, key.physical(g.repl.shard), prepared.encode());
                g.index_prepared(&prepared);
                g.repl.prepared.insert(key, prepared);
                Outcome::Record(if staged { Record::Staged } else { Record::Prepared(p) })
            }
            // R27, R31.
            Command::Stage { piece, size, bytes, .. } => {
                let staged = Arc::new(PreparedPiece::with_body(piece, Body::new(size, 0)));
                if let Some(found) = g.repl.recheck(&staged.piece, staged.key(), Timestamp::MAX) {
                    return Ok(found);
                }
                g.assert_free(&staged.piece)?;
                g.index_prepared(&staged);
                g.repl.prepared.insert(staged.key(), staged.clone());
                g.repl.append(batch, &staged.piece.id(), 0, &bytes)
            }
            Command::Append { id, offset, bytes } => g.repl.append(batch, &id, offset, &bytes),
            // R28. The floor does not matter: the record is there.
            Command::Fix { id, p, pieces } => {
                if !g.repl.ranges.contains(&id.key) {
                    return Ok(Outcome::Rejected("the piece is not in the shard"));
                }
                let key = RecordKey::of(&id);
                let Some(staged) = g.repl.prepared.get(&key).filter(|x| x.is_staged()) else {
                    return Ok(Outcome::Record(g.repl.record(key)));
                };
                if p <= g.repl.closed {
                    return Ok(Outcome::Rejected("its timestamp is closed"));
                }
                if staged.missing_from().is_some() {
                    return Ok(Outcome::Illegal("T16: fix of a piece whose writes are not all there"));
                }
                staged.fix(p, pieces);
                if let Some(fixed) = staged.encode_fixed() {
                    batch.put(key.physical_fixed(g.repl.shard), fixed);
                }
                g.repl.newest = g.repl.newest.max(p);
                Outcome::Record(Record::Prepared(p))
            }
            // R12: a marker never touches a prepare.
            Command::Refuse { id } | Command::Probe { id } => {
                if !g.repl.ranges.contains(&id.key) {
                    return Ok(Outcome::Rejected("the piece is not in the shard"));
                }
                if bank::has("probe-removes-a-prepare")
                    && let Some(prepared) = g.repl.prepared.get(&RecordKey::of(&id)).cloned()
                {
                    return g.resolve(batch, &prepared, Decision::Abort, effect, versions);
                }
                g.repl.block(batch, &id)
            }
            // R16.
            Command::Decide { id, decision } => {
                if !g.repl.ranges.contains(&id.key) {
                    return Ok(Outcome::Rejected("the piece is not in the shard"));
                }
                if bank::has("later-decision-wins") && g.repl.tombstones.contains_key(&RecordKey::of(&id)) {
                    g.repl.forget(batch, RecordKey::of(&id));
                    let committed = match decision {
                        Decision::Commit(c) => Some(c),
                        Decision::Abort => None,
                    };
                    g.repl.bury(batch, RecordKey::of(&id), Tombstone { committed, keep: None });
                }
                match (g.repl.prepared.get(&RecordKey::of(&id)).cloned(), decision) {
                    (Some(staged), Decision::Commit(_)) if staged.is_staged() => {
                        Outcome::Illegal(STAGED_ONLY)
                    }
                    (Some(prepared), _) => g.resolve(batch, &prepared, decision, effect, versions)?,
                    (None, Decision::Abort) => g.repl.block(batch, &id),
                    (None, Decision::Commit(_)) => match g.repl.record(RecordKey::of(&id)) {
                        Record::None if id.deadline <= g.repl.floor => Outcome::PastDeadline,
                        Record::None => {
                            Outcome::Illegal("R16: commit of a transaction of which nothing is prepared")
                        }
                        record => Outcome::Record(record),
                    },
                }
            }
            // R17.
            Command::Resolve { id, decision } => {
                if !g.repl.ranges.contains(&id.key) {
                    return Ok(Outcome::Rejected("the piece is not in the shard"));
                }
                let decision = match (decision, g.repl.prepared.get(&RecordKey::of(&id))) {
                    (Decision::Commit(_), Some(own)) if bank::has("commit-at-own-p") => {
                        Decision::Commit(own.p())
                    }
                    _ => decision,
                };
                match (g.repl.prepared.get(&RecordKey::of(&id)).cloned(), decision) {
                    (Some(staged), Decision::Commit(_)) if staged.is_staged() => {
                        Outcome::Illegal(STAGED_ONLY)
                    }
                    (Some(prepared), _) => g.resolve(batch, &prepared, decision, effect, versions)?,
                    (None, Decision::Abort) => g.repl.block(batch, &id),
                    (None, Decision::Commit(d)) => match g.repl.record(RecordKey::of(&id)) {
                        Record::Committed(c) if c != d => {
                            return Err(format!("T1: {} is committed at {c} and at {d}", id.txn));
                        }
                        Record::Aborted => {
                            return Err(format!("R17: commit at {d} of {}, aborted here", id.txn));
                        }
                        Record::None if id.deadline > g.repl.floor => {
                            Outcome::Illegal("R17: commit of a piece that is not prepared")
                        }
                        Record::None => Outcome::PastDeadline,
                        record => {
                            g.repl.anchor_decided(batch, RecordKey::of(&id));
                            Outcome::Record(record)
                        }
                    },
                }
            }
            // R21.
            Command::Acked { id } => {
                g.repl.release(batch, RecordKey::of(&id));
                Outcome::Done
            }
            // R20.
            Command::RaiseFloor { to } => {
                if to > g.repl.floor {
                    g.repl.floor = to;
                    if bank::has("floor-drops-prepares") {
                        let kept = g.repl.prepared.split_off(&RecordKey::upto(to));
                        for (key, prepared) in std::mem::replace(&mut g.repl.prepared, kept) {
                            g.unprepare(&prepared);
                            batch.delete(key.physical(g.repl.shard));
                        }
                    }
                    let doomed: Vec<RecordKey> = g
                        .repl
                        .tombstones
                        .range(..=RecordKey::upto(to))
                        .filter(|(_, t)| t.keep.is_none() || bank::has("anchor-forgets-at-deadline"))
                        .map(|(k, _)| *k)
                        .collect();
                    for key in doomed {
                        g.repl.forget(batch, key);
                    }
                    g.repl.put_shard(batch);
                }
                Outcome::Done
            }
            Command::Lease { holder } => {
                if g.repl.holder != holder {
                    g.repl.holder = holder;
                    g.repl.put_shard(batch);
                }
                Outcome::Done
            }
            Command::Release => {
                (g.repl.holder, g.repl.lease_limit) = (NodeId(0), Timestamp::MIN); // GR10
                g.repl.put_shard(batch);
                Outcome::Done
            }
            Command::Truncate { upto } => {
                // Never past what is applied everywhere when this entry is.
                let to = upto.min(effect.index - 1);
                if to > g.repl.truncate_to {
                    g.repl.truncate_to = to;
                    g.repl.put_shard(batch);
                }
                Outcome::Done
            }
            Command::Close => Outcome::Done,
            Command::Admin(_) | Command::Sequenced(_) => return Err("an entry that is applied apart".into()),
            Command::Split { cut, right, born_at } => {
                let leaving = match g.repl.leaving(&cut, right) {
                    Ok(leaving) => leaving,
                    Err(why) => return Ok(Outcome::Rejected(why)),
                };
                if let Some(ranges) = right_here.as_ref().filter(|ranges| !ranges.contains(leaving.start())) {
                    // Ids are never used again, and a shard keeps its founding key (M5): this is another
                    // shard.
                    return Err(format!("split: shard {right} is here already, with keys {ranges:02x?}"));
                }
                effect.created = self.split(
                    g,
                    batch,
                    &cut,
                    Replicated::new(right, leaving),
                    born_at,
                    right_here.is_some(),
                );
                g.meter = Default::default();
                effect.shrunk = true;
                Outcome::Done
            }
            Command::ClearRange { range } => {
                *clear = Clear::of(&g.repl.ranges, &range, false);
                Outcome::Cleared { rest: None }
            }
            Command::DropRange { range } => {
                let has_body =
                    g.repl.prepared.values().any(|p| p.body.is_some() && range.contains(p.first_key()));
                *clear = Clear::of(&g.repl.ranges, &range, !has_body);
                Outcome::Cleared { rest: None }
            }
            Command::RaiseGcThreshold { to } => {
                // Never past an unresolved prepare, nor past one that a merge may bring (M7).
                let to = g.repl.lowest_prepared().map_or(to, |p| to.min(p.prev()));
                if to > g.repl.gc_threshold && !g.repl.is_grouping() {
                    g.repl.gc_threshold = to;
                    g.repl.put_shard(batch);
                }
                Outcome::Done
            }
        })
    }
}

impl Inner {
    /// R16, R17: a prepared piece gets its outcome.
    fn resolve(
        &mut self,
        batch: &mut WriteBatch,
        prepared: &Arc<PreparedPiece>,
        decision: Decision,
        effect: &mut Effect,
        versions: &mut Versions,
    ) -> Result<Outcome, String> {
        effect.resolved = Some(prepared.clone());
        if let Decision::Commit(c) = decision {
            self.commit(batch, prepared, c, false)?;
            *versions = Versions::OfPrepared(prepared.clone(), c);
            return Ok(Outcome::Record(Record::Committed(c)));
        }
        if let Some(parts) = prepared.parts() {
            parts.delete(batch, prepared.first_key());
        }
        self.repl.bury(batch, prepared.key(), Tombstone { committed: None, keep: prepared.keep(false) });
        Ok(Outcome::Record(Record::Aborted))
    }

    /// Records that a prepared piece has committed. The caller writes its versions.
    fn commit(
        &mut self,
        batch: &mut WriteBatch,
        prepared: &PreparedPiece,
        c: Timestamp,
        is_early: bool,
    ) -> Result<(), String> {
        if c < prepared.p() {
            return Err(format!(
                "T4: {} is committed at {c}, prepared at {}",
                prepared.piece.txn,
                prepared.p()
            ));
        }
        self.repl.newest = self.repl.newest.max(c);
        prepared.set_resolved();
        if self.term != 0 && prepared.noticed().is_none() {
            self.overtaken.note(prepared.p(), c);
        }
        self.repl.bury(
            batch,
            prepared.key(),
            Tombstone { committed: Some(c), keep: prepared.keep(is_early) },
        );
        Ok(())
    }
}

/// Every committed version is written here. `value`: where the value of the piece's only key lies already.
fn write_versions(
    shard: &Shard,
    batch: &mut WriteBatch,
    piece: &LoggedPiece,
    value: Option<mvcc::Overflow>,
    c: Timestamp,
) -> Result<(), String> {
    let engine = &*shard.engine;
    if engine.version().has(version::GLOBAL_LOG) {
        batch.set_writer(piece.txn);
    }
    shard.index_changes(piece, c);
    if let Some(load) = &piece.load {
        // Its entry has been counted, but that is compressed.
        shard.lock().meter.usage.written += load.plain_bytes().saturating_sub(load.bytes().len() as u64);
        if load.put(batch, engine, c).map_err(|e| e.to_string())? {
            return Ok(());
        }
    }
    // T5, T8: the engine refuses a version at or below the newest one.
    match (value, &piece.writes[..]) {
        (Some(parts), [only]) => mvcc::put_version_of_parts(batch, engine, &only.key, c, parts),
        (_, writes) => {
            mvcc::put_versions(batch, engine, writes.iter().map(|w| (w.key.as_slice(), w.value.as_ref())), c)
        }
    }
    .map_err(|e| format!("T5, T8: commit of {} at {c}, keys from {:02x?}: {e}", piece.txn, piece.find_key()))
}
