//! Finds the primary keys that satisfy a condition over several lists, in order and in rounds.
//!
//! 1. Each list reads a few entries, which tell how sparse it is from here on.
//! 2. The sparsest lists that together have every match are the *drivers*. A page of them gives candidates.
//! 3. The other lists decide the candidates, the sparsest first. A list is scanned if it has few entries for
//!    each undecided candidate. Otherwise it is *probed*: the entry that each would have is looked up.
//!
//! So a frequent term beside a rare one costs little, and the reads of one step go to the shards together.
//! If the rows are checked again anyway, step 3 ends as soon as few of them can be read in vain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use isochrone_base::Value;
use isochrone_base::memory::Account;
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_plan::node::Scan;
use isochrone_types::Error;
use isochrone_types::search::condition::Condition;
use isochrone_types::search::inverted::{Lookup, Query, Spans};

use super::admits;
use super::list::{List, Posting, Reach, SAMPLE_ENTRIES, among};
use crate::Exec;
use crate::operators::scan::{announce, read_key, read_page};

/// The entries in one page of each list together.
const ENTRIES_MAX: usize = 16_384;
/// The candidates of a round, times the lists. Further candidates wait for the next round.
const MEMBERSHIPS_MAX: usize = 8 * ENTRIES_MAX;
/// A probe costs about as much as scanning so many entries.
const PROBE_ENTRIES: usize = 8;
/// Undecided candidates are left to the recheck while the rows that fail it cannot outnumber those that have
/// passed by more than this.
const WASTED_ROWS_MAX: u64 = 16;
/// The pages of the drivers grow by this factor in each round.
const GROWTH: usize = 4;

/// A row is in a list, or is not.
#[derive(Clone, Copy)]
struct Member {
    list: usize,
    is_wanted: bool,
}

/// See the file's head.
pub(crate) struct Postings {
    condition: Condition<Member>,
    lists: Vec<List>,
    /// What the last round has found, and the keys that were given before.
    found: VecDeque<Posting>,
    given: u64,
    /// The size of the drivers' last pages.
    page: usize,
    memory: Account,
    /// It gives only keys that satisfy the whole query.
    pub is_exact: bool,
    /// Entries that were read or probed.
    pub entries: u64,
}

