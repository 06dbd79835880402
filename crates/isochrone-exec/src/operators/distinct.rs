//! DISTINCT and set operations. The first of equal rows is given, and rows keep their order.
//!
//! When the rows that were seen do not fit, further new ones are put off: they are sorted by their hash, and the first of each are sorted
//! back into their order (OP5). The right side of INTERSECT and EXCEPT must fit.

use isochrone_plan::batch::{BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::expr::Kind;
use isochrone_plan::node::{Node, NodeOp, SortNodeKey};
use isochrone_plan::rel::SetOpKind;
use isochrone_types::{Datum, Error};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::Exec;
use crate::operators::ops::Op;
use crate::operators::segments::Segments;
use crate::operators::sorter::{SortKey, Sorted, Sorter, compare_rows, hash_key};

/// The keys of the rows that came.
#[derive(Default)]
pub(crate) struct Seen {
    keys: FxHashSet<Key>,
    charged: usize,
    /// Rows that were put off, each with its number and its hash; and how many.
    later: Option<(Sorter, i64)>,
    /// The first of each of those.
    rest: Option<Sorted>,
}

/// The values that tell rows apart. Most keys have one, which needs no allocation.
#[derive(PartialEq, Eq, Hash)]
enum Key {
    One([Datum; 1]),
    Other(Vec<Datum>),
}

impl std::ops::Deref for Key {
    type Target = [Datum];

    fn deref(&self) -> &[Datum] {
        match self {
            Key::One(value) => value,
            Key::Other(values) => values,
        }
    }
}

fn key_of(b: &Batch, slots: &[usize], row: usize) -> Key {
    let value = |slot: &usize| b.get(*slot, row).clone();
    match slots {
        [slot] => Key::One([value(slot)]),
        _ => Key::Other(slots.iter().map(value).collect()),
    }
}

fn key_bytes(key: &[Datum]) -> usize {
    key.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES
}

impl Seen {
    /// Drops the rows whose values in these slots came before. Answers the bytes that the others take here.
    fn note(&mut self, b: &mut Batch, slots: &[usize]) -> usize {
        let mut bytes = 0;
        let is_new = |row| {
            let key = key_of(b, slots, row);
            let (size, is_new) = (key_bytes(&key), self.keys.insert(key));
            bytes += if is_new { size } else { 0 };
            is_new
        };
        let keep = Vec::from_iter((0..b.len()).map(is_new));
        b.retain(&keep);
        bytes
    }

    /// Drops the rows whose values in these slots came before; 53200 when the others do not fit.
    pub fn retain_new(&mut self, b: &mut Batch, slots: &[usize], x: &mut Exec<'_>) -> Result<(), Error> {
        x.state.charge(self.note(b, slots))
    }

    /// The rows of a batch that are new and can be given now, if there are any. The others come from [`Seen::rest`].
    pub fn sift(&mut self, mut b: Batch, slots: &[usize], x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        if let Some((sorter, count)) = &mut self.later {
            let keep = Vec::from_iter((0..b.len()).map(|row| !self.keys.contains(&key_of(&b, slots, row))));
            b.retain(&keep);
            let hash = |row| Datum::Int8(hash_key(slots.iter().map(|slot| b.get(*slot, row))) as i64);
            let hashes = (0..b.len()).map(hash).collect();
            b.push_numbers(count);
            b.push_column(hashes);
            return sorter.push(b, x).map(|()| None);
        }
        let bytes = self.note(&mut b, slots);
        if !x.keep(self.charged, bytes)? {
            x.state.charge(bytes)?;
            self.later = Some((Sorter::by_last(b.width() + 2), 0));
        }
        self.charged += bytes;
        Ok((!b.is_empty()).then_some(b))
    }

    /// After the last batch: the new rows that were put off, of `width` columns.
    pub async fn rest(
        &mut self,
        width: usize,
        slots: &[usize],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if let Some((sorter, _)) = self.later.take() {
            self.keys = FxHashSet::default();
            x.state.release(std::mem::take(&mut self.charged));
            let (mut by_hash, mut firsts) = (sorter.finish(x).await?, Sorter::by_last(width + 1));
            while let Some(mut b) = by_hash.next(x).await? {
                let last = b.number(b.len() - 1);
                self.note(&mut b, slots);
                // Only the keys with the last hash can come again.
                self.keys.retain(|key| hash_key(key.iter()) as i64 == last);
                x.state.release(self.charged);
                self.charged = self.keys.iter().map(|key| key_bytes(key)).sum();
                x.state.charge(self.charged)?;
                firsts.push(b.narrowed(width + 1), x)?;
            }
            self.rest = Some(firsts.finish(x).await?);
        }
        let Some(rest) = &mut self.rest else { return Ok(None) };
        Ok(rest.next(x).await?.map(|b| b.narrowed(width)))
    }
}

/// DISTINCT in progress.
pub(crate) struct DistinctRun {
    pub segments: Segments,
    seen: Seen,
}

impl DistinctRun {
    pub fn new(input: &Node) -> DistinctRun {
        DistinctRun { segments: Segments::new(input), seen: Seen::default() }
    }

    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let NodeOp::Distinct { input, on, presorted } = &node.op else {
            return Err(Error::internal("the state of DISTINCT does not fit its node"));
        };
        loop {
            while let Some(b) = self.segments.next(Some(node), input, presorted, x).await? {
                if let Some(new) = self.seen.sift(b, on, x)? {
                    return Ok(Some(new));
                }
            }
            let rest = self.seen.rest(input.cols.len(), on, x).await?;
            if rest.is_some() || !self.segments.advance() {
                return Ok(rest);
            }
            x.state.release(std::mem::take(&mut self.seen).charged);
        }
    }
}

