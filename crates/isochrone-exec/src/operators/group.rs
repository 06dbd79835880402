//! Grouping, by a hash table. When that does not fit, rows of further groups are sorted by the hash of their keys, and grouped a few at
//! a time afterwards (OP5). The groups that are in memory stay there, and the values that they would go on collecting are
//! `put_off`, as are those of aggregates with ORDER BY. `results` makes their rows.

mod put_off;
mod results;

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::expr::Expr;
use isochrone_plan::node::{AggregateNode, Node, NodeOp};
use isochrone_plan::rel::GroupingSet;
use isochrone_plan::scalar::eval::{EvalCx, RowRef, at_hand, eval, eval_true};
#[cfg(doc)]
use isochrone_types::pushdown::Output;
use isochrone_types::{AggState, Datum, Error};
use rustc_hash::{FxHashMap, FxHashSet};

use self::put_off::PutOff;
use self::results::Results;
use crate::Exec;
use crate::operators::fold::Folding;
use crate::operators::pushdown::translate;
use crate::operators::segments::Segments;
use crate::operators::sorter::{Sorted, Sorter, hash_key};

/// Bytes after which a grouping pays for what it keeps: a row may bring large values.
const UNPAID_BYTES: usize = 256 << 10;

/// A partial group takes about so many times its values when the grouping keeps it.
const GROUP_FACTOR: usize = 4;

/// May a grouping be given partial groups of so many bytes? It cannot put them off.
pub(crate) fn fits_as_groups(bytes: usize, x: &Exec<'_>) -> bool {
    bytes * GROUP_FACTOR <= x.work_bytes()
}

/// One group's aggregates.
struct Group {
    key: Vec<Datum>,
    /// The group before it whose key has the same hash.
    same_hash: Option<usize>,
    states: Vec<AggState>,
    /// Empty where no aggregate is DISTINCT.
    distinct: Vec<FxHashSet<Vec<Datum>>>,
}

impl Group {
    fn new(key: Vec<Datum>, aggregates: &[AggregateNode]) -> Group {
        let distinct = if aggregates.iter().any(|a| a.distinct) { aggregates.len() } else { 0 };
        Group {
            key,
            same_hash: None,
            states: aggregates.iter().map(|a| a.spec.init()).collect(),
            distinct: (0..distinct).map(|_| FxHashSet::default()).collect(),
        }
    }

    /// What a group costs before it has seen a row: itself, its key, its place in the map, its lists.
    fn bytes(key: &[Datum], aggregates: &[AggregateNode]) -> usize {
        2 * (key.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES)
            + size_of::<Group>()
            + aggregates.len() * (size_of::<AggState>() + ROW_BYTES)
    }
}

/// Does it see its rows only once they are sorted? Queries rely on DISTINCT to sort, as in PostgreSQL.
fn is_sorted(a: &AggregateNode) -> bool {
    !a.order.is_empty() || a.distinct && a.spec.depends_on_order()
}

/// Is its result made of all its arguments?
fn collects(a: &AggregateNode) -> bool {
    matches!(a.spec.name, "string_agg" | "array_agg") || a.spec.name.starts_with("json")
}

fn remove_sort_keys(args: &mut [Datum]) {
    for arg in args.iter_mut().filter(|arg| matches!(arg, Datum::Record(_))) {
        *arg = isochrone_types::containers::record::unkeyed(arg).clone();
    }
}

/// What an aggregate keeps of a row, if that grows with the rows or is large.
fn kept(a: &AggregateNode, state: &AggState, args: &[Datum]) -> usize {
    match a.spec.name {
        // The text grows, and is copied once.
        "string_agg" => 2 * args.iter().map(Datum::extent).sum::<usize>(),
        // Its list is half empty after it has grown.
        _ if collects(a) => args.iter().map(|d| d.memory_bytes() + size_of::<Datum>()).sum(),
        "min" | "max" => {
            let new = args.iter().map(Datum::extent).sum::<usize>();
            new.saturating_sub(state.memory_bytes())
        }
        _ => 0,
    }
}

