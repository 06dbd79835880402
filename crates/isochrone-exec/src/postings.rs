//! Reading an inverted index: the primary keys of the rows that may satisfy the searches of a scan.
//!
//! The entries of one term lie in the order of their primary keys. Such lists are merged by skipping to the
//! smallest key that can still match. A list is read further only when the sparser ones cannot decide, so a
//! frequent term beside a rare one costs little. The entries of a span of terms are sorted in memory first,
//! unless they are all that the scan reads.
//!
//! The scan's filter checks each row, so a span that does not fit in memory is left out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange, Value};
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_plan::eval::{RowRef, eval};
use isochrone_plan::node::{Operands, Scan, Search};
use isochrone_types::condition::Condition;
use isochrone_types::inverted::{Lookup, Probe, Spans, Strategy, Window};
use isochrone_types::{Datum, Error, Type};

use crate::Exec;
use crate::scan::{announce, read_page};
use crate::spans::local_range;

/// The entries that a list reads first, which tell how sparse it is, and after it has skipped some.
const PAGE_FIRST: usize = 16;
const PAGE_MIN: usize = 4;
/// The entries that the lists of terms hold together.
const ENTRIES_MAX: usize = 16_384;
/// Reading another page costs about as much as reading so many more entries.
const SEEK_ENTRIES: usize = 16;

/// How a scan with searches finds its rows.
pub(crate) enum Source {
    /// The searches rule out no row, as with `@> '{}'`.
    Table,
    /// These entries lead to each row once.
    Entries(Spans),
    Merged(Box<Postings>),
}

/// The primary keys of one lookup, in order.
#[derive(Default)]
struct List {
    prefix: Key,
    rest: Option<KeyRange>,
    keys: VecDeque<Value>,
    /// The size of the last page, and how many skips ended within it.
    page: usize,
    hits: usize,
}

/// A row is in a list, or is not.
#[derive(Clone, Copy)]
struct Member {
    list: usize,
    is_wanted: bool,
}

/// What the pages at hand say of a condition at a key, from the most hopeful to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict<'k> {
    Holds,
    Unknown,
    Fails,
    FailsBelow(&'k [u8]),
    FailsToTheEnd,
}

/// See the file's head.
pub(crate) struct Postings {
    condition: Condition<Member>,
    lists: Vec<List>,
    /// The lists, the sparsest first.
    order: Vec<usize>,
    /// No key below this one is left.
    from: Key,
    memory: Account,
    /// Entries that were read.
    pub entries: u64,
}

/// Does an entry count? Its key ends with its value.
pub(crate) fn admits(window: Option<&Window>, key: &[u8], primary: &[u8]) -> bool {
    window.is_none_or(|window| window.admits(&key[..key.len().saturating_sub(primary.len())]))
}

/// `None`: it rules out no row.
fn probe(search: &Search, ty: Type, row: RowRef<'_>, x: &Exec<'_>) -> Result<Option<Probe>, Error> {
    let Search { key, mut strategy, form, .. } = *search;
    let mut operands =
        search.operands.iter().map(|e| eval(e, row, &x.cx())).collect::<Result<Vec<_>, _>>()?;
    match (form, operands.first()) {
        (Operands::Elements, Some(Datum::Array(array))) => operands = array.items.clone(),
        (Operands::Converted, Some(moment)) if !moment.is_null() => {
            let Some([low, high]) = local_range(moment, ty, x.eval.settings) else { return Ok(None) };
            (strategy, operands) = match strategy {
                Strategy::Less | Strategy::AtMost => (Strategy::AtMost, vec![high]),
                _ => (Strategy::AtLeast, vec![low]),
            };
        }
        _ => {}
    }
    operands.retain(|operand| !operand.is_null());
    Ok(Some(Probe { key, strategy, operands }))
}

