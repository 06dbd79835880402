//! The terms under which a `gin`, `gist`, `spgist` or `brin` index lists a row, and those of a search.
//!
//! A term begins with the position of its key. Terms lose information, so a row that is found must be checked
//! again, but see [`Layout::decides_text_matches`]. They are stored: what goes into them is part of the format
//! (`docs/formats/rows.md`).
//!
//! Invariants
//!   IV1  The terms of a row that satisfies some probes satisfy their [`Query`].
//!   IV2  No term is a prefix of another, so the entries of one term are in the order of their primary keys.
//!
//! Failure: 53200 when the terms of a value do not fit in memory.

mod interval;
mod kind;
mod query;
mod scalar;
mod search;
mod terms;

use std::collections::BTreeSet;

use isochrone_base::KeyRange;

pub use interval::Window;
pub use kind::{KeyKind, Strategy, commutator};
pub use query::{Lookup, Query, Spans};

use crate::search::condition::{HEIGHT_MAX, LEAVES_MAX};
use crate::work::Room;
use crate::{Datum, Result, Settings, Type};

/// The scalars in a compound term.
const COMPOUND_SCALARS_MAX: usize = 4;
/// A further key of a compound term is not searched if that would give more spans.
const SPANS_MAX: usize = 1024;
/// The entries of up to so many scalars are merged by primary key. Those of more are read as spans.
const MERGED_MAX: usize = 16;

/// A condition on one key.
#[derive(Debug)]
pub struct Probe {
    /// The position of the key.
    pub key: usize,
    /// The operator.
    pub strategy: Strategy,
    /// It holds with one of these on its right. None is NULL.
    pub operands: Vec<Datum>,
}

/// What the probes of a key with one term leave of its terms.
enum Selection {
    Points(BTreeSet<Vec<u8>>),
    Spans(Vec<KeyRange>, Option<Window>),
}

/// The keys of an inverted index.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The kind and type of each.
    pub keys: Vec<(KeyKind, Type)>,
    /// The term of the first of these keys continues with the terms of the others.
    compound: Vec<usize>,
}

impl Layout {
    /// `is_compound`: one term has the first scalars and then the first interval, so that a search for all of
    /// them reads little more than its matches.
    pub fn new(keys: Vec<(KeyKind, Type)>, is_compound: bool) -> Layout {
        let all = if is_compound { &keys[..] } else { &[] };
        let of = |kind| (0..all.len()).filter(move |n| all[*n].0 == kind);
        let compound =
            of(KeyKind::Scalar).take(COMPOUND_SCALARS_MAX).chain(of(KeyKind::Interval).take(1)).collect();
        Layout { keys, compound }
    }

    /// The keys that make up the term of a key.
    fn parts<'a>(&'a self, key: &'a usize) -> &'a [usize] {
        if self.compound.first() == Some(key) { &self.compound } else { std::slice::from_ref(key) }
    }

    fn single_term(&self, key: usize, value: &Datum) -> Result<Vec<u8>> {
        match self.keys[key] {
            (KeyKind::Interval, ty) => interval::term(value, ty),
            (_, ty) => scalar::term(value, ty),
        }
    }

    /// The terms of a row whose keys have these values, in order: the position of a key, and what follows it.
    pub fn terms(&self, values: &[Datum], settings: &Settings) -> Result<Vec<(u8, Vec<u8>)>> {
        let mut all = Vec::new();
        for (n, &(kind, ty)) in self.keys.iter().enumerate() {
            if kind.is_single() {
                let parts = self.parts(&n).iter().map(|part| self.single_term(*part, &values[*part]));
                all.push((n as u8, parts.collect::<Result<Vec<_>>>()?.concat()));
            } else {
                let mut terms = terms::Terms::new(settings);
                terms.value(kind, &values[n], ty)?;
                all.extend(terms.set.into_iter().map(|term| (n as u8, term)));
            }
        }
        Ok(all)
    }

