use std::sync::Mutex;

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

type Answers = dyn Fn(NodeId, &Request) -> Option<Response> + Send + Sync;

/// Answers by a function, whose `None` stands for a node that is gone. It records who was asked.
struct Nodes {
    answers: Box<Answers>,
    asked: Mutex<Vec<u32>>,
}

impl Nodes {
    fn new(answers: impl Fn(NodeId, &Request) -> Option<Response> + Send + Sync + 'static) -> Arc<Nodes> {
        Arc::new(Nodes { answers: Box::new(answers), asked: Mutex::default() })
    }

    fn take_asked(&self) -> Vec<u32> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }
}

impl Network for Nodes {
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
        self.asked.lock().unwrap().push(node.0);
        let answer = (self.answers)(node, &Request::decode(body).unwrap()).map(|response| {
            let mut answer = Vec::new();
            put_ts(&mut answer, Timestamp::MIN);
            answer.extend_from_slice(&response.encode());
            answer.into()
        });
        Box::pin(std::future::ready(answer.ok_or_else(|| CallError::NotSent("it is gone".into()))))
    }
    fn set_peer(&self, _: NodeId, _: &str) {}
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

/// The router of node 5, which has no replica.
fn router(time: Arc<ManualClock>, network: Arc<Nodes>) -> Router {
    let clock = Arc::new(Hlc::new(time, Timestamp::MIN));
    let shards = Shards::open(Arc::new(MemEngine::new()), NodeId(5), clock.clone(), Config::default());
    let local = LocalShards::new(shards.unwrap(), Arc::new(Never), Arc::new(NoWait), Routing::Cluster);
    let observer =
        Observer::new(NodeId(5), &Default::default(), clock.clone(), network.clone(), Arc::new(NoWait));
    Router::new(NodeId(5), Arc::new(local), clock, network, observer)
}

/// The only shard.
fn shard(epoch: u64, members: &[u32], leader: Option<u32>) -> Descriptor {
    let members = Vec::from_iter(members.iter().copied().map(NodeId)).into();
    Descriptor {
        shard: ShardId(1),
        ranges: KeyRange::all().into(),
        founding_key: Vec::new(),
        epoch,
        members,
        leader: leader.map(NodeId),
        term: 6,
    }
}

fn not_served() -> Response {
    Response::Error(Error::NotServed("no shard of this node holds it".into()))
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
    let network = Nodes::new(|_, _| None);
    let observer =
        Observer::new(NodeId(2), &Default::default(), clock.clone(), network.clone(), Arc::new(NoWait));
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
    assert_eq!((router.hops(), network.take_asked().len()), (0, 0));
    // Not closed yet; with a window.
    assert!(router.get(who(closed.next()), b"k").await.is_err());
    let window = ReadAs { uncertain_to: closed.next(), ..who(closed) };
    assert!(router.scan(window, &KeyRange::all(), false, 10, 1_000).await.is_err());
    assert!(router.hops() >= 2);
    assert_eq!(router.hops(), network.take_asked().len() as u64);
}

