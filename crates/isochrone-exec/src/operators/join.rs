//! Joins by hash and by loop. Output is made a batch at a time, so that no join holds more than its right side.

mod parts;

use std::hash::Hasher;

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::{Node, NodeOp};
use isochrone_plan::rel::JoinKind;
use isochrone_plan::scalar::eval::{RowRef, eval_batch, eval_true};
use isochrone_types::pushdown::Bloom;
use isochrone_types::{Datum, Error, hash};
use rustc_hash::{FxHashMap, FxHasher};

use self::parts::{Parts, Side};
use crate::operators::ops::Op;
use crate::operators::sorter::{Sorted, Sorter};
use crate::operators::{branches, demand};
use crate::{BATCH_WORK, Exec};

/// No further row in a chain.
const NONE: u32 = u32::MAX;
/// What a row costs in a [`HashIndex`] beside its keys: the map is half empty after it has grown.
const CHAIN_BYTES: usize = 40;
/// Pairs of rows looked at between two pauses.
const CANDIDATES_MAX: usize = 1 << 16;

/// A [`Bloom`] filter of more keys would not stay in a processor's cache.
const FILTERED_KEYS_MAX: usize = 1 << 18;

/// The right side's rows by the hash of their keys.
struct HashIndex {
    heads: FxHashMap<u64, u32>,
    next: Vec<u32>,
    keys: Vec<Vec<Datum>>,
}

fn hash_of<'d>(values: impl Iterator<Item = &'d Datum>) -> Option<u64> {
    let mut h = FxHasher::default();
    for v in values {
        if v.is_null() {
            return None;
        }
        hash(v, &mut h);
    }
    Some(h.finish())
}

/// What rows of the right side cost with their index of so many keys, but for what lies behind computed keys.
fn right_bytes(rows: &Batch, keys: usize) -> usize {
    let indexed = if keys == 0 { 0 } else { keys * size_of::<Datum>() + CHAIN_BYTES };
    rows.memory_bytes() + rows.len() * (1 + indexed)
}

/// What a join's node says.
#[derive(Clone, Copy)]
struct Join<'p> {
    kind: JoinKind,
    left: &'p Node,
    right: &'p Node,
    left_keys: &'p [Expr],
    right_keys: &'p [Expr],
    residual: Option<&'p Expr>,
}

impl<'p> Join<'p> {
    fn of(node: &'p Node) -> Result<Join<'p>, Error> {
        match &node.op {
            NodeOp::HashJoin { kind, left, right, left_keys, right_keys, residual, .. } => {
                Ok(Join { kind: *kind, left, right, left_keys, right_keys, residual: residual.as_ref() })
            }
            NodeOp::LoopJoin { kind, left, right, residual } => Ok(Join {
                kind: *kind,
                left,
                right,
                left_keys: &[],
                right_keys: &[],
                residual: residual.as_ref(),
            }),
            _ => Err(Error::internal("a join's state does not fit its node")),
        }
    }
}

/// A hash or loop join in progress.
pub(crate) struct JoinRun {
    pub(crate) left: Op,
    /// Only its first rows may be wanted.
    pub(crate) ends_early: bool,
    right: Option<Batch>,
    index: Option<HashIndex>,
    right_matched: Vec<bool>,
    batch: Option<Batch>,
    left_keys: Vec<Vec<Datum>>,
    row: usize,
    /// The next right row to try for `row`; `None`: `row` is new.
    at: Option<u32>,
    matched: bool,
    /// Rows of the right side without a partner come out from here on.
    tail: Option<usize>,
    /// For the right side, in bytes.
    charged: usize,
    /// If the right side does not fit: the fields above are of one part.
    parts: Option<Parts>,
    /// With parts: the numbers of the rows of `batch`, and of the left halves of the last output.
    numbers: Vec<Datum>,
    out_numbers: Vec<Datum>,
    /// With parts: all output, in the order of the left side.
    ordered: Option<Sorted>,
}

impl JoinRun {
    pub fn new(left: Op) -> JoinRun {
        JoinRun {
            left,
            ends_early: false,
            right: None,
            index: None,
            right_matched: Vec::new(),
            batch: None,
            left_keys: Vec::new(),
            row: 0,
            at: None,
            matched: false,
            tail: None,
            charged: 0,
            parts: None,
            numbers: Vec::new(),
            out_numbers: Vec::new(),
            ordered: None,
        }
    }

