//! Searches a vector index: the primary keys of all its rows, in about the order of their distances.
//!
//! Invariant
//!   VX5  A search that is read to its end gives every row of the index once. It stops early only because
//!        its consumer has enough, and its order does not depend on how many keys are asked for.
//!
//! The transaction depends on the whole table, as after an exact search, but not on the keys of the index.
//! So maintenance aborts no reader.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, KeyRange, Timestamp};
use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor};
use isochrone_catalog::vector_index::{
    CachedList, Directory, ListHead, PAGE, PENDING_MIN, Part, VectorIndex, parameter,
};
use isochrone_gateway::database::Database;
use isochrone_kv::BatchRead;
use isochrone_plan::node::Scan;
use isochrone_plan::scalar::eval::{RowRef, eval};
use isochrone_types::Error;
use isochrone_types::search::vector::SearchSettings;
use isochrone_types::search::vector::list::List;
use isochrone_types::search::vector::space::{Query, REMOVED};
use isochrone_types::store_error::kv_error;
use rustc_hash::FxHashSet;

use crate::{BATCH_WORK, Exec};

/// For each key that is given, at least so many entries of lists have been compared.
const ENTRIES_PER_KEY: u64 = 32;
/// The search widens after so many keys, and again each time that their number has doubled.
const FIRST_KEYS: usize = 10;
/// pgvector's default for the parameter `lists`.
const IVFFLAT_LISTS: f64 = 100.0;
/// The lists that are asked of the shards together.
const ANNOUNCED_LISTS: usize = 8;
/// The memory for a key in a set, beside its bytes.
const KEY_BYTES: usize = 96;

/// A distance and a position in one number, for a heap that gives the least distance first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ranked(Reverse<u64>);

impl Ranked {
    fn new(distance: f32, at: usize) -> Ranked {
        let bits = distance.to_bits();
        let ordered = if distance.is_sign_negative() { !bits } else { bits | 1 << 31 };
        Ranked(Reverse(u64::from(ordered) << 32 | at as u64))
    }

    fn at(self) -> usize {
        self.0.0 as u32 as usize
    }

    /// Is its distance NaN or NULL?
    fn is_last(self) -> bool {
        self <= Ranked::new(f32::MAX, 0)
    }

    fn with_position(self, at: usize) -> Ranked {
        Ranked(Reverse(self.0.0 >> 32 << 32 | at as u64))
    }
}

/// The primary keys of some entries.
enum Keys {
    Pending(Vec<Bytes>),
    Listed(CachedList),
}

/// A list or a page of pending entries that was compared with the query. Most give no row, so their
/// entries are put in order only when the first is taken.
struct Source {
    keys: Keys,
    distances: Vec<f32>,
    order: BinaryHeap<Ranked>,
}

fn ranked(distances: &[f32]) -> impl Iterator<Item = Ranked> {
    distances.iter().enumerate().map(|(at, distance)| Ranked::new(*distance, at))
}

/// A search at one snapshot.
struct Pass {
    snapshot: Timestamp,
    directory: Arc<Directory>,
    /// The lists that have not been read, by their centroids.
    unread: BinaryHeap<Ranked>,
    sources: Vec<Source>,
    /// The sources, by the nearest entry that each has left.
    fronts: BinaryHeap<Ranked>,
    /// The keys whose entries in lists are not current (VX2).
    pending: FxHashSet<Bytes>,
    /// The entries of the lists that were read.
    compared: u64,
    /// The entries that were taken and gave no key. Those of deleted rows must not use up the search.
    skipped: u64,
    memory: Account,
}

impl Pass {
    fn add(&mut self, keys: Keys, distances: Vec<f32>) -> Result<(), Error> {
        self.memory.grow(size_of::<Source>() + distances.len() * size_of::<Ranked>())?;
        self.fronts.extend(ranked(&distances).max().map(|first| first.with_position(self.sources.len())));
        self.sources.push(Source { keys, distances, order: BinaryHeap::new() });
        Ok(())
    }