/// Evaluates the searches of a scan. `row` is what their operands see.
pub(crate) async fn open(scan: &Scan, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<Source, Error> {
    let layout = scan.table.layout(&scan.table.indexes[scan.index - 1]);
    let mut probes = Vec::new();
    for search in &scan.searches {
        probes.extend(probe(search, layout.keys[search.key].1, row, x)?);
    }
    let query = layout.query(&scan.reader.index_prefix, &probes, x.eval.settings)?;
    let required = match &query {
        Condition::AtLeast(needed, parts) if *needed == parts.len() => &parts[..],
        Condition::Always => return Ok(Source::Table),
        whole => std::slice::from_ref(whole),
    };
    let stream = required.iter().find_map(|part| match part {
        Condition::Leaf(Lookup::Term(term)) => Some(Spans::prefix(term, true)),
        Condition::Leaf(Lookup::Spans(spans)) if spans.is_distinct => Some(spans.clone()),
        _ => None,
    });
    if (required.len() > 1 || stream.is_none())
        && let Some(postings) = Postings::open(query, scan, x).await?
    {
        return Ok(Source::Merged(Box::new(postings)));
    }
    Ok(stream.map_or(Source::Table, Source::Entries))
}

impl List {
    fn skip_to(&mut self, from: &[u8]) {
        if self.keys.front().is_some_and(|key| **key < *from) {
            while self.keys.front().is_some_and(|key| **key < *from) {
                self.keys.pop_front();
            }
            self.hits += usize::from(!self.keys.is_empty());
        }
    }

    fn needs_page(&self) -> bool {
        self.keys.is_empty() && self.rest.is_some()
    }

    /// Pages grow while they save enough seeks.
    fn next_page(&mut self) -> usize {
        match std::mem::take(&mut self.hits).saturating_sub(1) * SEEK_ENTRIES {
            _ if self.page == 0 => PAGE_FIRST,
            saved if saved > self.page => self.page * 4,
            _ => (self.page / 4).max(PAGE_MIN),
        }
    }
}

impl Postings {
    /// `None`: what fits in memory rules out no row.
    async fn open(
        query: Condition<Lookup>,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<Option<Postings>, Error> {
        let (mut lists, mut terms, mut spans) = (Vec::new(), BTreeMap::new(), Vec::new());
        let condition = query.substitute(&mut |lookup| {
            let (is_wanted, next) = (!matches!(lookup, Lookup::Absent(_)), lists.len());
            let list = match lookup {
                Lookup::Term(term) | Lookup::Absent(term) => *terms.entry(term).or_insert_with_key(|term| {
                    lists.push(List {
                        rest: Some(KeyRange::prefix(term)),
                        prefix: term.clone(),
                        ..List::default()
                    });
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
        let (order, memory) = (terms.into_values().collect(), x.activity.account());
        let mut postings = Postings { condition, lists, order, from: Key::new(), memory, entries: 0 };
        for (list, spans) in spans {
            let held = postings.memory.held();
            if let Some(keys) = postings.sorted(spans, scan, x).await? {
                postings.lists[list].keys = keys.into();
                continue;
            }
            postings.memory.set(held)?;
            let mut others = |m: Member| if m.list == list { Condition::Always } else { Condition::Leaf(m) };
            postings.condition = postings.condition.substitute(&mut others);
            if postings.condition.holds(&|member| !member.is_wanted) {
                return Ok(None);
            }
        }
        postings.read_pages(usize::MAX, scan, x).await?;
        let lists = &postings.lists;
        postings.order.sort_by_key(|list| Reverse(lists[*list].keys.back()));
        Ok(Some(postings))
    }

    /// The primary keys in some spans, if they fit in memory.
    async fn sorted(
        &mut self,
        spans: Spans,
        scan: &Scan,
        x: &mut Exec<'_>,
    ) -> Result<Option<Vec<Value>>, Error> {
        let mut keys = Vec::new();
        announce(scan, &[], &spans.ranges[..spans.ranges.len().min(BATCH_ROWS)], PAGE_FIRST, x).await;
        for range in spans.ranges {
            let (mut rest, mut rows_max) = (Some(range), PAGE_FIRST);
            while let Some(range) = rest {
                let mut page = read_page(scan, &range, rows_max, x).await?;
                x.pause(1 + page.rows.len() as u32 / 4).await?;
                self.entries += page.rows.len() as u64;
                page.rows.retain(|(key, primary)| admits(spans.window.as_ref(), key, primary));
                let bytes: usize =
                    page.rows.iter().map(|(_, primary)| size_of::<Value>() + primary.len()).sum();
                if self.memory.held() + bytes > x.work_bytes() || self.memory.grow(bytes).is_err() {
                    return Ok(None);
                }
                keys.extend(page.rows.iter().map(|(_, primary)| Value::copy_from_slice(primary)));
                (rest, rows_max) = (page.rest, BATCH_ROWS);
            }
        }
        keys.sort();
        Ok(Some(keys))
    }

    /// The next primary key, without the table's prefix.
    pub async fn next(&mut self, scan: &Scan, x: &mut Exec<'_>) -> Result<Option<Value>, Error> {
        // The longer a key stays undecided, the more lists are read at once.
        let mut read = 0;
        loop {
            x.pause(1 + self.lists.len() as u32 / 16).await?;
            self.lists.iter_mut().for_each(|list| list.skip_to(&self.from));
            match verdict(&self.condition, &self.lists, &self.from) {
                Verdict::Holds => {
                    let key = Value::copy_from_slice(&self.from);
                    self.from.push(0);
                    return Ok(Some(key));
                }
                Verdict::Unknown => {
                    read += self.read_pages(read.max(1), scan, x).await?;
                    continue;
                }
                Verdict::Fails => self.from.push(0),
                Verdict::FailsBelow(key) => key.clone_into(&mut self.from),
                Verdict::FailsToTheEnd => return Ok(None),
            }
            read = 0;
        }
    }

    /// Reads a page of each of the sparsest lists that need one, and says how many those were.
    async fn read_pages(&mut self, lists_max: usize, scan: &Scan, x: &mut Exec<'_>) -> Result<usize, Error> {
        let chosen = Vec::from_iter(
            self.order.iter().copied().filter(|n| self.lists[*n].needs_page()).take(lists_max),
        );
        let page_max = (ENTRIES_MAX / self.lists.len().max(1)).clamp(PAGE_FIRST, BATCH_ROWS);
        let (mut ranges, mut rows_max) = (Vec::new(), PAGE_MIN);
        for n in &chosen {
            let list = &mut self.lists[*n];
            list.page = list.next_page().min(page_max);
            rows_max = rows_max.max(list.page);
            let start = [&list.prefix[..], &self.from].concat();
            ranges.extend(
                list.rest.take().map(|rest| KeyRange { start: rest.start.max(start), end: rest.end }),
            );
        }
        announce(scan, &[], &ranges, rows_max, x).await;
        for (n, range) in chosen.iter().zip(&ranges) {
            let (page, list) = (read_page(scan, range, rows_max, x).await?, &mut self.lists[*n]);
            x.pause(1).await?;
            self.entries += page.rows.len() as u64;
            (list.keys, list.rest) = (page.rows.into_iter().map(|(_, primary)| primary).collect(), page.rest);
        }
        Ok(chosen.len())
    }
}

/// No list has a key below `at`.
fn verdict<'k>(condition: &Condition<Member>, lists: &'k [List], at: &[u8]) -> Verdict<'k> {
    match condition {
        Condition::Always => Verdict::Holds,
        Condition::Leaf(member) => match (lists[member.list].keys.front(), member.is_wanted) {
            (None, _) if lists[member.list].needs_page() => Verdict::Unknown,
            (first, is_wanted) if first.is_some_and(|key| **key == *at) == is_wanted => Verdict::Holds,
            (_, false) => Verdict::Fails,
            (first, true) => first.map_or(Verdict::FailsToTheEnd, |key| Verdict::FailsBelow(key)),
        },
        Condition::AtLeast(needed, parts) => {
            let verdicts = parts.iter().map(|part| verdict(part, lists, at));
            match *needed {
                1 => verdicts.min().unwrap_or(Verdict::FailsToTheEnd),
                all if all == parts.len() => verdicts.fold(Verdict::Holds, Verdict::max),
                some => *Vec::from_iter(verdicts).select_nth_unstable(some - 1).1,
            }
        }
    }
}