    /// Reads the first rows of the left side and their keys. Were they all?
    async fn read_ahead(&mut self, left: &Node, keys: &[Expr], x: &mut Exec<'_>) -> Result<bool, Error> {
        let (mut rows, mut all) = (Batch::empty(left.cols.len()), false);
        while !all && rows.len() < BATCH_ROWS && rows.memory_bytes() < BATCH_BYTES {
            all = self.left.next(left, x).await?.map(|b| rows.append(b)).is_none();
        }
        self.left_keys = keys.iter().map(|k| eval_batch(k, &rows, &x.cx())).collect::<Result<_, _>>()?;
        self.batch = (!rows.is_empty()).then_some(rows);
        Ok(all)
    }

    /// Reads the right side. If that does not fit, the left side too.
    async fn build(&mut self, mut op: Op, join: Join<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        let (mut all, keys) = (Batch::empty(join.right.cols.len()), join.right_keys);
        while let Some(b) = op.next(join.right, x).await? {
            let bytes = right_bytes(&b, keys.len());
            all.append(b);
            // A loop join has nothing to make parts by.
            if !x.keep(if keys.is_empty() { 0 } else { self.charged }, bytes)? {
                return Box::pin(self.make_parts(all, op, join, x)).await;
            }
            self.charged += bytes;
        }
        drop(op);
        self.index(all, join, x)
    }

    /// `first`: the rows of the right side that `op` has given.
    async fn make_parts(
        &mut self,
        first: Batch,
        mut op: Op,
        join: Join<'_>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        x.state.release(std::mem::take(&mut self.charged));
        let (mut right, mut left) = (Side::new(first.width()), Side::new(join.left.cols.len()));
        right.push(first, join.right_keys, x)?;
        while let Some(b) = op.next(join.right, x).await? {
            right.push(b, join.right_keys, x)?;
        }
        let right = right.finish(x).await?;
        if let Some(ahead) = self.batch.take() {
            left.push(ahead, join.left_keys, x)?;
        }
        while let Some(b) = self.left.next(join.left, x).await? {
            left.push(b, join.left_keys, x)?;
        }
        self.parts = Some(Parts::new(left.finish(x).await?, right));
        self.next_part(join, x).await.map(drop)
    }

    /// False: there is none.
    async fn next_part(&mut self, join: Join<'_>, x: &mut Exec<'_>) -> Result<bool, Error> {
        let Some(parts) = &mut self.parts else { return Ok(false) };
        (self.right, self.index) = (Some(Batch::default()), None);
        x.state.release(std::mem::take(&mut self.charged));
        let Some((all, charged)) = parts.next_right(join.right.cols.len(), join.right_keys.len(), x).await?
        else {
            return Ok(false);
        };
        (self.charged, self.tail) = (charged, None);
        self.index(all, join, x).map(|()| true)
    }

    /// Makes these rows the right side.
    fn index(&mut self, all: Batch, join: Join<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        let (kind, keys) = (join.kind, join.right_keys);
        if u32::try_from(all.len()).is_err() || all.len() as u32 == NONE {
            return Err(Error::new(
                isochrone_types::SqlState::PROGRAM_LIMIT_EXCEEDED,
                "a join's side has too many rows",
            ));
        }
        if !keys.is_empty() {
            let mut columns = Vec::new();
            for k in keys {
                let column = eval_batch(k, &all, &x.cx())?;
                if !matches!(k.kind, Kind::Slot(_)) {
                    let bytes = column.iter().map(Datum::extent).sum();
                    x.state.charge(bytes)?;
                    self.charged += bytes;
                }
                columns.push(column);
            }
            let mut heads = FxHashMap::with_capacity_and_hasher(all.len(), Default::default());
            let mut next = vec![NONE; all.len()];
            // Backwards, so that chains run in the order of the rows.
            for r in (0..all.len()).rev() {
                x.eval.settings.interrupt.check()?;
                if let Some(h) = hash_of(columns.iter().map(|c| &c[r])) {
                    next[r] = heads.insert(h, r as u32).unwrap_or(NONE);
                }
            }
            self.index = Some(HashIndex { heads, next, keys: columns });
        }
        if kind == JoinKind::Full {
            self.right_matched = vec![false; all.len()];
        }
        self.right = Some(all);
        Ok(())
    }