/// The groups that are in memory.
struct Groups<'p> {
    aggregates: &'p [AggregateNode],
    /// Most aggregates need their one argument only for a moment.
    plain: Vec<bool>,
    all: Vec<Group>,
    /// The last group with each hash of a key.
    by_hash: FxHashMap<u64, usize>,
    /// Bytes that they keep: paid for, and not yet.
    charged: usize,
    unpaid: usize,
    args: Vec<Datum>,
    /// The states of users' aggregates, by the numbers of the group and the aggregate.
    folded: FxHashMap<[usize; 2], Folding>,
    /// The arguments of the last row that those have yet to take in, since they may have to wait.
    unfolded: Vec<([usize; 2], Vec<Datum>)>,
    /// There is no room for further values.
    is_full: bool,
    put_off: Option<Box<PutOff>>,
}

impl<'p> Groups<'p> {
    fn new(aggregates: &'p [AggregateNode]) -> Groups<'p> {
        let is_plain = |a: &AggregateNode| {
            matches!(a.spec.name, "sum" | "avg" | "count") && !a.distinct && a.order.is_empty()
        };
        let (all, by_hash, charged, unpaid, args, folded, unfolded) = Default::default();
        Groups {
            aggregates,
            plain: aggregates.iter().map(is_plain).collect(),
            all,
            by_hash,
            charged,
            unpaid,
            args,
            folded,
            unfolded,
            is_full: false,
            put_off: None,
        }
    }

    #[inline]
    fn find<'d>(&self, hash: u64, key: impl Iterator<Item = &'d Datum> + Clone) -> Option<usize> {
        let mut chain = std::iter::successors(self.by_hash.get(&hash).copied(), |at| self.all[*at].same_hash);
        chain.find(|at| self.all[*at].key.iter().eq(key.clone()))
    }

    fn insert(&mut self, hash: u64, key: Vec<Datum>) -> usize {
        self.unpaid += Group::bytes(&key, self.aggregates);
        let same_hash = self.by_hash.insert(hash, self.all.len());
        self.all.push(Group { same_hash, ..Group::new(key, self.aggregates) });
        self.all.len() - 1
    }

    /// Pays for what they keep. False: further groups should not be kept.
    fn pay(&mut self, x: &mut Exec<'_>) -> Result<bool, Error> {
        let bytes = std::mem::take(&mut self.unpaid);
        let has_room = x.keep(self.charged, bytes)?;
        if !has_room {
            x.state.charge(bytes)?;
            self.is_full = true;
        }
        self.charged += bytes;
        self.put_off.iter_mut().try_for_each(|put_off| put_off.flush(x))?;
        Ok(has_room)
    }

    /// Is it time for that?
    #[inline]
    fn must_pay(&self) -> bool {
        self.unpaid + self.put_off.as_ref().map_or(0, |put_off| put_off.bytes) >= UNPAID_BYTES
    }

    /// Adds a row to a group.
    #[inline]
    fn update(&mut self, at: usize, row: RowRef<'_>, cx: &EvalCx<'_>) -> Result<(), Error> {
        let has_others = self.all.len() > 1;
        let (g, args) = (&mut self.all[at], &mut self.args);
        for (i, a) in self.aggregates.iter().enumerate() {
            if let Some(f) = &a.filter
                && !eval_true(f, row, cx)?
            {
                continue;
            }
            if let (true, [arg]) = (self.plain[i], a.args.as_slice()) {
                cx.eval.settings.interrupt.check()?;
                match at_hand(arg, row, cx) {
                    Some(value) => g.states[i].update(std::slice::from_ref(value))?,
                    None => g.states[i].update(&[eval(arg, row, cx)?])?,
                }
                continue;
            }
            args.clear();
            for e in &a.args {
                args.push(eval(e, row, cx)?);
            }
            if a.distinct && g.distinct[i].contains(args) {
                continue;
            } else if a.distinct && !self.is_full {
                self.unpaid += args.iter().map(Datum::memory_bytes).sum::<usize>() + ROW_BYTES;
                g.distinct[i].insert(args.clone());
            }
            // The values of a single group must fit in the end anyway.
            if is_sorted(a) || self.is_full && (a.distinct || has_others && collects(a)) {
                for key in &a.order {
                    args.push(eval(&key.expr, row, cx)?);
                }
                args.rotate_right(a.order.len());
                let put_off = self.put_off.get_or_insert_with(|| Box::new(PutOff::new(self.aggregates)));
                put_off.push([at, i], args.drain(..))?;
                continue;
            } else if a.distinct {
                remove_sort_keys(args);
            }
            if a.fold.is_some() {
                self.unfolded.push(([at, i], args.clone()));
                continue;
            }
            self.unpaid += kept(a, &g.states[i], args);
            cx.eval.settings.interrupt.check()?;
            g.states[i].update(args)?;
        }
        Ok(())
    }

