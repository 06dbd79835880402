//! EN3 for random messages and random bytes.

use isochrone_base::memory::{Bound, OutOfMemory};
use isochrone_base::{NodeId, ShardId};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::api::*;

fn key() -> impl Strategy<Value = Key> {
    vec(any::<u8>(), 0..8)
}

fn value() -> impl Strategy<Value = Value> {
    vec(any::<u8>(), 0..8).prop_map(Bytes::from)
}

fn ts() -> impl Strategy<Value = Timestamp> {
    any::<u64>().prop_map(Timestamp)
}

fn txn() -> impl Strategy<Value = TxnId> {
    any::<u128>().prop_map(TxnId)
}

fn range() -> impl Strategy<Value = KeyRange> {
    (key(), key()).prop_map(|(a, b)| KeyRange::new(a, b))
}

fn who() -> impl Strategy<Value = ReadAs> {
    let observed = prop_oneof![Just(Timestamp::MIN), ts()];
    let columns = prop_oneof![Just(u64::MAX), any::<u64>()].prop_map(isochrone_base::row::ColumnSet);
    (txn(), ts(), ts(), observed, columns).prop_map(|(txn, ts, uncertain_to, observed, columns)| ReadAs {
        txn,
        ts,
        uncertain_to,
        observed,
        columns,
    })
}

fn id() -> impl Strategy<Value = PieceId> {
    (txn(), any::<u32>(), key(), ts()).prop_map(|(txn, piece, key, deadline)| PieceId {
        txn,
        piece,
        key,
        deadline,
    })
}

fn decision() -> impl Strategy<Value = Decision> {
    option::of(ts()).prop_map(|c| c.map_or(Decision::Abort, Decision::Commit))
}

fn spans() -> impl Strategy<Value = Vec<ReadSpan>> {
    vec((range(), ts()).prop_map(|(range, seen)| ReadSpan { range, seen }), 0..4)
}

fn refs() -> impl Strategy<Value = Vec<PieceRef>> {
    vec((any::<u32>(), key()).prop_map(|(piece, key)| PieceRef { piece, key }), 0..4)
}

fn piece() -> impl Strategy<Value = Piece> {
    let modes = [Mode::AtMax, Mode::AtCandidate, Mode::Staged, Mode::Backfill, Mode::Edit];
    let mode = prop::sample::select(modes.to_vec());
    let write = (key(), option::of(value()), option::of(ts())).prop_map(|(key, value, seen)| Write {
        key,
        value,
        seen,
    });
    (id(), refs(), (any::<(u32, bool)>(), mode), ts(), ts(), vec(write, 0..4), spans()).prop_map(
        |(id, pieces, ((anchor, validated_elsewhere), mode), candidate, max_ts, writes, validate)| Piece {
            txn: id.txn,
            piece: id.piece,
            pieces,
            anchor,
            candidate,
            mode,
            deadline: id.deadline,
            max_ts,
            writes,
            validate,
            validated_elsewhere,
        },
    )
}

