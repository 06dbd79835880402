//! Reading an inverted index: the primary keys of the rows that may satisfy the searches of a scan, in order.
//!
//! The entries of one term lie in the order of their primary keys. Lists are intersected by seeking each to the largest
//! key seen so far, so a frequent term beside a rare one costs little. The scan's filter checks each row, so terms can be
//! left out where there are too many.

use std::collections::VecDeque;

use isochrone_base::{Key, KeyRange, Value};
use isochrone_plan::eval::{RowRef, eval};
use isochrone_plan::index_codec::term_prefix;
use isochrone_plan::node::Scan;
use isochrone_types::{Error, inverted};

use crate::Exec;
use crate::scan::read_page;

/// Lists that are intersected.
const GROUPS_MAX: usize = 32;
/// Lists of one scan.
const LISTS_MAX: usize = 1_024;
/// Entries that a list reads after it has skipped some.
const PAGE_MIN: usize = 3;
/// Entries that all lists hold together.
const ENTRIES_MAX: usize = PAGE_MIN * LISTS_MAX;

/// The entries of one term.
struct List {
    prefix: Key,
    rest: Option<KeyRange>,
    keys: VecDeque<Value>,
    /// Entries of the last page, and how many seeks they answered.
    page: usize,
    answered: usize,
}

/// See the file's head.
pub(crate) struct Postings {
    /// A row is in one list of every group.
    groups: Vec<Vec<List>>,
    page_max: usize,
    /// No key below this one is left.
    from: Key,
    /// Entries that were read.
    pub entries: u64,
}

impl Postings {
    /// `None`: the searches rule out no row, as `@> '{}'` does.
    pub fn open(scan: &Scan, row: RowRef<'_>, x: &Exec<'_>) -> Result<Option<Postings>, Error> {
        let (mut groups, mut lists) = (Vec::new(), 0);
        for search in &scan.searches {
            let operand = eval(&search.operand, row, &x.cx())?;
            let terms = inverted::search(
                search.strategy,
                &operand,
                scan.reader.key_types[search.key].0,
                x.eval.settings,
            )?;
            let list = |term: &u64| {
                let prefix = term_prefix(&scan.reader.index_prefix, search.key, *term);
                List {
                    rest: Some(KeyRange::prefix(&prefix)),
                    prefix,
                    keys: VecDeque::new(),
                    page: 0,
                    answered: 0,
                }
            };
            let wanted = if search.strategy.needs_all() && !operand.is_null() {
                terms.chunks(1).take(GROUPS_MAX).collect()
            } else {
                vec![&terms[..]]
            };
            for group in wanted {
                if groups.len() < GROUPS_MAX && lists + group.len() <= LISTS_MAX {
                    lists += group.len();
                    groups.push(group.iter().map(list).collect());
                }
            }
        }
        Ok((!groups.is_empty()).then(|| Postings {
            groups,
            page_max: ENTRIES_MAX / lists.max(1),
            from: Key::new(),
            entries: 0,
        }))
    }

    /// The next primary key, without the table's prefix.
    pub async fn next(&mut self, scan: &Scan, x: &mut Exec<'_>) -> Result<Option<Value>, Error> {
        let mut agreed = 0;
        for group in (0..self.groups.len()).cycle() {
            let Some(key) = self.seek(group, scan, x).await? else { break };
            agreed = if key == self.from { agreed + 1 } else { 1 };
            self.from = key.to_vec();
            if agreed == self.groups.len() {
                self.from.push(0);
                return Ok(Some(key));
            }
        }
        self.groups.clear();
        Ok(None)
    }

    /// The first key of a group that is not below `from`.
    async fn seek(&mut self, group: usize, scan: &Scan, x: &mut Exec<'_>) -> Result<Option<Value>, Error> {
        for list in &mut self.groups[group] {
            x.pause(1).await?;
            list.keys.drain(..list.keys.partition_point(|key| *key < self.from));
            while list.keys.is_empty()
                && let Some(mut range) = list.rest.take()
            {
                range.start = range.start.max([&list.prefix[..], &self.from].concat());
                // Pages grow while more than their first entry is of use.
                list.page =
                    if std::mem::take(&mut list.answered) > 2 { list.page * 4 } else { list.page / 4 }
                        .clamp(PAGE_MIN, self.page_max);
                let page = read_page(scan, &range, list.page, x).await?;
                self.entries += page.rows.len() as u64;
                (list.keys, list.rest) =
                    (page.rows.into_iter().map(|(_, primary)| primary).collect(), page.rest);
            }
            list.answered += 1;
        }
        Ok(self.groups[group].iter().filter_map(|list| list.keys.front()).min().cloned())
    }
}