    /// Takes the nearest entry that is left. `None` if it is not current.
    fn pop(&mut self) -> Option<Bytes> {
        let number = self.fronts.pop()?.at();
        let source = &mut self.sources[number];
        source.order.extend(ranked(&std::mem::take(&mut source.distances)));
        let at = source.order.pop()?.at();
        self.fronts.extend(source.order.peek().map(|next| next.with_position(number)));
        match &source.keys {
            Keys::Pending(keys) => Some(keys[at].clone()),
            Keys::Listed(list) => {
                Some(list.0.key(at)).filter(|key| !self.pending.contains(*key)).map(Bytes::copy_from_slice)
            }
        }
    }
}

/// See the module.
pub(crate) struct Nearest {
    db: Arc<Database>,
    index: VectorIndex,
    query: Query,
    pass: Option<Pass>,
    /// If the snapshot moves, a new pass begins. It leaves out these keys.
    given: FxHashSet<Bytes>,
    memory: Account,
    /// Entries that were compared.
    pub entries: u64,
}

/// How many entries of lists are compared before the first key is given. The index chooses its own number of
/// lists, so `ivfflat.probes` stands for the part of the rows that it does in pgvector.
fn first_entries(index: &IndexDescriptor, directory: &Directory, settings: SearchSettings) -> u64 {
    let lists = directory.lists.iter().filter(|list| list.is_open()).count().max(1) as f64;
    let part = match index.method {
        AccessMethod::Hnsw => f64::from(settings.ef_search) / lists,
        _ => f64::from(settings.probes) / parameter(index, "lists").unwrap_or(IVFFLAT_LISTS).min(lists),
    };
    (part * directory.rows() as f64).ceil() as u64
}

impl Nearest {
    /// `None`: the value is near to no row, as NULL is, or its distances are errors. The table is read then.
    pub fn open(scan: &Scan, row: RowRef<'_>, x: &Exec<'_>) -> Result<Option<Nearest>, Error> {
        let index = VectorIndex::of(&scan.table, &scan.table.indexes[scan.index - 1]);
        let (Some(index), Some(nearest), Some(names)) = (index, &scan.nearest, x.catalog.names()) else {
            return Err(Error::internal("a search has no vector index"));
        };
        Ok(index.space.query(&eval(&nearest.to, row, &x.cx())?).map(|query| Nearest {
            db: Database::shared(names),
            index,
            query,
            pass: None,
            given: FxHashSet::default(),
            memory: x.activity.account(),
            entries: 0,
        }))
    }

    /// So many further primary keys, or all that are left.
    pub async fn next(&mut self, scan: &Scan, count: usize, x: &mut Exec<'_>) -> Result<Vec<Bytes>, Error> {
        let (index, mut keys) = (&scan.table.indexes[scan.index - 1], Vec::with_capacity(count));
        loop {
            let Some(mut pass) = self.pass.take().filter(|pass| pass.snapshot == x.txn.read_ts()) else {
                self.pass = Some(self.begin(x).await?);
                continue;
            };
            let first = first_entries(index, &pass.directory, x.eval.settings.vector_search);
            let with_centroid = pass.directory.rows();
            while keys.len() < count && pass.snapshot == x.txn.read_ts() {
                x.pause(1).await?;
                let covered = (FIRST_KEYS * (self.given.len() / FIRST_KEYS + 1).next_power_of_two()) as u64;
                // The rows without a distance may be many. They are read only when no others are left.
                let mut wanted = (first.max(covered * ENTRIES_PER_KEY) + pass.skipped).min(with_centroid);
                if pass.fronts.peek().is_none_or(|front| front.is_last()) {
                    wanted = wanted.max(pass.compared + 1);
                }
                if pass.compared < wanted && !pass.unread.is_empty() {
                    self.read_lists(&mut pass, wanted, x).await?;
                } else if pass.fronts.is_empty() {
                    break;
                } else if let Some(key) = pass.pop().filter(|key| self.given.insert(key.clone())) {
                    self.memory.grow(KEY_BYTES + key.len())?;
                    keys.push(key);
                } else {
                    pass.skipped += 1;
                }
            }
            if pass.snapshot == x.txn.read_ts() {
                self.pass = Some(pass);
                x.txn.depend_on(KeyRange::prefix(&scan.reader.primary_prefix)).map_err(kv_error)?;
                return Ok(keys);
            }
        }
    }

