use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use isochrone_base::{Bytes, TxnId};
use isochrone_env::fake::{ManualClock, NoWait};
use isochrone_net::PeerStatus;
use isochrone_shard::api::{Mode, PieceRef, Write};
use isochrone_shard::replica::command::{Command, Entry, LoggedPiece};
use isochrone_shard::{
    Applied, Closed, ClosedNews, Config, NewShard, ProposeError, Proposer, Routing, Shards,
};
use isochrone_storage::MemEngine;

use super::*;

/// Counts the calls, and reaches nobody.
#[derive(Default)]
struct Counting(AtomicUsize);

impl Network for Counting {
    fn send(&self, _: NodeId, _: Bytes) -> bool {
        false
    }
    fn call(
        &self,
        _: NodeId,
        _: Lane,
        _: Bytes,
        _: Duration,
    ) -> isochrone_net::BoxFuture<'static, Result<Bytes, CallError>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(Err(CallError::NotSent("nobody is there".into()))))
    }
    fn set_peer(&self, _: NodeId, _: &str) {}
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

struct Never;

impl Proposer for Never {
    fn propose(
        &self,
        _: ShardId,
        _: isochrone_base::Term,
        _: Bytes,
    ) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        Box::pin(std::future::ready(Err(ProposeError::NotLeader)))
    }
}

/// R6: a gateway with a replica asks nobody for what is old enough: for one key, for a range, for what is not there. For
/// anything newer it asks the leaseholder.
#[tokio::test]
async fn reads_of_the_past_take_no_hop() {
    let engine: Arc<dyn isochrone_storage::Engine> = Arc::new(MemEngine::new());
    let voters: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let new = NewShard { shard: ShardId(1), range: KeyRange::all(), voters, applied: 10 };
    Shards::bootstrap(&*engine, &[new]).unwrap();
    let clock = Arc::new(Hlc::new(Arc::new(ManualClock::new(1_000_000)), Timestamp::MIN));
    let shards = Shards::open(engine, NodeId(2), clock.clone(), Config::default()).unwrap();
    shards.follow(ShardId(1), Some(NodeId(1)));
    let p = Timestamp::from_micros(500_000);
    let piece = Piece {
        txn: TxnId(1),
        piece: 0,
        pieces: vec![PieceRef { piece: 0, key: b"k".to_vec() }],
        anchor: 0,
        candidate: p,
        mode: Mode::AtMax,
        deadline: p.plus_micros(1_000_000),
        max_ts: Timestamp::MAX,
        writes: vec![Write { key: b"k".to_vec(), value: Some(Bytes::from_static(b"v")), seen: None }],
        validate: Vec::new(),
        validated_elsewhere: false,
    };
    let command = Command::Commit1 { piece: LoggedPiece::of(&piece), p };
    let entry =
        Entry { term: 6, seq: 1, closed: Timestamp::MIN, read_limit: p, command, piggybacked: Vec::new() };
    shards.apply_entries(ShardId(1), &[(11, 6, entry.encode())]).unwrap();
    let local = Arc::new(LocalShards::new(shards, Arc::new(Never), Arc::new(NoWait), Routing::Cluster));
    let network = Arc::new(Counting::default());
    let observer = Observer::new(NodeId(2), &Default::default(), clock.clone(), network.clone());
    let router = Router::new(NodeId(2), local.clone(), clock, network.clone(), observer);
    let closed = p.plus_micros(1_000);
    let told = Closed { shard: ShardId(1), index: 11, closed };
    local.hear_closed(&ClosedNews { closed: vec![told], wanted: vec![] });

    let who = |ts| ReadAs::exactly(TxnId(9), ts);
    assert_eq!(local.readable_here(&[KeyRange::all()]), Some(closed));
    for ts in [p, closed] {
        let seen = router.get(who(ts), b"k").await.unwrap().unwrap();
        assert_eq!((seen.value.as_ref(), seen.ts), (b"v".as_slice(), p));
        assert_eq!(router.get(who(ts), b"none").await, Ok(None));
        for reverse in [false, true] {
            let page = router.scan(who(ts), &KeyRange::all(), reverse, 10, 1_000).await.unwrap();
            assert_eq!((page.rows.len(), page.rest, page.newest), (1, None, p));
        }
    }
    assert_eq!(router.get(who(p.prev()), b"k").await, Ok(None));
    assert_eq!((router.hops(), network.0.load(Ordering::Relaxed)), (0, 0));
    // Not closed yet; with a window.
    assert!(router.get(who(closed.next()), b"k").await.is_err());
    let window = ReadAs { uncertain_to: closed.next(), ..who(closed) };
    assert!(router.scan(window, &KeyRange::all(), false, 10, 1_000).await.is_err());
    assert!(router.hops() >= 2);
    assert_eq!(router.hops(), network.0.load(Ordering::Relaxed) as u64);
}

