//! Operators that keep rows: sorting, grouping, set operations.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::hash::Hasher;

use isochrone_types::{AggState, Datum, Error, Interrupt, compare, hash};
use rustc_hash::{FxHashMap, FxHashSet, FxHasher};

use super::batch::{BATCH_ROWS, Batch};
use super::eval::{RowRef, at_hand, eval, eval_batch, eval_true};
use super::ops::{Op, limit_values};
use super::{Exec, ROW_BYTES};
use crate::plan::expr::{Expr, Kind};
use crate::plan::node::{AggregateNode, Node, SortNodeKey};
use crate::plan::rel::{GroupingSet, SetOpKind};

fn compare_keys<'d>(
    keys: &[SortNodeKey],
    a: impl Iterator<Item = &'d Datum>,
    b: impl Iterator<Item = &'d Datum>,
) -> Ordering {
    for ((k, x), y) in keys.iter().zip(a).zip(b) {
        let o = match (x.is_null(), y.is_null()) {
            (true, true) => Ordering::Equal,
            (true, false) if k.nulls_first => Ordering::Less,
            (true, false) => Ordering::Greater,
            (false, true) if k.nulls_first => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) if k.desc => compare(y, x),
            (false, false) => compare(x, y),
        };
        if o != Ordering::Equal {
            return o;
        }
    }
    Ordering::Equal
}

/// A sort in progress.
#[derive(Default)]
pub(crate) struct SortRun {
    sorted: Option<Sorted>,
}

/// Rows, and the order in which they come out.
struct Sorted {
    rows: Batch,
    order: Vec<u32>,
    at: usize,
}

impl SortRun {
    pub async fn next(
        &mut self,
        input: &Node,
        keys: &[SortNodeKey],
        top: Option<&(Expr, Option<Expr>)>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if self.sorted.is_none() {
            let wanted = match top {
                None => None,
                Some((limit, offset)) => {
                    let (limit, offset) = limit_values(Some(limit), offset.as_ref(), x)?;
                    limit.map(|l| usize::try_from(l.saturating_add(offset)).unwrap_or(usize::MAX))
                }
            };
            self.sorted = Some(sort(input, keys, wanted, x).await?);
        }
        let Some(sorted) = &mut self.sorted else { return Ok(None) };
        let end = (sorted.at + BATCH_ROWS).min(sorted.order.len());
        if sorted.at == end {
            return Ok(None);
        }
        let batch = sorted.rows.gather(&sorted.order[sorted.at..end]);
        sorted.at = end;
        Ok(Some(batch))
    }
}

/// Items that are sorted, or merged, between two looks at whether the statement is to go on.
const SORTED_AT_ONCE: usize = 1 << 13;

/// The order of `n` items; equal ones keep theirs. In steps, because a sort of millions takes seconds (X2, X4).
fn sorted(
    n: usize,
    interrupt: &Interrupt,
    mut compare: impl FnMut(u32, u32) -> Ordering,
) -> Result<Vec<u32>, Error> {
    let mut index: Vec<u32> = (0..n as u32).collect();
    for run in index.chunks_mut(SORTED_AT_ONCE) {
        interrupt.check()?;
        run.sort_by(|a, b| compare(*a, *b));
    }
    let (mut width, mut merged) =
        (SORTED_AT_ONCE, Vec::with_capacity(if n > SORTED_AT_ONCE { n } else { 0 }));
    while width < n {
        for two in index.chunks(2 * width) {
            let (mut left, mut right) = two.split_at(width.min(two.len()));
            while let ([l, later @ ..], [r, rest @ ..]) = (left, right) {
                if merged.len().is_multiple_of(SORTED_AT_ONCE) {
                    interrupt.check()?;
                }
                if compare(*l, *r).is_le() {
                    merged.push(*l);
                    left = later;
                } else {
                    merged.push(*r);
                    right = rest;
                }
            }
            merged.extend_from_slice(left);
            merged.extend_from_slice(right);
        }
        std::mem::swap(&mut index, &mut merged);
        merged.clear();
        width *= 2;
    }
    Ok(index)
}

fn order(
    rows: &Batch,
    columns: &[Vec<Datum>],
    keys: &[SortNodeKey],
    x: &Exec<'_>,
) -> Result<Vec<u32>, Error> {
    let at = |r: u32| columns.iter().map(move |c| &c[r as usize]);
    sorted(rows.len(), &x.eval.settings.interrupt, |a, b| compare_keys(keys, at(a), at(b)))
}

