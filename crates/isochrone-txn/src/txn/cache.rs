//! The answers of batched reads, until the transaction asks for them.
//!
//! Invariants
//!   RA1  A batch answers only at the timestamps that it was read at. The shard has recorded its reads (R4,
//!        RD3), so no commit can change that answer.
//!   RA2  Only what is asked for enters the read set: reading ahead causes no conflict at COMMIT.
//!   RA3  A window holds all rows of its range, and answers any read within it. Other answers serve only the
//!        key, or the range and direction, that they were read for.
//!
//! Batches hold committed rows only, so a rollback leaves them. One is dropped when it has been asked as
//! often as was expected, or to make room. Whatever is not here, for any reason, is left to an ordinary read.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::BytesMut;
use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_kv::ScanOptions;
use isochrone_shard::api::{Page, ReadAs, Seen};
use tokio::task::JoinHandle;

/// Past these bounds the oldest list goes: that of the same index first, so that an outer loop keeps its own.
const LISTS_AN_INDEX_MAX: usize = 4;
const LISTS_MAX: usize = 32;
/// Scans that ask for more rows are no lookups.
pub(super) const LOOKUP_ROWS_MAX: usize = 128;
/// A scan that a window answers counts as so many point reads: opening it would cost about as much as reading
/// twice as many rows.
const SCAN_HITS: usize = 32;

pub(super) type Index = [u8; INDEX_PREFIX_BYTES];

/// It is searched from the end, where the lists are, the newest last.
#[derive(Default)]
pub(super) struct Cache(Vec<(ReadAs, Batch)>);

enum Batch {
    List(List),
    /// At most one for each index.
    Window(Window),
    /// At most one: the windows of rows at other nodes that are read in no order.
    Scattered(Scattered),
    /// At most one. `None`: it has been asked for.
    NextPage(Option<NextPage>),
}

/// The answers for keys and ranges that were announced.
pub(super) struct List {
    pub index: Option<Index>,
    pub options: ScanOptions,
    /// Both ascend. `None`: the shard gave no answer.
    pub rows: Vec<(Key, Option<Option<Seen>>)>,
    pub pages: Vec<(KeyRange, Option<Page>)>,
    pub reads_left: usize,
    /// Its rows have come with entries of an index, before they were announced.
    pub follows_entries: bool,
    pub memory: Account,
}

/// All rows of a range.
pub(super) struct Window {
    pub range: KeyRange,
    pub page: Page,
    pub hits: usize,
}

struct Scattered {
    /// By their starts. They do not overlap.
    windows: BTreeMap<Key, Window>,
    memory: Account,
}

impl Scattered {
    fn around(&self, key: &[u8]) -> Option<&Window> {
        let before = self.windows.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.map(|(_, window)| window).filter(|window| window.range.contains(key))
    }
}

/// A page that is being read. Dropped, the request is given up.
pub(super) struct NextPage {
    pub range: KeyRange,
    pub options: ScanOptions,
    pub task: JoinHandle<Option<Page>>,
    pub _memory: Account,
}

/// May a window be read for such a scan?
pub(super) fn is_lookup(options: ScanOptions) -> bool {
    options.rows_max <= LOOKUP_ROWS_MAX
}

/// The page for a scan of a range, whose first rows are these. `whole` has what follows them all.
fn first_rows<'r>(
    mut rows: impl Iterator<Item = &'r (Bytes, Bytes)>,
    (range, options): (&KeyRange, ScanOptions),
    whole: Page,
) -> Page {
    let first = Vec::from_iter(rows.by_ref().take(options.rows_max).cloned());
    let rest = match first.last().filter(|_| rows.next().is_some()) {
        Some((last, _)) if options.reverse => {
            Some(KeyRange { start: range.start.clone(), end: last.to_vec() })
        }
        Some((last, _)) => Some(KeyRange { start: KeyRange::point(last).end, end: range.end.clone() }),
        None => whole.rest,
    };
    Page { rows: first, rest, newest: whole.newest }
}

/// An answer may lack large columns that a later reader wants, so that one has to look.
fn is_same_snapshot(reader: ReadAs, who: ReadAs) -> bool {
    ReadAs { columns: who.columns, ..reader } == who
}

impl Cache {
    /// The answer to a point read. The version is at most as new as it says.
    pub fn get(&mut self, who: ReadAs, key: &[u8]) -> Option<Option<Seen>> {
        self.find(who, |batch| match batch {
            Batch::List(list) => list.get(key),
            Batch::Window(window) => window.get(key).inspect(|_| window.hits += 1).map(Some),
            Batch::Scattered(scattered) => scattered.around(key)?.get(key).map(Some),
            Batch::NextPage(_) => None,
        })
    }

