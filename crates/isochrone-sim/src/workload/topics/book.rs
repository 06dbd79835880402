//! What the clients of topics were told, and what they have read: TP1 to TP6.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_topics::Leader;
use isochrone_topics::groups::Identity;

use super::consumers::Consumers;
use crate::workload::Counts;
use crate::world::Found;

/// A topic and one of its partitions.
pub(super) type Place = (&'static str, i32);
/// Who has written a record, and its number among that writer's records in the partition.
pub(super) type Value = (u64, i64);

#[derive(Default)]
pub(super) struct Told {
    pub counts: Counts,
    pub is_set_up: bool,
    last_writer: u64,
    /// The records that were acknowledged or read, and where each of them is.
    records: BTreeMap<(Place, i64), Value>,
    offsets: BTreeMap<(Place, Value), i64>,
    /// The Kafka transactions whose producers have asked to commit, each with its records.
    pub asked: BTreeMap<u64, usize>,
    /// Those of them that are acknowledged.
    pub committed: BTreeSet<u64>,
    /// By partition: the highest number that an acknowledged SQL transaction has published.
    pub published: BTreeMap<i32, i64>,
    /// The members that have joined the group, the last one last, and the leader of each generation.
    pub members: Vec<Identity>,
    leaders: BTreeMap<i32, String>,
    pub consumers: Consumers,
    /// The broker of each leader epoch.
    brokers: BTreeMap<(Place, i32), u32>,
}

impl Told {
    pub fn new_writer(&mut self) -> u64 {
        self.last_writer += 1;
        self.last_writer
    }

    /// TP1: an offset holds one record, and a record has one offset.
    pub fn learn(&mut self, place: Place, offset: i64, value: Value) -> Result<(), Found> {
        let (there, at) = (
            *self.records.entry((place, offset)).or_insert(value),
            *self.offsets.entry((place, value)).or_insert(offset),
        );
        if (there, at) == (value, offset) {
            return Ok(());
        }
        Err(Found::new(
            "TP1",
            format!("{place:?} has {value:?} at {offset} and at {at}, and had {there:?} at {offset}"),
        ))
    }

    /// TP1: these are all records of a partition. Each writer's are in its order, and none that is known is missing.
    pub fn check_whole(&self, place: Place, all: &BTreeMap<i64, Value>) -> Result<(), Found> {
        let mut next = BTreeMap::new();
        for (offset, (writer, number)) in all {
            let expected = next.insert(writer, number + 1).unwrap_or(0);
            if *number != expected {
                return Err(Found::new(
                    "TP1",
                    format!("{place:?} has record {number} of {writer} at {offset}, not {expected}"),
                ));
            }
        }
        match self.records.iter().find(|((of, offset), _)| *of == place && !all.contains_key(offset)) {
            Some(lost) => Err(Found::new("TP1", format!("a record is lost: {lost:?}"))),
            None => Ok(()),
        }
    }

    /// TP4: these are all records at `read_committed`. A transaction has all of its own among them, or none.
    pub fn check_transactions(&self, all: impl Iterator<Item = Value>) -> Result<(), Found> {
        let mut shown = BTreeMap::from_iter(self.committed.iter().map(|id| (*id, 0)));
        all.for_each(|(id, _)| *shown.entry(id).or_default() += 1);
        match shown.into_iter().find(|(id, count)| self.asked.get(id) != Some(count)) {
            Some((id, count)) => Err(Found::new(
                "TP4",
                format!("transaction {id} shows {count} records, not {:?}", self.asked.get(&id)),
            )),
            None => Ok(()),
        }
    }

    /// TP6: a leader epoch has one broker. 0 is that of a cluster whose version has no epochs.
    pub fn led(&mut self, place: Place, Leader { epoch, broker }: Leader) -> Result<(), Found> {
        let known = *self.brokers.entry((place, epoch)).or_insert(broker);
        if epoch > 0 && known != broker {
            return Err(Found::new(
                "TP6",
                format!("{place:?} has brokers {known} and {broker} in epoch {epoch}"),
            ));
        }
        Ok(())
    }

    /// The highest generation that a member was told.
    pub fn generation(&self) -> i32 {
        self.leaders.last_key_value().map_or(0, |(generation, _)| *generation)
    }

    /// TP5: a generation has one leader.
    pub fn joined(&mut self, member: Identity, leader: String) -> Result<(), Found> {
        let known = self.leaders.entry(member.generation).or_insert(leader.clone());
        if *known != leader {
            return Err(Found::new(
                "TP5",
                format!("{member:?} is led by {leader}, and another member by {known}"),
            ));
        }
        self.members.push(member);
        Ok(())
    }
}