async fn sort(
    input: &Node,
    keys: &[SortNodeKey],
    wanted: Option<usize>,
    x: &mut Exec<'_>,
) -> Result<Sorted, Error> {
    let mut op = Op::new(input);
    let mut all = Batch::empty(input.cols.len());
    let mut columns: Vec<Vec<Datum>> = vec![Vec::new(); keys.len()];
    let mut charged = 0;
    if wanted == Some(0) {
        return Ok(Sorted { rows: all, order: Vec::new(), at: 0 });
    }
    // What lies behind the value of a column is there once.
    let key_bytes = |k: &SortNodeKey, values: &[Datum]| {
        let behind = match k.expr.kind {
            Kind::Slot(_) => 0,
            _ => values.iter().map(Datum::extent).sum(),
        };
        std::mem::size_of_val(values) + behind
    };
    while let Some(b) = op.next(input, x).await? {
        // Twice four bytes for the order.
        let mut bytes = b.memory_bytes() + 8 * b.len();
        {
            let cx = x.cx();
            for (c, k) in columns.iter_mut().zip(keys) {
                let values = eval_batch(&k.expr, &b, &cx)?;
                bytes += key_bytes(k, &values);
                c.extend(values);
            }
        }
        charged += bytes;
        x.state.charge(bytes)?;
        all.append(b);
        // Only the first rows are wanted: the others go as soon as there are many.
        if let Some(n) = wanted
            && all.len() > 2 * n.max(BATCH_ROWS)
        {
            let mut index = order(&all, &columns, keys, x)?;
            index.truncate(n);
            all = all.gather(&index);
            for c in &mut columns {
                *c = index.iter().map(|r| c[*r as usize].clone()).collect();
            }
            x.state.release(charged);
            charged = all.memory_bytes() + 8 * all.len();
            charged += columns.iter().zip(keys).map(|(c, k)| key_bytes(k, c)).sum::<usize>();
            x.state.charge(charged)?;
        }
    }
    let mut index = order(&all, &columns, keys, x)?;
    if let Some(n) = wanted {
        index.truncate(n);
    }
    Ok(Sorted { rows: all, order: index, at: 0 })
}

/// Bytes after which a grouping pays for what it keeps: a row may bring large values.
const UNPAID_BYTES: usize = 256 << 10;

/// One group's aggregates.
struct Group {
    key: Vec<Datum>,
    /// The group before it whose key has the same hash.
    same_hash: Option<usize>,
    states: Vec<AggState>,
    /// Empty where no aggregate is DISTINCT.
    distinct: Vec<FxHashSet<Vec<Datum>>>,
    /// Arguments and sort keys of aggregates with ORDER BY; empty where there are none.
    ordered: Vec<Vec<(Vec<Datum>, Vec<Datum>)>>,
}

impl Group {
    fn new(key: Vec<Datum>, aggregates: &[AggregateNode]) -> Group {
        let for_all = |wanted: bool| if wanted { aggregates.len() } else { 0 };
        let distinct = for_all(aggregates.iter().any(|a| a.distinct));
        let ordered = for_all(aggregates.iter().any(|a| !a.order.is_empty()));
        Group {
            key,
            same_hash: None,
            states: aggregates.iter().map(|a| a.spec.init()).collect(),
            distinct: (0..distinct).map(|_| FxHashSet::default()).collect(),
            ordered: (0..ordered).map(|_| Vec::new()).collect(),
        }
    }

    /// What a group costs before it has seen a row: itself, its key, its place in the map, its lists.
    fn bytes(key: &[Datum], aggregates: &[AggregateNode]) -> usize {
        2 * (key.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES)
            + size_of::<Group>()
            + aggregates.len() * (size_of::<AggState>() + ROW_BYTES)
    }
}

fn hash_key<'d>(key: impl Iterator<Item = &'d Datum>) -> u64 {
    let mut hasher = FxHasher::default();
    key.for_each(|value| hash(value, &mut hasher));
    hasher.finish()
}

/// What an aggregate keeps of a row, if that grows with the rows or is large.
fn kept(a: &AggregateNode, state: &AggState, args: &[Datum]) -> usize {
    match a.spec.name {
        // The text grows, and is copied once.
        "string_agg" => 2 * args.iter().map(Datum::extent).sum::<usize>(),
        // Its list is half empty after it has grown.
        name if name == "array_agg" || name.starts_with("json") => {
            args.iter().map(|d| d.memory_bytes() + size_of::<Datum>()).sum()
        }
        "min" | "max" => {
            let new = args.iter().map(Datum::extent).sum::<usize>();
            new.saturating_sub(state.memory_bytes())
        }
        _ => 0,
    }
}

/// A grouping in progress.
#[derive(Default)]
pub(crate) struct AggregateRun {
    result: Option<VecDeque<Batch>>,
}

impl AggregateRun {
    pub async fn next(
        &mut self,
        input: &Node,
        keys: &[Expr],
        aggregates: &[AggregateNode],
        sets: &[GroupingSet],
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if self.result.is_none() {
            self.result = Some(group(input, keys, aggregates, sets, x).await?);
        }
        Ok(self.result.as_mut().and_then(VecDeque::pop_front))
    }
}