    /// The answer to a scan.
    pub async fn scan(&mut self, who: ReadAs, range: &KeyRange, options: ScanOptions) -> Option<Page> {
        let mut pending = None;
        let page = self.find(who, |batch| match batch {
            Batch::List(list) => list.scan(who, range, options),
            Batch::Window(window) => {
                window.scan(range, options).inspect(|_| window.hits += SCAN_HITS).map(Some)
            }
            Batch::Scattered(scattered) => scattered.around(&range.start)?.scan(range, options).map(Some),
            Batch::NextPage(next) => {
                pending = next.take_if(|next| next.range == *range && next.options == options);
                None
            }
        });
        match &mut pending {
            Some(next) => (&mut next.task).await.ok()?,
            None => page,
        }
    }

    /// RA1. `ask` gives `Some(None)` for a read that a list has, but its shard has left out. Each read counts
    /// for one list only.
    fn find<T>(&mut self, who: ReadAs, mut ask: impl FnMut(&mut Batch) -> Option<Option<T>>) -> Option<T> {
        let mut is_counted = false;
        for at in (0..self.0.len()).rev() {
            let (reader, batch) = &mut self.0[at];
            if !is_same_snapshot(*reader, who) || is_counted && matches!(batch, Batch::List(_)) {
                continue;
            }
            let answer = ask(batch);
            if matches!(batch, Batch::List(List { reads_left: 0, .. }) | Batch::NextPage(None)) {
                self.0.remove(at);
            }
            match answer {
                Some(Some(answer)) => return Some(answer),
                left_out => is_counted |= left_out.is_some(),
            }
        }
        None
    }

    /// Has this row come without being announced, and from another node?
    pub fn has_unannounced(&self, who: ReadAs, key: &[u8]) -> bool {
        self.0.iter().filter(|(reader, _)| is_same_snapshot(*reader, who)).any(|(_, batch)| match batch {
            Batch::List(list) => list.follows_entries && list.place(key).is_some(),
            Batch::Scattered(scattered) => scattered.around(key).is_some(),
            _ => false,
        })
    }

    /// The last list has the rows that entries of an index lead to.
    pub fn mark_unannounced(&mut self) {
        if let Some((_, Batch::List(list))) = self.0.last_mut() {
            list.follows_entries = true;
        }
    }

    fn scattered(&self, who: ReadAs) -> Option<&Scattered> {
        self.0.iter().find_map(|(reader, batch)| match batch {
            Batch::Scattered(scattered) if is_same_snapshot(*reader, who) => Some(scattered),
            _ => None,
        })
    }

    /// Bytes of the windows that [`Cache::keep_window`] has kept.
    pub fn scattered_bytes(&self, who: ReadAs) -> usize {
        self.scattered(who).map_or(0, |scattered| scattered.memory.held())
    }

    /// Where the first of them behind this key begins.
    pub fn next_scattered(&self, who: ReadAs, key: &[u8]) -> Option<&Key> {
        let mut later =
            self.scattered(who)?.windows.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        later.next().map(|(start, _)| start)
    }

    /// Keeps a window beside the others of its snapshot. It must end before the next one. False: there is no room.
    pub fn keep_window(&mut self, who: ReadAs, window: Window, memory: Account) -> bool {
        if self.scattered(who).is_none() {
            self.0.retain(|(_, batch)| !matches!(batch, Batch::Scattered(_)));
            self.0.insert(0, (who, Batch::Scattered(Scattered { windows: BTreeMap::new(), memory })));
        }
        let bytes =
            window.page.rows.iter().map(|row| size_of_val(row) + row.0.len() + row.1.len()).sum::<usize>();
        let scattered = self
            .0
            .iter_mut()
            .find_map(|(_, batch)| if let Batch::Scattered(e) = batch { Some(e) } else { None });
        scattered.is_some_and(|scattered| {
            let fits = scattered.memory.grow(bytes + 2 * size_of::<Window>()).is_ok();
            scattered.windows.extend(fits.then(|| (window.range.start.clone(), window)));
            fits
        })
    }

    /// Keeps a list if its account can pay for it. All lists together take at most `bytes_max`.
    pub fn keep_list(&mut self, who: ReadAs, mut list: List, bytes_max: usize) {
        let bytes = list.compact();
        if bytes > bytes_max || list.memory.set(bytes).is_err() {
            return;
        }
        loop {
            let mut lists = self.0.iter().enumerate().filter_map(|(at, (_, batch))| match batch {
                Batch::List(other) => Some((at, other)),
                _ => None,
            });
            let mut siblings = lists.clone().filter(|(_, other)| other.index == list.index);
            let held: usize = lists.clone().map(|(_, other)| other.memory.held()).sum();
            let fits = held + list.memory.held() <= bytes_max
                && siblings.clone().count() < LISTS_AN_INDEX_MAX
                && lists.clone().count() < LISTS_MAX;
            match siblings.next().or(lists.next()) {
                Some((oldest, _)) if !fits => self.0.remove(oldest),
                _ => return self.0.push((who, Batch::List(list))),
            };
        }
    }