/// A set operation in progress.
pub(crate) struct SetOpRun {
    pub left: Op,
    pub right: Op,
    /// Of a merge: the last batch of each side, and its next row. `None` at the side's end.
    heads: [Option<(Batch, usize)>; 2],
    left_done: bool,
    /// Of INTERSECT and EXCEPT: the rows of the right side, with how often they may still count.
    others: Option<FxHashMap<Vec<Datum>, usize>>,
    given: Seen,
}

impl SetOpRun {
    pub fn new(left: Op, right: Op) -> SetOpRun {
        let heads = [Some(Default::default()), Some(Default::default())];
        SetOpRun { left, right, heads, left_done: false, others: None, given: Seen::default() }
    }

    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let &NodeOp::SetOp { op, all, ref left, ref right, ref merge } = &node.op else {
            return Err(Error::internal("a set operation's state does not fit its node"));
        };
        let slots = Vec::from_iter(0..left.cols.len());
        while let Some(b) = match merge.is_empty() {
            true => self.candidates(op, all, left, right, x).await?,
            false => self.merged([left, right], merge, x).await?,
        } {
            let new = if all { Some(b).filter(|b| !b.is_empty()) } else { self.given.sift(b, &slots, x)? };
            if new.is_some() {
                return Ok(new);
            }
        }
        self.given.rest(slots.len(), &slots, x).await
    }

    /// The next rows of two sorted sides, up to the end of the batch of one.
    async fn merged(
        &mut self,
        sides: [&Node; 2],
        keys: &[SortNodeKey],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let is_used_up = |(batch, row): &(Batch, usize)| *row == batch.len();
        for ((head, op), side) in self.heads.iter_mut().zip([&mut self.left, &mut self.right]).zip(sides) {
            if head.as_ref().is_some_and(is_used_up) {
                *head = op.next(side, x).await?.map(|batch| (batch, 0));
            }
        }
        let key = |k: &SortNodeKey| match k.expr.kind {
            Kind::Slot(slot) => Ok(SortKey { slot, desc: k.desc, nulls_first: k.nulls_first }),
            _ => Err(Error::internal("a merge is not by columns")),
        };
        let (keys, mut out) =
            (keys.iter().map(key).collect::<Result<Vec<_>, _>>()?, Batch::empty(sides[0].cols.len()));
        while let Some(head) =
            self.heads.iter_mut().flatten().min_by(|a, b| compare_rows(&keys, (&a.0, a.1), (&b.0, b.1)))
        {
            out.push_row(head.0.take_row(head.1));
            head.1 += 1;
            if is_used_up(head) || out.len() == BATCH_ROWS {
                return Ok(Some(out));
            }
        }
        Ok(None)
    }

    /// The next rows of the result, perhaps none, with their duplicates.
    async fn candidates(
        &mut self,
        op: SetOpKind,
        all: bool,
        left: &Node,
        right: &Node,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if op == SetOpKind::Union {
            if !self.left_done
                && let Some(b) = self.left.next(left, x).await?
            {
                return Ok(Some(b));
            }
            self.left_done = true;
            return self.right.next(right, x).await;
        }
        let others = match &mut self.others {
            Some(others) => others,
            None => self.others.insert(count_rows(&mut self.right, right, x).await?),
        };
        let Some(mut b) = self.left.next(left, x).await? else { return Ok(None) };
        let is_kept = |row| {
            let count = others.get_mut(&b.row(row)).filter(|count| **count > 0);
            count.map(|count| *count -= usize::from(all)).is_some() == (op == SetOpKind::Intersect)
        };
        let keep = Vec::from_iter((0..b.len()).map(is_kept));
        b.retain(&keep);
        Ok(Some(b))
    }
}

/// How often each row comes.
async fn count_rows(
    op: &mut Op,
    node: &Node,
    x: &mut Exec<'_>,
) -> Result<FxHashMap<Vec<Datum>, usize>, Error> {
    let mut counts = FxHashMap::default();
    while let Some(b) = op.next(node, x).await? {
        let mut bytes = 0;
        for row in 0..b.len() {
            *counts.entry(b.row(row)).or_insert_with_key(|key| {
                bytes += key_bytes(key);
                0
            }) += 1;
        }
        x.state.charge(bytes)?;
    }
    Ok(counts)
}
