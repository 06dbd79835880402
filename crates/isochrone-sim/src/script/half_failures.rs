//! One lasting fault each, under the canaries (SIM90 to SIM92). The victim leads the meta range.
//!
//! Invariant SIM93: leaders, sequences and advisory locks leave a slow node, and leaders return to it slowly.
//! They also leave the ends of a cut link. While a node is delayed, none moves only for balance.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::Reader;
use isochrone_base::sync::lock;
use isochrone_base::{KeyRange, NodeId, ShardId, Timestamp, keyspace};
use isochrone_consensus::RaftMessageType;
use isochrone_gateway::sequences::owner_key;
use isochrone_kv::{KvStore, TxnOptions};
use isochrone_net::{Hello, Service};
use isochrone_node::cluster::admission::ConnectionAdmission;
use isochrone_node::cluster::bootstrap::Bootstrap;
use isochrone_node::cluster::mesh::Pace;
use isochrone_node::datadir::{self, Identity};
use isochrone_storage::mvcc;

use super::{Part, Stage, account_key};
use crate::lasting::{FIRST_CALM, Lasting};
use crate::loops::Hold;
use crate::net::{LinkFault, LinkFaults};
use crate::time::sleep;
use crate::workload::sql::{Client, insist};
use crate::workload::{canaries, topics};
use crate::world::Found;
use crate::{CLUSTER, LOOK_EVERY_MS, Options};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// The recovery, and time enough to measure the speed after it.
const LASTS: Duration = Duration::from_secs(18);

fn said(found: Found) -> String {
    format!("{}: {}", found.id, found.what)
}

/// A cluster under the canaries, and its nodes, beginning with the one that leads the meta range and owns
/// the canaries' sequence.
fn open<const N: usize>(seed: u64) -> Result<(Stage, [NodeId; N]), String> {
    let mut stage = Stage::open_with(Options { nodes: N as u32, ..Options::quiet(seed) }, false, &[0; N])?;
    let gateway = |stage: &Stage, node| stage.fleet.life(node).ok_or("a node is down")?.gateway();
    let first = gateway(&stage, NodeId(1))?;
    stage.play(NodeId(1), "tables", |_| async move { canaries::set_up(&first).await })?.map_err(said)?;
    stage.wait(3 * SECOND)?;
    let mut nodes = std::array::from_fn(|n| NodeId(n as u32 + 1));
    nodes.sort_by_key(|node| !stage.leads(*node, &[]));
    let (owner, insert) = (gateway(&stage, nodes[0])?, "INSERT INTO canary_visits DEFAULT VALUES");
    stage.play(nodes[0], "a value", |_| async move { insist(&owner, insert, &[]).await })?.map_err(said)?;
    for node in nodes {
        let (world, gateway) = (stage.world.clone(), gateway(&stage, node)?);
        stage.spawn(node, |_| async move {
            topics::start_background_tasks(&gateway);
            canaries::run(world, gateway).await
        });
    }
    stage.wait(FIRST_CALM)?;
    Ok((stage, nodes))
}

/// The fault in both directions of each link.
fn both_ways(links: &[(NodeId, NodeId)], fault: LinkFault) -> LinkFaults {
    links.iter().flat_map(|&(a, b)| [((a, b), fault), ((b, a), fault)]).collect()
}

impl Stage {
    fn endure(&mut self, fault: Lasting) -> Result<(), String> {
        let began = self.now();
        while self.now() < began + LASTS {
            let age = self.now() - began;
            fault.act(&mut self.fleet, age);
            self.step()?;
            if age.as_millis().is_multiple_of(LOOK_EVERY_MS) {
                self.fleet.check_progress().map_err(said)?;
            }
        }
        fault.end(&mut self.fleet).map_err(said)
    }

