//! Rules out the members of a hierarchy that cannot have a row which meets some conditions.
//!
//! The same selection runs three times, each time with more values known: with constants when the statement
//! is planned, with parameters before its tables are locked, and with everything when a scan opens. It only
//! saves work: the members that remain still check every condition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::{PartitionStrategy, RangeValue, TableDescriptor};
use isochrone_catalog::hierarchy::PartitionMap;
use isochrone_syntax::compile;
use isochrone_types::strings::collation::{Collator, Order};
use isochrone_types::{Datum, Error, Settings, Type};

use super::routing::{Router, find};
use super::table_in;
use crate::bind::formula::{Formula, Yields};
use crate::costs::values::Values;
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::physical::access::Term;
use crate::physical::build::Planner;
use crate::physical::implies::{implies, normal};
use crate::scalar::collated::{sort_key, sort_key_of};
use crate::writes::references::alike;

/// Combinations of the values of several parts of a key that are looked up. Further parts are left open.
const COMBINATIONS_MAX: usize = 4_096;
/// ORs inside each other that are looked into.
const DEPTH_MAX: usize = 8;
const DAY_MICROS: i64 = 86_400_000_000;

/// Gives the value of an expression that needs no row, if it is known.
pub type Known<'k> = dyn Fn(&Expr) -> Option<Datum> + 'k;
/// The oids of some direct partitions; `None` is all of them.
type Kept = Option<BTreeSet<u32>>;

/// What a condition says of one part of a key, given its operands.
#[derive(Clone, Copy, Debug)]
enum Test {
    /// It equals one of them.
    In,
    /// It equals the operand, or both are NULL.
    Same,
    /// It equals an element of the operand.
    Element,
    /// It is not NULL, and compares so with each of them.
    Compare(Comparison),
    /// It compares so once it is cast to a finer type of date and time.
    Converted(Comparison),
}

/// Conditions on a partition key, all of which hold.
#[derive(Debug, Default)]
struct Conjunction {
    /// Each with the number of its part, and its operands.
    tests: Vec<(usize, Test, Vec<Expr>)>,
    /// The branches of each OR.
    choices: Vec<Vec<Conjunction>>,
}

fn test_of(condition: &Expr, key: &Expr, cols: &[ColId]) -> Option<(Test, Vec<Expr>)> {
    let Some(term) = Term::of(condition, key, cols) else {
        return match &condition.kind {
            Kind::Compare(Comparison::Ne, two)
                if two[0].is_same(key) && alike(key.ty, two[1].ty) && two[1].is_row_constant() =>
            {
                Some((Test::Compare(Comparison::Ne), vec![two[1].clone()]))
            }
            Kind::Is(operand, Some(truth)) if operand.is_same(key) => {
                Some((Test::In, vec![Expr::bool(*truth)]))
            }
            _ => None,
        };
    };
    Some(match term {
        Term::Equal(e) => (Test::In, vec![e.clone()]),
        Term::Is(truth) => (Test::In, vec![Expr::bool(truth)]),
        Term::List(list) => (Test::In, list.to_vec()),
        Term::Set(set, ty) => (Test::In, set.values.iter().map(|d| Expr::constant(d.clone(), ty)).collect()),
        Term::Null => (Test::Same, vec![Expr::constant(Datum::Null, key.ty)]),
        Term::Same(e) => (Test::Same, vec![e.clone()]),
        Term::Array(e) => (Test::Element, vec![e.clone()]),
        Term::Compare(op, e) => (Test::Compare(op), vec![e.clone()]),
        Term::Converted(op, e) => (Test::Converted(op), vec![e.clone()]),
        _ => (Test::Compare(Comparison::Ne), Vec::new()),
    })
}