/// Whoever led a shard may have left its group: it says so, and is not asked for ever.
#[tokio::test]
async fn who_has_no_replica_any_more_costs_a_hop() {
    // The nodes that have the shard, and nothing in it. `None`: nobody can be reached.
    let holders = Arc::new(Mutex::new(Some(vec![NodeId(3)])));
    let network = Nodes::new({
        let holders = holders.clone();
        move |node, request| match (holders.lock().unwrap().as_ref()?.contains(&node), request.key()) {
            (true, b"split") => Some(Response::Prepared(Prepared::OutOfRange)),
            (true, _) => Some(Response::Seen(None)),
            (false, _) => Some(not_served()),
        }
    });
    let router = router(Arc::new(ManualClock::new(1_000_000)), network.clone());
    let heard = shard(1, &[1, 3], Some(1));
    router.hear(vec![heard.clone()]);
    let who = ReadAs {
        txn: TxnId(9),
        ts: Timestamp::from_micros(9),
        uncertain_to: Timestamp::MAX,
        observed: Timestamp::MIN,
        columns: isochrone_base::row::ColumnSet::ALL,
    };
    let asked = || network.take_asked();
    for expected in [vec![1, 3], vec![3]] {
        assert_eq!(router.get(who, b"k").await, Ok(None));
        assert_eq!(asked(), expected);
    }
    assert!(router.knows_everything());
    // It was split, and nobody said so: others are asked where its keys are. Until they say so it is asked as before.
    let piece = PieceId { txn: TxnId(9), piece: 0, key: b"split".to_vec(), deadline: Timestamp::MAX };
    assert!(router.probe(piece).await.is_err() && !router.knows_everything());
    assert_eq!(asked(), [3]);
    router.hear(Vec::new());
    assert!(!router.knows_everything(), "nobody said anything");
    assert_eq!((router.get(who, b"k").await, asked()), (Ok(None), vec![3]));
    // Of what is said the newest counts, whoever is heard last.
    let moved = shard(2, &[3, 4], Some(3));
    router.hear(vec![moved.clone(), heard]);
    assert!(router.knows_everything());
    // All of them left, or their machines are gone: what was heard is of no use.
    for is_gone in [false, true] {
        *holders.lock().unwrap() = (!is_gone).then(Vec::new);
        assert!(router.get(who, b"k").await.is_err());
        assert_eq!(asked().len(), 2);
        assert!(!router.knows_everything(), "gone: {is_gone}");
        router.hear(vec![moved.clone()]);
        assert!(router.knows_everything());
    }
}

/// Each node answers after a while that the next one leads.
#[tokio::test]
async fn a_lock_that_has_queued_takes_no_further_hop() {
    for (answer_ms, hops) in [(500, 3), (501, 1)] {
        let time = Arc::new(ManualClock::new(1_000_000));
        let router = router(
            time.clone(),
            Nodes::new(move |node, _| {
                time.advance(Duration::from_millis(answer_ms));
                Some(Response::Error(Error::NotLeader {
                    shard: ShardId(1),
                    leader: Some(NodeId(node.0 % 3 + 1)),
                }))
            }),
        );
        router.hear(vec![shard(1, &[1, 2, 3], Some(1))]);
        let locked = router.lock(TxnId(9), b"k", LockMode::Update, Timestamp::MAX, Duration::from_secs(1));
        let refusal = Error::NotServed(format!("node {hops} does not lead shard 1"));
        assert_eq!((locked.await, router.hops()), (Err(refusal), hops));
    }
}

/// Node 1 no longer has the shard, and node 2 is delayed.
#[tokio::test]
async fn a_delayed_node_is_asked_only_if_it_is_said_to_lead() {
    let network = Nodes::new(|_, _| Some(not_served()));
    let router = router(Arc::new(ManualClock::new(1_000_000)), network.clone());
    router.observer.know([NodeId(2)]);
    router.observer.probe(|_| false, &[NodeId(2)].into()).await;
    bank::assert_finds("delayed-node-is-guessed", {
        let (router, network) =
            (std::panic::AssertUnwindSafe(&router), std::panic::AssertUnwindSafe(&network));
        let epoch = AtomicU64::new(1);
        move || {
            for (leader, expected) in [(Some(1), &[1, 3][..]), (None, &[1, 3]), (Some(2), &[2, 1, 3])] {
                router.hear(vec![shard(epoch.fetch_add(1, Ordering::Relaxed), &[1, 2, 3], leader)]);
                let who =
                    ReadAs { uncertain_to: Timestamp::MAX, ..ReadAs::exactly(TxnId(9), Timestamp::MIN) };
                assert!(futures_util::FutureExt::now_or_never(router.get(who, b"k")).unwrap().is_err());
                assert_eq!(network.take_asked(), expected);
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