    /// A node's answer to a handshake. Simulated streams have none, so this builds the server's admission.
    fn handshake(&mut self, at: NodeId, peer: Hello) -> Result<Result<(), String>, String> {
        let identity = Identity { cluster: CLUSTER, node: at, voters: self.world.founders() };
        let address = self.world.address(at);
        let answer = self.play(at, "a handshake", |node| async move {
            let dir = Path::new("/admission");
            datadir::adopt(&node.env, dir, &identity)?;
            let bootstrap =
                Bootstrap::new(node.env.clone(), dir.into(), address, Vec::new(), Arc::default())?;
            let admission = ConnectionAdmission::new(Arc::new(bootstrap));
            admission.open(node.cluster.clone());
            Ok::<_, datadir::Error>(admission.accept(&peer))
        })?;
        answer.map_err(|e| e.to_string())
    }

    /// The stored owner of the newest sequence that has one.
    fn sequence_owner(&self, at: NodeId) -> Option<NodeId> {
        let (rows, owners) = (self.node(at)?.engine.snapshot(), KeyRange::prefix(&owner_key(0)[..2]));
        let row = mvcc::scan_at(&rows, &owners, Timestamp::MAX, true).next()?.ok()?;
        Reader::new(row.value).u32().ok().map(NodeId)
    }

    fn is_slow(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|node| node.cluster.mesh.pace().is_slow())
    }

    fn led_by(&self, node: NodeId) -> usize {
        self.node(node).map_or(0, |node| node.local.shards().counts().0)
    }

    fn leads_nothing(&self, node: NodeId) -> Result<(), String> {
        match self.led_by(node) {
            0 => Ok(()),
            led => Err(format!("SIM93: node {node} leads {led} shards at {:?}", self.now())),
        }
    }
}

/// Two nodes cannot talk, and both reach the third.
pub fn cut_link(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, _]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, b)], LinkFault::LosesAll)))?;
    [a, b].into_iter().try_for_each(|node| stage.leads_nothing(node))
}

/// A node is reached only through a relay. Its id is refused at another address until it dies (B5).
pub fn copy_of_a_relayed_node(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b]) = (Stage::open(seed, false, [0; 3])?, [1, 2].map(NodeId));
    let original = stage.world.hello(b);
    let copy = Hello { address: "elsewhere:7433".into(), ..original.clone() };
    stage.world.net.block(a, b, true);
    stage.world.net.block(b, a, true);
    stage.wait(2 * SECOND)?;
    for _ in 0..10 {
        stage.wait(SECOND)?;
        let answer = stage.handshake(a, copy.clone())?;
        if !answer.as_ref().is_err_and(|why| why.contains("a copy of its data directory")) {
            return Err(format!("B5: a copy of node {b} gets the answer {answer:?} at {:?}", stage.now()));
        }
    }
    stage.handshake(a, original)?.map_err(|why| format!("the original is refused: {why}"))?;
    stage.kill(b);
    stage.wait(3 * SECOND)?;
    stage.handshake(a, copy)?.map_err(|why| format!("a node that has moved is refused: {why}"))
}

/// Requests reach the leader of etcd's keys, and its answers to one node are lost.
pub fn lost_answers(seed: u64) -> Result<(), String> {
    let (mut stage, nodes) = open::<3>(seed)?;
    let leader = nodes
        .into_iter()
        .find(|node| stage.leads(*node, &keyspace::ETCD))
        .ok_or("the keys have no leader")?;
    stage.endure(Lasting::Links([((leader, NodeId(leader.0 % 3 + 1)), LinkFault::LosesAll)].into()))
}

/// The hub of seven nodes has one of five faults, by the seed. A busy reader makes the others promise (OB7).
pub fn faulty_hub(seed: u64) -> Result<(), String> {
    let ((mut stage, _), hub) = (open::<7>(seed)?, NodeId(7));
    stage.spawn(NodeId(4), |node| async move {
        while node.clock.is_set() {
            node.store.begin(TxnOptions::default()).observe().await;
            sleep(10 * MS).await;
        }
    });
    stage.wait(SECOND)?;
    let links = Vec::from_iter((1..hub.0).map(|node| (NodeId(node), hub)));
    stage.endure(match seed % 5 {
        0 => Lasting::Down(hub),
        1 => Lasting::Starved(hub, 300 * MS),
        2 => Lasting::Links(both_ways(&links, LinkFault::Delays(150 * MS))),
        3 => Lasting::Links(both_ways(&links[..3], LinkFault::LosesAll)),
        _ => Lasting::Flapping(both_ways(&links, LinkFault::LosesAll), 2 * SECOND, SECOND),
    })
}