fn request() -> impl Strategy<Value = Request> {
    let scan = (who(), range(), any::<(bool, u64, u64)>()).prop_map(
        |(who, range, (reverse, rows_max, bytes_max))| Request::Scan {
            who,
            range,
            reverse,
            rows_max,
            bytes_max,
        },
    );
    let lookups =
        (who(), vec(key(), 0..4), vec(range(), 0..4), any::<(bool, usize, usize)>(), option::of(key()))
            .prop_map(|(who, keys, ranges, (reverse, rows_max, bytes_max), table)| {
                let options = ScanOptions { reverse, rows_max };
                Request::LookUp(who, Lookups { keys, ranges, options, bytes_max, table })
            });
    let lock = (txn(), key(), 0..5usize, ts(), any::<u64>()).prop_map(|(txn, key, mode, read_ts, ns)| {
        let (mode, wait_max) = (LockMode::ALL[mode], Duration::from_nanos(ns));
        Request::Lock { txn, key, mode, read_ts, wait_max, reads: ns % 2 == 0 }
    });
    prop_oneof![
        (who(), range(), value()).prop_map(|(who, range, program)| Request::Compute(who, range, program)),
        (who(), key()).prop_map(|(who, key)| Request::Get { who, key }),
        scan,
        lookups,
        lock,
        (who(), key(), 0..3usize).prop_map(|(who, key, n)| Request::LockIf {
            who,
            key,
            mode: LockMode::ALL[n + 4],
            only_if: [LockIf::Always, LockIf::Present, LockIf::Absent][n],
            wait_max: Duration::from_secs(n as u64)
        }),
        (txn(), key()).prop_map(|(txn, key)| Request::Downgrade(txn, key, LockMode::Share)),
        (txn(), vec(key(), 0..4), ts()).prop_map(|(txn, keys, read_ts)| Request::LockMany {
            escalate: keys.len() > 1,
            txn,
            keys,
            mode: LockMode::Update,
            read_ts
        }),
        (txn(), vec(key(), 0..4)).prop_map(|(txn, keys)| Request::Unlock { txn, keys }),
        (txn(), spans(), ts()).prop_map(|(txn, spans, ts)| Request::Validate { txn, spans, ts }),
        (txn(), key(), range()).prop_map(|(txn, key, range)| Request::LockAndList(txn, key, range)),
        piece().prop_map(Request::Prepare),
        piece().prop_map(Request::Commit1),
        (id(), decision()).prop_map(|(anchor, decision)| Request::Decide { anchor, decision }),
        id().prop_map(Request::Ask),
        (id(), decision()).prop_map(|(piece, decision)| Request::Resolve { piece, decision }),
        id().prop_map(Request::Probe),
        id().prop_map(Request::Acked),
        (id(), ts(), ts(), refs()).prop_map(|(id, candidate, max_ts, pieces)| Request::Fix(Fix {
            id,
            candidate,
            max_ts,
            pieces
        })),
        id().prop_map(Request::Alive),
        (vec(id(), 0..4), ts()).prop_map(|(pieces, c)| Request::Notice(pieces, c)),
        vec((id(), prop_oneof![ts().prop_map(FollowUp::Commit), Just(FollowUp::Acked)]), 0..4)
            .prop_map(Request::FollowUps),
    ]
}

fn conflict() -> impl Strategy<Value = crate::api::Conflict> {
    use crate::api::Conflict::{Deleted, Other, Pending, ReadChanged, Updated};
    prop_oneof![
        ".*".prop_map(Other),
        (key(), 0..4usize).prop_map(|(key, n)| [Updated, Deleted, ReadChanged, Pending][n](key))
    ]
}

fn error() -> impl Strategy<Value = Error> {
    prop_oneof![
        ts().prop_map(Error::Uncertain),
        conflict().prop_map(Error::Conflict),
        Just(Error::Deadlock),
        any::<(usize, usize)>().prop_map(|(asked, limit)| Error::OutOfMemory(OutOfMemory {
            asked,
            limit,
            of: Bound::Node
        })),
        any::<u64>().prop_map(|ns| Error::LockTimeout(Duration::from_nanos(ns))),
        (ts(), ts()).prop_map(|(ts, threshold)| Error::BelowThreshold { ts, threshold }),
        ".*".prop_map(Error::NotServed),
        (any::<u64>(), option::of(any::<u32>()))
            .prop_map(|(s, n)| Error::NotLeader { shard: ShardId(s), leader: n.map(NodeId) }),
        ".*".prop_map(Error::Ambiguous),
        ".*".prop_map(Error::Invalid),
        ".*".prop_map(Error::Stopped),
    ]
}