/// Some nodes have a shard, and nothing in it; who was asked; and whether nobody can be reached at all.
struct Holders(Mutex<(Vec<NodeId>, Vec<NodeId>)>, AtomicBool);

impl Network for Holders {
    fn send(&self, _: NodeId, _: Bytes) -> bool {
        false
    }
    fn call(
        &self,
        node: NodeId,
        _: Lane,
        body: Bytes,
        _: Duration,
    ) -> isochrone_net::BoxFuture<'static, Result<Bytes, CallError>> {
        let (_, body) = super::super::take_stamp(body.slice(1..)).unwrap();
        let request = Request::decode(body).unwrap();
        let (holders, asked) = &mut *self.0.lock().unwrap();
        asked.push(node);
        if self.1.load(Ordering::Relaxed) {
            return Box::pin(std::future::ready(Err(CallError::NotSent("it is gone".into()))));
        }
        let response = match (holders.contains(&node), request.key()) {
            (true, b"split") => Response::Prepared(Prepared::OutOfRange),
            (true, _) => Response::Seen(None),
            (false, _) => Response::Error(Error::NotServed("no shard of this node holds it".into())),
        };
        let mut answer = Vec::new();
        put_ts(&mut answer, Timestamp::MIN);
        answer.extend_from_slice(&response.encode());
        Box::pin(std::future::ready(Ok(answer.into())))
    }
    fn set_peer(&self, _: NodeId, _: &str) {}
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

/// Whoever led a shard may have left its group: it says so, and is not asked for ever.
#[tokio::test]
async fn who_has_no_replica_any_more_costs_a_hop() {
    let clock = Arc::new(Hlc::new(Arc::new(ManualClock::new(1_000_000)), Timestamp::MIN));
    let engine = Arc::new(MemEngine::new());
    let shards = Shards::open(engine, NodeId(5), clock.clone(), Config::default()).unwrap();
    let local = Arc::new(LocalShards::new(shards, Arc::new(Never), Arc::new(NoWait), Routing::Cluster));
    let network = Arc::new(Holders(Mutex::new((vec![NodeId(3)], Vec::new())), AtomicBool::new(false)));
    let observer = Observer::new(NodeId(5), &Default::default(), clock.clone(), network.clone());
    let router = Router::new(NodeId(5), local, clock, network.clone(), observer);
    let heard = Descriptor {
        shard: ShardId(1),
        range: KeyRange::all(),
        epoch: 1,
        members: vec![NodeId(1), NodeId(3)].into(),
        leader: Some(NodeId(1)),
        term: 6,
    };
    router.hear(vec![heard.clone()]);
    let who = ReadAs {
        txn: TxnId(9),
        ts: Timestamp::from_micros(9),
        uncertain_to: Timestamp::MAX,
        observed: Timestamp::MIN,
    };
    let asked = || std::mem::take(&mut network.0.lock().unwrap().1);
    for expected in [vec![NodeId(1), NodeId(3)], vec![NodeId(3)]] {
        assert_eq!(router.get(who, b"k").await, Ok(None));
        assert_eq!(asked(), expected);
    }
    assert!(router.knows_everything());
    // It was split, and nobody said so: others are asked where its keys are. Until they say so it is asked as before.
    let piece = PieceId { txn: TxnId(9), piece: 0, key: b"split".to_vec(), deadline: Timestamp::MAX };
    assert!(router.probe(piece).await.is_err() && !router.knows_everything());
    assert_eq!(asked(), [NodeId(3)]);
    router.hear(Vec::new());
    assert!(!router.knows_everything(), "nobody said anything");
    assert_eq!((router.get(who, b"k").await, asked()), (Ok(None), vec![NodeId(3)]));
    // Of what is said the newest counts, whoever is heard last.
    let members = vec![NodeId(3), NodeId(4)].into();
    let moved = Descriptor { members, leader: Some(NodeId(3)), epoch: 2, ..heard.clone() };
    router.hear(vec![moved.clone(), heard]);
    assert!(router.knows_everything());
    // All of them left, or their machines are gone: what was heard is of no use.
    for is_gone in [false, true] {
        *network.0.lock().unwrap() = (Vec::new(), Vec::new());
        network.1.store(is_gone, Ordering::Relaxed);
        assert!(router.get(who, b"k").await.is_err());
        assert_eq!(asked().len(), 2);
        assert!(!router.knows_everything(), "gone: {is_gone}");
        router.hear(vec![moved.clone()]);
        assert!(router.knows_everything());
    }
}

/// Each node answers after this long that the next one leads.
struct Redirecting(Arc<ManualClock>, Duration);

