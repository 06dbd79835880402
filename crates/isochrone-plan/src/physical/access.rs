//! How to read a table: each index gives ways, and the cheapest for the goal is taken.
//!
//! A condition gives keys when it compares a column of an index with something that is constant while the scan is
//! open: a constant, a parameter, the value of a subquery, a column of the outer side of a join.

mod indexes;
mod nearest;
mod scan;
mod searches;
mod spans;
mod terms;

use isochrone_types::planner::Method;
use isochrone_types::search::inverted::{KeyKind, Strategy};

use self::indexes::Direction;
use self::searches::SearchKey;
use self::spans::{Finder, Keys};
use crate::batch::BATCH_ROWS;
use crate::costs::cost::{self, Cost};
use crate::costs::estimate::ROWS_UNKNOWN;
use crate::expr::{Expr, Kind};
use crate::node::{Order, Search};
use crate::physical::build::Planner;
use crate::physical::goal::Goal;

pub(crate) use self::indexes::{Index, TableRef};
pub(crate) use self::terms::Term;

/// Part of the rows that an inverted index is expected to find.
const SEARCH_SELECTIVITY: f64 = 0.01;
/// An OR with more branches uses one index at most. So do ORs after so many others.
const BRANCHES_MAX: usize = 32;
const ORS_MAX: usize = 4;
/// How often a scan that should stop early finds its rows only at the end.
const UNLUCKY_PART: f64 = 0.002;

/// A way to read a table.
pub(crate) struct Access<'e> {
    index: &'e Index,
    keys: Keys<'e>,
    /// See [`crate::node::Scan`] for these.
    skips: bool,
    covering: bool,
    searches: Vec<Search>,
    sources: Vec<Access<'e>>,
    direction: Direction,
    pub order: Order,
    /// Rows that meet all conditions.
    pub rows: f64,
    /// Without the latency.
    pub work: Cost,
    /// Of its first requests to shards, which a batch of lookups shares.
    pub latency: f64,
}

impl<'e> Access<'e> {
    fn new(index: &'e Index, keys: Keys<'e>) -> Access<'e> {
        let (skips, covering, searches, sources, direction, rows, work, latency) = Default::default();
        Access {
            index,
            keys,
            skips,
            covering,
            searches,
            sources,
            direction,
            order: Order::NONE,
            rows,
            work,
            latency,
        }
    }

    pub fn cost(&self) -> Cost {
        self.work + Cost::of(self.latency).blocking()
    }

    pub fn is_point(&self) -> bool {
        self.keys.point
    }

    /// Does it read less than the whole table?
    fn is_keyed(&self) -> bool {
        !self.keys.conditions.is_empty() || self.index.predicate.is_some()
    }

    fn key_kind(&self, t: &TableRef, search: &Search) -> KeyKind {
        t.table.indexes[self.index.number - 1].key_kind(search.key, self.index.keys[search.key].expr.ty)
    }

    /// Do its keys come from a condition of this kind?
    pub fn uses(&self, kind: impl Fn(&Expr) -> bool) -> bool {
        self.keys.conditions.iter().any(|(e, _)| kind(e))
    }
}