/// The same where the bounds are in the order of a language. The operands are texts, not their sort keys.
fn collated_test_of(
    condition: &Expr,
    key: &Expr,
    collator: &Collator,
    cols: &[ColId],
) -> Option<(Test, Vec<Expr>)> {
    let (test, operands) =
        test_of(condition, &sort_key(key.clone(), Some(&Order::Text(collator.clone()))), cols)?;
    Some((test, operands.iter().map(|e| sort_key_of(e).map_or(e, |(text, _)| text).clone()).collect()))
}

impl Conjunction {
    fn of(
        conditions: &[Expr],
        map: &PartitionMap,
        keys: &[Option<Expr>],
        cols: &[ColId],
        depth: usize,
    ) -> Self {
        let mut all = Conjunction::default();
        for condition in conditions.iter().flat_map(Expr::conjuncts) {
            compile::step();
            if let (Kind::Or(branches), 1..) = (&condition.kind, depth) {
                let branches = branches.iter().map(|e| Self::of(e.conjuncts(), map, keys, cols, depth - 1));
                let branches = Vec::from_iter(branches);
                if branches.iter().all(|branch| branch.tests.len() + branch.choices.len() > 0) {
                    all.choices.push(branches);
                }
            }
            for (part, key) in keys.iter().enumerate() {
                let found = key.as_ref().and_then(|key| match &map.collators[part] {
                    Some(collator) => collated_test_of(condition, key, collator, cols),
                    None => test_of(condition, key, cols),
                });
                all.tests.extend(found.map(|(test, operands)| (part, test, operands)));
            }
        }
        all
    }

    fn visit(&self, f: &mut dyn FnMut(&Expr)) {
        self.tests.iter().flat_map(|(.., operands)| operands).for_each(&mut *f);
        self.choices.iter().flatten().for_each(|branch| branch.visit(f));
    }

    /// `domains` has what the conditions around it say of each part.
    fn select(
        &self,
        map: &PartitionMap,
        mut domains: Vec<Domain>,
        known: &Known,
        settings: &Settings,
    ) -> Kept {
        settings.interrupt.check().ok()?;
        for (part, test, operands) in &self.tests {
            if let Some(operands) = operands.iter().map(known).collect() {
                // Two lists of such texts cannot be intersected by their code points.
                domains[*part].values.take_if(|_| map.nondeterministic(*part).is_some());
                domains[*part].narrow(*test, operands, map.key.parts[*part].ty);
            }
        }
        let mut kept = partitions(map, &domains, settings);
        for branches in &self.choices {
            let any = branches.iter().try_fold(BTreeSet::new(), |mut any, branch| {
                any.extend(branch.select(map, domains.clone(), known, settings)?);
                Some(any)
            });
            kept = match (kept, any) {
                (Some(kept), Some(any)) => Some(&kept & &any),
                (kept, any) => kept.or(any),
            };
        }
        kept
    }

    /// The expected share of `count` partitions that is left by the values which are not constants.
    fn share(&self, count: f64) -> f64 {
        let is_open = |operands: &[Expr]| operands.iter().any(|e| !matches!(e.kind, Kind::Const(_)));
        let tests = self.tests.iter().filter(|(.., operands)| is_open(operands));
        let tests = tests.map(|(_, test, operands)| match test {
            Test::In | Test::Same => operands.len() as f64 / count,
            Test::Element => crate::costs::selectivity::ELEMENTS_UNKNOWN / count,
            Test::Compare(_) | Test::Converted(_) => 1.0,
        });
        let choices = self.choices.iter().map(|any| any.iter().map(|branch| branch.share(count)).sum());
        tests.chain(choices).fold(1.0, f64::min)
    }
}

/// The values that one part of a key may have.
#[derive(Clone, Default)]
struct Domain {
    /// Only these, if they are listed. NULL may be among them.
    values: Option<BTreeSet<Datum>>,
    limits: Vec<(Comparison, Datum)>,
    is_never_null: bool,
}

impl Domain {
    fn keep(&mut self, values: impl IntoIterator<Item = Datum>) {
        let allowed = values.into_iter().filter(|v| self.values.as_ref().is_none_or(|own| own.contains(v)));
        self.values = Some(allowed.collect());
    }