/// Each of four nodes reaches only its neighbours in a line.
pub fn line(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c, d]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, c), (a, d), (b, d)], LinkFault::LosesAll)))
}

/// A node reaches nobody.
pub fn cut_off(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, b), (a, c)], LinkFault::LosesAll)))
}

/// A leader's packets arrive, and it gets no answers.
pub fn unanswered_leader(seed: u64) -> Result<(), String> {
    // Now and then the leader steps down by itself early enough, so three clusters are tried.
    for cluster in 0..3 {
        let (mut stage, [a, b, c]) = open(seed ^ (cluster << 32))?;
        stage.world.net.set_link_faults([b, c].map(|from| ((from, a), LinkFault::LosesAll)).into());
        let shards = [a, b, c].map(|node| stage.led_by(node)).iter().sum::<usize>();
        let elected =
            stage.until(2_500 * MS, "others lead", |stage| stage.led_by(b) + stage.led_by(c) >= shards);
        elected.map_err(|why| format!("SIM90: {why}"))?;
    }
    Ok(())
}

/// A leader with the longest log steps down just before it reaches its only follower again.
pub fn deposed_leader(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c], key) =
        (Stage::open(seed, false, [0; 3])?, [1, 2, 3].map(NodeId), account_key(4));
    stage.place(&[(key.clone(), a)])?;
    stage.kill(c);
    stage.wait(3 * SECOND)?;
    stage.world.net.set_link_faults(both_ways(&[(a, b)], LinkFault::LosesAll));
    let shard = stage.shard_of(&key)?;
    // Any entry makes its log the longest.
    stage.spawn(a, move |node| async move { node.local.hand_over(shard).await });
    stage.until(3 * SECOND, "it steps down", |stage| !stage.leads(a, &key))?;
    stage.world.net.set_link_faults(LinkFaults::new());
    let elected =
        stage.until(900 * MS, "somebody leads", |stage| stage.leads(a, &key) || stage.leads(b, &key));
    elected.map_err(|why| format!("SIM90: {why}"))
}

/// The followers of a dead leader ask each other for their votes at the same moment.
pub fn split_vote(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c], key) =
        (Stage::open(seed, false, [0; 3])?, [1, 2, 3].map(NodeId), account_key(4));
    // Now and then one of them is quicker.
    for _ in 0..4 {
        stage.place(&[(key.clone(), a)])?;
        stage.wait(3 * SECOND)?;
        stage.kill(a);
        // Both campaign while their link stalls, which is too brief to count as a failure.
        stage.wait(600 * MS)?;
        let until = stage.now() + 600 * MS;
        stage.world.net.clog(b, c, until);
        stage.world.net.clog(c, b, until);
        let elected =
            stage.until(1_300 * MS, "somebody leads", |stage| stage.leads(b, &key) || stage.leads(c, &key));
        elected.map_err(|why| format!("SIM90: {why}"))?;
        stage.restart(a);
        stage.wait(3 * SECOND)?;
    }
    Ok(())
}

/// One link loses only large packets.
pub fn large_loss(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, _]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, b)], LinkFault::LosesLarge)))
}

/// One link takes 200 ms for a round trip.
pub fn slow_link(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, _]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, b)], LinkFault::Delays(100 * MS))))
}

/// One link fails for `OFF_MS` again and again.
pub fn flapping<const OFF_MS: u32>(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, _]) = open(seed)?;
    stage.endure(Lasting::Flapping(both_ways(&[(a, b)], LinkFault::LosesAll), OFF_MS * MS, 800 * MS))
}

