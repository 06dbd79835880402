//! The hidden ids of rows without a primary key, and the lanes that let such a row join its transaction
//! (ADR 102).
//!
//!     1 .. 2^46          the numbers of the table's sequence, as they are
//!     2^46 .. 2^47       256 lanes; an id is the first of its lane plus a number below 2^38
//!
//! A shard *has* a lane if it holds the lane's end but not the end of the plain ids. Only the ranges of
//! shards record that.
//!
//! Invariants
//!   PL7  A table gets plain ids until a shard has one of its lanes.
//!   PL10 Each number gives one id, and no two give the same. So the choice of a lane is only a hint.

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{KeyRange, RangeSet, bank, keyspace};

/// The first id of the first lane. No sequence of row ids may reach it.
pub const FIRST_LANE: i64 = 1 << 46;
/// Stands for a lane where ids are plain.
pub const PLAIN: i64 = 0;
/// The ids of one lane. A higher number is always a plain id.
pub(crate) const LANE_IDS: i64 = 1 << 38;
/// All ids lie below this one, and so fit the 48 bits that a client sees of a `ctid`.
const END: i64 = 1 << 47;
/// A lane is named by its first id.
pub(crate) const LANES: [i64; 256] = {
    let (mut lanes, mut at) = ([0; _], 0);
    while at < lanes.len() {
        lanes[at] = FIRST_LANE + at as i64 * LANE_IDS;
        at += 1;
    }
    assert!(lanes[at - 1] + LANE_IDS == END);
    lanes
};

/// The id that a number of the sequence has in a lane.
pub fn in_lane(lane: i64, number: i64) -> i64 {
    if (0..LANE_IDS).contains(&number) || bank::has("number-overflows-its-lane") {
        lane + number
    } else {
        number
    }
}

/// The inverse of [`in_lane`].
pub fn number_of(id: i64) -> i64 {
    if (FIRST_LANE..END).contains(&id) { id % LANE_IDS } else { id }
}

/// The key of a row: the prefix of index 0, and the id as an ascending `int8` that is not NULL.
pub fn key(table: u32, id: i64) -> [u8; INDEX_PREFIX_BYTES + 9] {
    let mut key = [0; _];
    (key[0], key[INDEX_PREFIX_BYTES]) = (keyspace::TABLE, 1);
    key[1..5].copy_from_slice(&table.to_be_bytes());
    key[INDEX_PREFIX_BYTES + 1..].copy_from_slice(&(id ^ i64::MIN).to_be_bytes());
    key
}

/// The keys of these ids.
pub(crate) fn keys(table: u32, ids: std::ops::Range<i64>) -> KeyRange {
    KeyRange::new(key(table, ids.start), key(table, ids.end))
}

/// The keys of all lanes.
pub(crate) fn lane_keys(table: u32) -> KeyRange {
    keys(table, FIRST_LANE..END)
}

/// The key of the last id of a lane.
pub(crate) fn last_key(table: u32, lane: i64) -> [u8; INDEX_PREFIX_BYTES + 9] {
    key(table, if lane == PLAIN { FIRST_LANE } else { lane + LANE_IDS } - 1)
}

/// The lane in which a table's new rows lie in the shard with these ranges, if there is one.
pub fn lane_of(shard: &RangeSet, table: u32) -> Option<i64> {
    if shard.contains(&last_key(table, PLAIN)) && !bank::has("lanes-of-a-whole-table-are-used") {
        return Some(PLAIN);
    }
    shard.overlapping(&lane_keys(table)).iter().find_map(|range| {
        let first = LANES.partition_point(|lane| last_key(table, *lane)[..] < range.start[..]);
        LANES.get(first).copied().filter(|lane| range.contains(&last_key(table, *lane)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_size_has_split_keeps_plain_ids() {
        bank::assert_finds("lanes-of-a-whole-table-are-used", || {
            let end = RangeSet::from(KeyRange::from_key(key(100, 5_000)));
            let beginning = RangeSet::from(KeyRange::all()).without(&end);
            assert_eq!([lane_of(&beginning, 100), lane_of(&end, 100)], [None, Some(PLAIN)], "PL7");
        });
    }

    #[test]
    fn a_shard_has_the_first_lane_whose_end_it_holds() {
        let (old, new) = (keys(100, LANES[2]..LANES[2] + 9), keys(100, LANES[7] + 9..LANES[9]));
        assert_eq!(lane_of(&old.clone().into(), 100), None);
        let both = RangeSet::from_iter([old, new]);
        assert_eq!([lane_of(&both, 100), lane_of(&both, 101)], [Some(LANES[7]), None]);
    }

    #[test]
    fn no_two_numbers_give_the_same_id() {
        bank::assert_finds("number-overflows-its-lane", || {
            for lane in [PLAIN, LANES[0], LANES[255]] {
                for number in [1, LANE_IDS - 1, LANE_IDS, LANE_IDS + 1, FIRST_LANE - 1] {
                    assert_eq!(number_of(in_lane(lane, number)), number, "PL10");
                }
            }
        });
    }
}