    /// What to read for the rows that satisfy all probes, in an index with this prefix. Unless it is
    /// [`Query::Always`], no row without terms satisfies it.
    pub fn query(&self, prefix: &[u8], probes: &[Probe], settings: &Settings) -> Result<Query> {
        if probes.iter().any(|probe| probe.operands.is_empty() && probe.strategy != Strategy::IsNull) {
            return Ok(Query::NEVER);
        }
        let (mut all, mut searched) = (Vec::new(), Vec::new());
        for n in self.compound.first().copied().into_iter().chain(0..self.keys.len()) {
            let prefix = [prefix, &[n as u8]].concat();
            if searched.contains(&n) {
                continue;
            } else if self.keys[n].0.is_single() {
                all.push(self.single_query(prefix, self.parts(&n), probes, &mut searched, settings)?);
                continue;
            }
            for probe in probes.iter().filter(|probe| probe.key == n) {
                let mut any = Query::NEVER;
                for operand in &probe.operands {
                    any = Query::any([any, search::query(self.keys[n], probe.strategy, operand, settings)?]);
                }
                all.push(any.substitute(&mut |lookup| Query::Leaf(lookup.under(&prefix))));
            }
        }
        let query = Query::all(all);
        Ok(if query.holds(&|lookup| matches!(lookup, Lookup::Absent(_))) { Query::Always } else { query })
    }

    /// Does every row whose terms satisfy the query of these probes also satisfy those that search a `tsvector`?
    pub fn decides_text_matches(&self, probes: &[Probe]) -> bool {
        // No part of the query is left out if its tree is as small as this.
        probes.len() * HEIGHT_MAX.max(MERGED_MAX) < LEAVES_MAX
            && probes.iter().all(|probe| match (self.keys[probe.key].0, &probe.operands[..]) {
                (KeyKind::Lexemes, [query]) => search::is_exact(query),
                (kind, _) => kind.is_single(),
            })
    }

    /// Searches a term as an ordered index would: by values for its leading parts and spans for the next one.
    fn single_query(
        &self,
        prefix: Vec<u8>,
        parts: &[usize],
        probes: &[Probe],
        searched: &mut Vec<usize>,
        settings: &Settings,
    ) -> Result<Query> {
        let spans = |ranges, window| Query::Leaf(Lookup::Spans(Spans { ranges, window, is_distinct: true }));
        let mut heads = vec![prefix];
        for part in parts {
            let fits = |count: usize| heads.len() == 1 || heads.len() * count <= SPANS_MAX;
            match self.selection(*part, probes, settings)? {
                Some(Selection::Points(points)) if fits(points.len()) => {
                    searched.push(*part);
                    heads = heads
                        .iter()
                        .flat_map(|head| points.iter().map(move |p| [&head[..], p].concat()))
                        .collect();
                }
                Some(Selection::Spans(ranges, window)) if fits(ranges.len()) => {
                    searched.push(*part);
                    let all = heads.iter().flat_map(|head| ranges.iter().map(move |r| query::under(head, r)));
                    return Ok(spans(all.collect(), window));
                }
                _ if *part == parts[0] => return Ok(Query::Always),
                _ => break,
            }
        }
        Ok(match searched.ends_with(parts) && heads.len() <= MERGED_MAX {
            true => Query::any(heads.into_iter().map(query::has)),
            false => spans(heads.iter().map(|head| KeyRange::prefix(head)).collect(), None),
        })
    }

    fn selection(&self, key: usize, probes: &[Probe], settings: &Settings) -> Result<Option<Selection>> {
        let (kind, ty) = self.keys[key];
        let (mut windows, mut bounds, mut room) = (Vec::new(), Vec::new(), Room::new(settings));
        for probe in probes.iter().filter(|probe| probe.key == key) {
            match (probe.strategy, &probe.operands[..]) {
                (Strategy::IsNull, _) => {
                    return Ok(Some(Selection::Points([self.single_term(key, &Datum::Null)?].into())));
                }
                (Strategy::Equal, values) => {
                    let term = |value| {
                        room.grow(2 * query::TERM_BYTES_MAX).and_then(|()| self.single_term(key, value))
                    };
                    return Ok(Some(Selection::Points(values.iter().map(term).collect::<Result<_>>()?)));
                }
                (strategy, [value]) if kind == KeyKind::Interval => {
                    windows.push(Window::new(strategy, value, ty)?)
                }
                (strategy, [value]) => bounds.push(scalar::spans(strategy, value, ty)?),
                _ => {}
            }
        }
        if let Some(window) = windows.into_iter().reduce(Window::intersect) {
            return Ok(Some(Selection::Spans(window.spans(), Some(window))));
        }
        let common = bounds.into_iter().take(MERGED_MAX).reduce(|a, b| {
            a.iter().flat_map(|x| b.iter().map(|y| x.intersect(y))).filter(|both| !both.is_empty()).collect()
        });
        Ok(common.map(|ranges| Selection::Spans(ranges, None)))
    }
}
