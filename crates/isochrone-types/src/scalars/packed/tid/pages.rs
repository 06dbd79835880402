//! The page and the item that an integer key has in a `ctid` (ADR 128).
//!
//!     keys                                 first page   keys in a page
//!     1 ..= 2^36                           0            128
//!     ..= 2^44                             2^29         32,767
//!     2^36 row ids of each of 256 lanes    2^30         32,767
//!     none: the handles of sessions        2^31
//!     -2^44 ..= 0                          3 * 2^30     32,767
//!
//! Any other key has no place of its own, and sorts at the nearest end of a zone.
//!
//! Invariants
//!   TID1  A place depends on the key alone, and stands for one key at most.
//!   TID2  Items go from 1 to 32,767, and the last page is empty. DuckDB reads an item as a signed number,
//!          and its ranges include item 0 of the page at which the next one begins.
//!   TID3  Places never fall as keys rise, among the positive keys and among the others.

use std::ops::RangeInclusive;

/// The keys in each of the first pages. A page of PostgreSQL has about as many short rows.
pub const KEYS_PER_PAGE: u64 = 128;
/// The highest item (TID2).
pub(super) const ITEM_MAX: u64 = i16::MAX as u64;
/// The two runs of keys whose places ascend (TID3), in the order of their pages.
pub const RUNS: [RangeInclusive<i64>; 2] = [1..=i64::MAX, i64::MIN..=0];

const SMALL: Zone = Zone { keys: 1..=1 << 36, first_page: 0, items: KEYS_PER_PAGE };
const LARGE: Zone = Zone { keys: (1 << 36) + 1..=1 << 44, first_page: 1 << 29, items: ITEM_MAX };
const NOT_POSITIVE: Zone = Zone { keys: -(1 << 44)..=0, first_page: 3 << 30, items: ITEM_MAX };
/// The lanes of row ids (ADR 102).
const FIRST_LANE: i64 = 1 << 46;
const LANE_IDS: i64 = 1 << 38;
const LAST_LANE: u64 = 255;
const FIRST_LANE_PAGE: u64 = 1 << 30;
const LANE_PAGES: u64 = 1 << 22;

/// Consecutive keys that fill consecutive pages.
struct Zone {
    keys: RangeInclusive<i64>,
    first_page: u64,
    items: u64,
}

fn lane(number: u64) -> Zone {
    let number = number.min(LAST_LANE);
    let start = FIRST_LANE + number as i64 * LANE_IDS;
    let first_page = FIRST_LANE_PAGE + number * LANE_PAGES;
    Zone { keys: start + 1..=start + (1 << 36), first_page, items: ITEM_MAX }
}

/// The 48 bits at which a key sorts, and whether they are its own.
pub(super) fn place(key: i64) -> (u64, bool) {
    let zone = match key {
        ..=0 => NOT_POSITIVE,
        _ if key <= *SMALL.keys.end() => SMALL,
        _ if key < FIRST_LANE => LARGE,
        _ => lane(((key - FIRST_LANE) / LANE_IDS) as u64),
    };
    let nearest = key.clamp(*zone.keys.start(), *zone.keys.end());
    let at = nearest.abs_diff(*zone.keys.start());
    (((zone.first_page + at / zone.items) << 16) | (at % zone.items + 1), nearest == key)
}

/// The key whose own place this is.
pub(super) fn key_at(place: u64) -> Option<i64> {
    let (page, item) = (place >> 16, place & 0xffff);
    let zone = match page {
        _ if page < LARGE.first_page => SMALL,
        _ if page < FIRST_LANE_PAGE => LARGE,
        _ if page < NOT_POSITIVE.first_page => lane((page - FIRST_LANE_PAGE) / LANE_PAGES),
        _ => NOT_POSITIVE,
    };
    let at = (page - zone.first_page) * zone.items + item.checked_sub(1).filter(|at| *at < zone.items)?;
    Some(zone.keys.start() + at as i64).filter(|key| zone.keys.contains(key))
}

/// The page in which a key sorts.
pub fn page_of(key: i64) -> u64 {
    place(key).0 >> 16
}

/// Those keys of a part of one of the [`RUNS`] that sort within these places.
pub(super) fn keys_within(
    run: RangeInclusive<i64>,
    places: &RangeInclusive<u64>,
) -> Option<RangeInclusive<i64>> {
    let first_from = |bound: u64| {
        let (mut low, mut high) = (i128::from(*run.start()), i128::from(*run.end()) + 1);
        while low < high {
            let middle = low + (high - low) / 2;
            if place(middle as i64).0 < bound { low = middle + 1 } else { high = middle }
        }
        low
    };
    let (start, end) = (first_from(*places.start()), first_from(places.end().saturating_add(1)));
    (start < end).then(|| start as i64..=(end - 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys around the ends of zones, lanes and pages, in the order of the runs.
    fn edges() -> Vec<i64> {
        let powers = (0..63).map(|n| 1_i64 << n);
        let lanes = [0, 1, 255].into_iter().flat_map(|n| [*lane(n).keys.start(), *lane(n).keys.end()]);
        let centres = powers.chain(lanes).chain([i64::MAX, (1 << 36) + 32_767]).flat_map(|key| [key, -key]);
        let mut keys = Vec::from_iter(centres.flat_map(|key| (-2..=2).map(move |by| key.saturating_add(by))));
        keys.sort_by_key(|key| (*key <= 0, *key));
        keys.dedup();
        keys
    }

    #[test]
    fn places_ascend_and_lead_back_to_their_keys() {
        assert!(edges().is_sorted_by_key(|key| place(*key).0), "TID3");
        for key in edges() {
            let (at, is_own) = place(key);
            assert_eq!(key_at(at) == Some(key), is_own, "TID1: {key}");
            assert!((1..=ITEM_MAX).contains(&(at & 0xffff)) && at >> 16 < u32::MAX.into(), "TID2: {key}");
            assert!(!(1 << 31..3 << 30).contains(&(at >> 16)), "{key} is among the handles");
        }
    }

    #[test]
    fn unused_places_have_no_key() {
        for (page, item) in [(0, 0), (0, 129), (1 << 29, 32_768), (1 << 31, 1), (u64::from(u32::MAX), 1)] {
            assert_eq!(key_at((page << 16) | item), None, "({page},{item})");
        }
    }

    #[test]
    fn a_range_of_places_has_just_the_keys_that_sort_in_it() {
        let bounds = Vec::from_iter(edges().into_iter().step_by(23).map(|key| place(key).0));
        for places in bounds.iter().flat_map(|low| bounds.iter().map(|high| *low..=*high)) {
            let found = RUNS.map(|run| keys_within(run, &places));
            for key in edges() {
                let is_found = found.iter().flatten().any(|keys| keys.contains(&key));
                assert_eq!(is_found, places.contains(&place(key).0), "{key} in {places:?}");
            }
        }
    }
}
