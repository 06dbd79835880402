//! Evaluation at the leaseholder: rules R11 to R13, R16 to R18, R21, R27, R28, R33 up to the point where an entry is proposed.
//!
//! A piece is evaluated in steps, so that no engine call happens under the mutex (S1): under it, its keys are latched;
//! then the newest versions are read (nobody else can write latched keys); under it again p is chosen, the
//! validated spans are recorded and foreign prepares on them looked for; then versions on them are looked for (what
//! is recorded at p cannot be written at or below p any more). That is one latched step in the sense of R10 and R11: each
//! fact found stays true until the entry is proposed.
//!
//! A piece that is staged (R27) goes the same way up to its versions, and has no p and no validated spans. When it gets its p
//! (R28), nobody else has written its keys since: only the cache and the closed timestamp are looked at again.
//!
//! Answers to decide, resolve, probe and acked that are final already (a tombstone, a passed floor) leave at once;
//! everything else goes through the log, and the answer is what application found (R2).
//!
//! Invariant
//!   LC3  A partial row is logged only if the version that it replaces has the columns that it omits.

use std::time::Duration;

use isochrone_base::keyspace::user_index_of;
use isochrone_base::limits::LOG_ENTRY_BYTES_MAX;
use isochrone_base::row::{self, ColumnSet};
use isochrone_base::{Bytes, Key, KeyRange, Term, Timestamp, Value, bank, version};
use isochrone_storage::mvcc::{self, Load};

use crate::api::{
    AnchorReply, Conflict, Decision, Error, Fix, Mode, Piece, PieceId, Prepared, Record, Write,
};
use crate::config::us;
use crate::reads::read::storage;
use crate::reads::tscache::key_hash;
use crate::replica::body;
use crate::replica::command::{BodySize, Command, LoggedPiece, Validated, find_key, take_load};
use crate::replica::record::RecordKey;
use crate::shard::{INFLIGHT_MAX, Inner, Proposal, Shard};
use crate::waiting::{Blocked, piece_hash};
use crate::writes::pending_writes::PendingWrite;
use crate::writes::piggyback::{can_carry, early_resolution};

/// What evaluation of a request came to.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "returned and taken apart at once; a box would cost every commit"
)]
pub(crate) enum Evaluated<T> {
    /// Known already; nothing is logged.
    Answer(T),
    /// Evaluate again when this is gone.
    Blocked(Blocked),
    /// To be proposed; with what to answer if it is a refusal (R12).
    Propose(Proposal, Option<Prepared>),
}

/// Takes the latches back when evaluation ends without a proposal.
struct Latched<'a> {
    shard: &'a Shard,
    term: Term,
    seq: u64,
}

impl Drop for Latched<'_> {
    fn drop(&mut self) {
        if self.seq != 0 {
            self.shard.not_logged(self.term, self.seq);
        }
    }
}

impl Latched<'_> {
    /// The latches belong to a proposal, or are gone.
    fn disarm(mut self) {
        self.seq = 0;
    }

    /// Does this evaluation still hold its latches in its term?
    fn holds(&self, g: &Inner) -> Result<(), Error> {
        if let Some(why) = &g.stopped {
            return Err(Error::Stopped(why.clone()));
        }
        if g.serving && g.term == self.term && g.inflight.contains_key(&self.seq) {
            return Ok(());
        }
        Err(Error::NotServed(format!("leadership of shard {} changed", self.shard.id)))
    }
}

fn is_partial(write: &Write) -> bool {
    write.value.as_ref().is_some_and(|value| row::is_partial(&write.key, value))
}