    /// Ranks the lists, and compares all pending entries.
    async fn begin(&mut self, x: &mut Exec<'_>) -> Result<Pass, Error> {
        let mut pages = self.index.pages(Part::Pending);
        x.txn
            .announce(BatchRead::unlocked(&[self.index.key(Part::Root, &[])], pages.rest.as_slice(), PAGE))
            .await;
        let directory = self.db.vectors.directory(&self.index, &mut *x.txn).await?;
        let filled = directory.lists.iter().enumerate().filter(|(_, list)| list.header.rows > 0);
        let mut pass = Pass {
            snapshot: x.txn.read_ts(),
            unread: filled.map(|(at, list)| Ranked::new(self.query.rank(&list.centroid), at)).collect(),
            directory,
            sources: Vec::new(),
            fronts: BinaryHeap::new(),
            pending: FxHashSet::default(),
            compared: 0,
            skipped: 0,
            memory: x.activity.account(),
        };
        while let Some(page) = pages.next(&mut *x.txn).await? {
            x.pause(BATCH_WORK.min(page.len() as u32)).await?;
            let (mut keys, mut distances) = (Vec::new(), Vec::new());
            for (key, entry) in page {
                // The copy lets go of the page.
                let key = Bytes::copy_from_slice(&key);
                pass.memory.grow(KEY_BYTES + key.len())?;
                if entry[..] != [REMOVED] {
                    keys.push(key.clone());
                    distances.push(self.query.distance(&entry));
                }
                pass.pending.insert(key);
            }
            pass.add(Keys::Pending(keys), distances)?;
            if pass.pending.len() >= PENDING_MIN {
                self.db.vectors.request_maintenance(&self.index);
            }
        }
        self.entries += pass.pending.len() as u64;
        Ok(pass)
    }

    /// Compares the next few lists, or fewer if the pass then has the entries that are wanted.
    async fn read_lists(&mut self, pass: &mut Pass, wanted: u64, x: &mut Exec<'_>) -> Result<(), Error> {
        let (directory, mut heads) = (pass.directory.clone(), Vec::new());
        while pass.compared < wanted
            && heads.len() < ANNOUNCED_LISTS
            && let Some(next) = pass.unread.pop()
        {
            let head = &directory.lists[next.at()];
            pass.compared += head.header.rows;
            heads.push((head, head.cached()));
        }
        let missing = heads.iter().filter(|(_, cached)| cached.is_none());
        let ranges = Vec::from_iter(missing.filter_map(|(head, _)| self.index.members(head.id).rest));
        if ranges.len() > 1 {
            x.txn.announce(BatchRead::unlocked(&[], &ranges, PAGE)).await;
        }
        for (head, cached) in heads {
            let mut list = match cached {
                Some(list) => list,
                None => {
                    let (list, memory) = self.load(head, x).await?;
                    if x.txn.read_ts() != pass.snapshot {
                        break;
                    }
                    self.db.vectors.offer(head, list, memory)
                }
            };
            let distances = list.0.distances(&self.query);
            if let Some((uncached, memory)) = Arc::get_mut(&mut list) {
                uncached.keep_only_keys();
                memory.set(0)?;
                pass.memory.grow(uncached.bytes())?;
            }
            self.entries += head.header.rows;
            pass.add(Keys::Listed(list), distances)?;
        }
        x.pause(BATCH_WORK).await
    }

    async fn load(&self, head: &ListHead, x: &mut Exec<'_>) -> Result<(List, Account), Error> {
        let (mut list, mut memory) = (List::new(self.index.space, &head.centroid), x.activity.account());
        let mut pages = self.index.members(head.id);
        while let Some(page) = pages.next(&mut *x.txn).await? {
            page.iter().for_each(|(key, entry)| list.push(key, entry));
            memory.set(list.bytes())?;
            x.pause(BATCH_WORK).await?;
        }
        Ok((list, memory))
    }
}