impl Network for Redirecting {
    fn send(&self, _: NodeId, _: Bytes) -> bool {
        false
    }
    fn call(
        &self,
        node: NodeId,
        _: Lane,
        _: Bytes,
        _: Duration,
    ) -> isochrone_net::BoxFuture<'static, Result<Bytes, CallError>> {
        self.0.advance(self.1);
        let error = Error::NotLeader { shard: ShardId(1), leader: Some(NodeId(node.0 % 3 + 1)) };
        let mut answer = Vec::new();
        put_ts(&mut answer, Timestamp::MIN);
        answer.extend_from_slice(&Response::Error(error).encode());
        Box::pin(std::future::ready(Ok(answer.into())))
    }
    fn set_peer(&self, _: NodeId, _: &str) {}
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

#[tokio::test]
async fn a_lock_that_has_queued_takes_no_further_hop() {
    for (answer_ms, hops) in [(500, 3), (501, 1)] {
        let time = Arc::new(ManualClock::new(1_000_000));
        let clock = Arc::new(Hlc::new(time.clone(), Timestamp::MIN));
        let shards = Shards::open(Arc::new(MemEngine::new()), NodeId(5), clock.clone(), Config::default());
        let local = LocalShards::new(shards.unwrap(), Arc::new(Never), Arc::new(NoWait), Routing::Cluster);
        let network = Arc::new(Redirecting(time, Duration::from_millis(answer_ms)));
        let observer = Observer::new(NodeId(5), &Default::default(), clock.clone(), network.clone());
        let router = Router::new(NodeId(5), Arc::new(local), clock, network, observer);
        router.hear(vec![Descriptor {
            shard: ShardId(1),
            range: KeyRange::all(),
            epoch: 1,
            members: [1, 2, 3].map(NodeId).to_vec().into(),
            leader: Some(NodeId(1)),
            term: 6,
        }]);
        let locked = router.lock(TxnId(9), b"k", LockMode::Update, Timestamp::MAX, Duration::from_secs(1));
        let refusal = Error::NotServed(format!("node {hops} does not lead shard 1"));
        assert_eq!((locked.await, router.hops()), (Err(refusal), hops));
    }
}

/// Node 1 no longer has the shard, and node 2 is delayed.
#[tokio::test]
async fn a_delayed_node_is_asked_only_if_it_is_said_to_lead() {
    let clock = Arc::new(Hlc::new(Arc::new(ManualClock::new(1_000_000)), Timestamp::MIN));
    let shards = Shards::open(Arc::new(MemEngine::new()), NodeId(5), clock.clone(), Config::default());
    let local = LocalShards::new(shards.unwrap(), Arc::new(Never), Arc::new(NoWait), Routing::Cluster);
    let network = Arc::new(Holders(Mutex::default(), AtomicBool::new(false)));
    let observer = Observer::new(NodeId(5), &Default::default(), clock.clone(), network.clone());
    observer.know([NodeId(2)]);
    observer.probe(|_| false, &[(NodeId(2), super::super::mesh::Pace::Delayed)].into()).await;
    let router = Router::new(NodeId(5), Arc::new(local), clock, network.clone(), observer);
    bank::assert_finds("delayed-node-is-guessed", {
        let (router, network) = (std::panic::AssertUnwindSafe(&router), &network);
        let epoch = AtomicU64::new(1);
        move || {
            for (leader, expected) in [(Some(1), &[1, 3][..]), (None, &[1, 3]), (Some(2), &[2, 1, 3])] {
                router.hear(vec![Descriptor {
                    shard: ShardId(1),
                    range: KeyRange::all(),
                    epoch: epoch.fetch_add(1, Ordering::Relaxed),
                    members: [1, 2, 3].map(NodeId).to_vec().into(),
                    leader: leader.map(NodeId),
                    term: 6,
                }]);
                let who =
                    ReadAs { uncertain_to: Timestamp::MAX, ..ReadAs::exactly(TxnId(9), Timestamp::MIN) };
                assert!(futures_util::FutureExt::now_or_never(router.get(who, b"k")).unwrap().is_err());
                let asked = std::mem::take(&mut network.0.lock().unwrap().1);
                assert_eq!(Vec::from_iter(asked.iter().map(|node| node.0)), expected);
            }
        }
    });
}

#[test]
fn parts_do_not_overlap_where_a_shard_is_not_known() {
    let known = KeyRange::new(*b"b", *b"f");
    let route_key = |key: &[u8]| if known.contains(key) { known.clone() } else { KeyRange::all() };
    let whole = KeyRange::new(*b"c", *b"x");
    let cut = parts(&whole, route_key);
    assert_eq!(cut, [known.clone(), KeyRange::new(*b"f", *b"")]);
    // Each part of a span, cut again, is itself.
    for part in cut.iter().map(|p| p.intersect(&whole)) {
        let again: Vec<KeyRange> = parts(&part, route_key).iter().map(|p| p.intersect(&part)).collect();
        assert_eq!(again, [part]);
    }
    assert_eq!(parts(&KeyRange::new(*b"g", *b"h"), route_key), [KeyRange::all()]);
}