async fn group(
    input: &Node,
    keys: &[Expr],
    aggregates: &[AggregateNode],
    sets: &[GroupingSet],
    x: &mut Exec<'_>,
) -> Result<VecDeque<Batch>, Error> {
    let mut op = Op::new(input);
    let mut groups: Vec<Group> = Vec::new();
    // The last group with each hash of a key.
    let mut by_hash: FxHashMap<u64, usize> = FxHashMap::default();
    if keys.is_empty() {
        groups.push(Group::new(Vec::new(), aggregates));
    }
    // An empty grouping set has its row even if no row comes.
    for key in sets.iter().filter_map(|set| set.iter().cloned().collect::<Option<Vec<Datum>>>()) {
        x.state.charge(Group::bytes(&key, aggregates))?;
        let same_hash = by_hash.insert(hash_key(key.iter()), groups.len());
        groups.push(Group { same_hash, ..Group::new(key, aggregates) });
    }
    let all_keys = [GroupingSet::new()];
    let sets = if sets.is_empty() { &all_keys } else { sets };
    // Values of the keys that are no columns.
    let mut computed = vec![Datum::Null; keys.len()];
    // Most aggregates need their one argument only for a moment.
    let is_plain = |a: &AggregateNode| {
        matches!(a.spec.name, "sum" | "avg" | "count") && !a.distinct && a.order.is_empty()
    };
    let plain: Vec<bool> = aggregates.iter().map(is_plain).collect();
    let mut args: Vec<Datum> = Vec::new();
    while let Some(b) = op.next(input, x).await? {
        let mut bytes = 0;
        for (r, set) in (0..b.len()).flat_map(|r| sets.iter().map(move |set| (r, set))) {
            if !set.is_empty() {
                x.eval.settings.interrupt.check()?;
            }
            if bytes >= UNPAID_BYTES {
                x.state.charge(std::mem::take(&mut bytes))?;
            }
            let cx = x.cx();
            let row = RowRef::Batch(&b, r);
            let at = if keys.is_empty() {
                0
            } else {
                let given =
                    |i: usize| set.get(i).and_then(Option::as_ref).or_else(|| at_hand(&keys[i], row, &cx));
                for i in (0..keys.len()).filter(|i| given(*i).is_none()) {
                    computed[i] = eval(&keys[i], row, &cx)?;
                }
                let key = || computed.iter().enumerate().map(|(i, value)| given(i).unwrap_or(value));
                let hash = hash_key(key());
                let mut chain =
                    std::iter::successors(by_hash.get(&hash).copied(), |at| groups[*at].same_hash);
                match chain.find(|at| groups[*at].key.iter().eq(key())) {
                    Some(at) => at,
                    None => {
                        let same_hash = by_hash.insert(hash, groups.len());
                        let group = Group { same_hash, ..Group::new(key().cloned().collect(), aggregates) };
                        bytes += Group::bytes(&group.key, aggregates);
                        groups.push(group);
                        groups.len() - 1
                    }
                }
            };
            let g = &mut groups[at];
            for (i, a) in aggregates.iter().enumerate() {
                if let Some(f) = &a.filter
                    && !eval_true(f, row, &cx)?
                {
                    continue;
                }
                if let (true, [arg]) = (plain[i], a.args.as_slice()) {
                    cx.eval.settings.interrupt.check()?;
                    match at_hand(arg, row, &cx) {
                        Some(value) => g.states[i].update(std::slice::from_ref(value))?,
                        None => g.states[i].update(&[eval(arg, row, &cx)?])?,
                    }
                    continue;
                }
                args.clear();
                for e in &a.args {
                    args.push(eval(e, row, &cx)?);
                }
                if a.distinct {
                    if g.distinct[i].contains(&args) {
                        continue;
                    }
                    bytes += args.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES;
                    g.distinct[i].insert(args.clone());
                }
                if !a.order.is_empty() {
                    let by =
                        a.order.iter().map(|k| eval(&k.expr, row, &cx)).collect::<Result<Vec<_>, _>>()?;
                    bytes += args.iter().chain(&by).map(Datum::memory_bytes).sum::<usize>() + 2 * ROW_BYTES;
                    g.ordered[i].push((args.clone(), by));
                    continue;
                }
                bytes += kept(a, &g.states[i], &args);
                cx.eval.settings.interrupt.check()?;
                g.states[i].update(&args)?;
            }
        }
        if bytes > 0 {
            x.state.charge(bytes)?;
        }
    }
    drop(by_hash);
    let mut out = VecDeque::new();
    let mut batch = Batch::empty(keys.len() + aggregates.len());
    let interrupt = &x.eval.settings.interrupt;
    for mut g in groups {
        interrupt.check()?;
        let mut row = g.key;
        for (i, state) in g.states.into_iter().enumerate() {
            let mut state = state;
            let order = &aggregates[i].order;
            if !order.is_empty() {
                let rows = std::mem::take(&mut g.ordered[i]);
                let by = |r: u32| rows[r as usize].1.iter();
                for r in sorted(rows.len(), interrupt, |a, b| compare_keys(order, by(a), by(b)))? {
                    interrupt.check()?;
                    state.update(&rows[r as usize].0)?;
                }
            }
            row.push(state.finish(x.eval.settings)?);
        }
        batch.push_row(row);
        if batch.len() == BATCH_ROWS {
            let width = batch.width();
            out.push_back(std::mem::replace(&mut batch, Batch::empty(width)));
        }
    }
    if !batch.is_empty() {
        out.push_back(batch);
    }
    Ok(out)
}

