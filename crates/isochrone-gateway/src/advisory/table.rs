//! What a manager keeps in memory: the rows of all advisory locks. It sends nothing and reads no clock.
//!
//! Invariants
//!   ADL7  A table applies the requests of a session in the order of their numbers, each at most once.
//!   ADL8  A sealed table never changes. A table has a random id, so that one which a repeated message has
//!         installed after a restart is not taken for the one that was lost.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::{NodeId, bank};

use super::messages::{Answer, Entry, Number, Operation};
use super::row::{Holder, Lease, next_in_turn, obstacles};
use super::{ENTRIES_MAX, HOLDERS_MAX, Tag};

/// Sessions whose last number a table remembers. Then it keeps only the highest of each node, and requests
/// that are under way may have to be repeated.
const SESSIONS_MAX: usize = 16_384;
/// The table of the present generation, and one for the next. An older one is dropped.
const TABLES_MAX: usize = 2;

/// The holders and waiters of locks.
#[derive(Default)]
pub(super) struct Rows {
    rows: BTreeMap<Tag, Vec<Holder>>,
    entries: usize,
    /// An entry that each lease has or once had. So a refusal or a repeated eviction visits no other rows.
    leases: BTreeMap<Lease, Entry>,
}

impl Rows {
    pub fn new(entries: Vec<Entry>) -> Rows {
        let mut rows = Rows::default();
        for (tag, holder) in entries {
            rows.row_mut(tag).push(holder);
            rows.entries += 1;
            rows.leases.entry(holder.lease()).or_insert((tag, holder));
        }
        rows
    }

    pub fn row(&self, tag: Tag) -> &[Holder] {
        self.rows.get(&tag).map_or(&[], Vec::as_slice)
    }

    /// Most rows never have a second entry.
    fn row_mut(&mut self, tag: Tag) -> &mut Vec<Holder> {
        self.rows.entry(tag).or_insert_with(|| Vec::with_capacity(1))
    }

    fn entries(&self) -> impl Iterator<Item = Entry> {
        self.rows.iter().flat_map(|(tag, row)| row.iter().map(|holder| (*tag, *holder)))
    }

    pub fn apply(&mut self, operation: &Operation) -> Answer {
        let mut found = Vec::new();
        match operation {
            Operation::Acquire { entry, ended, queues, passes } => {
                self.evict(ended);
                return self.acquire(*entry, *queues, *passes);
            }
            Operation::Copy { entry, ended } => {
                self.evict(ended);
                self.put(*entry);
            }
            Operation::Release(kept) => {
                for (tag, kept) in kept {
                    self.change(*tag, |row| {
                        if let Some(mine) = row.iter_mut().find(|h| h.is_same_session(kept)) {
                            (mine.modes, mine.wants) = (mine.modes & kept.modes, mine.wants & kept.wants);
                        }
                    });
                    found.extend(next_in_turn(self.row(*tag)).into_iter().map(|next| (*tag, next)));
                }
            }
            Operation::Read(tags) => {
                let tags = BTreeSet::from_iter(tags).into_iter();
                found.extend(tags.flat_map(|tag| self.row(*tag).iter().map(|holder| (*tag, *holder))));
            }
        }
        Answer::Entries(found)
    }

    fn acquire(&mut self, (tag, me): Entry, queues: bool, passes: bool) -> Answer {
        let row = self.row(tag);
        let mine = row.iter().find(|h| h.is_same_session(&me));
        // An attempt whose outcome was unknown may have taken the lock, and others have queued since.
        let passes = passes || mine.is_some_and(|h| h.epoch == me.epoch && h.modes & me.wants != 0);
        let (holding, earlier) = obstacles(row, &me);
        let in_the_way = one_of_each_lease(holding.chain(earlier.filter(|_| !passes)).map(|h| (tag, *h)));
        let grows = mine.is_none() && (queues || in_the_way.is_empty());
        if grows && (row.len() >= HOLDERS_MAX || self.entries >= ENTRIES_MAX) {
            return Answer::Full(self.leases.values().copied().collect());
        }
        self.put((tag, me.after_request(in_the_way.is_empty(), queues)));
        Answer::Entries(in_the_way)
    }

    /// A waiter that asks again keeps its place.
    fn put(&mut self, (tag, me): Entry) {
        self.leases.insert(me.lease(), (tag, me));
        self.change(tag, |row| {
            if !row.contains(&me) {
                row.retain(|h| !h.is_same_session(&me));
                row.push(me);
            }
        });
    }

    fn evict(&mut self, ended: &[Lease]) {
        if ended.iter().any(|lease| self.leases.contains_key(lease)) {
            self.leases.retain(|lease, _| !ended.contains(lease));
            self.entries = 0;
            self.rows.retain(|_, row| {
                row.retain(|h| !ended.contains(&h.lease()));
                self.entries += row.len();
                !row.is_empty()
            });
        }
    }

    fn change(&mut self, tag: Tag, change: impl FnOnce(&mut Vec<Holder>)) {
        let row = self.row_mut(tag);
        let before = row.len();
        change(row);
        row.retain(|h| h.modes | h.wants != 0);
        let after = row.len();
        self.entries = self.entries - before + after;
        if after == 0 {
            self.rows.remove(&tag);
        }
    }
}