impl Planner<'_, '_> {
    /// The best way to read the rows that meet the conditions (GO1).
    pub(crate) fn access<'e>(&self, t: &'e TableRef, conditions: &[&'e Expr], goal: &Goal) -> Access<'e> {
        let ways = self.ways(t, conditions, goal);
        let has_rival = ways.iter().skip(1).any(|way| way.is_keyed() || way.order.keys > 0);
        let is_primary_keyed = ways[0].is_keyed();
        let rank = |way: &Access| (way.order.keys == 0, goal.weigh(way.cost(), way.rows, way.order));
        let best = cheapest(ways.into_iter(), rank).expect("the primary key is always a way");
        if has_rival && !best.is_point() || is_primary_keyed && !best.is_keyed() {
            self.estimates.has_choice.set(true);
        }
        best
    }

    /// The best way whose keys come from the outer side of a join.
    pub(crate) fn lookup<'e>(&self, t: &'e TableRef, conditions: &[&'e Expr]) -> Option<Access<'e>> {
        let ways = self.ways(t, conditions, &Goal::default()).into_iter();
        cheapest(ways.filter(|way| way.uses(|e| !e.is_over(&t.cols))), |way| way.work.weight())
    }

    /// The first is through the primary key.
    fn ways<'e>(&self, t: &'e TableRef, conditions: &[&'e Expr], goal: &Goal) -> Vec<Access<'e>> {
        let (total, primary) = (self.estimates.rows(&t.table), &t.indexes[0]);
        let mut ways = self.through_indexes(t, conditions);
        let ors = conditions.iter().filter_map(|e| match &e.kind {
            Kind::Or(branches) if branches.len() <= BRANCHES_MAX && t.indexes.len() > 1 => {
                Some((*e, branches))
            }
            _ => None,
        });
        for (or, branches) in ors.take(ORS_MAX) {
            let around = conditions.iter().copied().filter(|e| !std::ptr::eq(*e, or));
            let branches =
                branches.iter().map(|branch| branch.conjuncts().iter().chain(around.clone()).collect());
            ways.extend(self.bitmap(t, branches));
        }
        if !self.allows(Method::IndexScan) {
            ways.extend(self.bitmap(t, std::iter::once(conditions.to_vec())));
            ways.push(Access::new(primary, Keys { found: total, seeks: 1.0, ..Keys::default() }));
        }
        let passing = total * self.estimates.all(conditions.iter().copied(), &t.cols);
        let rows = ways.iter().map(|way| way.keys.found).fold(passing, f64::min).max(1.0);
        for way in &mut ways {
            way.rows = rows;
            way.covering = way.index.is_covering && self.allows(Method::IndexOnlyScan);
            self.arrange(way, t, conditions, goal);
            self.price(way);
            let penalty = self.risk(way, total, conditions, goal) + self.penalty(method(way));
            way.work = way.work.penalized(penalty);
        }
        // Programs are used to getting a whole table in the order of its primary key.
        let shows_order = t.cols.iter().any(|c| self.used.contains(c));
        ways.retain(|way| way.index.number == 0 || way.is_keyed() || way.order.keys > 0 || !shows_order);
        ways
    }

    /// The ways that read one index, without their costs.
    fn through_indexes<'e>(&self, t: &'e TableRef, conditions: &[&'e Expr]) -> Vec<Access<'e>> {
        let mut ways = Vec::new();
        let has_keys =
            |index: &&Index| index.number == 0 || !t.table.indexes[index.number - 1].method.is_vector();
        for index in t.indexes.iter().filter(has_keys) {
            if index.predicate.as_ref().is_some_and(|p| !self.estimates.implies(conditions, p)) {
                continue;
            }
            if index.is_inverted {
                ways.extend(self.search(t, index, conditions));
                continue;
            }
            let keys = Finder::new(&self.estimates, t, index, false).keys(conditions);
            let (is_one_row, may_skip) =
                (keys.point && keys.seeks == 1.0, keys.spans.is_empty() && index.own_keys > 1);
            ways.push(Access::new(index, keys));
            if is_one_row && index.number == 0 {
                break;
            }
            ways.extend(may_skip.then(|| self.skip_scan(t, index, conditions)).flatten());
        }
        ways
    }

    fn skip_scan<'e>(
        &self,
        t: &'e TableRef,
        index: &'e Index,
        conditions: &[&'e Expr],
    ) -> Option<Access<'e>> {
        let keys = Finder::new(&self.estimates, t, index, true).keys(conditions);
        if keys.spans.is_empty() {
            return None;
        }
        self.estimates.has_choice.set(true);
        // Each value of the first column must be found, too.
        let seeks = self.estimates.distinct(&index.keys[0].expr)? * (keys.seeks + 1.0) + 1.0;
        Some(Access { skips: true, ..Access::new(index, Keys { seeks, ..keys }) })
    }

    fn search<'e>(&self, t: &TableRef, index: &'e Index, conditions: &[&'e Expr]) -> Option<Access<'e>> {
        let descriptor = Some(&t.table.indexes[index.number - 1]).filter(|own| own.method.is_inverted())?;
        let mut way = Access::new(index, Keys { seeks: 1.0, ..Keys::default() });
        // Statistics tell how many rows a comparison finds. For the others there is only a guess.
        let (mut comparisons, mut guessed) = (Vec::new(), 1.0);
        for (position, key) in index.keys[..index.own_keys].iter().enumerate() {
            let kind = descriptor.key_kind(position, key.expr.ty);
            let key = SearchKey { position, kind, expr: &key.expr, cols: &t.cols };
            for (e, search) in conditions.iter().filter_map(|e| Some((*e, key.search(e)?))) {
                match (kind, search.strategy) {
                    (KeyKind::Scalar, Strategy::Like)
                        if !self.estimates.has_prefix(&search.operands[0], true) =>
                    {
                        continue;
                    }
                    (KeyKind::Scalar, _) | (_, Strategy::Equal | Strategy::IsNull) => comparisons.push(e),
                    _ => guessed = SEARCH_SELECTIVITY,
                }
                way.searches.push(search);
                way.keys.conditions.push((e, false));
            }
        }
        // Merging the many terms of an equal value costs more than finding it in an ordered index.
        let merges = |s: &Search| !descriptor.key_kind(s.key, index.keys[s.key].expr.ty).is_single();
        let overhead =
            if guessed == 1.0 && way.searches.iter().all(merges) { SEARCH_SELECTIVITY } else { 0.0 };
        let part = guessed * self.estimates.all(comparisons.iter().copied(), &t.cols);
        let total = self.estimates.rows(&t.table);
        way.keys.found = (total * part).max(1.0) + total * overhead;
        (!way.searches.is_empty()).then_some(way)
    }

    /// Finds the rows of each branch through its best index. `None`: a branch has none.
    fn bitmap<'e>(
        &self,
        t: &'e TableRef,
        branches: impl Iterator<Item = Vec<&'e Expr>>,
    ) -> Option<Access<'e>> {
        let mut way = Access::new(&t.indexes[0], Keys::default());
        for conditions in branches {
            let mut sources = self.through_indexes(t, &conditions);
            sources.retain(Access::is_keyed);
            sources.iter_mut().for_each(|source| self.price(source));
            let mut source = cheapest(sources.into_iter(), |source| source.work.total)?;
            (source.rows, source.covering) = (source.keys.found, source.index.number != 0);
            self.price(&mut source);
            way.keys.found += source.keys.found;
            way.keys.conditions.extend(source.keys.conditions.iter().map(|(e, _)| (*e, false)));
            way.sources.push(source);
        }
        Some(way)
    }

    /// Finds how much of the goal's order it can give.
    fn arrange(&self, way: &mut Access, t: &TableRef, conditions: &[&Expr], goal: &Goal) {
        if goal.order.is_empty() || !way.searches.iter().all(|s| way.key_kind(t, s).keeps_row_order()) {
            return;
        }
        // The near rows of such a look-up come first.
        if way.keys.point && way.keys.spans.iter().any(|span| span.is_in_any_region()) {
            return;
        }
        let open = match &way.keys.spans[..] {
            [] => Some(0),
            [only] if only.is_in_any_region() => None,
            [only] if only.bounds.is_empty() && only.parts.iter().all(|term| term.is_single()) => {
                Some(only.parts.len() + usize::from(only.region.is_some()))
            }
            _ => None,
        };
        way.direction = match way.index.is_inverted {
            true => t.indexes[0].direction(t, conditions, &goal.order, None),
            false => way.index.direction(t, conditions, &goal.order, open.filter(|_| !way.skips)),
        };
        let varying =
            goal.order[..way.direction.keys].iter().map(|k| &k.expr).filter(|e| !t.is_fixed(e, conditions));
        way.order = Order { keys: way.direction.keys, groups: self.estimates.groups(varying, way.rows) };
    }

    fn price(&self, way: &mut Access) {
        let (prices, keys) = (self.estimates.prices, &way.keys);
        let (per_row, requests) = match way.index.number {
            0 if !way.sources.is_empty() => (prices.fetch, 1.0),
            0 => (1.0, 1.0),
            // A narrower index has shorter entries.
            _ if way.covering => (cost::ENTRY + 0.001 * way.index.own_keys as f64, 1.0),
            _ => (cost::ENTRY + prices.fetch, 2.0),
        };
        let seek = match keys.point {
            true => prices.point,
            false => prices.range + if way.skips { prices.round_trip } else { 0.0 },
        };
        way.latency = requests * prices.round_trip;
        let reading = keys.found * (per_row + way.latency / BATCH_ROWS as f64);
        let own = Cost { startup: seek * keys.seeks.min(1.0), ..Cost::of(seek * keys.seeks + reading) };
        way.work = way.sources.iter().fold(own, |all, source| all + source.cost().blocking());
    }

    /// What counts against a way because estimates can be wrong.
    fn risk(&self, way: &Access, total: f64, conditions: &[&Expr], goal: &Goal) -> f64 {
        // A small table may grow, and every write to it conflicts with a scan of all of it.
        let growth = if way.is_keyed() { 0.0 } else { (ROWS_UNKNOWN - total).max(0.0) };
        let partial = Vec::from_iter(way.index.predicate.iter().flat_map(Expr::column_set));
        let filters = conditions.iter().filter(|e| !way.keys.imply(e) && !e.is_over(&partial)).count() as f64;
        let fraction = goal.fraction(way.rows, way.order);
        if filters == 0.0 || fraction == 1.0 {
            return growth + filters * cost::EVALUATE;
        }
        // The rows that pass the filter need not be spread evenly: in a queue they are the last ones.
        let fetches = way.rows * fraction * self.estimates.prices.fetch + self.estimates.prices.round_trip;
        growth + fetches + way.keys.found * (fraction + UNLUCKY_PART)
    }
}

fn method(way: &Access) -> Method {
    match way.index.number {
        _ if way.index.is_inverted || !way.sources.is_empty() => Method::BitmapScan,
        0 if way.keys.spans.is_empty() && way.order.groups < 2.0 => Method::SeqScan,
        _ => Method::IndexScan,
    }
}

/// The first of those with the lowest rank.
pub(crate) fn cheapest<T, R: PartialOrd>(all: impl Iterator<Item = T>, rank: impl Fn(&T) -> R) -> Option<T> {
    all.reduce(|best, next| if rank(&next) < rank(&best) { next } else { best })
}