impl Postings {
    /// `None`: what fits in memory rules out no row.
    pub(super) async fn open(
        query: Query,
        is_exact: bool,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<Option<Postings>, Error> {
        let (mut lists, mut terms, mut spans) = (Vec::new(), BTreeMap::new(), Vec::new());
        let condition = query.substitute(&mut |lookup| {
            let (is_wanted, next) = (!matches!(lookup, Lookup::Absent(_)), lists.len());
            let list = match lookup {
                Lookup::Term(term) | Lookup::Absent(term) => *terms.entry(term).or_insert_with_key(|term| {
                    lists.push(List::of_term(term));
                    next
                }),
                Lookup::Spans(own) => {
                    spans.push((next, own));
                    lists.push(List::default());
                    next
                }
            };
            Condition::Leaf(Member { list, is_wanted })
        });
        let (found, memory) = (VecDeque::new(), x.activity.account());
        let mut postings =
            Postings { condition, lists, found, given: 0, page: 0, memory, is_exact, entries: 0 };
        for (list, spans) in spans {
            let held = postings.memory.held();
            if let Some(keys) = postings.sorted(spans, scan, x).await? {
                postings.lists[list].keys = keys.into();
                continue;
            }
            postings.memory.set(held)?;
            let mut others = |m: Member| if m.list == list { Condition::Always } else { Condition::Leaf(m) };
            postings.condition = postings.condition.substitute(&mut others);
            postings.is_exact = false;
            if postings.condition.holds(&|member| !member.is_wanted) {
                return Ok(None);
            }
        }
        Ok(Some(postings))
    }

    /// The primary keys in some spans, if they fit in memory.
    async fn sorted(
        &mut self,
        spans: Spans,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<Option<Vec<Posting>>, Error> {
        let mut keys = Vec::new();
        announce(scan, &[], &spans.ranges[..spans.ranges.len().min(BATCH_ROWS)], SAMPLE_ENTRIES, x).await;
        for range in spans.ranges {
            let (mut rest, mut rows_max) = (Some(range), SAMPLE_ENTRIES);
            while let Some(range) = rest {
                let (mut page, before) = (read_page(scan, &range, rows_max, x).await?, keys.len());
                x.pause(1 + page.rows.len() as u32 / 4).await?;
                self.entries += page.rows.len() as u64;
                page.rows.retain(|(key, primary)| admits(spans.window.as_ref(), key, primary));
                keys.extend(page.rows.iter().map(|(_, primary)| Posting::new(primary, scan.reverse)));
                let bytes: usize = keys[before..].iter().map(Posting::memory_bytes).sum();
                if self.memory.held() + bytes > x.work_bytes() || self.memory.grow(bytes).is_err() {
                    return Ok(None);
                }
                (rest, rows_max) = (page.rest, BATCH_ROWS);
            }
        }
        keys.sort();
        keys.dedup();
        Ok(Some(keys))
    }

    /// The next primary keys, without the table's prefix; none at the end. Of the rows of the earlier keys,
    /// `passed` are known to match.
    pub async fn next(
        &mut self,
        scan: &Scan,
        wanted: usize,
        passed: u64,
        x: &mut Exec<'_>,
    ) -> Result<Vec<Value>, Error> {
        while self.found.is_empty()
            && self.condition.holds(&|m| !m.is_wanted || !self.lists[m.list].has_ended())
        {
            self.page = (GROWTH * self.page.max(wanted)).clamp(SAMPLE_ENTRIES, self.page_max());
            let candidates = self.candidates(scan, x).await?;
            let Some(last) = candidates.last().cloned() else { break };
            let slack =
                if self.is_exact { 0 } else { (WASTED_ROWS_MAX + 2 * passed).saturating_sub(self.given) };
            self.found = self.decide(candidates, slack as usize, scan, x).await?.into();
            self.lists.iter_mut().for_each(|list| list.skip_past(&last, scan.reverse));
        }
        let count = wanted.min(self.found.len());
        self.given += count as u64;
        Ok(self.found.drain(..count).map(|posting| posting.key(&[], scan.reverse).into()).collect())
    }

    fn page_max(&self) -> usize {
        (ENTRIES_MAX / self.lists.len()).clamp(SAMPLE_ENTRIES, BATCH_ROWS)
    }

    /// Steps 1 and 2. No other key up to the last candidate matches.
    async fn candidates(&mut self, scan: &Scan, x: &mut Exec<'_>) -> Result<Vec<Posting>, Error> {
        self.top_up(0..self.lists.len(), SAMPLE_ENTRIES, scan, x).await?;
        let (_, mut drivers) = drivers(&self.condition, &self.lists)
            .ok_or_else(|| Error::internal("a search of an inverted index needs no term"))?;
        drivers.sort_unstable();
        drivers.dedup();
        self.top_up(drivers.clone().into_iter(), self.page, scan, x).await?;
        let drivers = drivers.iter().map(|n| &self.lists[*n]);
        let horizon = drivers.clone().filter_map(|list| list.horizon(2 * self.page)).min();
        let mut candidates = Vec::new();
        for list in drivers {
            let count = list.keys.partition_point(|key| horizon.is_none_or(|last| key <= last));
            candidates.extend(list.keys.range(..count).cloned());
        }
        candidates.sort();
        candidates.dedup();
        candidates.truncate(MEMBERSHIPS_MAX / self.lists.len());
        Ok(candidates)
    }

    /// Step 3. As soon as no more than `slack` candidates are left, all of them count as matches.
    async fn decide(
        &mut self,
        mut undecided: Vec<Posting>,
        slack: usize,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<Vec<Posting>, Error> {
        self.lists.iter_mut().for_each(|list| list.estimate(list.keys.len(), &undecided));
        let (mut matches, mut needed_at_first) = (Vec::new(), None);
        loop {
            x.pause(1 + (undecided.len() * self.lists.len() / 64) as u32).await?;
            let truths = truths(&self.condition, &self.lists, &undecided);
            for (key, truth) in std::mem::take(&mut undecided).into_iter().zip(truths) {
                match truth {
                    Some(true) => matches.push(key),
                    Some(false) => {}
                    None => undecided.push(key),
                }
            }
            if undecided.is_empty() || matches.len() + undecided.len() <= slack {
                matches.append(&mut undecided);
                matches.sort();
                return Ok(matches);
            }
            let unknown = |n: &usize| self.lists[*n].unknown(&undecided).len();
            let mut needed = Vec::from_iter((0..self.lists.len()).filter(|n| unknown(n) > 0));
            needed.sort_by_key(|n| self.lists[*n].entries_ahead);
            // The more lists have failed to decide, the more are read at once.
            let done = *needed_at_first.get_or_insert(needed.len()) - needed.len();
            needed.truncate(done.max(1));
            let (scanned, probed): (Vec<_>, Vec<_>) =
                needed.into_iter().partition(|n| self.lists[*n].entries_ahead <= PROBE_ENTRIES * unknown(n));
            self.scan_for(&scanned, &undecided, scan, x).await?;
            self.probe(&probed, &undecided, scan, x).await?;
        }
    }

    /// Reads a page of each list, from the first candidate that is unknown to it.
    async fn scan_for(
        &mut self,
        lists: &[usize],
        candidates: &[Posting],
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let (mut before, mut expected) = (Vec::new(), 0);
        for n in lists {
            let list = &mut self.lists[*n];
            let (unknown, mut is_candidate) = (list.unknown(candidates), among(candidates.iter()));
            list.keys.retain(|key| is_candidate(key));
            list.seek(&unknown[0], false, scan.reverse);
            before.push((list.keys.len(), unknown));
            expected = expected.max(list.entries_ahead);
        }
        // Entries beyond the last candidate serve the next round.
        self.read(lists, (2 * expected).clamp(SAMPLE_ENTRIES, self.page_max()), scan, x).await?;
        for (n, (held, unknown)) in lists.iter().zip(before) {
            let list = &mut self.lists[*n];
            list.estimate(list.keys.len() - held, unknown);
        }
        Ok(())
    }

    /// Looks up one batch of the candidates that are unknown to these lists.
    async fn probe(
        &mut self,
        lists: &[usize],
        candidates: &[Posting],
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let (mut probes, mut keys) = (Vec::new(), Vec::new());
        for &n in lists {
            for candidate in self.lists[n].unknown(candidates).iter().take(BATCH_ROWS - keys.len()) {
                probes.push((n, candidate));
                keys.push(candidate.key(&self.lists[n].term, scan.reverse));
            }
        }
        announce(scan, &keys, &[], 1, x).await;
        for ((n, candidate), key) in probes.into_iter().zip(&keys) {
            let entry = read_key(scan, key, x).await?;
            self.lists[n].keys.extend(entry.map(|_| candidate.clone()));
            self.lists[n].known_to = Some(candidate.clone());
        }
        self.entries += keys.len() as u64;
        x.pause(keys.len() as u32).await
    }

    /// Reads a page of each list that has less than half a page at hand.
    async fn top_up(
        &mut self,
        lists: impl Iterator<Item = usize>,
        page: usize,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let is_low = |list: &List| list.rest.is_some() && list.keys.len() < SAMPLE_ENTRIES.max(page / 2);
        let low = Vec::from_iter(lists.filter(|n| is_low(&self.lists[*n])));
        self.read(&low, page, scan, x).await
    }

    /// Appends a page to each of these lists, which all have a rest. Only a last page can be empty.
    async fn read(
        &mut self,
        lists: &[usize],
        rows_max: usize,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let ranges = Vec::from_iter(lists.iter().filter_map(|n| self.lists[*n].rest.take()));
        announce(scan, &[], &ranges, rows_max, x).await;
        for (n, range) in lists.iter().zip(&ranges) {
            let (mut page, list) = (read_page(scan, range, rows_max, x).await?, &mut self.lists[*n]);
            while let Some(rest) = page.rest.take_if(|_| page.rows.is_empty()) {
                page = read_page(scan, &rest, rows_max, x).await?;
            }
            x.pause(1 + page.rows.len() as u32 / 4).await?;
            self.entries += page.rows.len() as u64;
            list.keys.extend(page.rows.iter().map(|(_, primary)| Posting::new(primary, scan.reverse)));
            (list.known_to, list.rest) = (list.keys.back().cloned(), page.rest);
        }
        Ok(())
    }
}

/// The drivers of a condition, and the reach of the densest. `None`: it holds for a row without terms.
fn drivers<'k>(condition: &Condition<Member>, lists: &'k [List]) -> Option<(Reach<'k>, Vec<usize>)> {
    match condition {
        Condition::Always => None,
        Condition::Leaf(member) => member.is_wanted.then(|| (lists[member.list].reach(), vec![member.list])),
        Condition::AtLeast(needed, parts) => {
            let mut all = Vec::from_iter(parts.iter().filter_map(|part| drivers(part, lists)));
            all.sort_by_key(|(reach, _)| Reverse(*reach));
            let chosen = all.get(..parts.len() + 1 - needed)?;
            Some((chosen.last()?.0, chosen.iter().flat_map(|(_, lists)| lists).copied().collect()))
        }
    }
}

/// Whether a condition holds for each of some ascending candidates, as far as the lists know.
fn truths(condition: &Condition<Member>, lists: &[List], candidates: &[Posting]) -> Vec<Option<bool>> {
    match condition {
        Condition::Always => vec![Some(true); candidates.len()],
        Condition::Leaf(member) => {
            let (list, mut truths) = (&lists[member.list], vec![None; candidates.len()]);
            let (known, mut has) =
                (candidates.len() - list.unknown(candidates).len(), among(list.keys.iter()));
            for (truth, key) in truths.iter_mut().zip(&candidates[..known]) {
                *truth = Some(has(key) == member.is_wanted);
            }
            truths
        }
        Condition::AtLeast(needed, parts) => {
            let mut counts = vec![(0u16, 0u16); candidates.len()];
            for part in parts {
                for ((certain, possible), truth) in counts.iter_mut().zip(truths(part, lists, candidates)) {
                    *certain += u16::from(truth == Some(true));
                    *possible += u16::from(truth != Some(false));
                }
            }
            let suffices = |count: u16| usize::from(count) >= *needed;
            let truth =
                |(certain, possible)| Some(suffices(certain)).filter(|holds| *holds == suffices(possible));
            counts.into_iter().map(truth).collect()
        }
    }
}