    /// Tells a long scan on the left side which values its keys have on the right side.
    fn restrict_left(&mut self, left: &Node, keys: &[Expr], x: &mut Exec<'_>) -> Result<(), Error> {
        let Some(index) = self.index.as_ref().filter(|index| index.next.len() <= FILTERED_KEYS_MAX) else {
            return Ok(());
        };
        for (key, values) in keys.iter().zip(&index.keys) {
            if let Kind::Slot(slot) = key.kind
                && let Some((run, scan)) = self.left.source_of(left, slot)
                && let Some(set) = Bloom::of(values)
            {
                x.state.charge(set.bytes())?;
                run.restrict(scan, slot, set);
            }
        }
        Ok(())
    }

    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let join = Join::of(node)?;
        let Join { kind, left, right, left_keys, right_keys, .. } = join;
        if self.right.is_none() {
            let mut op = Op::new(right);
            let demand = std::mem::replace(&mut x.state.demand, demand::ALL);
            let may_narrow = kind != JoinKind::Full && right.is_virtual() && demand == demand::ALL;
            if may_narrow && self.read_ahead(left, left_keys, x).await? {
                right_keys
                    .iter()
                    .zip(&self.left_keys)
                    .for_each(|(key, values)| op.narrow(right, key, values.clone()));
            } else if !may_narrow
                && kind != JoinKind::Full
                && left.rows <= BATCH_ROWS as f64
                && !node.has_effects
            {
                // A small side is often empty, and then the other need not be read.
                let Some(first) = self.left.next(left, x).await? else {
                    (self.right, self.tail, x.state.demand) = (Some(Batch::default()), Some(0), demand);
                    return Ok(None);
                };
                self.left_keys =
                    left_keys.iter().map(|k| eval_batch(k, &first, &x.cx())).collect::<Result<_, _>>()?;
                self.batch = Some(first);
            }
            self.build(op, join, x).await?;
            x.state.demand = demand;
            if !kind.keeps_unmatched() && self.parts.is_none() && node.rows * 2.0 < left.rows {
                self.restrict_left(left, left_keys, x)?;
            }
            if !kind.keeps_unmatched() && self.right.as_ref().is_some_and(Batch::is_empty) {
                self.tail = Some(0);
            }
        }
        let keeps_order = matches!(&node.op, NodeOp::HashJoin { keeps_order: true, .. });
        if self.parts.is_none() || !keeps_order {
            return self.next_of_any_part(join, x).await;
        }
        let width = left.cols.len() + right.cols.len();
        if self.ordered.is_none() {
            let mut sorter = Sorter::by_last(width + 1);
            while let Some(mut out) = self.next_of_any_part(join, x).await? {
                out.push_column(std::mem::take(&mut self.out_numbers));
                sorter.push(out, x)?;
            }
            self.ordered = Some(Box::pin(sorter.finish(x)).await?);
        }
        let ordered = self.ordered.as_mut().expect("the output is sorted");
        Ok(ordered.next(x).await?.map(|out| out.narrowed(width)))
    }