/// All links of one node fail for seconds, again and again. One of them fails a moment before the other.
pub fn unsteady_through_outages(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c]) = (Stage::open(seed, false, [0; 3])?, [1, 2, 3].map(NodeId));
    let mut was_slow = false;
    for round in 0..6 {
        let all = [(a, b), (a, c)];
        for (links, time) in [(&all[..1], 200 * MS), (&all[..], 4 * SECOND), (&[][..], SECOND)] {
            stage.world.net.set_link_faults(both_ways(links, LinkFault::LosesAll));
            let until = stage.now() + time;
            while stage.now() < until {
                stage.step()?;
                if std::mem::replace(&mut was_slow, stage.is_slow(a)) && !was_slow {
                    return Err(format!("SIM93: node {a} counts as quick again in round {round}"));
                }
            }
        }
    }
    was_slow.then_some(()).ok_or("the node is never found unsteady".into())
}

/// All links of one node are slow.
pub fn delayed_node(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, c]) = open(seed)?;
    stage.endure(Lasting::Links(both_ways(&[(a, b), (a, c)], LinkFault::Delays(80 * MS))))
}

/// One of the two quick nodes comes to lead all shards, while the third is delayed.
pub fn no_balancing_beside_a_delayed_node(seed: u64) -> Result<(), String> {
    let (mut stage, [busy, idle, delayed]) = open(seed)?;
    let links = both_ways(&[(delayed, busy), (delayed, idle)], LinkFault::Delays(80 * MS));
    stage.world.net.set_link_faults(links);
    stage.until(10 * SECOND, "it leads nothing", |stage| {
        stage.is_slow(delayed) && stage.led_by(delayed) == 0
    })?;
    stage.wait(3 * SECOND)?;
    // A transfer by an operator would pin the leaders.
    for (shard, _) in stage.node(idle).ok_or("a node is down")?.local.shards().leading() {
        stage.spawn(idle, move |node| async move { node.groups.transfer(shard, busy).await });
    }
    stage.wait(5 * SECOND)?;
    stage.leads_nothing(idle)
}

/// A node stands still for a second, again and again. A third stop would exceed the bound of a stall.
pub fn long_stops(seed: u64) -> Result<(), String> {
    let (mut stage, victim) = (Stage::open(seed, false, [0; 3])?, NodeId(1));
    stage.wait(3 * SECOND)?;
    for is_slow in [false, true] {
        stage.fleet.pause(victim, SECOND);
        stage.wait(SECOND + 50 * MS)?;
        let pace = stage.node(victim).ok_or("the node is down")?.cluster.mesh.pace();
        if pace.is_slow() != is_slow {
            return Err(format!("SIM90: the pace is {pace:?} at {:?}", stage.now()));
        }
    }
    Ok(())
}

/// One node's syncs take a second, and then are quick again.
pub fn slow_disk(seed: u64) -> Result<(), String> {
    let (mut stage, [a, _, _]) = open(seed)?;
    stage.endure(Lasting::SlowSyncs(a, SECOND))?;
    stage.wait(20 * SECOND)?;
    stage.leads_nothing(a)?;
    stage.until(30 * SECOND, "leaders return", |stage| stage.led_by(a) > 0)
}

/// Each node's disk is slow in turn. The last stays so, while the others are on probation.
pub fn slow_disks_in_turn(seed: u64) -> Result<(), String> {
    let (mut stage, nodes @ [.., last]) = open::<3>(seed)?;
    for node in nodes {
        *lock(&stage.world.holds.slow_syncs) = [(node, 100 * MS)].into();
        stage.until(10 * SECOND, "the node is slow", |stage| stage.is_slow(node))?;
    }
    stage.wait(5 * SECOND)?;
    let began = stage.now();
    while stage.now() < began + LASTS {
        stage.step()?;
        stage.leads_nothing(last)?;
    }
    Ok(())
}