    /// Gives users' aggregates the arguments that wait for them.
    async fn fold(&mut self, x: &mut Exec<'_>) -> Result<(), Error> {
        for (place, args) in std::mem::take(&mut self.unfolded) {
            let Some(fold) = &self.aggregates[place[1]].fold else { continue };
            let state = self.folded.entry(place).or_default();
            let before = state.bytes();
            state.add(fold, args, x).await?;
            self.unpaid += state.bytes() - before;
        }
        Ok(())
    }

    /// Adds what a worker or a program ([`Output::Groups`]) has made of some rows, of so many keys.
    fn merge(&mut self, partial: &Batch, keys: usize) -> Result<(), Error> {
        for r in 0..partial.len() {
            let key = (0..keys).map(|column| partial.get(column, r));
            let hash = hash_key(key.clone());
            let found = if keys == 0 { Some(0) } else { self.find(hash, key.clone()) };
            let at = found.unwrap_or_else(|| self.insert(hash, key.cloned().collect()));
            for (i, state) in self.all[at].states.iter_mut().enumerate() {
                let [count, value] = [0, 1].map(|n| partial.get(keys + 2 * i + n, r));
                self.unpaid += kept(&self.aggregates[i], state, std::slice::from_ref(value));
                state.add_partial(
                    count.as_i64().ok_or_else(|| Error::internal("a partial group has no count"))?,
                    value,
                )?;
            }
        }
        Ok(())
    }
}

/// A grouping in progress.
pub(crate) struct AggregateRun {
    pub segments: Segments,
    /// The groups that have got all their rows.
    ready: Option<Results>,
    /// The rows of the other groups: each with its keys and their hash behind it.
    later: Option<Sorted>,
}

impl AggregateRun {
    pub fn new(input: &Node) -> AggregateRun {
        AggregateRun { segments: Segments::new(input), ready: None, later: None }
    }

    pub async fn next(&mut self, node: &Node, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let NodeOp::Aggregate { input, keys, aggregates, sets, presorted } = &node.op else {
            return Err(Error::internal("a grouping's state does not fit its node"));
        };
        loop {
            if let Some(ready) = &mut self.ready
                && let Some(batch) = ready.next(keys.len(), aggregates, x).await?
            {
                return Ok(Some(batch));
            }
            let mut groups = Groups::new(aggregates);
            if let Some(later) = &mut self.later {
                if !read_later(&mut groups, later, input.cols.len(), x).await? {
                    self.later = None;
                }
            } else if self.ready.is_none() || self.segments.advance() {
                self.later =
                    read_input(&mut groups, &mut self.segments, [node, input], [keys, presorted], sets, x)
                        .await?;
            } else {
                return Ok(None);
            }
            self.ready = Some(Results::new(groups, x).await?);
        }
    }
}

