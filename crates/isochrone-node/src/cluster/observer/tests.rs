//! One node of seven, among peers whose answers the test chooses.

use isochrone_base::Bytes;
use isochrone_env::fake::{ManualClock, NoWait};
use isochrone_net::{CallError, PeerStatus};

use super::*;
use crate::cluster::calls::encode;

const GATEWAY: NodeId = NodeId(1);
const HUB: NodeId = NodeId(7);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    SlowHubClock,
    HubMisses(NodeId),
    /// The hub waits for it too.
    Silent(NodeId),
}

struct Region {
    time: Arc<ManualClock>,
    fault: Fault,
    asked: Mutex<Vec<u32>>,
}

fn nodes() -> impl Iterator<Item = NodeId> {
    (1..=HUB.0).map(NodeId)
}

impl Network for Region {
    fn send(&self, _: NodeId, _: Bytes) -> bool {
        false
    }
    fn call(
        &self,
        node: NodeId,
        _: Lane,
        body: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        self.asked.lock().unwrap().push(node.0);
        let reading =
            |clock| Reading { clock, acknowledged: clock, region: String::new(), peers: Vec::new() };
        let answered = Vec::from_iter(nodes().filter(|node| self.fault != Fault::HubMisses(*node)));
        let answer = match (Call::decode(body.slice(1..)).unwrap(), self.fault) {
            (Call::ObserveRegion(_), Fault::Silent(_)) => None,
            (Call::ObserveRegion(proposed), Fault::SlowHubClock) => {
                Some(encode(Ok((reading(Timestamp(proposed.0 - 1)), answered))))
            }
            (Call::ObserveRegion(proposed), _) => Some(encode(Ok((reading(proposed), answered)))),
            (Call::Observe(snapshot), fault) => {
                (fault != Fault::Silent(node)).then(|| encode(Ok(reading(snapshot))))
            }
            (call, _) => panic!("unexpected: {call:?}"),
        };
        if answer.is_none() {
            self.time.advance(wait_max);
        }
        Box::pin(std::future::ready(answer.ok_or_else(|| CallError::NotSent("it is silent".into()))))
    }
    fn set_peer(&self, _: NodeId, _: &str) {}
    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

impl Region {
    fn around(node: NodeId, fault: Fault) -> (Arc<Region>, Arc<Observer>) {
        let time = Arc::new(ManualClock::new(1_800_000_000_000_000));
        let clock = Arc::new(Hlc::new(time.clone(), Timestamp::MIN));
        let region = Arc::new(Region { time, fault, asked: Mutex::default() });
        let observer = Observer::new(node, &Locality::default(), clock, region.clone(), Arc::new(NoWait));
        observer.peers().extend(nodes().filter(|n| *n != node).map(|n| (n, Peer::Near(Timestamp::MAX))));
        observer.allow_hubs(nodes());
        region.time.advance(UNCERTAINTY);
        (region, observer)
    }

    /// The nodes that one round asks.
    fn round(&self, observer: &Arc<Observer>) -> Vec<u32> {
        observer.observe().now_or_never().unwrap();
        std::mem::take(&mut self.asked.lock().unwrap())
    }
}

#[test]
fn a_gateway_asks_only_its_hub() {
    let (region, gateway) = Region::around(GATEWAY, Fault::None);
    assert_eq!(region.round(&gateway), [7]);
}

#[test]
fn a_gateway_announces_what_its_hub_has_not() {
    bank::assert_finds("hub-lowers-the-snapshot", || {
        let (region, gateway) = Region::around(GATEWAY, Fault::SlowHubClock);
        assert_eq!(region.round(&gateway), [7, 2, 3, 4, 5, 6, 7]);
    });
}

#[test]
fn a_hub_that_misses_a_node_is_avoided_for_a_second() {
    let (region, gateway) = Region::around(GATEWAY, Fault::HubMisses(NodeId(3)));
    for _ in 0..2 {
        assert_eq!(region.round(&gateway), [7, 2, 3, 4, 5, 6, 7]);
        assert_eq!(region.round(&gateway), [2, 3, 4, 5, 6, 7]);
        region.time.advance(Duration::from_secs(1));
    }
}

#[test]
fn a_silent_node_costs_one_wait() {
    for silent in [NodeId(3), HUB] {
        let (region, gateway) = Region::around(GATEWAY, Fault::Silent(silent));
        let began = gateway.monotonic();
        region.round(&gateway);
        assert_eq!(gateway.monotonic(), began + ANSWER_WAIT_MAX);
        assert_eq!(gateway.select(|peer| peer == Peer::Silent), [silent]);
    }
}

#[test]
fn a_gateway_skips_an_unfit_hub() {
    let (region, gateway) = Region::around(GATEWAY, Fault::None);
    gateway.allow_hubs(nodes().filter(|node| *node != HUB));
    assert_eq!(region.round(&gateway), [6]);
}

#[test]
fn an_unfit_hub_answers_only_revocations_and_only_with_a_good_clock() {
    bank::assert_finds("revocation-spreads-a-bad-clock", || {
        let (region, hub) = Region::around(HUB, Fault::None);
        hub.allow_hubs(nodes().filter(|node| *node != HUB));
        assert!(hub.observe_region(GATEWAY, Timestamp::MIN).now_or_never().unwrap().is_err());
        assert_eq!(region.round(&hub), [1, 2, 3, 4, 5, 6]);
        assert!(hub.answer_revocation(GATEWAY, None).is_ok());
        assert!(hub.answer_revocation(GATEWAY, Some("its clock is ahead".into())).is_err());
    });
}

#[test]
fn no_promise_precedes_the_flag() {
    let (_, node) = Region::around(GATEWAY, Fault::None);
    let promises = || (0..20).any(|_| node.answer_poll(HUB, Timestamp::MIN).unwrap().1);
    assert!(!promises());
    node.may_promise.store(true, std::sync::atomic::Ordering::Release);
    assert!(promises());
}
