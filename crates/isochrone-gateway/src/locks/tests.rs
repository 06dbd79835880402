//! The order of one gateway's queues. Sessions over several gateways are tested in `isochrone-sql`.

use super::Mode::{AccessExclusive, AccessShare, RowExclusive, Share};
use super::*;

const TABLE: Relation = Relation { database: FIRST_DATABASE, oid: 16_384 };

/// Session `pid` is the owner of that number, and asks at that time.
fn request(pid: i32, mode: Mode) -> Request {
    Request {
        relation: TABLE,
        mode,
        pid,
        since: Timestamp(pid as u64),
        holds: Modes::default(),
        yields: false,
    }
}

fn take(locks: &TableLocks, request: Request) -> bool {
    locks.ask(request.pid as Owner, &request, true).unwrap()
}

fn edges(locks: &TableLocks) -> Vec<(i32, Vec<i32>, Vec<i32>)> {
    locks.waits().into_iter().map(|e| (e.pid, e.holders, e.ahead)).collect()
}

#[test]
fn modes_conflict_as_in_postgresql() {
    let table =
        [".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX", "XXXXXXXX"];
    for (held, row) in Mode::ALL.into_iter().zip(table) {
        for (wanted, cell) in Mode::ALL.into_iter().zip(row.chars()) {
            let locks = TableLocks::default();
            assert!(take(&locks, request(1, held)));
            assert_eq!(take(&locks, request(2, wanted)), cell == '.', "{held:?}, then {wanted:?}");
        }
    }
}

#[test]
fn a_request_waits_behind_earlier_ones_unless_they_wait_for_its_owner() {
    let locks = TableLocks::default();
    assert!(take(&locks, request(1, AccessShare)));
    assert!(!take(&locks, request(2, AccessExclusive)));
    assert!(!take(&locks, request(3, AccessShare)));
    assert_eq!(edges(&locks), [(2, vec![1], vec![]), (3, vec![], vec![2])]);
    let upgrade = Request { since: Timestamp(9), holds: AccessShare.into(), ..request(1, Share) };
    assert!(take(&locks, upgrade));
    locks.release(1, [(TABLE, AccessShare), (TABLE, Share)]);
    assert!(!take(&locks, request(3, AccessShare)));
    assert!(take(&locks, request(2, AccessExclusive)));
    locks.release(2, [(TABLE, AccessExclusive)]);
    assert!(take(&locks, request(3, AccessShare)));
    locks.release(3, [(TABLE, AccessShare)]);
    assert!(locks.queues().is_empty());
}

#[test]
fn requests_are_ordered_by_when_they_began_and_not_by_when_they_arrive() {
    let locks = TableLocks::default();
    assert!(take(&locks, request(2, AccessExclusive)));
    assert!(!take(&locks, request(1, AccessExclusive)));
    assert!(!locks.ask(2, &request(2, AccessExclusive), false).unwrap());
    assert!(take(&locks, request(1, AccessExclusive)));
}

#[test]
fn a_wait_can_be_aborted_or_moved_to_the_front() {
    let locks = TableLocks::default();
    assert!(take(&locks, request(1, RowExclusive)));
    assert!(!take(&locks, request(2, Share)));
    assert!(!take(&locks, request(3, RowExclusive)));
    let tickets: Vec<u64> = locks.waits().iter().map(|e| e.ticket).collect();
    assert!(locks.skip_queue(tickets[1]));
    assert!(take(&locks, request(3, RowExclusive)));
    assert!(!locks.abort_wait(tickets[1]));
    assert!(locks.abort_wait(tickets[0]));
    assert_eq!(locks.ask(2, &request(2, Share), true).unwrap_err().sqlstate, SqlState::DEADLOCK_DETECTED);
}

#[test]
fn only_a_gateway_of_version_2_confuses_relations_of_one_number() {
    let other = Relation { database: 20_000, oid: Relation { database: 20_000, ..TABLE }.number() };
    assert_eq!(other.number(), TABLE.number());
    let locks = TableLocks::default();
    assert!(take(&locks, request(1, AccessExclusive)));
    assert!(take(&locks, Request { relation: other, ..request(2, AccessExclusive) }));
    let any = Relation { database: 0, oid: TABLE.number() };
    assert!(!take(&locks, Request { relation: any, ..request(3, AccessExclusive) }));
    assert_eq!(edges(&locks), [(3, vec![1, 2], vec![])]);
}