/// Groups the rows of one segment, or as many as fit. Answers the others.
async fn read_input(
    groups: &mut Groups<'_>,
    segments: &mut Segments,
    [node, input]: [&Node; 2],
    [keys, presorted]: [&[Expr]; 2],
    sets: &[GroupingSet],
    x: &mut Exec<'_>,
) -> Result<Option<Sorted>, Error> {
    if keys.is_empty() {
        groups.all.push(Group::new(Vec::new(), groups.aggregates));
    }
    // An empty grouping set has its row even if no row comes.
    for key in sets.iter().filter_map(|set| set.iter().cloned().collect::<Option<Vec<Datum>>>()) {
        groups.insert(hash_key(key.iter()), key);
    }
    let may_push = sets.is_empty() && presorted.is_empty();
    let all_keys = [GroupingSet::new()];
    let sets = if sets.is_empty() { &all_keys } else { sets };
    // Values of the keys that are no columns.
    let mut computed = vec![Datum::Null; keys.len()];
    let width = input.cols.len() + keys.len() + 1;
    // Once there is no room: rows of other groups, and those that it has yet to get.
    let mut later: Option<(Sorter, Batch)> = None;
    loop {
        if later.is_some() {
            // Only rows can be put off.
            segments.input.give_only_rows();
        } else if let Some(scan) = segments.input.pushdown().filter(|scan| may_push && !scan.has_output) {
            scan.set_output(translate::groups(keys, groups.aggregates, &x.cx()).unwrap_or_default());
        }
        let Some(mut b) = segments.next(later.is_none().then_some(node), input, presorted, x).await? else {
            break;
        };
        if segments.input.gave_groups() {
            groups.merge(&std::mem::take(&mut b), keys.len())?;
            if !groups.pay(x)? {
                later.get_or_insert_with(|| (Sorter::by_last(width), Batch::empty(width)));
            }
        }
        for (r, n) in (0..b.len()).flat_map(|r| std::iter::repeat(r).zip(0..sets.len())) {
            if !groups.unfolded.is_empty() {
                Box::pin(groups.fold(x)).await?;
            }
            let set = &sets[n];
            if !set.is_empty() {
                x.eval.settings.interrupt.check()?;
            }
            if groups.must_pay() && !groups.pay(x)? && !segments.is_mixed() {
                later.get_or_insert_with(|| (Sorter::by_last(width), Batch::empty(width)));
            }
            if let Some((sorter, rows)) = later.as_mut().filter(|(_, rows)| rows.len() >= BATCH_ROWS) {
                sorter.push(std::mem::replace(rows, Batch::empty(width)), x)?;
            }
            let (cx, row) = (x.cx(), RowRef::Batch(&b, r));
            if keys.is_empty() {
                groups.update(0, row, &cx)?;
                continue;
            }
            let given =
                |i: usize| set.get(i).and_then(Option::as_ref).or_else(|| at_hand(&keys[i], row, &cx));
            for i in (0..keys.len()).filter(|i| given(*i).is_none()) {
                computed[i] = eval(&keys[i], row, &cx)?;
            }
            let key = computed.iter().enumerate().map(|(i, value)| given(i).unwrap_or(value));
            let hash = hash_key(key.clone());
            let at = match (groups.find(hash, key.clone()), &mut later) {
                (Some(at), _) => at,
                (None, None) => groups.insert(hash, key.cloned().collect()),
                (None, Some((_, rows))) => {
                    rows.push_row(b.row(r).into_iter().chain(key.cloned()).chain([Datum::Int8(hash as i64)]));
                    continue;
                }
            };
            groups.update(at, row, &cx)?;
        }
        if let Some((sorter, rows)) = &mut later {
            sorter.push(std::mem::replace(rows, Batch::empty(width)), x)?;
        }
    }
    match later {
        Some((sorter, _)) => sorter.finish(x).await.map(Some),
        None => Ok(None),
    }
}

/// Groups the next rows that were put off, which have `width` columns of their own. False: they were the last.
async fn read_later(
    groups: &mut Groups<'_>,
    later: &mut Sorted,
    width: usize,
    x: &mut Exec<'_>,
) -> Result<bool, Error> {
    while let Some(mut b) = later.next(x).await? {
        for r in 0..b.len() {
            if !groups.unfolded.is_empty() {
                Box::pin(groups.fold(x)).await?;
            }
            let hash = b.number(r) as u64;
            if groups.charged + groups.unpaid >= BATCH_BYTES && !groups.by_hash.contains_key(&hash) {
                later.put_back(&mut b, r);
                return Ok(true);
            }
            if groups.must_pay() {
                groups.pay(x)?;
            }
            let key = (width..b.width() - 1).map(|column| b.get(column, r));
            let at =
                groups.find(hash, key.clone()).unwrap_or_else(|| groups.insert(hash, key.cloned().collect()));
            groups.update(at, RowRef::Batch(&b, r), &x.cx())?;
        }
    }
    Ok(false)
}