    async fn next_of_any_part(&mut self, join: Join<'_>, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        loop {
            let out = self.next_of_this_part(join, x).await?;
            if out.is_some() || !self.next_part(join, x).await? {
                return Ok(out);
            }
        }
    }

    async fn next_left(&mut self, left: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let Some(parts) = &mut self.parts else { return self.left.next(left, x).await };
        let Some((batch, numbers)) = parts.next_left(left.cols.len(), x).await? else { return Ok(None) };
        self.numbers = numbers;
        Ok(Some(batch))
    }

    async fn next_of_this_part(&mut self, join: Join<'_>, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let Join { kind, left, right, left_keys, residual, .. } = join;
        let mut out = Batch::empty(left.cols.len() + right.cols.len());
        self.out_numbers.clear();
        while out.len() < BATCH_ROWS.min(x.state.demand) {
            if let Some(from) = self.tail {
                let all = self.right.as_ref().expect("the right side is built");
                if kind != JoinKind::Full {
                    break;
                }
                let Some(r) = (from..all.len()).find(|r| !self.right_matched[*r]) else { break };
                out.push_row(std::iter::repeat_n(Datum::Null, left.cols.len()).chain(all.row(r)));
                self.tail = Some(r + 1);
                continue;
            }
            if self.batch.is_none() {
                if self.ends_early && !out.is_empty() {
                    break;
                }
                match self.next_left(left, x).await? {
                    None => {
                        self.tail = Some(0);
                        continue;
                    }
                    Some(b) => {
                        let cx = x.cx();
                        self.left_keys.clear();
                        for k in left_keys {
                            self.left_keys.push(eval_batch(k, &b, &cx)?);
                        }
                        self.row = 0;
                        self.at = None;
                        self.batch = Some(b);
                    }
                }
            }
            x.pause(BATCH_WORK).await?;
            let pending = residual.map(|condition| branches::mark_pending(condition, x)).unwrap_or_default();
            let pairs = self.probe(kind, residual, BATCH_ROWS - out.len(), x)?;
            if !pending.is_empty() {
                branches::run_awaited(pending, x).await?;
            }
            let (batch, all) =
                self.batch.as_ref().zip(self.right.as_ref()).expect("both sides have rows at hand");
            out.push_pairs(batch, all, &pairs);
            self.out_numbers
                .extend(pairs.iter().filter_map(|(row, _)| self.numbers.get(*row as usize).cloned()));
            if self.row >= batch.len() {
                self.batch = None;
            }
        }
        Ok(if out.is_empty() { None } else { Some(out) })
    }

    /// Goes on with the left batch until it ends or `room` pairs of rows are found. Without a partner, the second is [`NONE`].
    fn probe(
        &mut self,
        kind: JoinKind,
        residual: Option<&Expr>,
        room: usize,
        x: &Exec<'_>,
    ) -> Result<Vec<(u32, u32)>, Error> {
        let cx = x.cx();
        let all = self.right.as_ref().expect("the right side is built");
        let batch = self.batch.as_ref().expect("there is a batch");
        let (mut pairs, mut tried) = (Vec::with_capacity(room.min(batch.len())), 0usize);
        while self.row < batch.len() {
            let keys = &self.left_keys;
            let row = self.row;
            let mut at = match self.at {
                Some(at) => at,
                None => {
                    self.matched = false;
                    match &self.index {
                        None if all.is_empty() => NONE,
                        None => 0,
                        Some(index) => hash_of(keys.iter().map(|c| &c[row]))
                            .and_then(|h| index.heads.get(&h).copied())
                            .unwrap_or(NONE),
                    }
                }
            };
            while at != NONE {
                tried += 1;
                let due = tried > 1 && x.eval.settings.interrupt.is_due();
                if pairs.len() >= room || tried > CANDIDATES_MAX || due {
                    self.at = Some(at);
                    return Ok(pairs);
                }
                let r = at as usize;
                let candidate = match &self.index {
                    None => true,
                    Some(index) => index.keys.iter().zip(keys).all(|(k, l)| k[r] == l[row]),
                };
                if candidate
                    && match residual {
                        None => true,
                        Some(e) => match eval_true(e, RowRef::Pair(batch, row, all, r), &cx) {
                            Err(_) if cx.subs.iter().flatten().any(|answer| answer.is_awaited()) => {
                                self.at = Some(at);
                                return Ok(pairs);
                            }
                            result => result?,
                        },
                    }
                {
                    self.matched = true;
                    if kind == JoinKind::Full {
                        self.right_matched[r] = true;
                    }
                    if kind != JoinKind::Anti {
                        pairs.push((row as u32, at));
                    }
                    if kind.stops_at_match() {
                        break;
                    }
                }
                at = match &self.index {
                    Some(index) => index.next[r],
                    None if r + 1 < all.len() => at + 1,
                    None => NONE,
                };
            }
            if !self.matched && kind.keeps_unmatched() {
                pairs.push((row as u32, NONE));
            }
            self.row += 1;
            self.at = None;
            if pairs.len() >= room {
                break;
            }
        }
        Ok(pairs)
    }
}
