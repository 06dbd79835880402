//! The keys of an index that can meet some conditions.
//!
//! Conjuncts give one span: values for the leading columns, and bounds for the next. An OR gives a span for each
//! branch, together with the conjuncts around it. Row comparisons and lists of rows are such ORs.
//!
//! Invariant
//!   KS1  Every row that meets the conditions has its key in a span. A condition is left out of the filter only if
//!        all keys of all spans meet it.

use std::cell::Cell;

use isochrone_syntax::compile;

use super::indexes::RegionInput;
use super::terms::Term;
use super::{Index, TableRef};
use crate::costs::estimate::Estimates;
use crate::costs::selectivity::ELEMENTS_UNKNOWN;
use crate::expr::{Expr, Kind};
use crate::node::COMBINATIONS_MAX;
use crate::scalar::collated::sort_key_of;

/// Conditions that are looked at for the branches of ORs, for one index. Further ORs only filter.
const BRANCH_WORK_MAX: usize = 200_000;
/// ORs inside each other that give spans, and ORs beside each other that are multiplied out.
const DEPTH_MAX: usize = 8;
const PRODUCT_MAX: usize = 2;

/// A span before its expressions are made physical.
#[derive(Default)]
pub(super) struct Draft<'e> {
    /// It comes before the parts.
    pub region: Option<RegionDraft<'e>>,
    pub parts: Vec<Term<'e>>,
    pub bounds: Vec<Term<'e>>,
}

/// See [`crate::regions::RegionPart`].
pub(super) enum RegionDraft<'e> {
    Any,
    Computed(Vec<RegionInput<'e>>),
}

impl Draft<'_> {
    pub fn is_in_any_region(&self) -> bool {
        matches!(self.region, Some(RegionDraft::Any))
    }
}

/// See the file's head.
#[derive(Default)]
pub(super) struct Keys<'e> {
    /// Empty: the whole index.
    pub spans: Vec<Draft<'e>>,
    /// The conditions that they come from, each with whether all keys meet it.
    pub conditions: Vec<(&'e Expr, bool)>,
    /// Each span is whole keys of a unique index.
    pub point: bool,
    /// Expected entries, and keys or ranges that are looked up.
    pub found: f64,
    pub seeks: f64,
}

impl Keys<'_> {
    pub fn imply(&self, condition: &Expr) -> bool {
        self.conditions.iter().any(|(own, exact)| *exact && std::ptr::eq(*own, condition))
    }
}

pub(super) struct Finder<'f> {
    estimates: &'f Estimates<'f>,
    table: &'f TableRef,
    index: &'f Index,
    /// Leading columns that the spans leave out.
    skipped: usize,
    work: Cell<usize>,
}

