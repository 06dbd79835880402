//! Random transactions against two shards, with messages duplicated, late and lost, proposals reordered, refused and lost,
//! leases changing hands (volatile state gone) by force and by hand-over, leases that run out, splits, and restarts from
//! the last flush. The history is checked for T1 to T11, and for reads that miss what was acknowledged before (R5).
//!
//! Beside it a second replica follows the logs at its own pace, in parts or by snapshots, crashes, and must come out
//! the same.
//!
//! Everything is drawn from the seed; a failure prints it. `SEEDS` runs by default, `ISOCHRONE_SEEDS=n` for more.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use isochrone_base::ids::INIT_INDEX;
use isochrone_base::{Bytes, Key, KeyRange, PieceNo, ShardId, Timestamp, TxnId};
use isochrone_clock::Hlc;
use isochrone_env::{Clock, SplitMix64};

use super::harness::*;
use super::snapshot::{open_staged, rows};
use crate::api::*;
use crate::replica::command::{Entry, Transition};
use crate::{Config, LocalShards, SnapshotError};

const SEEDS: u64 = 200;
const STEPS: usize = 2_500;
const TRANSACTIONS: u128 = 40;
const KEYS: [&str; 6] = ["a", "b", "c", "x", "y", "z"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Heard {
    Commit(Timestamp),
    Abort,
}

/// Who read which key, when, and what it saw.
type Read = (TxnId, Key, Timestamp, Option<(Bytes, Timestamp)>);
/// What a scan at a timestamp returned.
type Scan = (KeyRange, Timestamp, Vec<(Bytes, Bytes)>);

#[derive(Default)]
struct History {
    reads: Vec<Read>,
    scans: Vec<Scan>,
    validated: Vec<(TxnId, ReadSpan, Timestamp)>,
    heard: BTreeMap<TxnId, Heard>,
    pieces: BTreeMap<TxnId, Vec<Piece>>,
    /// All of V, for T6.
    v: BTreeMap<TxnId, Vec<ReadSpan>>,
    records: BTreeMap<(TxnId, PieceNo), Record>,
    forgotten: BTreeSet<(TxnId, PieceNo)>,
    resolved: Vec<(KeyRange, Timestamp, usize)>,
    prepared: BTreeMap<(TxnId, PieceNo), Timestamp>,
    uncertain: usize,
    handed_over: usize,
    resumed: usize,
    unleased: usize,
    installed: usize,
    not_installed: usize,
}

impl History {
    /// The highest commit of a key that somebody has heard of, as far as a reader's window reaches.
    fn acknowledged(&self, key: &str, upto: Timestamp) -> Timestamp {
        let wrote = |txn: &TxnId| {
            let mut writes = self.pieces.get(txn).into_iter().flatten().flat_map(|p| &p.writes);
            writes.any(|w| w.key == key.as_bytes())
        };
        let commits = self.heard.iter().filter_map(|(txn, heard)| match heard {
            Heard::Commit(c) if *c <= upto && wrote(txn) => Some(*c),
            _ => None,
        });
        commits.max().unwrap_or_default()
    }
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Clone)]
struct Ctx {
    client: Arc<Mutex<Arc<LocalShards>>>,
    hlc: Arc<Hlc>,
    rng: Arc<SplitMix64>,
    history: Arc<Mutex<History>>,
    spawned: Arc<Mutex<Vec<Task>>>,
    crash: bool,
}