/// A set operation in progress.
pub(crate) struct SetOpRun {
    left: Op,
    right: Op,
    left_done: bool,
    /// Rows seen (UNION), or rows of the right side with how often they may still count.
    seen: Option<FxHashMap<Vec<Datum>, usize>>,
    emitted: FxHashSet<Vec<Datum>>,
}

impl SetOpRun {
    pub fn new(left: Op, right: Op) -> SetOpRun {
        SetOpRun { left, right, left_done: false, seen: None, emitted: FxHashSet::default() }
    }

    pub async fn next(
        &mut self,
        op: SetOpKind,
        all: bool,
        left: &Node,
        right: &Node,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        if op == SetOpKind::Union {
            loop {
                let next = if self.left_done {
                    self.right.next(right, x).await?
                } else {
                    self.left.next(left, x).await?
                };
                let Some(mut b) = next else {
                    if self.left_done {
                        return Ok(None);
                    }
                    self.left_done = true;
                    continue;
                };
                if all {
                    return Ok(Some(b));
                }
                let keep = self.first_time(&b, x)?;
                b.retain(&keep);
                if !b.is_empty() {
                    return Ok(Some(b));
                }
            }
        }
        if self.seen.is_none() {
            let mut seen: FxHashMap<Vec<Datum>, usize> = FxHashMap::default();
            while let Some(b) = self.right.next(right, x).await? {
                let mut bytes = 0;
                for r in 0..b.len() {
                    let row = b.row(r);
                    match seen.get_mut(&row) {
                        Some(n) => *n += 1,
                        None => {
                            bytes += row.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES;
                            seen.insert(row, 1);
                        }
                    }
                }
                x.state.charge(bytes)?;
            }
            self.seen = Some(seen);
        }
        while let Some(mut b) = self.left.next(left, x).await? {
            let mut keep = Vec::with_capacity(b.len());
            {
                let seen = self.seen.as_mut().expect("the right side was read");
                for r in 0..b.len() {
                    let row = b.row(r);
                    keep.push(match (op, all) {
                        (SetOpKind::Intersect, false) => seen.contains_key(&row),
                        (SetOpKind::Except, false) => !seen.contains_key(&row),
                        (_, true) => {
                            let there = match seen.get_mut(&row) {
                                Some(n) if *n > 0 => {
                                    *n -= 1;
                                    true
                                }
                                _ => false,
                            };
                            there == (op == SetOpKind::Intersect)
                        }
                        (SetOpKind::Union, _) => true,
                    });
                }
            }
            b.retain(&keep);
            if !all && !b.is_empty() {
                let keep = self.first_time(&b, x)?;
                b.retain(&keep);
            }
            if !b.is_empty() {
                return Ok(Some(b));
            }
        }
        Ok(None)
    }

    /// For each row: did it not come before?
    fn first_time(&mut self, b: &Batch, x: &mut Exec<'_>) -> Result<Vec<bool>, Error> {
        let mut keep = Vec::with_capacity(b.len());
        for r in 0..b.len() {
            let row = b.row(r);
            let bytes = row.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES;
            let new = self.emitted.insert(row);
            if new {
                x.state.charge(bytes)?;
            }
            keep.push(new);
        }
        Ok(keep)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_in_steps_as_at_once() {
        let interrupt = Interrupt::default();
        for n in [0, 1, 7, SORTED_AT_ONCE - 1, SORTED_AT_ONCE, SORTED_AT_ONCE + 1, 5 * SORTED_AT_ONCE + 3] {
            let key = |i: u32| i.wrapping_mul(0x9e37_79b9) >> 22;
            let mut want: Vec<u32> = (0..n as u32).collect();
            want.sort_by_key(|i| key(*i));
            assert_eq!(sorted(n, &interrupt, |a, b| key(a).cmp(&key(b))).unwrap(), want, "{n} items");
        }
        interrupt.ask();
        assert_eq!(sorted(9, &interrupt, |a, b| a.cmp(&b)).unwrap_err().sqlstate.code(), "57014");
    }
}