    /// The window of an index, at whichever timestamp it was read.
    pub fn window(&mut self, index: &Index) -> Option<&mut Window> {
        self.0.iter_mut().find_map(|(_, batch)| match batch {
            Batch::Window(window) if window.range.start.starts_with(index) => Some(window),
            _ => None,
        })
    }

    pub fn replace_window(&mut self, who: ReadAs, index: &Index, window: Option<Window>) {
        self.0
            .retain(|(_, batch)| !matches!(batch, Batch::Window(old) if old.range.start.starts_with(index)));
        if let Some(window) = window {
            self.0.insert(0, (who, Batch::Window(window)));
        }
    }

    pub fn replace_next_page(&mut self, who: ReadAs, next: NextPage) {
        self.0.retain(|(_, batch)| !matches!(batch, Batch::NextPage(_)));
        self.0.insert(0, (who, Batch::NextPage(Some(next))));
    }
}

impl List {
    pub fn place(&self, key: &[u8]) -> Option<usize> {
        self.rows.binary_search_by(|row| row.0[..].cmp(key)).ok()
    }

    fn get(&mut self, key: &[u8]) -> Option<Option<Option<Seen>>> {
        let at = self.place(key)?;
        self.reads_left -= 1;
        Some(self.rows[at].1.clone())
    }

    fn scan(&mut self, who: ReadAs, range: &KeyRange, options: ScanOptions) -> Option<Option<Page>> {
        if self.options.reverse == options.reverse
            && let Ok(at) = self.pages.binary_search_by(|page| page.0.cmp(range))
        {
            self.reads_left -= 1;
            let whole = |page: &Page| Page { rows: Vec::new(), rest: page.rest.clone(), newest: page.newest };
            let page = self.pages[at].1.as_ref();
            return Some(page.map(|page| first_rows(page.rows.iter(), (range, options), whole(page))));
        }
        let as_page = |seen: Option<Seen>| Page {
            // When an absent row was deleted is not told.
            newest: seen.as_ref().map_or(who.ts, |seen| seen.ts),
            rows: Vec::from_iter(seen.map(|seen| (Bytes::copy_from_slice(&range.start), seen.value))),
            rest: None,
        };
        if range.is_point() { Some(self.get(&range.start)?.map(as_page)) } else { None }
    }

    fn slices(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let values = self.rows.iter_mut().filter_map(|(_, row)| Some(&mut row.as_mut()?.as_mut()?.value));
        let rows = self.pages.iter_mut().flat_map(|(_, page)| page).flat_map(|page| &mut page.rows);
        values.chain(rows.flat_map(|(key, value)| [key, value]))
    }

    /// Copies the rows, each of which may hold on to a block of the engine. Returns the bytes of the list.
    fn compact(&mut self) -> usize {
        let bytes = self.slices().map(|slice| slice.len()).sum();
        let mut copy = BytesMut::with_capacity(bytes);
        self.slices().for_each(|slice| {
            copy.extend_from_slice(slice);
            *slice = copy.split().freeze();
        });
        let of_range = |range: &KeyRange| range.start.len() + range.end.len();
        let of_page = |page: &Page| {
            page.rows.capacity() * size_of::<(Bytes, Bytes)>() + page.rest.as_ref().map_or(0, of_range)
        };
        let rows = self.rows.iter().map(|row| size_of_val(row) + row.0.len());
        let pages =
            self.pages.iter().map(|p| size_of_val(p) + of_range(&p.0) + p.1.as_ref().map_or(0, of_page));
        bytes + rows.chain(pages).sum::<usize>()
    }
}

impl Window {
    pub fn get(&self, key: &[u8]) -> Option<Option<Seen>> {
        let page = self.range.contains(key).then_some(&self.page)?;
        let found = page.rows.binary_search_by(|(k, _)| k[..].cmp(key)).ok();
        Some(found.map(|i| Seen { value: page.rows[i].1.clone(), ts: page.newest }))
    }

    /// The first page of a range.
    pub fn scan(&self, range: &KeyRange, options: ScanOptions) -> Option<Page> {
        let page = self.range.contains_range(range).then_some(&self.page)?;
        let rows = &page.rows[page.rows.partition_point(|(key, _)| **key < *range.start)..];
        let rows = rows[..rows.partition_point(|(key, _)| range.contains(key))].iter();
        let whole = Page { rows: Vec::new(), rest: None, newest: page.newest };
        Some(match options.reverse {
            true => first_rows(rows.rev(), (range, options), whole),
            false => first_rows(rows, (range, options), whole),
        })
    }
}

impl Drop for NextPage {
    fn drop(&mut self) {
        self.task.abort();
    }
}