impl Ctx {
    fn client(&self) -> Arc<LocalShards> {
        self.client.lock().unwrap().clone()
    }
    fn chance(&self, percent: u64) -> bool {
        self.rng.below(100) < percent
    }
    fn history(&self) -> std::sync::MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }
    fn stray(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawned.lock().unwrap().push(Box::pin(task));
    }
    /// Lets anything else happen.
    async fn pause(&self) {
        let mut n = self.rng.below(4);
        std::future::poll_fn(move |_| {
            n = n.saturating_sub(1);
            if n == 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    async fn prepare(&self, piece: &Piece, one_step: bool) -> Result<Prepared, Error> {
        if self.chance(30) {
            let (ctx, piece) = (self.clone(), piece.clone());
            self.stray(async move {
                for _ in 0..ctx.rng.below(40) {
                    ctx.pause().await;
                }
                let client = ctx.client();
                let _ = if one_step { client.commit1(piece).await } else { client.prepare(piece).await };
            });
        }
        let mut last = Error::NotServed(String::new());
        for _ in 0..3 {
            let client = self.client();
            let r = if one_step {
                client.commit1(piece.clone()).await
            } else {
                client.prepare(piece.clone()).await
            };
            match r {
                Err(e @ (Error::NotServed(_) | Error::Ambiguous(_) | Error::Stopped(_))) => last = e,
                r => return r,
            }
            self.pause().await;
        }
        Err(last)
    }

    async fn decide(&self, anchor: &PieceId, d: Decision) -> Option<AnchorReply> {
        for _ in 0..4 {
            match self.client().decide(anchor.clone(), d).await {
                Ok(reply) => return Some(reply),
                Err(Error::Invalid(why)) => panic!("{why}"),
                Err(_) => self.pause().await,
            }
        }
        None
    }

    /// R17, R21, when the anchor has decided.
    async fn finish(&self, refs: &[PieceRef], are_all: bool, anchor: &PieceId, d: Decision) {
        let mut acks = 0;
        for r in refs {
            if self.crash && self.chance(10) {
                return;
            }
            let id =
                PieceId { txn: anchor.txn, piece: r.piece, key: r.key.clone(), deadline: anchor.deadline };
            match self.client().resolve(id.clone(), d).await {
                Ok(()) => acks += 1,
                Err(Error::Invalid(why)) => panic!("{why}"),
                Err(Error::Stopped(why)) if why.contains("R17") || why.contains("T1") => panic!("{why}"),
                Err(_) => {}
            }
            if self.chance(20) {
                let ctx = self.clone();
                self.stray(async move {
                    for _ in 0..ctx.rng.below(60) {
                        ctx.pause().await;
                    }
                    let _ = ctx.client().resolve(id, d).await;
                });
            }
        }
        if acks == refs.len() && are_all {
            let _ = self.client().acked(anchor.clone()).await;
        }
    }

    /// R34, and sometimes R36. True: every round was confirmed.
    async fn follow_up(&self, piece: &Piece, c: Timestamp) -> bool {
        let [anchor, other] = [piece.anchor, 1 - piece.anchor].map(|no| id(piece, no));
        for id in [&anchor, &other].into_iter().filter(|_| self.chance(80)) {
            self.client().notify_commit(std::slice::from_ref(id), c);
        }
        if self.chance(40) {
            return false;
        }
        for round in
            [(anchor.clone(), FollowUp::Commit(c)), (other, FollowUp::Commit(c)), (anchor, FollowUp::Acked)]
        {
            if self.client().follow_up(vec![round]).await != [true] {
                return false;
            }
        }
        true
    }

    async fn transaction(self, txn: u128) {
        let txn = TxnId(txn);
        let client = self.client();
        // This gateway's clock may be behind; its window is wide enough for that.
        let mut t = self.hlc.now().minus_micros(self.rng.below(3) * 10_000);
        let uncertain_to = t.plus_micros(20_000);
        let mut v = Vec::new();
        for n in 0..self.rng.below(3) {
            let who = ReadAs { uncertain_to, ..ReadAs::exactly(txn, t) };
            let key = KEYS[self.rng.below(6) as usize];
            if self.chance(70) {
                let acknowledged = self.history().acknowledged(key, uncertain_to);
                let mut read = client.get(who, key.as_bytes()).await;
                while let Err(Error::Uncertain(ts)) = read {
                    self.history().uncertain += 1;
                    if n > 0 {
                        return;
                    }
                    t = ts.max(t.next());
                    let who = ReadAs { uncertain_to: uncertain_to.max(t), ..ReadAs::exactly(txn, t) };
                    read = client.get(who, key.as_bytes()).await;
                }
                let seen = match read {
                    Ok(seen) => seen,
                    Err(e) => {
                        self.history().unleased += usize::from(e.to_string().contains("lease"));
                        return;
                    }
                };
                let at = seen.as_ref().map_or(Timestamp::MIN, |s| s.ts);
                assert!(at >= acknowledged, "R5: {txn} read {key} of {at} at {t}, {acknowledged} was told");
                self.history().reads.push((txn, key.into(), t, seen.map(|s| (s.value, s.ts))));
                v.push(span(key, "", t));
            } else {
                let range = if self.chance(50) { KeyRange::new("a", "m") } else { KeyRange::new("m", "zz") };
                let reverse = self.chance(50);
                let told: Vec<(&str, Timestamp)> =
                    KEYS.iter().map(|k| (*k, self.history().acknowledged(k, uncertain_to))).collect();
                let Ok(page) = client.scan(who, &range, reverse, 100, 10_000).await else { return };
                // A scan ends with its shard.
                let range = match page.rest {
                    None => range,
                    Some(rest) if reverse => KeyRange { start: rest.end, end: range.end },
                    Some(rest) => KeyRange { start: range.start, end: rest.start },
                };
                for (key, acknowledged) in told.into_iter().filter(|(k, _)| range.contains(k.as_bytes())) {
                    assert!(acknowledged <= t, "R5: {txn} scanned {key} at {t}, {acknowledged} was told");
                }
                self.history().scans.push((range.clone(), t, page.rows));
                v.push(ReadSpan { range, seen: t });
            }
            self.pause().await;
        }
        if self.chance(30) {
            v.clear();
        }
        let mut keys: Vec<&str> =
            (0..1 + self.rng.below(3)).map(|_| KEYS[self.rng.below(6) as usize]).collect();
        keys.sort_unstable();
        keys.dedup();
        let value = txn.to_string();
        let (left, right): (Vec<&str>, Vec<&str>) = keys.iter().partition(|k| **k < "m");
        let groups: Vec<Vec<(&str, &str)>> = [left, right]
            .into_iter()
            .filter(|g| !g.is_empty())
            .map(|g| g.into_iter().map(|k| (k, value.as_str())).collect())
            .collect();
        let groups: Vec<&[(&str, &str)]> = groups.iter().map(Vec::as_slice).collect();
        let c = self.hlc.now().max(t.next());
        let in_w = |s: &ReadSpan| s.range.is_point() && keys.iter().any(|k| k.as_bytes() == s.range.start);
        let mode = if v.iter().all(in_w) { Mode::AtMax } else { Mode::AtCandidate };
        let seen = self.chance(50).then_some(t);
        let mut ps = pieces(txn.0, &groups, seen, c, mode);
        let anchor = self.rng.below(ps.len() as u64) as PieceNo;
        let side = |k: &[u8]| k < b"m".as_slice();
        let mut elsewhere: Vec<ReadSpan> = Vec::new();
        for s in &v {
            match ps.iter_mut().find(|p| side(&p.writes[0].key) == side(&s.range.start)) {
                Some(p) => p.validate.push(s.clone()),
                None => elsewhere.push(s.clone()),
            }
        }
        for p in &mut ps {
            p.anchor = anchor;
            p.deadline = c.plus_micros(200_000);
            p.validated_elsewhere = !elsewhere.is_empty();
        }
        {
            let mut h = self.history();
            h.pieces.insert(txn, ps.clone());
            h.v.insert(txn, v.clone());
        }
        if ps.len() > 1 && self.chance(40) {
            return self.staged(ps, v, t).await;
        }
        if !elsewhere.is_empty() {
            if client.validate(txn, elsewhere.clone(), c).await.is_err() {
                self.history().heard.insert(txn, Heard::Abort);
                return;
            }
            self.history().validated.extend(elsewhere.into_iter().map(|s| (txn, s, c)));
        }
        let hear = |what| {
            let old = self.history().heard.insert(txn, what);
            assert!(old.is_none_or(|o| o == what), "{txn} heard {old:?} and {what:?}");
        };
        if ps.len() == 1 {
            match self.prepare(&ps[0], true).await {
                Ok(Prepared::Committed(c)) => hear(Heard::Commit(c)),
                Ok(Prepared::Refused(_)) => hear(Heard::Abort),
                Ok(Prepared::At(_)) => panic!("commit1 prepared"),
                Err(Error::Invalid(why)) => panic!("{why}"),
                _ => {}
            }
            return;
        }
        let anchor_id = id(&ps[0], anchor);
        let mut at = Vec::new();
        let mut refused = false;
        for p in &ps {
            if self.crash && self.chance(10) {
                return;
            }
            match self.prepare(p, false).await {
                Ok(Prepared::At(p)) => at.push(p),
                Ok(Prepared::Refused(_)) => {
                    // R12: final.
                    hear(Heard::Abort);
                    refused = true;
                    break;
                }
                Err(Error::Invalid(why)) => panic!("{why}"),
                _ => break,
            }
        }
        let top = at.iter().copied().max().unwrap_or(c);
        let verdict = if at.len() < ps.len() || refused {
            Decision::Abort
        } else if mode == Mode::AtMax || top == c {
            // R14.
            hear(Heard::Commit(top));
            if self.follow_up(&ps[0], top).await {
                return;
            }
            Decision::Commit(top)
        } else if client.validate(txn, v.clone(), top).await.is_ok() {
            // R15.
            self.history().validated.extend(v.iter().cloned().map(|s| (txn, s, top)));
            Decision::Commit(top)
        } else {
            Decision::Abort
        };
        if self.crash && self.chance(20) {
            return;
        }
        let Some(reply) = self.decide(&anchor_id, verdict).await else { return };
        let d = match reply {
            AnchorReply::Decided(d) => d,
            _ => return,
        };
        hear(match d {
            Decision::Commit(c) => Heard::Commit(c),
            Decision::Abort => Heard::Abort,
        });
        self.finish(&ps[0].pieces, true, &anchor_id, d).await;
    }

    /// R27 to R29.
    async fn staged(self, mut ps: Vec<Piece>, v: Vec<ReadSpan>, above: Timestamp) {
        let txn = ps[0].txn;
        let refs = ps[0].pieces.clone();
        let anchor = ps[0].anchor;
        ps.sort_by_key(|p| p.piece != anchor);
        for p in &mut ps {
            p.mode = Mode::Staged;
            p.validate.clear();
            p.pieces.retain(|r| r.piece == anchor || r.piece == p.piece);
        }
        let anchor_id = id(&ps[0], anchor);
        self.history().pieces.insert(txn, ps.clone());
        let hear = |what| {
            let old = self.history().heard.insert(txn, what);
            assert!(old.is_none_or(|o| o == what), "{txn} heard {old:?} and {what:?}");
        };
        let mut failed = false;
        for p in &ps {
            if self.crash && self.chance(10) {
                return;
            }
            failed |= self.prepare(p, false).await != Ok(Prepared::Staged);
            if failed {
                break;
            }
        }
        let _ = self.client().alive(anchor_id.clone()).await;
        let candidate = self.hlc.now().max(above.next());
        let mut c = candidate;
        for p in ps.iter().filter(|_| !failed).collect::<Vec<_>>() {
            if self.crash && self.chance(10) {
                return;
            }
            let pieces = if p.piece == anchor { refs.clone() } else { Vec::new() };
            let fix = Fix { id: id(p, p.piece), candidate, max_ts: Timestamp::MAX, pieces };
            if self.chance(30) {
                let (ctx, fix) = (self.clone(), fix.clone());
                self.stray(async move {
                    for _ in 0..ctx.rng.below(60) {
                        ctx.pause().await;
                    }
                    let _ = ctx.client().fix(fix).await;
                });
            }
            match self.client().fix(fix).await {
                Ok(Prepared::At(p)) => c = c.max(p),
                Err(Error::Invalid(why)) => panic!("{why}"),
                _ => failed = true,
            }
        }
        if !failed && !v.is_empty() {
            failed = self.client().validate(txn, v.clone(), c).await.is_err();
            if !failed {
                self.history().validated.extend(v.into_iter().map(|s| (txn, s, c)));
            }
        }
        if failed {
            // SG1: nobody else commits it.
            hear(Heard::Abort);
        }
        if self.crash && self.chance(20) {
            return;
        }
        let verdict = if failed { Decision::Abort } else { Decision::Commit(c) };
        let Some(AnchorReply::Decided(d)) = self.decide(&anchor_id, verdict).await else { return };
        hear(match d {
            Decision::Commit(c) => Heard::Commit(c),
            Decision::Abort => Heard::Abort,
        });
        self.finish(&refs, true, &anchor_id, d).await;
    }

    /// R18.
    async fn recover(self, s: Suspect) {
        let id =
            |r: &PieceRef| PieceId { txn: s.txn, piece: r.piece, key: r.key.clone(), deadline: s.deadline };
        let anchor = id(s.pieces.iter().find(|r| r.piece == s.anchor).unwrap());
        let d = match self.client().ask(anchor.clone()).await {
            Ok(AnchorReply::Decided(d)) => d,
            Ok(AnchorReply::Gone) => Decision::Abort,
            Ok(AnchorReply::Alive) => return,
            // R30.
            Ok(_) if s.mode == Mode::Staged => match self.decide(&anchor, Decision::Abort).await {
                Some(AnchorReply::Decided(d)) => d,
                Some(AnchorReply::Gone) => Decision::Abort,
                _ => return,
            },
            Ok(_) => {
                let mut at = Vec::new();
                let (mut abort, mut committed) = (false, None);
                for r in &s.pieces {
                    match self.client().probe(id(r)).await {
                        Ok(Record::Prepared(p)) => at.push(p),
                        Ok(Record::Aborted) => abort = true,
                        Ok(Record::Committed(c)) => committed = Some(c),
                        _ => return,
                    }
                }
                let top = at.iter().copied().max().unwrap_or(s.candidate);
                let commit = !abort && (s.mode == Mode::AtMax || top == s.candidate);
                let verdict = committed.or(commit.then_some(top)).map_or(Decision::Abort, Decision::Commit);
                match self.decide(&anchor, verdict).await {
                    Some(AnchorReply::Decided(d)) => d,
                    Some(AnchorReply::Gone) => Decision::Abort,
                    _ => return,
                }
            }
            Err(_) => return,
        };
        self.finish(&s.pieces, s.is_whole, &anchor, d).await;
    }
}

/// R1: the leadership is given away, or is not.
async fn hand_over(ctx: Ctx, shard: ShardId) {
    let client = ctx.client();
    let over = client.hand_over(shard).await;
    ctx.history().handed_over += usize::from(over.is_ok());
    if ctx.chance(50) {
        return; // the next term comes sooner or later
    }
    for _ in 0..ctx.rng.below(20) {
        ctx.pause().await;
    }
    let resumed = client.resume(shard).await;
    ctx.history().resumed += usize::from(over.is_ok() && resumed.is_ok());
}

fn observe(w: &World, h: &mut History) {
    let now: BTreeMap<(TxnId, PieceNo), Record> =
        w.shards.records(100_000).into_iter().map(|r| ((r.txn, r.piece), r.record)).collect();
    for (key, record) in &now {
        let old = h.records.get(key).copied();
        match (old, record) {
            (Some(Record::Committed(_) | Record::Aborted), _) => {
                assert_eq!(old, Some(*record), "T9, T10: {key:?}")
            }
            (Some(Record::Prepared(p)), Record::Prepared(q)) => assert_eq!(p, *q, "T4: {key:?}"),
            (Some(Record::Prepared(_)), Record::Staged) => panic!("T4: {key:?}"),
            (Some(Record::Staged), Record::Committed(_)) => {
                assert!(h.prepared.contains_key(key), "T14: {key:?}");
            }
            (Some(Record::Prepared(p)), Record::Committed(c)) => assert!(*c >= p, "T4: {key:?}"),
            _ => {}
        }
        if let Record::Prepared(p) = record {
            assert!(!h.forgotten.contains(key), "T10: {key:?}");
            let first = *h.prepared.entry(*key).or_insert(*p);
            assert_eq!(first, *p, "T4: {key:?}");
        }
        assert!(*record != Record::Staged || !h.forgotten.contains(key), "T10: {key:?}");
    }
    for (key, record) in &h.records {
        if !now.contains_key(key) {
            assert!(
                !matches!(record, Record::Prepared(_))
                    || w.shards.states().iter().any(|s| s.floor > Timestamp::MIN)
            );
            h.forgotten.insert(*key);
        }
    }
    h.records = now;
}

fn count_upto(w: &World, range: &KeyRange, ts: Timestamp) -> usize {
    let keys = KEYS.iter().filter(|k| range.contains(k.as_bytes()));
    keys.flat_map(|k| w.versions(k)).filter(|v| v.0 <= ts).count()
}

/// What happened in the runs: the checks show nothing about what never occurred.
#[derive(Default, Debug)]
struct Seen {
    resolved_early: usize,
    piggybacked: usize,
    one_step: usize,
    two_pieces: usize,
    staged: usize,
    pushed_at_max: usize,
    pushed_at_candidate: usize,
    committed_unheard: usize,
    aborted: usize,
    reads: usize,
    scans: usize,
    validated: usize,
    closed: usize,
    forgotten: usize,
    splits: usize,
    uncertain: usize,
    handed_over: usize,
    resumed: usize,
    unleased: usize,
    installed: usize,
    not_installed: usize,
}

fn check(w: &World, h: &History, seen: &mut Seen) {
    let versions: BTreeMap<&str, Vec<(Timestamp, TxnId)>> = KEYS
        .iter()
        .map(|k| {
            let list = w.versions(k);
            let list =
                list.into_iter().map(|(ts, v)| (ts, TxnId(u128::from_str_radix(&v.unwrap(), 16).unwrap())));
            (*k, list.collect())
        })
        .collect();
    let within = |span: &ReadSpan, txn: TxnId, upto: Timestamp| {
        KEYS.iter()
            .filter(|k| span.range.contains(k.as_bytes()))
            .any(|k| versions[k].iter().any(|(ts, who)| *who != txn && *ts > span.seen && *ts <= upto))
    };
    for list in versions.values() {
        let writers: BTreeSet<TxnId> = list.iter().map(|v| v.1).collect();
        assert_eq!(writers.len(), list.len(), "T8: applied twice");
    }
    let mut committed = 0;
    for (txn, ps) in &h.pieces {
        let wrote: Vec<Option<Timestamp>> = ps
            .iter()
            .flat_map(|p| &p.writes)
            .map(|w| {
                let key = std::str::from_utf8(&w.key).unwrap();
                versions[key].iter().find(|v| v.1 == *txn).map(|v| v.0)
            })
            .collect();
        assert!(wrote.iter().all(|at| *at == wrote[0]), "T1: {txn} {wrote:?}");
        match (h.heard.get(txn), wrote[0]) {
            (Some(Heard::Commit(c)), at) => assert_eq!(at, Some(*c), "T2: {txn}"),
            (Some(Heard::Abort), at) => assert_eq!(at, None, "T3: {txn}"),
            (None, _) => {}
        }
        if let Some(c) = wrote[0] {
            committed += 1;
            seen.one_step += usize::from(ps.len() == 1);
            seen.two_pieces += usize::from(ps.len() == 2);
            seen.staged += usize::from(ps[0].mode == Mode::Staged);
            let pushed = ps.len() == 2 && c > ps[0].candidate;
            seen.pushed_at_max += usize::from(pushed && ps[0].mode == Mode::AtMax);
            seen.pushed_at_candidate += usize::from(pushed && ps[0].mode == Mode::AtCandidate);
            seen.committed_unheard += usize::from(!h.heard.contains_key(txn));
            for s in &h.v[txn] {
                assert!(!within(s, *txn, c), "T6: {txn} at {c}, {s:?}");
            }
            for w in ps.iter().flat_map(|p| &p.writes) {
                if let Some(seen) = w.seen {
                    let s = ReadSpan { range: KeyRange::point(&w.key), seen };
                    assert!(!within(&s, *txn, c), "T6: {txn} at {c}, written {s:?}");
                }
            }
        }
    }
    for (txn, span, ts) in &h.validated {
        assert!(!within(span, *txn, *ts), "T5: validated by {txn} at {ts}: {span:?}");
    }
    for (txn, key, ts, seen) in &h.reads {
        let key = std::str::from_utf8(key).unwrap();
        let now = versions[key].iter().find(|v| v.0 <= *ts).map(|v| (v.0, v.1));
        let then = seen
            .as_ref()
            .map(|s| (s.1, TxnId(u128::from_str_radix(std::str::from_utf8(&s.0).unwrap(), 16).unwrap())));
        assert_eq!(now, then, "T5: {txn} read {key} at {ts}");
    }
    for (range, ts, rows) in &h.scans {
        let now: BTreeMap<Vec<u8>, String> = KEYS
            .iter()
            .filter(|k| range.contains(k.as_bytes()))
            .filter_map(|k| {
                let v = versions[k].iter().find(|v| v.0 <= *ts)?;
                Some((k.as_bytes().to_vec(), v.1.to_string()))
            })
            .collect();
        let then: BTreeMap<Vec<u8>, String> =
            rows.iter().map(|r| (r.0.to_vec(), String::from_utf8(r.1.to_vec()).unwrap())).collect();
        assert_eq!(now, then, "T5: scan of {range:?} at {ts}");
    }
    for (range, ts, count) in &h.resolved {
        assert_eq!(count_upto(w, range, *ts), *count, "T7: below resolved {ts}");
    }
    seen.aborted += h.heard.values().filter(|x| **x == Heard::Abort).count();
    seen.reads += h.reads.len();
    seen.scans += h.scans.len();
    seen.validated += h.validated.len();
    seen.closed += h.resolved.iter().filter(|r| r.1 > Timestamp::MIN).count();
    seen.forgotten += h.forgotten.len();
    seen.splits += w.shards.list().len() - 2;
    seen.uncertain += h.uncertain;
    seen.handed_over += h.handed_over;
    seen.resumed += h.resumed;
    seen.unleased += h.unleased;
    seen.installed += h.installed;
    seen.not_installed += h.not_installed;
    assert!(committed > 0, "only {committed} transactions committed: the run shows nothing");
}

/// The second replica takes a step.
fn follow(w: &World, f: Follower, rng: &SplitMix64, h: &mut History) -> Follower {
    let here = f.shards.list();
    match rng.below(20) {
        0..14 => {
            let meta = &here[rng.below(here.len() as u64) as usize];
            let log = w.log.state().logs[&meta.shard].clone();
            let from = (meta.applied - INIT_INDEX) as usize;
            let upto = (from + rng.below(9) as usize).min(log.len());
            f.shards.apply_entries(meta.shard, &log[from..upto]).unwrap();
        }
        14..16 => isochrone_storage::Engine::flush(&f.engine).unwrap(),
        16..18 => {
            let all = w.shards.list();
            let shard = all[rng.below(all.len() as u64) as usize].shard;
            let staged = open_staged(&w.shards, shard, 1 + rng.below(300) as usize);
            match f.shards.install_in_batches(&staged, 1 + rng.below(5) as usize, 1 + rng.below(99) as usize)
            {
                Ok(_) => h.installed += 1,
                Err(SnapshotError::Refused(_)) => h.not_installed += 1,
                Err(e) => panic!("{e}"),
            }
        }
        18 => {
            f.engine.crash();
            return f.reopened(w);
        }
        _ => {}
    }
    f
}

/// It catches up, and is the same.
fn compare(w: &World, f: &Follower) {
    let mut done = BTreeSet::new();
    while let Some(meta) = f.shards.list().into_iter().find(|m| !done.contains(&m.shard)) {
        let log = w.log.state().logs[&meta.shard].clone();
        f.shards.apply_entries(meta.shard, &log[(meta.applied - INIT_INDEX) as usize..]).unwrap();
        done.insert(meta.shard);
    }
    for meta in w.shards.list() {
        if f.shards.get(meta.shard).is_none() {
            // Its left half came by a snapshot from after the split.
            f.shards.install(&open_staged(&w.shards, meta.shard, 1_000)).unwrap();
        }
        let of = |engine: &dyn isochrone_storage::Reader| rows(engine, meta.shard, &meta.ranges);
        assert!(of(&f.engine) == of(&w.engine), "replicas of shard {} differ", meta.shard);
    }
    let ranges = |s: &crate::Shards| s.ranges(&KeyRange::all());
    assert_eq!(ranges(&f.shards), ranges(&w.shards));
    assert_eq!(f.shards.records(100_000), w.shards.records(100_000));
}

fn run(seed: u64, seen: &mut Seen) -> u64 {
    let rng = Arc::new(SplitMix64::new(seed));
    let config = Config {
        lease_ahead: Duration::from_millis(30),
        recover_after: Duration::from_millis(50),
        alive_for: Duration::from_millis(50),
        prepare_wait_max: Duration::from_millis(40),
        read_wait_max: Duration::from_millis(500),
        serve_wait_max: Duration::from_millis(20),
        floor_lag: Duration::from_millis(100),
        closed_lag: Duration::from_millis(20),
        close_step: Duration::from_millis(10),
        ..Config::default()
    };
    let mut w = World::with_timer(config, |clock| Arc::new(ClockTimer(clock)));
    w.hold();
    let history = Arc::new(Mutex::new(History::default()));
    let ctx = Ctx {
        client: Arc::new(Mutex::new(w.client.clone())),
        hlc: w.hlc.clone(),
        rng: rng.clone(),
        history: history.clone(),
        spawned: Arc::default(),
        crash: true,
    };
    let mut tasks: Vec<Task> = Vec::new();
    let mut txns = 0u128;
    let mut splits = 0u64;
    let mut second = follower(&w);
    for step in 0..STEPS {
        match rng.below(1000) {
            0..600 if !tasks.is_empty() => {
                let i = rng.below(tasks.len() as u64) as usize;
                if poll(&mut tasks[i]).is_ready() {
                    drop(tasks.swap_remove(i));
                }
            }
            600..780 => {
                let n = w.log.state().held.len();
                if n > 0 {
                    w.land(rng.below(n as u64) as usize);
                    observe(&w, &mut history.lock().unwrap());
                }
            }
            780..790 => {
                let n = w.log.state().held.len();
                if n > 0 {
                    w.refuse(rng.below(n as u64) as usize);
                }
            }
            790..797 => {
                let land: Vec<usize> = (0..w.log.state().held.len()).filter(|_| rng.below(2) == 0).collect();
                let all = w.shards.list();
                w.new_term(all[rng.below(all.len() as u64) as usize].shard, &land);
            }
            797..799 => {
                let land: Vec<usize> = (0..w.log.state().held.len()).filter(|_| rng.below(2) == 0).collect();
                w.restart(rng.below(2) == 0, &land);
                *ctx.client.lock().unwrap() = w.client.clone();
            }
            940..942 if splits < 2 => {
                splits += 1;
                let (client, at) = (w.client.clone(), ["b", "y"][rng.below(2) as usize]);
                tasks.push(Box::pin(async move {
                    let _ = client.split(at.as_bytes(), ShardId(10 + splits)).await;
                }));
            }
            799..801 => isochrone_storage::Engine::flush(&w.engine).unwrap(),
            801..860 => w.clock.advance(Duration::from_micros(rng.below(8_000))),
            860..900 => {
                let client = w.client.clone();
                tasks.push(Box::pin(async move {
                    let _ = client.tick().await;
                }));
            }
            900..930 => {
                for s in w.take_suspects() {
                    tasks.push(Box::pin(ctx.clone().recover(s)));
                }
            }
            930..940 if !tasks.is_empty() => {
                // A client, a recoverer, or a message on its way is gone.
                let i = rng.below(tasks.len() as u64) as usize;
                drop(tasks.swap_remove(i));
            }
            940.. if txns < TRANSACTIONS => {
                txns += 1;
                tasks.push(Box::pin(ctx.clone().transaction(txns)));
            }
            _ => {}
        }
        w.lead_new();
        if rng.below(20) == 0 {
            second = follow(&w, second, &rng, &mut history.lock().unwrap());
        }
        if rng.below(100) == 0 {
            let all = w.shards.list();
            let shard = all[rng.below(all.len() as u64) as usize].shard;
            match rng.below(6) {
                0 => tasks.push(Box::pin(hand_over(ctx.clone(), shard))),
                1 => {
                    let until = w.clock.monotonic_ns() + rng.below(20_000_000);
                    w.shards.lease(shard, w.log.state().terms[&shard], until);
                }
                2..5 => all.iter().for_each(|m| {
                    w.shards.lease(m.shard, w.log.state().terms[&m.shard], u64::MAX);
                }),
                _ => {
                    let (client, upto) = (w.client.clone(), INIT_INDEX + rng.below(50));
                    tasks.push(Box::pin(async move {
                        let _ = client.propose_truncate(shard, upto).await;
                    }));
                }
            }
        }
        tasks.append(&mut ctx.spawned.lock().unwrap());
        if step % 40 == 0 {
            for s in w.shards.states() {
                let count = count_upto(&w, &s.ranges.hull(), s.resolved);
                history.lock().unwrap().resolved.push((s.ranges.hull(), s.resolved, count));
            }
        }
    }
    // Faults stop. T11: one recoverer removes every prepare.
    for meta in w.shards.list() {
        w.new_term(meta.shard, &[]);
    }
    w.unhold();
    for _ in 0..2_000 {
        w.lead_new();
        w.clock.advance(Duration::from_millis(1));
        tasks.retain_mut(|t| poll(t).is_pending());
        tasks.append(&mut ctx.spawned.lock().unwrap());
    }
    assert!(tasks.is_empty(), "{} tasks hang", tasks.len());
    let mut calm = ctx.clone();
    calm.crash = false;
    for _ in 0..3 {
        w.clock.advance(Duration::from_millis(200));
        now(w.client.tick()).unwrap();
        for s in w.take_suspects() {
            now(calm.clone().recover(s));
        }
        let strays: Vec<Task> = std::mem::take(&mut *ctx.spawned.lock().unwrap());
        for mut t in strays {
            while poll(&mut t).is_pending() {}
        }
    }
    compare(&w, &second);
    let mut h = history.lock().unwrap();
    observe(&w, &mut h);
    assert!(
        w.shards.states().iter().all(|s| s.prepared == 0 && s.inflight == 0),
        "T11: {:?}",
        w.shards.states()
    );
    check(&w, &h, seen);
    let mut hash = isochrone_base::hash::Fnv64::default();
    for (shard, log) in &w.log.state().logs {
        hash.update(&shard.0.to_be_bytes());
        log.iter().for_each(|e| hash.update(&e.2));
        for item in log.iter().filter_map(|e| Entry::decode(&e.2).unwrap()).flat_map(|e| e.piggybacked) {
            match item.transition {
                Transition::CommitEarly(_) => seen.resolved_early += 1,
                _ => seen.piggybacked += 1,
            }
        }
    }
    hash.finish()
}

#[test]
fn histories_keep_the_invariants() {
    let seeds = std::env::var("ISOCHRONE_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(SEEDS);
    let mut seen = Seen::default();
    for seed in 0..seeds {
        println!("seed {seed}");
        run(seed, &mut seen);
    }
    println!("{seen:?}");
    let each = [
        seen.resolved_early,
        seen.piggybacked,
        seen.one_step,
        seen.two_pieces,
        seen.staged,
        seen.pushed_at_max,
        seen.pushed_at_candidate,
        seen.committed_unheard,
        seen.aborted,
        seen.reads,
        seen.scans,
        seen.validated,
        seen.closed,
        seen.forgotten,
        seen.splits,
        seen.uncertain,
        seen.handed_over,
        seen.resumed,
        seen.unleased,
        seen.installed,
        seen.not_installed,
    ];
    assert!(seeds < SEEDS || each.iter().all(|n| *n > 10), "{seen:?}");
}

#[test]
fn the_same_seed_gives_the_same_logs() {
    assert_eq!(run(7, &mut Seen::default()), run(7, &mut Seen::default()));
}