fn check(piece: &Piece) -> Result<(), Error> {
    if piece.writes.windows(2).any(|w| w[0].key >= w[1].key) {
        return Err(Error::Invalid("the writes of a piece are not sorted by key, or not unique".into()));
    }
    if !piece.pieces.iter().any(|p| p.piece == piece.piece)
        || !piece.pieces.iter().any(|p| p.piece == piece.anchor)
    {
        return Err(Error::Invalid("a piece and its anchor must stand in the list of pieces".into()));
    }
    if piece.mode == Mode::Edit {
        return Err(Error::Invalid("an edit is applied before it is evaluated".into()));
    }
    if piece.mode == Mode::Staged && !piece.validate.is_empty() {
        return Err(Error::Invalid("a staged piece validates nothing".into()));
    }
    let bytes: usize =
        piece.writes.iter().map(|w| w.key.len() + w.value.as_ref().map_or(0, |v| v.len()) + 16).sum();
    if bytes > LOG_ENTRY_BYTES_MAX - 4096 {
        return Err(Error::Invalid(format!("a piece of {bytes} bytes does not fit a log entry")));
    }
    Ok(())
}

impl Shard {
    /// R12: a refusal that is final once applied.
    fn refuse(&self, g: &mut Inner, piece: &Piece, why: Conflict) -> Evaluated<Prepared> {
        self.refuse_with(g, piece, Prepared::Refused(why))
    }

    fn refuse_with(&self, g: &mut Inner, piece: &Piece, answer: Prepared) -> Evaluated<Prepared> {
        if bank::has("refusal-leaves-no-record") {
            return Evaluated::Answer(answer);
        }
        let key =
            find_key(piece.piece, &piece.pieces, piece.writes.first().map(|w| w.key.as_slice())).to_vec();
        let id = PieceId { txn: piece.txn, piece: piece.piece, key, deadline: piece.deadline };
        let seq = g.register(piece.txn, Some((piece.txn, piece.piece)), Vec::new());
        Evaluated::Propose(self.proposal(g, seq, Command::Refuse { id }, Timestamp::MIN), Some(answer))
    }

    /// R33: the ordinary piece that is left of a backfill. It needs no latches: a key that has changed stays so, and R11.5 finds one
    /// that changes after this.
    fn without_changed(&self, piece: &Piece) -> Result<Piece, Error> {
        // Notices are looked at first, so that a piece which is resolved meanwhile is found in the engine.
        let (threshold, noticed) = {
            let g = self.lock();
            // A staged piece is waited for instead, and then found by R11.5.
            let is_noticed = |by: &PendingWrite| by.resolvable_early().is_some();
            let noticed_at = |key: &[u8]| Some(g.pending_write_on(key, piece.txn, is_noticed)?.p());
            (g.repl.gc_threshold, Vec::from_iter(piece.writes.iter().map(|w| noticed_at(&w.key))))
        };
        let mut versions = mvcc::Newest::of(&*self.engine, piece.writes.iter().map(|w| w.key.as_slice()));
        let mut writes = Vec::with_capacity(piece.writes.len());
        for (w, noticed) in piece.writes.iter().zip(noticed) {
            let seen = w.seen.unwrap_or(Timestamp::MAX);
            if seen < threshold {
                return Err(Error::BelowThreshold { ts: seen, threshold });
            }
            if versions.ts(&w.key).map_err(storage)?.max(noticed) <= Some(seen) {
                writes.push(w.clone());
            }
        }
        let (pieces, validate) = (piece.pieces.clone(), piece.validate.clone());
        Ok(Piece { mode: Mode::AtMax, writes, pieces, validate, ..*piece })
    }

    /// The conflict of a partial row that omits what the version before it does not have (LC3). `noticed` has such
    /// versions that the engine may lack, in key order.
    fn missing_columns(
        &self,
        piece: &Piece,
        noticed: &[(&Key, Option<Value>)],
    ) -> Result<Option<Conflict>, Error> {
        for Write { key, value, .. } in piece.writes.iter().filter(|write| is_partial(write)) {
            let before = match noticed.binary_search_by_key(&key, |(key, _)| key) {
                Ok(at) => noticed[at].1.clone(),
                Err(_) => mvcc::get_columns_at(&*self.engine, key, Timestamp::MAX, ColumnSet::NONE)
                    .map_err(storage)?
                    .and_then(|version| version.value),
            };
            let mut omitted = value.iter().flat_map(|value| row::omitted(value));
            if omitted.any(|id| before.as_ref().and_then(|before| row::column(before, id)).is_none()) {
                return Ok(Some(Conflict::Updated(key.clone())));
            }
        }
        Ok(None)
    }