/// A session at a node with a slow disk draws from a sequence all the time, and a quick node once. More
/// requests would give the sequence away by chance, whenever one meets the end of a lease.
pub fn busy_sequence_at_a_slow_node(seed: u64) -> Result<(), String> {
    let (mut stage, [slow, quick, _]) = open(seed)?;
    time_of(&mut stage, slow, "CREATE SEQUENCE busy")?;
    time_of(&mut stage, slow, "SELECT nextval('busy')")?;
    let gateway = stage.fleet.life(slow).ok_or("a node is down")?.gateway()?;
    let busy: Part<Result<(), isochrone_types::Error>> = stage.spawn(slow, |_| async move {
        let mut client = Client::connect(&gateway.database).await?;
        loop {
            client.run("SELECT nextval('busy')", &[]).await?;
            sleep(2 * MS).await;
        }
    });
    stage.until(5 * SECOND, "the busy node owns it", |stage| stage.sequence_owner(quick) == Some(slow))?;
    lock(&stage.world.holds.slow_syncs).insert(slow, 100 * MS);
    stage.wait(6 * SECOND)?;
    time_of(&mut stage, quick, "SELECT nextval('busy')")?;
    stage.wait(4 * SECOND)?;
    for _ in 0..50 {
        stage.wait(100 * MS)?;
        if stage.sequence_owner(quick) == Some(slow) {
            return Err(format!("SIM93: the slow node {slow} owns the sequence at {:?}", stage.now()));
        }
    }
    busy.take().map_or(Ok(()), |ended| Err(format!("the busy session has ended: {ended:?}")))
}

fn time_of(stage: &mut Stage, node: NodeId, statement: &'static str) -> Result<Duration, String> {
    let (gateway, began) = (stage.fleet.life(node).ok_or("a node is down")?.gateway()?, stage.now());
    stage.play(node, statement, |_| async move { insist(&gateway, statement, &[]).await })?.map_err(said)?;
    Ok(stage.now() - began)
}

/// Nobody uses a sequence until its owner has been delayed for 10 s.
pub fn idle_sequence_at_a_delayed_node(seed: u64) -> Result<(), String> {
    let (mut stage, [delayed, b, c]) = open(seed)?;
    time_of(&mut stage, delayed, "CREATE SEQUENCE idle")?;
    time_of(&mut stage, delayed, "SELECT nextval('idle')")?;
    stage.world.net.set_link_faults(both_ways(&[(delayed, b), (delayed, c)], LinkFault::Delays(150 * MS)));
    stage.wait(10 * SECOND)?;
    match time_of(&mut stage, b, "SELECT nextval('idle')")? {
        time if time < 150 * MS => Ok(()),
        time => Err(format!("SIM91: the first value after 10 s of the fault takes {time:?}")),
    }
}

/// A sequence needs a new lease just after the links of the meta range's leader have become slow. A read
/// and a commit take three round trips.
pub fn sequence_over_slow_links(seed: u64) -> Result<(), String> {
    let (mut stage, [delayed, b, c]) = open(seed)?;
    time_of(&mut stage, b, "CREATE SEQUENCE idle")?;
    time_of(&mut stage, b, "SELECT nextval('idle')")?;
    stage.wait(3 * SECOND)?;
    stage.world.net.set_link_faults(both_ways(&[(delayed, b), (delayed, c)], LinkFault::Delays(50 * MS)));
    match time_of(&mut stage, b, "SELECT nextval('idle')")? {
        time if time < 480 * MS => Ok(()),
        time => Err(format!("SIM90: a value takes {time:?} at round trips of 100 ms")),
    }
}

/// An idle owner needs a new lease, and its links have just become so slow that it answers after a second.
pub fn late_values(seed: u64) -> Result<(), String> {
    let (mut stage, [owner, b, c]) = open(seed)?;
    time_of(&mut stage, owner, "CREATE SEQUENCE idle")?;
    time_of(&mut stage, owner, "SELECT nextval('idle')")?;
    time_of(&mut stage, b, "SELECT nextval('idle')")?;
    stage.wait(3 * SECOND)?;
    stage.world.net.set_link_faults(both_ways(&[(owner, b), (owner, c)], LinkFault::Delays(250 * MS)));
    match time_of(&mut stage, b, "SELECT nextval('idle')")? {
        time if time < 1_900 * MS => Ok(()),
        time => Err(format!("SIM90: a value takes {time:?} at round trips of 500 ms")),
    }
}

