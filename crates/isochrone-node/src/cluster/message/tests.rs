use super::*;
use isochrone_kv::LockRow;
use isochrone_shard::api::LockMode;
use isochrone_shard::locks::Owner;
use proptest::prelude::*;

fn there_and_back<T: Message + PartialEq + std::fmt::Debug>(x: T) {
    let bytes = Bytes::from(x.encode());
    for cut in 0..bytes.len() {
        assert!(T::decode(bytes.slice(..cut)).is_err(), "{x:?} cut at {cut}");
    }
    assert_eq!(T::decode(bytes).unwrap(), x);
}

#[test]
fn messages_come_back() {
    let peers = vec![Address { node: NodeId(2), address: "127.0.0.1:7434".into() }];
    there_and_back(News {
        node: NodeId(1),
        now: Timestamp(77),
        sql: "127.0.0.1:5433".into(),
        draining: true,
        leaders: 3,
        replicas: 9,
        uptime_s: 12,
        peers: peers.clone(),
        wall_us: 1_700_000_000_000_000,
        out_of_service: true,
        version: 1,
        ahead_us: 0,
    });
    there_and_back(News { version: 70_000, ahead_us: -3_600_000_000, ..News::default() });
    there_and_back(isochrone_shard::reads::quiet::QuietNews {
        closed: Timestamp(1 << 60),
        shards: vec![(ShardId(3), 99)],
    });
    there_and_back(ClosedNews {
        closed: vec![Closed { shard: ShardId(3), index: 99, closed: Timestamp(1 << 60) }],
        wanted: vec![ShardId(1), ShardId(u64::MAX)],
    });
    there_and_back(vec![
        ClockInfo {
            node: NodeId(1),
            source: "ntp".into(),
            error_us: 1_500,
            peer: Some(NodeId(2)),
            offset_us: Some(-20),
            offset_error_us: Some(300),
            in_service: false,
            reason: Some("why".into()),
        },
        ClockInfo {
            node: NodeId(2),
            source: "fixed".into(),
            error_us: 125_000,
            peer: None,
            offset_us: None,
            offset_error_us: None,
            in_service: true,
            reason: None,
        },
    ]);
    there_and_back(Membership {
        cluster: u128::MAX - 1,
        node: NodeId(2),
        voters: vec![NodeId(1), NodeId(2), NodeId(3)],
        peers,
    });
    there_and_back(SnapshotPart {
        shard: ShardId(7),
        index: 1_000_000,
        term: 8,
        members: vec![NodeId(1)].into(),
        seq: 3,
        body: Bytes::from_static(b"rows"),
        last: true,
    });
    there_and_back(ReplicaStatus {
        shard: ShardId(3),
        ranges: vec![KeyRange::new("a", "c"), KeyRange::new("m", "")].into(),
        founding_key: b"m".to_vec(),
        epoch: 2,
        members: Members { learners: vec![NodeId(3)], ..vec![NodeId(1), NodeId(2)].into() },
        leader: Some(NodeId(2)),
        term: 4,
        first_index: 11,
        last_index: 200,
        applied: 199,
        bytes: vec![12_345, 7],
    });
    there_and_back(vec![TxnInfo {
        txn: TxnId(5),
        state: "prepared",
        pieces: 2,
        anchor: Some(ShardId(3)),
        started: None,
    }]);
    for ask in [
        Ask::Replicas { bytes: true },
        Ask::Transactions,
        Ask::Split { at: b"k".to_vec(), right: ShardId(9) },
        Ask::ClearRange { range: KeyRange::all() },
        Ask::Transfer { shard: ShardId(1), to: NodeId(3) },
        Ask::Pin { shard: ShardId(1) },
        Ask::Drain,
        Ask::ChangeMembers {
            shard: ShardId(9),
            voters: vec![NodeId(1), NodeId(70_000)],
            learners: Vec::new(),
        },
        Ask::ChangeMembers { shard: ShardId(9), voters: vec![NodeId(1)], learners: vec![NodeId(2)] },
        Ask::GroupStatus { shards: vec![ShardId(0), ShardId(u64::MAX)] },
        Ask::Orphans { locks: vec![HeldLock { txn: TxnId(7), key: b"k".to_vec() }] },
        Ask::Locks,
        Ask::Waits { txns: vec![TxnId(7), TxnId(u128::MAX)] },
        Ask::Blockers { waits: vec![HeldLock { txn: TxnId(7), key: b"k".to_vec() }] },
        Ask::GiveWay { lock: HeldLock { txn: TxnId(7), key: b"k".to_vec() }, ticket: 300 },
        Ask::Clocks,
    ] {
        there_and_back(ask);
    }
    let lock = HeldLock { txn: TxnId(7), key: b"k".to_vec() };
    let owner = |n| Owner { txn: TxnId(n), gateway: NodeId(2) };
    there_and_back(vec![Wait { lock: lock.clone(), node: NodeId(3) }]);
    there_and_back(vec![Blockers {
        lock,
        ticket: 70_000,
        holders: vec![owner(1), owner(2)],
        earlier: vec![owner(3)],
    }]);
    for (mode, waiting_since) in LockMode::ALL.into_iter().zip([None, Some(Timestamp(5)), None, None]) {
        there_and_back(LockRow {
            node: NodeId(1),
            shard: (mode != LockMode::Share).then_some(ShardId(4)),
            key: b"k".to_vec(),
            txn: TxnId(9),
            gateway: NodeId(2),
            mode,
            waiting_since,
        });
    }
}