    /// What the log gets of a piece, and its body. Many new keys of one index go as a load (ADR 105).
    fn to_log(&self, piece: &Piece, one_step: bool) -> Result<(LoggedPiece, Option<Bytes>), Error> {
        let (writes, is_staged) = (&piece.writes[..], piece.mode == Mode::Staged);
        let mut load = None;
        if let [first, .., last] = writes
            && (is_staged || one_step)
            && writes.len() >= self.config.body_rows_min
            && user_index_of(&first.key).is_some_and(|index| Some(index) == user_index_of(&last.key))
            && self.engine.version().has(version::LOADS)
        {
            let span = mvcc::Space::Data.range(&KeyRange::new(&*first.key, KeyRange::point(&last.key).end));
            if self.engine.scan(&span, false).next().transpose().map_err(storage)?.is_none() {
                load = Load::encode(
                    writes.iter().map(|write| (&write.key[..], write.value.as_ref())),
                    piece.txn,
                );
            }
        }
        let body = is_staged.then(|| body::encode(writes, load.as_deref(), &self.config)).flatten();
        let logged = match load.filter(|_| one_step) {
            Some(bytes) => {
                let (writes, load) = take_load(&bytes).map_err(|e| Error::Invalid(e.to_string()))?;
                LoggedPiece { writes, load, ..LoggedPiece::outline(piece) }
            }
            None if body.is_some() => LoggedPiece::outline(piece),
            None => LoggedPiece::of(piece),
        };
        Ok((logged, body))
    }