/// One holder and one waiter of each lease are all that a blocked session has to know.
fn one_of_each_lease(entries: impl Iterator<Item = Entry>) -> Vec<Entry> {
    let mut seen = BTreeSet::new();
    entries.filter(|(_, h)| seen.insert((h.lease(), h.modes == 0))).collect()
}

#[derive(Default)]
struct Table {
    id: u64,
    rows: Rows,
    is_sealed: bool,
    last: BTreeMap<(NodeId, u128), Number>,
    /// Stands in for the sessions that are not in `last`.
    floors: BTreeMap<NodeId, Number>,
}

impl Table {
    /// ADL7.
    fn admit(&mut self, from: NodeId, session: u128, number: Number) -> bool {
        if self.last.len() >= SESSIONS_MAX {
            for ((node, _), last) in std::mem::take(&mut self.last) {
                let floor = self.floors.entry(node).or_default();
                *floor = last.max(*floor);
            }
        }
        let is_new = Some(&number) > self.last.get(&(from, session)).or(self.floors.get(&from));
        if is_new {
            self.last.insert((from, session), number);
        }
        is_new || bank::has("late-advisory-request-applied")
    }
}

/// The tables of one gateway, by the generation that each follows.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<u64, Table>);

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, id: u64) -> bool {
        self.0.values().any(|table| table.id == id)
    }

    fn get(&mut self, id: u64) -> Option<&mut Table> {
        self.0.values_mut().find(|table| table.id == id || bank::has("any-advisory-table-serves"))
    }

    pub fn apply(&mut self, id: u64, from: NodeId, number: Number, operation: &Operation) -> Answer {
        let Some(table) = self.get(id).filter(|table| !table.is_sealed) else { return Answer::Gone };
        match operation.session().is_none_or(|session| table.admit(from, session, number)) {
            true => table.rows.apply(operation),
            false => Answer::Late,
        }
    }

    pub fn seal(&mut self, id: u64) -> Answer {
        let Some(table) = self.get(id) else { return Answer::Gone };
        table.is_sealed = !bank::has("advisory-table-not-sealed");
        Answer::Entries(table.rows.entries().collect())
    }

    /// Several gateways may offer entries. Any offer will do, and the first stays: it may be in use.
    pub fn install(&mut self, follows: u64, id: u64, entries: &[Entry]) -> Answer {
        let new = || Table { id, rows: Rows::new(entries.to_vec()), ..Table::default() };
        let table = self.0.entry(follows).or_insert_with(new);
        if bank::has("advisory-table-installed-again") {
            table.rows = new().rows;
        }
        if self.0.len() > TABLES_MAX {
            self.0.pop_first();
        }
        self.0.get(&follows).map_or(Answer::Gone, |table| Answer::Installed(table.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(lock: usize, node: u32, modes: u8, wants: u8) -> Entry {
        (Tag::One(1, lock as i64), Holder { node: NodeId(node), epoch: 1, session: 7, modes, wants })
    }

    #[test]
    fn a_full_table_names_its_leases_and_has_room_when_one_ends() {
        let mut rows = Rows::new((0..ENTRIES_MAX).map(|lock| entry(lock, 1, 1, 0)).collect());
        let wanted = entry(ENTRIES_MAX, 2, 0, 1);
        let acquire = |ended| Operation::Acquire { entry: wanted, ended, queues: false, passes: false };
        assert_eq!(rows.apply(&acquire(vec![])), Answer::Full(vec![entry(0, 1, 1, 0)]));
        assert_eq!(rows.apply(&acquire(vec![(NodeId(1), 1)])), Answer::Entries(vec![]));
        rows.apply(&Operation::Release(vec![entry(ENTRIES_MAX, 2, 0, 0)]));
        assert_eq!((rows.entries, rows.rows.len()), (0, 0));
    }

    #[test]
    fn a_lease_is_evicted_again_only_after_a_late_request() {
        let (mut rows, ended) = (Rows::new(vec![entry(1, 1, 2, 0), entry(1, 2, 2, 0)]), [(NodeId(1), 1)]);
        for _ in 0..2 {
            rows.evict(&ended);
            assert_eq!(Vec::from_iter(rows.entries()), [entry(1, 2, 2, 0)]);
            assert_eq!((rows.entries, rows.rows.len(), rows.leases.len()), (1, 1, 1));
            rows.put(entry(2, 1, 1, 0));
        }
    }

    #[test]
    fn a_request_stays_late_when_its_session_is_forgotten() {
        let (mut table, node) = (Table::default(), NodeId(1));
        for n in 0..=SESSIONS_MAX as u64 {
            assert!(table.admit(node, n.into(), (1, n)));
        }
        assert_eq!(table.last.len(), 1);
        assert!(!table.admit(node, 5, (1, 5)));
        assert!(table.admit(NodeId(2), 5, (1, 5)) && table.admit(node, 5, (2, 0)));
    }

    #[test]
    fn a_late_offer_displaces_no_newer_table() {
        let mut tables = Tables::default();
        let answers =
            [(2, 20), (3, 30), (2, 21), (1, 10)].map(|(follows, id)| tables.install(follows, id, &[]));
        assert_eq!(answers[2..], [Answer::Installed(20), Answer::Gone]);
        assert!(tables.has(20) && tables.has(30));
    }
}