/// A shard begins to move while its leader's disk stands still. The leader then loses its power, and with it
/// the changes that it has applied.
pub fn change_without_the_leaders_sync(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 4, ..Options::quiet(seed) }, false, &[0; 4])?;
    let ([leader, stays, old, new], key) = ([1, 2, 3, 4].map(NodeId), account_key(4));
    stage.until(30 * SECOND, "the replicas are balanced", Stage::is_balanced)?;
    stage.settle_on(&key, [leader, stays, old], leader)?;
    stage.world.holds.hold(leader, Hold::Disk);
    stage.relocate(&key, vec![leader, stays, new])?;
    for n in 0..20 {
        stage.wait(50 * MS)?;
        let written = stage.timed(stays, TxnOptions::default(), key.clone(), Some(n));
        if !written.as_ref().is_ok_and(|(time, _)| *time < 200 * MS) {
            return Err(format!("SIM90: write {n} waits for its leader's disk: {written:?}"));
        }
    }
    stage.kill(leader);
    stage.world.holds.release(leader, Hold::Disk);
    stage.restart(leader);
    stage.wait(5 * SECOND)?;
    stage.settle_on(&key, [leader, stays, new], leader)?;
    match stage.timed(leader, TxnOptions::default(), key, None)?.1 {
        Some(19) => Ok(()),
        other => Err(format!("SIM1: the last write was 19, and {other:?} is read")),
    }
}

/// A shard moves away from its leader. Of the voters that stay, the one whose turn it is to lead is slow.
pub fn leader_leaves_a_slow_node(seed: u64) -> Result<(), String> {
    let (mut stage, [a, b, leader, new], key) =
        (open::<4>(seed)?.0, [1, 2, 3, 4].map(NodeId), account_key(4));
    let slow = [a, b][stage.shard_of(&key)?.0 as usize % 2];
    stage.settle_on(&key, [a, b, leader], leader)?;
    lock(&stage.world.holds.slow_syncs).insert(slow, 100 * MS);
    stage.wait(5 * SECOND)?;
    stage.relocate(&key, vec![a, b, new])?;
    stage.until(10 * SECOND, "another leads", |stage| stage.leads(a, &key) || stage.leads(b, &key))?;
    stage.leads_nothing(slow)
}

/// A node with a slow disk leads two shards. The transfer of one hangs, and it is then given the other.
pub fn hanging_transfer(seed: u64) -> Result<(), String> {
    let (mut stage, [slow, quick, _]) = open(seed)?;
    let [hanging, other] = [account_key(4), account_key(2)];
    stage.place(&[(hanging.clone(), slow), (other.clone(), quick)])?;
    let (withheld, given) = (stage.shard_of(&hanging)?, stage.shard_of(&other)?);
    stage.watch().filter.withhold(withheld, |(.., kind)| kind == RaftMessageType::MsgTimeoutNow);
    lock(&stage.world.holds.slow_syncs).insert(slow, 60 * MS);
    stage.until(10 * SECOND, "the node is slow", |stage| stage.is_slow(slow))?;
    stage.spawn(quick, move |node| async move { node.groups.transfer(given, slow).await });
    stage.until(300 * MS, "the slow node leads", |stage| stage.leads(slow, &other))?;
    let moved = stage.until(550 * MS, "it gives that away", |stage| !stage.leads(slow, &other));
    moved.map_err(|why| format!("SIM93: {why}"))
}

/// All links of a leader become slow as it proposes a split, long before it can be found delayed.
pub fn split_at_a_delayed_node(seed: u64) -> Result<(), String> {
    let (mut stage, [slow, b, c], at) =
        (Stage::open(seed, false, [0; 3])?, [1, 2, 3].map(NodeId), account_key(6));
    stage.place(&[(at.clone(), slow)])?;
    stage.world.net.set_link_faults(both_ways(&[(slow, b), (slow, c)], LinkFault::Delays(300 * MS)));
    let key = at.clone();
    let split = stage.play(slow, "a split", |node| async move { node.local.split(&key, ShardId(99)).await });
    split?.map_err(|e| e.to_string())?;
    let elected =
        stage.until(SECOND, "a quick node leads", |stage| stage.leads(b, &at) || stage.leads(c, &at));
    elected.map_err(|why| format!("SIM90: {why}"))
}