    fn narrow(&mut self, test: Test, operands: Vec<Datum>, ty: Type) {
        self.is_never_null |= !matches!(test, Test::Same);
        match (test, &operands[..]) {
            (Test::In | Test::Same, _) | (_, [Datum::Null]) => self.keep(operands),
            (Test::Element, [Datum::Array(array)]) => self.keep(array.items.iter().cloned()),
            (Test::Compare(op), [limit]) => self.limits.push((op, limit.clone())),
            (Test::Converted(op), [Datum::Timestamp(micros) | Datum::Timestamptz(micros)]) => {
                // The offset of a time zone can be set to almost a week.
                for (side, days) in [(Comparison::Ge, -7), (Comparison::Le, 7)] {
                    let is_limit = !op.holds(days.cmp(&0)) && micros.unsigned_abs() < 1 << 62;
                    let micros = micros.saturating_add(days * DAY_MICROS);
                    let limit = match ty {
                        Type::Date => Datum::Date(micros.div_euclid(DAY_MICROS) as i32),
                        _ => Datum::Timestamp(micros),
                    };
                    self.limits.extend(is_limit.then_some((side, limit)));
                }
            }
            _ => {}
        }
    }

    fn admits(&self, map: &PartitionMap, part: usize, value: &Datum) -> bool {
        match value {
            Datum::Null => !self.is_never_null,
            _ => self.limits.iter().all(|(op, limit)| op.holds(map.compare(part, value, limit))),
        }
    }
}

/// The partitions that take some key whose parts are in these domains.
fn partitions(map: &PartitionMap, domains: &[Domain], settings: &Settings) -> Kept {
    if domains[0].values.is_none() && !domains[0].is_never_null {
        return None;
    }
    let (mut prefixes, mut kept) = (vec![Vec::new()], BTreeSet::new());
    for (part, domain) in domains.iter().enumerate() {
        let fits = |values: &&BTreeSet<Datum>| part == 0 || values.len() * prefixes.len() <= COMBINATIONS_MAX;
        let Some(values) = domain.values.as_ref().filter(fits) else { break };
        let longer = values.iter().filter(|value| domain.admits(map, part, value)).flat_map(|value| {
            prefixes.iter().map(move |prefix| [&prefix[..], std::slice::from_ref(value)].concat())
        });
        prefixes = longer.collect();
    }
    for prefix in prefixes {
        match (domains.get(prefix.len()), map.key.strategy) {
            (None, _) => kept.extend(find(map, &prefix, settings).ok()?),
            (_, PartitionStrategy::Hash) => return None,
            (Some(domain), PartitionStrategy::List) => {
                let listed = map.values.iter().filter(|(value, _)| domain.admits(map, 0, value));
                kept.extend(listed.map(|(_, oid)| *oid).chain(map.default));
            }
            _ if prefix.iter().any(Datum::is_null) => kept.extend(map.default),
            (Some(next), PartitionStrategy::Range) => add_ranges(map, &prefix, next, &mut kept),
        }
    }
    Some(kept)
}