impl<'f> Finder<'f> {
    pub fn new(
        estimates: &'f Estimates<'f>,
        table: &'f TableRef,
        index: &'f Index,
        skips: bool,
    ) -> Finder<'f> {
        Finder { estimates, table, index, skipped: skips.into(), work: Cell::new(0) }
    }

    pub fn keys<'e>(&self, conditions: &[&'e Expr]) -> Keys<'e> {
        self.with_ors(conditions, conditions, DEPTH_MAX)
    }

    /// `open`: those of the conditions whose branches may be taken apart.
    fn with_ors<'e>(&self, conditions: &[&'e Expr], open: &[&'e Expr], depth: usize) -> Keys<'e> {
        let mut best = self.one_span(conditions);
        let is_on_key = |e: &Expr| {
            self.index
                .searched()
                .iter()
                .any(|key| e.is_same(sort_key_of(&key.expr).map_or(&key.expr, |of| of.0)))
        };
        let is_useful = |e: &&Expr| matches!(e.kind, Kind::Or(_)) && e.any(&is_on_key);
        let ors = Vec::from_iter(open.iter().copied().filter(|_| !best.point && depth > 0).filter(is_useful));
        for (n, or) in ors.iter().enumerate() {
            let others = if ors.len() <= PRODUCT_MAX { &ors[n + 1..] } else { &[] };
            let Some(keys) = self.branches(or, conditions, others, depth - 1) else { continue };
            let says_more =
                keys.imply(or) && best.conditions.iter().all(|(e, exact)| !exact || keys.imply(e));
            if says_more || keys.found < best.found {
                best = Keys { found: keys.found.min(best.found), ..keys };
            }
        }
        best
    }

    /// `None`: a branch needs the whole index.
    fn branches<'e>(
        &self,
        or: &'e Expr,
        around: &[&'e Expr],
        open: &[&'e Expr],
        depth: usize,
    ) -> Option<Keys<'e>> {
        let Kind::Or(branches) = &or.kind else { return None };
        let (mut all, mut is_exact) = (Keys { point: true, ..Keys::default() }, true);
        // Of each condition around it: whether any branch uses it, and whether all imply it.
        let mut uses = vec![(false, true); around.len()];
        for branch in branches {
            compile::step();
            let own = Vec::from_iter(branch.conjuncts());
            self.work
                .set(Some(self.work.get() + own.len() + around.len()).filter(|n| *n <= BRANCH_WORK_MAX)?);
            let keys = self.with_ors(&[&own, around].concat(), &[&own, open].concat(), depth);
            if keys.spans.is_empty() {
                return None;
            }
            is_exact &= own.iter().all(|e| keys.imply(e));
            for (e, (used, implied)) in around.iter().zip(&mut uses) {
                *used |= keys.conditions.iter().any(|(own, _)| std::ptr::eq(*own, *e));
                *implied &= keys.imply(e);
            }
            all.point &= keys.point;
            all.found += keys.found;
            all.seeks += keys.seeks;
            all.spans.extend(keys.spans);
        }
        let used = around.iter().zip(uses).filter(|(_, (used, _))| *used);
        all.conditions = used.map(|(e, (_, implied))| (*e, implied)).chain([(or, is_exact)]).collect();
        Some(all)
    }

    fn one_span<'e>(&self, conditions: &[&'e Expr]) -> Keys<'e> {
        let (mut span, mut used, mut seeks) = (Draft::default(), Vec::new(), 1.0);
        span.region = self.region(conditions);
        let searched = &self.index.searched()[usize::from(span.region.is_some())..];
        for key in &searched[self.skipped..] {
            let terms =
                conditions.iter().filter_map(|e| Some((*e, Term::of(e, &key.expr, &self.table.cols)?)));
            let is_lookup =
                |term: Term| self.index.number == 0 && (term.is_list() || matches!(term, Term::Equal(_)));
            let terms = Vec::from_iter(terms.filter(|(_, term)| !key.is_opaque || is_lookup(*term)));
            let single = terms.iter().find(|(_, term)| term.is_single());
            let Some((e, term)) = single.or(terms.iter().find(|(_, term)| term.is_list())) else {
                for (e, term) in
                    terms.into_iter().filter(|(_, term)| self.narrows(*term, key.is_for_patterns))
                {
                    span.bounds.push(term);
                    used.push((e, term.is_exact()));
                }
                break;
            };
            span.parts.push(*term);
            seeks *= match term {
                Term::List(items) => items.len() as f64,
                Term::Set(set, _) => set.values.len() as f64,
                Term::Array(array) => self.estimates.values.count(array).unwrap_or(ELEMENTS_UNKNOWN),
                _ => 1.0,
            };
            let may_be_left_out = term.is_list()
                && span.parts.iter().filter(|term| term.is_list()).count() > 1
                && (seeks > COMBINATIONS_MAX as f64
                    || span.parts.iter().any(|term| matches!(term, Term::Array(_))));
            used.push((*e, !may_be_left_out));
            if may_be_left_out {
                break;
            }
        }
        let is_whole =
            span.parts.len() == searched.len() && !span.parts.iter().any(|term| term.admits_null());
        let point = self.index.is_unique && is_whole && used.iter().all(|(_, exact)| *exact);
        let mut found = if point { seeks } else { self.entries(used.iter().map(|(e, _)| *e)) };
        let regions = self.table.table.region_keys().count().max(1) as f64;
        match &span.region {
            Some(RegionDraft::Computed(inputs)) => {
                found /= if used.is_empty() { regions } else { 1.0 };
                for &(_, condition, _) in inputs {
                    if !used.iter().any(|(e, _)| std::ptr::eq(*e, condition)) {
                        used.push((condition, false));
                    }
                }
            }
            Some(RegionDraft::Any) if !point && !used.is_empty() => seeks *= regions,
            _ => {}
        }
        let spans = Vec::from_iter((!used.is_empty()).then_some(span));
        Keys { spans, conditions: used, point, found: found.max(1.0), seeks: seeks.max(1.0) }
    }

    /// What stands for the region that leads the index, unless a condition gives its values.
    fn region<'e>(&self, conditions: &[&'e Expr]) -> Option<RegionDraft<'e>> {
        if !self.table.table.is_by_row() || self.skipped > 0 {
            return None;
        }
        let mut terms =
            conditions.iter().filter_map(|e| Term::of(e, &self.index.keys[0].expr, &self.table.cols));
        if terms.any(|term| term.is_single() || term.is_list()) {
            return None;
        }
        Some(self.table.region_inputs(conditions).map_or(RegionDraft::Any, RegionDraft::Computed))
    }

    /// A pattern may begin with a wildcard, and all of a secondary index costs more than its table.
    fn narrows(&self, term: Term, is_for_patterns: bool) -> bool {
        let Term::Pattern(pattern) = term else { return true };
        self.estimates.has_prefix(pattern, is_for_patterns)
    }

    /// How many entries meet these conditions.
    fn entries<'e>(&'e self, conditions: impl Iterator<Item = &'e Expr> + Clone) -> f64 {
        let is_apart = |p: &&Expr| {
            let cols = Vec::from_iter(p.column_set());
            !conditions.clone().any(|e| e.refers_to(&cols))
        };
        let partial = self.index.predicate.iter().flat_map(Expr::conjuncts).filter(is_apart);
        self.estimates.rows(&self.table.table)
            * self.estimates.all(conditions.clone().chain(partial), &self.table.cols)
    }
}