    /// R11, and R13 if `one_step`. `patient`: wait for a foreign prepare instead of refusing (R11.4).
    pub(crate) fn evaluate(
        &self,
        piece: &Piece,
        one_step: bool,
        patient: bool,
    ) -> Result<Evaluated<Prepared>, Error> {
        check(piece)?;
        if piece.mode == Mode::Backfill {
            return match one_step {
                true => self.evaluate(&self.without_changed(piece)?, one_step, patient),
                false => Err(Error::Invalid("a backfill commits in one step".into())),
            };
        }
        if one_step && (piece.pieces.len() != 1 || piece.mode == Mode::Staged) {
            return Err(Error::Invalid("a one-step commit has one piece, and is not staged".into()));
        }
        let key = RecordKey { deadline: piece.deadline, txn: piece.txn, piece: piece.piece };
        let find = find_key(piece.piece, &piece.pieces, piece.writes.first().map(|w| w.key.as_slice()));
        let (mut logged, body) = self.to_log(piece, one_step)?;
        // The noticed pieces on its keys are resolved by its own entry (R35), and count as versions.
        let carries = piece.mode != Mode::Staged && can_carry(&logged);
        let (mut resolutions, mut newest, mut refused) = (Vec::new(), Timestamp::MIN, None);
        let mut replaced = Vec::new();
        let latched = {
            let mut g = self.lock();
            let g = &mut *g;
            let Some(term) = self.served(g)? else { return Ok(Evaluated::Blocked(self.wait_serving(g))) };
            if !g.repl.ranges.contains(find) {
                return Err(self.not_here(find));
            }
            // R11.1
            match g.repl.record(key) {
                Record::Prepared(p) if one_step => {
                    return Err(Error::Invalid(format!(
                        "piece prepared at {p} cannot be committed in one step"
                    )));
                }
                Record::Prepared(_) if bank::has("prepare-evaluated-again") => {}
                Record::Prepared(p) => return Ok(Evaluated::Answer(Prepared::At(p))),
                Record::Staged => return Ok(Evaluated::Answer(Prepared::Staged)),
                Record::Committed(c) => return Ok(Evaluated::Answer(Prepared::Committed(c))),
                Record::Aborted => return Ok(Evaluated::Answer(Prepared::Refused("aborted before".into()))),
                Record::None => {}
            }
            if g.by_piece.contains_key(&(piece.txn, piece.piece)) {
                // R3: a second copy waits for the first, and finds its record.
                let blocked = g.blocked_by(piece_hash(piece.txn, piece.piece), None);
                return Ok(Evaluated::Blocked(blocked));
            }
            // R11.2
            if piece.deadline <= g.repl.floor && !bank::has("deadline-not-checked") {
                return Ok(Evaluated::Answer(Prepared::PastDeadline));
            }
            if g.inflight.len() >= INFLIGHT_MAX {
                return Err(Error::NotServed(format!("{INFLIGHT_MAX} proposals are in flight")));
            }
            // R11.3
            let inside = piece.writes.iter().all(|w| g.repl.ranges.contains(&w.key))
                && piece.validate.iter().all(|v| g.repl.ranges.contains_range(&v.range));
            // Only the ends of a staged piece may be in memory, so no other shard's keys may lie between
            // them.
            let is_in_one_range = g.repl.ranges.len() == 1 || logged.lies_in(&g.repl.ranges);
            if !inside || (piece.mode == Mode::Staged && !is_in_one_range) {
                return Ok(self.refuse_with(g, piece, Prepared::OutOfRange));
            }
            if !one_step && let Some(blocked) = self.yield_to_split(g, piece, find) {
                return Ok(Evaluated::Blocked(blocked));
            }
            if !is_in_one_range {
                logged.validated = Validated::within(piece, &g.repl.ranges);
            }
            let first = piece.writes.first().map_or(find, |w| &w.key);
            g.meter.count(first, piece.writes.last().map(|w| w.key.as_slice()));
            // R11.4
            let alone = g.is_clear_span(piece.writes.iter().map(|w| &w.key), piece.txn, |_| true);
            for w in &piece.writes {
                if w.seen.is_some_and(|s| s < g.repl.gc_threshold) {
                    return Ok(self.refuse(g, piece, "what was read may have been collected".into()));
                }
                let pending = if alone { None } else { g.pending_write_on(&w.key, piece.txn, |_| true) };
                let Some(by) = pending else { continue };
                let is_awaited = |by: &PendingWrite| by.resolvable_early().is_none();
                let by = g.pending_write_on(&w.key, piece.txn, is_awaited).unwrap_or(by).clone();
                let Some((noticed, c)) = by.resolvable_early().filter(|_| carries) else {
                    if patient {
                        return Ok(Evaluated::Blocked(g.blocked_by(key_hash(&w.key), Some(&by))));
                    }
                    return Ok(self.refuse(g, piece, Conflict::Pending(w.key.clone())));
                };
                if w.seen.is_some_and(|seen| c > seen) && !bank::has("writer-ignores-notices") {
                    refused.get_or_insert_with(|| Conflict::Updated(w.key.clone()));
                }
                if is_partial(w) {
                    replaced.push((&w.key, by.row(&w.key, ColumnSet::NONE).flatten().map(|seen| seen.value)));
                }
                newest = newest.max(c);
                resolutions.push(early_resolution(noticed, c));
            }
            if let Some(blocked) = self.revoke_for(g, &piece.writes) {
                return Ok(Evaluated::Blocked(blocked));
            }
            let keys = piece.writes.iter().map(|w| w.key.clone()).collect();
            let seq = g.register(piece.txn, Some((piece.txn, piece.piece)), keys);
            Latched { shard: self, term, seq }
        };

        // R11.5, and the newest version for R11.6: stable, because the keys are latched.
        let mut versions = mvcc::Newest::of(&*self.engine, piece.writes.iter().map(|w| w.key.as_slice()));
        for w in &piece.writes {
            let at = versions.ts(&w.key).map_err(storage)?.unwrap_or(Timestamp::MIN);
            if w.seen.is_some_and(|seen| at > seen) && !bank::has("pushed-over-newer-version") {
                refused = Some(Conflict::Updated(w.key.clone()));
                break;
            }
            newest = newest.max(at);
        }
        if refused.is_none() {
            refused = self.missing_columns(piece, &replaced)?;
        }

        if piece.mode == Mode::Staged {
            // R27: it has no p yet. Whatever it gets lies above the versions that are there.
            logged.candidate = logged.candidate.max(newest.next());
            let mut g = self.lock();
            let g = &mut *g;
            latched.holds(g)?;
            if let Some(why) = refused {
                drop(g.unregister(latched.seq));
                let out = self.refuse(g, piece, why);
                latched.disarm();
                return Ok(out);
            }
            let command = match body {
                Some(body) => Command::Stage {
                    piece: logged,
                    size: BodySize { rows: piece.writes.len() as u32, bytes: body.len() as u64 },
                    bytes: body::entry_at(&body, 0, &self.config),
                    needs_version_4: body::is_load(&body, piece.writes.len())
                        || piece.writes.iter().any(is_partial),
                },
                None => Command::Prepare { piece: logged, p: Timestamp::MAX },
            };
            let proposal = self.proposal(g, latched.seq, command, Timestamp::MIN);
            latched.disarm();
            return Ok(Evaluated::Propose(proposal, None));
        }

        let mut limit = Timestamp::MIN;
        let upto;
        let p;
        {
            let mut g = self.lock();
            let g = &mut *g;
            latched.holds(g)?;
            // R11.6. Closed timestamps in flight count as if they were applied.
            let closed = match bank::has("closed-ignored") {
                true => Timestamp::MIN,
                false => g.promised(),
            };
            // No key is looked up where nothing was read at or above the candidate.
            let may_be_read = g.cache.max() >= piece.candidate;
            p = piece
                .writes
                .iter()
                .take_while(|_| may_be_read)
                .map(|w| g.cache.highest(&w.key, piece.txn).next())
                .chain([piece.candidate, closed.next(), newest.next()])
                .max()
                .expect("the candidate at least");
            let validates_again =
                if one_step { piece.validated_elsewhere } else { piece.mode == Mode::AtCandidate };
            if validates_again && closed >= piece.candidate {
                g.recent_writes.pause(self.clock.monotonic_ns());
            }
            let to_p = (one_step || piece.mode == Mode::AtMax) && !bank::has("validated-to-candidate");
            upto = if to_p { p } else { piece.candidate };
            if p > piece.max_ts {
                refused.get_or_insert_with(|| {
                    format!("{p} is above the highest timestamp allowed, {}", piece.max_ts).into()
                });
            }
            let pushed = p != piece.candidate && !bank::has("one-step-pushed-after-validation");
            let pushed = one_step && piece.validated_elsewhere && pushed;
            // R11.7: the cache, and foreign prepares.
            for v in &piece.validate {
                if v.seen < g.repl.gc_threshold {
                    refused.get_or_insert_with(|| "what was read may have been collected".into());
                } else if let Some(conflict) = g.pending_conflict(v, piece.txn, upto) {
                    refused.get_or_insert(conflict);
                }
            }
            let refused = refused.map(Prepared::Refused).or(pushed.then_some(Prepared::Pushed(p)));
            if let Some(answer) = refused {
                drop(g.unregister(latched.seq));
                let out = self.refuse_with(g, piece, answer);
                latched.disarm();
                return Ok(out);
            }
            for v in &piece.validate {
                // A written key needs no entry: its own prepare stands there, and its version after that.
                if !is_written(piece, v) && !bank::has("validation-not-remembered") {
                    g.cache.record_span(&v.range, upto, piece.txn);
                    limit = limit.max(upto);
                }
            }
            g.inflight[&latched.seq].latch.set_p(p);
        }

        // R11.7: versions. Stable, because the spans are recorded up to `upto`, or latched.
        let mut changed = None;
        for v in &piece.validate {
            if self.has_changed(v, upto)? {
                changed = Some(v);
                break;
            }
        }
        let mut g = self.lock();
        let g = &mut *g;
        latched.holds(g)?;
        // Versions may have been collected while they were looked at.
        if let Some(v) = changed.or_else(|| piece.validate.iter().find(|v| v.seen < g.repl.gc_threshold)) {
            drop(g.unregister(latched.seq));
            let out = self.refuse(g, piece, Conflict::ReadChanged(v.range.start.clone()));
            latched.disarm();
            return Ok(out);
        }
        let command = match one_step {
            true => Command::Commit1 { piece: logged, p },
            false => Command::Prepare { piece: logged, p },
        };
        let mut proposal = self.proposal(g, latched.seq, command, limit);
        resolutions.dedup();
        proposal.entry.piggybacked.append(&mut resolutions);
        latched.disarm();
        Ok(Evaluated::Propose(proposal, None))
    }