/// Adds the range partitions for the keys that begin with `prefix` and go on with a value of `next`.
fn add_ranges(map: &PartitionMap, prefix: &[Datum], next: &Domain, kept: &mut BTreeSet<u32>) {
    use Comparison::{Ge, Gt, Le, Lt};
    let mut limits = vec![(Ge, prefix.to_vec()), (Le, prefix.to_vec())];
    limits
        .extend(next.limits.iter().map(|(op, value)| (*op, [prefix, std::slice::from_ref(value)].concat())));
    // A limit lies just below or just above all keys that begin with its values.
    let compare = |end: &[RangeValue], op: Comparison, key: &[Datum]| {
        let side = if matches!(op, Ge | Lt) { RangeValue::Min } else { RangeValue::Max };
        map.compare_end(end, key).then_with(|| end.get(key.len()).unwrap_or(&RangeValue::Min).cmp(&side))
    };
    let mut ranges = &map.ranges[..];
    for (op, key) in &limits {
        ranges = match op {
            Ge | Gt => &ranges[ranges.partition_point(|range| compare(&range.to, *op, key).is_le())..],
            Le | Lt => &ranges[..ranges.partition_point(|range| compare(&range.from, *op, key).is_lt())],
            _ => ranges,
        };
    }
    let has_no_gap = ranges.first().zip(ranges.last()).is_some_and(|(first, last)| {
        limits.iter().any(|(op, key)| matches!(op, Ge | Gt) && compare(&first.from, *op, key).is_le())
            && limits.iter().any(|(op, key)| matches!(op, Le | Lt) && compare(&last.to, *op, key).is_ge())
            && ranges.windows(2).all(|pair| map.compare_ends(&pair[0].to, &pair[1].from).is_eq())
    });
    let has_no_null = next.is_never_null && prefix.len() + 1 == map.key.parts.len();
    kept.extend(
        ranges.iter().map(|range| range.oid).chain(map.default.filter(|_| !has_no_gap || !has_no_null)),
    );
}

/// A table that planning has not ruled out.
#[derive(Debug)]
enum Branch {
    /// Positions in [`Selection::tables`].
    Stored(std::ops::Range<usize>),
    Partitioned {
        map: Arc<PartitionMap>,
        condition: Conjunction,
        below: BTreeMap<u32, Branch>,
    },
}

impl Branch {
    fn select(&self, known: &Known, settings: &Settings, out: &mut Vec<usize>) {
        match self {
            Branch::Stored(positions) => out.extend(positions.clone()),
            Branch::Partitioned { map, condition, below } => {
                let descend = |branch: &Branch| branch.select(known, settings, out);
                match condition.select(map, vec![Domain::default(); map.key.parts.len()], known, settings) {
                    Some(kept) => kept.iter().filter_map(|oid| below.get(oid)).for_each(descend),
                    None => below.values().for_each(descend),
                }
            }
        }
    }

    /// How many tables an opening is expected to read.
    fn expected(&self) -> f64 {
        match self {
            Branch::Stored(positions) => positions.len() as f64,
            Branch::Partitioned { condition, below, .. } => {
                condition.share(below.len().max(1) as f64) * below.values().map(Branch::expected).sum::<f64>()
            }
        }
    }
}

/// The members that a scan may have to read.
#[derive(Debug)]
pub struct Selection {
    pub(super) root: u32,
    /// Partitions are in the order of their bounds.
    pub(super) tables: Vec<Arc<TableDescriptor>>,
    /// The operands whose values were not known to the planner.
    pub(crate) operands: Vec<Expr>,
    /// The parts of the root's partition key.
    pub(super) keys: Vec<Option<Expr>>,
    top: Branch,
}

impl Selection {
    /// It selects no member, for an append that is told which one to read.
    pub fn none() -> Selection {
        let (tables, operands, keys) = Default::default();
        Selection { root: 0, tables, operands, keys, top: Branch::Stored(0..0) }
    }

    /// The positions of the members that these values do not rule out, ascending.
    pub fn select(&self, known: &Known, settings: &Settings) -> Vec<usize> {
        let mut kept = Vec::new();
        self.top.select(known, settings, &mut kept);
        kept.sort_unstable();
        kept
    }

    /// The share of the members that an opening is expected to read.
    pub(super) fn share(&self) -> f64 {
        self.top.expected() / self.tables.len().max(1) as f64
    }

    /// Whether all keys of each member are below those of the next, in the order of their values.
    pub(super) fn is_ascending(&self) -> bool {
        let Branch::Partitioned { map, below, .. } = &self.top else { return false };
        map.key.strategy == PartitionStrategy::Range
            && map.collators.iter().all(Option::is_none)
            && below
                .iter()
                .all(|(oid, branch)| Some(*oid) != map.default && matches!(branch, Branch::Stored(_)))
    }
}