fn response() -> impl Strategy<Value = Response> {
    let row = || option::of((ts(), value()).prop_map(|(ts, value)| Seen { value, ts }));
    let page = || {
        let rows = vec((value(), value()), 0..4);
        (rows, option::of(range()), ts()).prop_map(|(rows, rest, newest)| Page { rows, rest, newest })
    };
    prop_oneof![
        row().prop_map(Response::Seen),
        (value(), any::<u32>(), vec(key(), 0..3), ts()).prop_map(|(output, rows, cuts, newest)| {
            Response::Computed(Computed { output, rows, cuts, newest })
        }),
        page().prop_map(Response::Page),
        (vec(option::of(row()), 0..4), vec(option::of(page()), 0..4))
            .prop_map(|(rows, pages)| Response::Answers(Answers { rows, pages })),
        vec(any::<bool>().prop_map(|waited| Locked { waited }), 0..4).prop_map(Response::EachLocked),
        any::<bool>().prop_map(|waited| Response::Locked(Locked { waited })),
        Just(Response::Done),
        vec(any::<bool>(), 0..4).prop_map(Response::EachDone),
        vec(key(), 0..4).prop_map(Response::Keys),
        Just(Response::Awaited),
        (row(), ts(), any::<bool>()).prop_map(|(row, at, awaited_deleter)| Response::Latest(Latest {
            row,
            at,
            awaited_deleter
        })),
        ts().prop_map(|p| Response::Prepared(Prepared::At(p))),
        ts().prop_map(|c| Response::Prepared(Prepared::Committed(c))),
        conflict().prop_map(|why| Response::Prepared(Prepared::Refused(why))),
        Just(Response::Prepared(Prepared::OutOfRange)),
        Just(Response::Prepared(Prepared::PastDeadline)),
        Just(Response::Prepared(Prepared::Staged)),
        Just(Response::Anchor(AnchorReply::Alive)),
        Just(Response::Record(Record::Staged)),
        decision().prop_map(|d| Response::Anchor(AnchorReply::Decided(d))),
        Just(Response::Anchor(AnchorReply::Undecided)),
        Just(Response::Anchor(AnchorReply::Unknown)),
        Just(Response::Anchor(AnchorReply::Gone)),
        Just(Response::Record(Record::None)),
        ts().prop_map(|p| Response::Record(Record::Prepared(p))),
        ts().prop_map(|c| Response::Record(Record::Committed(c))),
        Just(Response::Record(Record::Aborted)),
        error().prop_map(Response::Error),
    ]
}

/// No prefix and no continuation of a message is one.
fn only_itself<T>(bytes: &Bytes, cut: prop::sample::Index, decode: impl Fn(Bytes) -> Result<T, DecodeError>) {
    assert!(decode(bytes.slice(..cut.index(bytes.len()))).is_err());
    let mut longer = bytes.to_vec();
    longer.push(0);
    assert!(decode(longer.into()).is_err());
}

proptest! {
    #[test]
    fn requests_roundtrip(request in request(), cut: prop::sample::Index) {
        let bytes = request.encode();
        only_itself(&bytes, cut, Request::decode);
        prop_assert_eq!(Request::decode(bytes), Ok(request));
    }

    #[test]
    fn responses_roundtrip(response in response(), cut: prop::sample::Index) {
        let bytes = response.encode();
        only_itself(&bytes, cut, Response::decode);
        prop_assert_eq!(Response::decode(bytes), Ok(response));
    }

    #[test]
    fn garbage_never_panics(mut b: Vec<u8>, kind in 0u8..16) {
        let _ = (Request::decode(b.clone().into()), Response::decode(b.clone().into()));
        b.splice(0..0, [VERSION, kind]);
        let _ = (Request::decode(b.clone().into()), Response::decode(b.into()));
    }

    #[test]
    fn damage_never_panics(request in request(), response in response(), at: prop::sample::Index, flip in 1u8..) {
        let mut b = request.encode().to_vec();
        let i = at.index(b.len());
        b[i] ^= flip;
        let _ = Request::decode(b.into());
        let mut b = response.encode().to_vec();
        let i = at.index(b.len());
        b[i] ^= flip;
        let _ = Response::decode(b.into());
    }
}

#[test]
fn the_shortest_items_pass_the_check_of_their_count() {
    let id = PieceId { txn: TxnId(0), piece: 0, key: Key::new(), deadline: Timestamp::MIN };
    let notice = Request::Notice(vec![id.clone(); 99], Timestamp::MIN);
    for request in [notice, Request::FollowUps(vec![(id, FollowUp::Acked); 99])] {
        assert_eq!(Request::decode(request.encode()), Ok(request));
    }
}

#[test]
fn a_claimed_length_allocates_nothing() {
    let mut b = vec![VERSION, 4];
    put_txn(&mut b, TxnId(1));
    put_u64(&mut b, u64::MAX);
    assert_eq!(Request::decode(b.into()), Err(DecodeError::Invalid("count")));
}