#[test]
fn answers_keep_their_kind() {
    let errors = [
        Error::Serialization("a".into()),
        Error::Unavailable("b".into()),
        Error::Stopped("c".into()),
        Error::Unknown("d".into()),
        Error::TooLarge("e".into()),
        Error::Internal("f".into()),
        Error::NoSuch("g".into()),
    ];
    for e in errors {
        let back = Answer::<()>::decode(Answer::<()>(Err(e.clone())).encode().into()).unwrap();
        assert_eq!(back.0, Err(e));
    }
}

#[test]
fn what_may_pass_does_not_arrive_as_an_internal_error() {
    let arrives = |e| Answer::<()>::decode(Answer::<()>(Err(e)).encode().into()).unwrap().0.unwrap_err();
    assert_eq!(arrives(Error::Deadlock), Error::Serialization("deadlock detected".into()));
    assert_eq!(arrives(Error::SnapshotTooOld("old".into())), Error::Serialization("old".into()));
    for e in [Error::LockTimeout(Default::default()), Error::TempFile { full: true, why: "full".into() }] {
        assert_eq!(arrives(e.clone()), Error::Unavailable(e.to_string()));
    }
}

/// Bytes that decode are a message that survives a round trip. Behind an unknown version nothing decodes.
fn refused_or_stable<T: Message>(bytes: &Bytes) {
    let behind = |version: u8| Bytes::from([&[version], &bytes[..]].concat());
    assert!(T::decode(behind(u8::MAX)).is_err());
    for message in [bytes.clone(), behind(VERSION)].into_iter().flat_map(T::decode) {
        let encoded = message.encode();
        assert_eq!(T::decode(encoded.clone().into()).unwrap().encode(), encoded);
    }
}

proptest! {
    #[test]
    fn garbage_is_an_error_or_a_message(bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let _ = Kind::split(&bytes);
        refused_or_stable::<News>(&bytes);
        refused_or_stable::<Membership>(&bytes);
        refused_or_stable::<SnapshotPart>(&bytes);
        refused_or_stable::<Ask>(&bytes);
        refused_or_stable::<Answer<Vec<ReplicaStatus>>>(&bytes);
        refused_or_stable::<Answer<Vec<LockRow>>>(&bytes);
        refused_or_stable::<Answer<Vec<Wait>>>(&bytes);
        refused_or_stable::<Answer<Vec<Blockers>>>(&bytes);
        refused_or_stable::<Answer<Vec<TxnInfo>>>(&bytes);
        refused_or_stable::<Answer<Vec<ClockInfo>>>(&bytes);
    }
}