/// A hierarchy in a statement, and the conditions on its rows.
#[derive(Clone, Copy)]
pub(super) struct Scanned<'s> {
    pub table: &'s TableDescriptor,
    pub cols: &'s [ColId],
    pub conditions: &'s [Expr],
}

impl Planner<'_, '_> {
    pub(super) fn prune(&mut self, scanned: Scanned) -> Result<Selection, Error> {
        let (catalog, root) = (self.binder.hierarchies()?, scanned.table.oid);
        let (tables, operands, keys) = Default::default();
        let mut selection = Selection { root, tables, operands, keys, top: Branch::Stored(0..0) };
        if scanned.table.is_partitioned() {
            selection.top = self.prune_partitions(table_in(catalog, root)?, scanned, &mut selection)?;
            return Ok(selection);
        }
        let facts = Vec::from_iter(scanned.conditions.iter().cloned().map(normal));
        for table in catalog.subtree(root) {
            compile::step();
            // A child's lock keeps both its own children and the checks that rule it out.
            self.members.levels.push(table.oid);
            if !self.is_excluded(table, Scanned { conditions: &facts, ..scanned }) {
                selection.tables.push(table.clone());
            }
        }
        Ok(Selection { top: Branch::Stored(0..selection.tables.len()), ..selection })
    }

    fn prune_partitions(
        &mut self,
        table: &Arc<TableDescriptor>,
        scanned: Scanned,
        selection: &mut Selection,
    ) -> Result<Branch, Error> {
        if !table.is_partitioned() {
            selection.tables.push(table.clone());
            return Ok(Branch::Stored(selection.tables.len() - 1..selection.tables.len()));
        }
        self.members.levels.push(table.oid);
        let router = Router::new(self.binder.catalog, table, scanned.table)?;
        let (keys, map) = (router.exprs(scanned.cols), router.map);
        let condition = Conjunction::of(scanned.conditions, &map, &keys, scanned.cols, DEPTH_MAX);
        condition.visit(&mut |e| {
            if !matches!(e.kind, Kind::Const(_)) && !selection.operands.contains(e) {
                selection.operands.push(e.clone());
            }
        });
        let (values, domains) =
            (Values { params: &[], ..self.estimates.values }, vec![Domain::default(); keys.len()]);
        let kept = match condition.select(&map, domains, &|e| values.certain(e), values.settings) {
            Some(kept) if kept.len() <= 1 => Vec::from_iter(kept),
            Some(kept) => map.in_order().into_iter().filter(|oid| kept.contains(oid)).collect(),
            None => map.in_order(),
        };
        let (catalog, mut below) = (self.binder.hierarchies()?, BTreeMap::new());
        for oid in kept {
            below.insert(oid, self.prune_partitions(table_in(catalog, oid)?, scanned, selection)?);
        }
        // The root comes here last.
        selection.keys = keys;
        Ok(Branch::Partitioned { map, condition, below })
    }

    /// Constraint exclusion: whether the conditions make a check of this child false.
    fn is_excluded(&self, child: &Arc<TableDescriptor>, scanned: Scanned) -> bool {
        let col = |name: &str| scanned.table.position_of(name).map_or(ColId::MAX, |at| scanned.cols[at]);
        let cols = Vec::from_iter(child.columns.iter().map(|column| col(&column.name)));
        let valid = child.checks.iter().filter(|check| !check.not_valid && !scanned.conditions.is_empty());
        let bound = valid.filter_map(|check| {
            let formula = Formula::fixed(self.binder.catalog, child, &check.expr, Yields::Condition).ok()?;
            formula.over(&cols).filter(|_| formula.immutable)
        });
        let is_refuted = |e: &Expr| {
            let opposite = match &e.kind {
                Kind::Compare(op, two) => Expr::new(Kind::Compare(op.negated(), two.clone()), Type::Bool),
                _ => e.clone().negated(true),
            };
            implies(scanned.conditions, &opposite)
        };
        bound.map(normal).any(|check| check.conjuncts().iter().any(is_refuted))
    }
}