    /// R28. A refusal needs no record: only the coordinator commits a staged transaction, and it does not after this.
    pub(crate) fn evaluate_fix(&self, fix: &Fix) -> Result<Evaluated<Prepared>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        let id = &fix.id;
        let record = match self.speak(g, id)? {
            Ok(record) => record,
            Err(blocked) => return Ok(Evaluated::Blocked(blocked)),
        };
        let staged = match (record, g.repl.prepared.get(&RecordKey::of(id))) {
            (Record::Staged, Some(staged)) => staged.clone(),
            (Record::Prepared(p), _) => return Ok(Evaluated::Answer(Prepared::At(p))),
            (Record::Committed(c), _) => return Ok(Evaluated::Answer(Prepared::Committed(c))),
            _ => {
                let why = "a staged piece is not there any more".into();
                return Ok(Evaluated::Answer(Prepared::Refused(why)));
            }
        };
        if g.by_piece.contains_key(&(id.txn, id.piece)) {
            return Ok(Evaluated::Blocked(g.blocked_by(piece_hash(id.txn, id.piece), None)));
        }
        if let Some(blocked) = self.revoke_global(g) {
            return Ok(Evaluated::Blocked(blocked));
        }
        g.leave_list();
        let closed = g.promised();
        let reads = staged.piece.writes.iter().map(|w| g.cache.highest(&w.key, id.txn).next());
        // Above every read of the shard is above those of the keys in its body.
        let reads = reads.chain(staged.has_keys_in_body().then(|| g.cache.max().next()));
        let reads = reads.filter(|_| !bank::has("staged-ignores-reads"));
        let lowest = [fix.candidate, staged.piece.candidate, closed.next()];
        let p = reads.chain(lowest).max().expect("the candidate at least");
        if p > fix.max_ts {
            let why = format!("{p} is above the highest timestamp allowed, {}", fix.max_ts).into();
            return Ok(Evaluated::Answer(Prepared::Refused(why)));
        }
        let seq = g.register(id.txn, Some((id.txn, id.piece)), Vec::new());
        let flight = g.inflight.get_mut(&seq).expect("registered just now");
        flight.latch.set_p(p);
        flight.fixes = Some(staged.clone());
        // R3: from now on who reads at or above p waits.
        staged.promise(p);
        let command = Command::Fix { id: id.clone(), p, pieces: fix.pieces.clone() };
        Ok(Evaluated::Propose(self.proposal(g, seq, command, Timestamp::MIN), None))
    }

    /// The record of a piece that lives here, if this node may speak for it.
    fn speak(&self, g: &mut Inner, id: &PieceId) -> Result<Result<Record, Blocked>, Error> {
        if self.served(g)?.is_none() {
            return Ok(Err(self.wait_serving(g)));
        }
        if !g.repl.ranges.contains(&id.key) {
            return Err(self.not_here(&id.key));
        }
        if g.inflight.len() >= INFLIGHT_MAX {
            return Err(Error::NotServed(format!("{INFLIGHT_MAX} proposals are in flight")));
        }
        Ok(Ok(g.repl.record(RecordKey::of(id))))
    }

    /// R16.
    pub(crate) fn evaluate_decide(&self, id: &PieceId, d: Decision) -> Result<Evaluated<AnchorReply>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        let record = match self.speak(g, id)? {
            Ok(record) => record,
            Err(blocked) => return Ok(Evaluated::Blocked(blocked)),
        };
        match record {
            Record::Committed(_) | Record::Aborted if bank::has("later-decision-wins") => {}
            Record::Committed(c) => return Ok(Evaluated::Answer(AnchorReply::Decided(Decision::Commit(c)))),
            Record::Aborted => return Ok(Evaluated::Answer(AnchorReply::Decided(Decision::Abort))),
            Record::None if id.deadline <= g.repl.floor => return Ok(Evaluated::Answer(AnchorReply::Gone)),
            // A leader that is one no more, and has not heard so, may lack the prepare: only application can tell that a commit
            // is decided of which nothing is prepared.
            Record::None => {}
            Record::Staged if d != Decision::Abort => {
                return Err(Error::Invalid(format!(
                    "R29: commit of {}, whose anchor has no timestamp",
                    id.txn
                )));
            }
            Record::Staged => {}
            Record::Prepared(p) => {
                let anchor =
                    g.repl.prepared.get(&RecordKey::of(id)).map(|x| (x.piece.anchor, x.piece.max_ts));
                if anchor.is_some_and(|(a, _)| a != id.piece) {
                    return Err(Error::Invalid(format!(
                        "R16: piece {} of {} is not the anchor",
                        id.piece, id.txn
                    )));
                }
                if let Decision::Commit(c) = d
                    && (c < p || anchor.is_some_and(|(_, max)| c > max))
                {
                    return Err(Error::Invalid(format!("T4: commit of {} at {c}, prepared at {p}", id.txn)));
                }
            }
        }
        let command = Command::Decide { id: id.clone(), decision: d };
        Ok(Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None))
    }

    /// R18.1. `heard`: its coordinator was heard from lately (R26).
    pub(crate) fn evaluate_ask(&self, id: &PieceId, heard: bool) -> Result<Evaluated<AnchorReply>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        Ok(match self.speak(g, id)? {
            Err(blocked) => Evaluated::Blocked(blocked),
            Ok(Record::Committed(c)) => Evaluated::Answer(AnchorReply::Decided(Decision::Commit(c))),
            Ok(Record::Aborted) => Evaluated::Answer(AnchorReply::Decided(Decision::Abort)),
            Ok(Record::None) if id.deadline <= g.repl.floor => Evaluated::Answer(AnchorReply::Gone),
            Ok(_) if heard => Evaluated::Answer(AnchorReply::Alive),
            Ok(Record::None) => Evaluated::Answer(AnchorReply::Unknown),
            // A new leaseholder has heard nobody yet. Long transactions are worth the time that takes.
            Ok(Record::Staged) if self.serves_for_less_than(g, self.config.alive_for) => {
                Evaluated::Answer(AnchorReply::Alive)
            }
            // Readers wait for one that has its timestamp, so it gets only the time for one heartbeat.
            Ok(Record::Prepared(_))
                if self.serves_for_less_than(g, self.config.alive_for / 4)
                    && g.repl
                        .prepared
                        .get(&RecordKey::of(id))
                        .is_some_and(|p| p.piece.mode == Mode::Staged) =>
            {
                Evaluated::Answer(AnchorReply::Alive)
            }
            Ok(Record::Staged | Record::Prepared(_)) => Evaluated::Answer(AnchorReply::Undecided),
        })
    }

    fn serves_for_less_than(&self, g: &Inner, time: Duration) -> bool {
        let served_ns = self.clock.monotonic_ns().saturating_sub(g.serving_since_ns);
        served_ns < us(time).saturating_mul(1_000)
    }

    /// R17.
    pub(crate) fn evaluate_resolve(&self, id: &PieceId, d: Decision) -> Result<Evaluated<()>, Error> {
        let mut guard = self.lock();
        let g = &mut *guard;
        let record = match self.speak(g, id)? {
            Ok(record) => record,
            Err(blocked) => return Ok(Evaluated::Blocked(blocked)),
        };
        // R35: the piece was resolved early, and its tombstone has yet to be released.
        let is_kept = g.repl.tombstones.get(&RecordKey::of(id)).is_some_and(|t| t.awaits_anchor(id.piece));
        let broken = match (record, d) {
            (Record::Committed(c), Decision::Commit(d)) if c != d => {
                format!("T1: {} committed at {c} and at {d}", id.txn)
            }
            (Record::Aborted, Decision::Commit(d)) => {
                format!("R17: commit at {d} of {}, aborted here", id.txn)
            }
            (Record::Prepared(p), Decision::Commit(d)) if d < p => {
                format!("T4: commit at {d} of {}, prepared at {p}", id.txn)
            }
            (Record::Committed(_) | Record::Aborted, _) if !is_kept => return Ok(Evaluated::Answer(())),
            (Record::None, _) if id.deadline <= g.repl.floor => return Ok(Evaluated::Answer(())),
            (Record::None | Record::Staged, Decision::Commit(d)) => {
                return Err(Error::Invalid(format!("R17: commit at {d} of {}, not prepared here", id.txn)));
            }
            (Record::Prepared(_) | Record::Staged, _)
                if g.repl.prepared.get(&RecordKey::of(id)).is_some_and(|x| x.piece.anchor == id.piece) =>
            {
                return Err(Error::Invalid(format!(
                    "R17: the anchor of {} is undecided: decide, then resolve",
                    id.txn
                )));
            }
            _ => {
                // R37: it makes up for a lost notice.
                let is_staged =
                    g.repl.prepared.get(&RecordKey::of(id)).is_some_and(|p| p.piece.mode == Mode::Staged);
                if let (Decision::Commit(c), true) = (d, is_staged) {
                    self.notice(g, id, c);
                }
                let command = Command::Resolve { id: id.clone(), decision: d };
                return Ok(Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None));
            }
        };
        drop(guard);
        self.stop(&broken);
        Err(Error::Stopped(broken))
    }

    /// R18.2. A record that is there answers without a log entry: what it says happened, and stays true.
    pub(crate) fn evaluate_probe(&self, id: &PieceId) -> Result<Evaluated<Record>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        Ok(match self.speak(g, id)? {
            Err(blocked) => Evaluated::Blocked(blocked),
            Ok(Record::None) if id.deadline <= g.repl.floor => Evaluated::Answer(Record::Aborted),
            Ok(Record::None) if bank::has("probe-does-not-block") => Evaluated::Answer(Record::Aborted),
            Ok(Record::Prepared(_)) if bank::has("probe-removes-a-prepare") => {
                let command = Command::Probe { id: id.clone() };
                Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None)
            }
            Ok(Record::None) => {
                let command = Command::Probe { id: id.clone() };
                Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None)
            }
            Ok(record) => Evaluated::Answer(record),
        })
    }

    /// R21.
    pub(crate) fn evaluate_acked(&self, id: &PieceId) -> Result<Evaluated<()>, Error> {
        let mut g = self.lock();
        let g = &mut *g;
        if let Err(blocked) = self.speak(g, id)? {
            return Ok(Evaluated::Blocked(blocked));
        }
        if g.repl.tombstones.get(&RecordKey::of(id)).is_none_or(|t| t.keep.is_none()) {
            return Ok(Evaluated::Answer(()));
        }
        let command = Command::Acked { id: id.clone() };
        Ok(Evaluated::Propose(self.propose_plain(g, command, Timestamp::MIN), None))
    }
}

fn is_written(piece: &Piece, v: &crate::api::ReadSpan) -> bool {
    v.range.is_point() && piece.writes.binary_search_by(|w| w.key.cmp(&v.range.start)).is_ok()
}