/// A follower is to take over while it has yet to apply a change of the members.
pub fn transfer_behind_a_change(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 4, ..Options::quiet(seed) }, false, &[0; 4])?;
    let ([leader, next, old, new], key) = ([1, 2, 3, 4].map(NodeId), account_key(4));
    stage.until(30 * SECOND, "the replicas are balanced", Stage::is_balanced)?;
    stage.settle_on(&key, [leader, next, old], leader)?;
    let shard = stage.shard_of(&key)?;
    stage.world.holds.hold(next, Hold::Jobs(shard));
    stage.settle_on(&key, [leader, next, new], leader)?;
    stage.spawn(leader, move |node| async move { node.store.transfer_leader(shard, next).await });
    stage.wait(100 * MS)?;
    stage.world.holds.release(next, Hold::Jobs(shard));
    stage.until(500 * MS, "it leads", |stage| stage.leads(next, &key)).map_err(|why| format!("SIM90: {why}"))
}

/// All disks are equally slow (HF4).
pub fn slow_everywhere(seed: u64) -> Result<(), String> {
    let (mut stage, nodes) = open::<3>(seed)?;
    lock(&stage.world.holds.slow_syncs).extend(nodes.map(|node| (node, 300 * MS)));
    stage.wait(10 * SECOND)?;
    let slow = stage.nodes().into_iter().find(|node| node.cluster.mesh.pace() != Pace::Normal);
    slow.map_or(Ok(()), |node| Err(format!("HF4: node {} counts as slow", node.id)))
}

/// All links fail at once (HF4). Those of one node have failed before, so their probation is longer.
pub fn outage_of_all_links(seed: u64) -> Result<(), String> {
    let (mut stage, nodes @ [a, b, c]) = (Stage::open(seed, false, [0; 3])?, [1, 2, 3].map(NodeId));
    for (links, calm) in [(&[(a, b), (a, c)][..], 10 * SECOND), (&[(a, b), (a, c), (b, c)], SECOND)] {
        stage.world.net.set_link_faults(both_ways(links, LinkFault::LosesAll));
        stage.wait(1_600 * MS)?;
        stage.world.net.set_link_faults(LinkFaults::new());
        stage.wait(calm)?;
    }
    for _ in 0..120 {
        stage.wait(100 * MS)?;
        if let Some(node) = nodes.into_iter().find(|node| stage.is_slow(*node)) {
            return Err(format!("HF4: node {node} counts as slow at {:?}", stage.now()));
        }
    }
    Ok(())
}

/// A leader commits without its disk, long before anybody finds it slow. It flushes its rows and loses
/// power. Its log must hold all that its rows do (C1).
pub fn commits_without_the_leaders_sync(seed: u64) -> Result<(), String> {
    let (mut stage, leader, key) = (Stage::open(seed, false, [0; 3])?, NodeId(1), account_key(4));
    stage.place(&[(key.clone(), leader)])?;
    let shard = stage.shard_of(&key)?;
    stage.world.holds.hold(leader, Hold::Disk);
    for n in 0..30 {
        let written = stage.timed(NodeId(2), TxnOptions::default(), key.clone(), Some(n));
        if !written.as_ref().is_ok_and(|(time, _)| *time < 200 * MS) {
            return Err(format!("SIM90: write {n} waits for its leader's disk: {written:?}"));
        }
    }
    let (applied, durable) = stage.play(leader, "a flush", move |node| async move {
        let applied = node.local.shards().get(shard).map(|shard| shard.meta().applied);
        (applied, node.engine.flush().ok().and(node.log.last_index(shard).ok()))
    })?;
    if durable < applied {
        return Err(format!(
            "C1: the rows are stored up to entry {applied:?}, and the log up to {durable:?}"
        ));
    }
    stage.timed(NodeId(2), TxnOptions::default(), key.clone(), Some(30))?;
    stage.kill(leader);
    stage.world.holds.release(leader, Hold::Disk);
    stage.restart(leader);
    match stage.timed(NodeId(2), TxnOptions::default(), key, None)?.1 {
        Some(30) => stage.same_replicas(),
        read => Err(format!("T2: {read:?} is read after 30 was committed")),
    }
}
