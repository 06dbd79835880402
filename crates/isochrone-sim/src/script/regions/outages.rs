//! A region is lost, and the work that lies wholly in another goes on at its usual speed.
//!
//! Invariant RGN1: while one region of three is dead or cut off, no login and no statement on tables that are pinned
//! to their gateway's region fails, or waits for another region.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_node::Node;
use isochrone_sql::session::Frontend;

use super::{CLIENT, FAR_ROUND_TRIP};
use crate::net::{LinkFault, LinkFaults, region};
use crate::script::placement::IDLE_AFTER;
use crate::script::{Part, SET_UP_MAX, Stage};
use crate::time::sleep;
use crate::workload::sql::{Client, LEVELS};

/// A statement that takes longer has waited for something outside its region.
const USUAL_MAX: Duration = FAR_ROUND_TRIP.checked_div(2).expect("it is not zero");
const PAUSE: Duration = Duration::from_millis(250);
/// Longer than the leases of the lost nodes, and than their streams.
const LOST_FOR: Duration = Duration::from_secs(14);
/// The clients go on for some seconds after the region has returned.
const ROUNDS: u32 = 80;
/// Each idle table is first used in another round.
const IDLE_TABLES: u32 = 6;
const ROUNDS_BETWEEN_IDLE_TABLES: u32 = 4;

/// How a region is lost. Nobody is told.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    /// Its nodes lose their power.
    Power,
    /// Its nodes reach only each other.
    Links,
}

impl Stage {
    pub(super) fn nodes_of(&self, wanted: usize) -> Vec<NodeId> {
        self.world.nodes().into_iter().filter(|node| region(*node) == wanted).collect()
    }

    /// Waits until so many shards lie wholly in a region. Leaders split their shards by zone in their own time.
    pub(super) fn await_pinned(&mut self, wanted: usize, shards: usize) -> Result<(), String> {
        let end = self.now() + 2 * SET_UP_MAX;
        while self.now() < end {
            let survey = self.balanced()?;
            let is_there = |nodes: Vec<NodeId>| nodes.into_iter().all(|node| region(node) == wanted);
            if survey.shards.iter().filter(|shard| is_there(shard.at.members.all())).count() >= shards {
                return Ok(());
            }
        }
        Err(format!("fewer than {shards} shards have come to region {wanted}"))
    }

    /// Starts the task of each gateway that reads a stale catalog, as a real node does.
    pub(super) fn keep_catalogs_fresh(&mut self) -> Result<(), String> {
        for node in self.up() {
            let gateway = self.fleet.life(node).ok_or("a node is down")?.gateway()?;
            self.spawn(node, |_| gateway.database.catalog_refresher());
        }
        Ok(())
    }

    /// Cuts the links between a region and the others, or mends them.
    pub(super) fn cut_region(&self, lost: usize, cut: bool) {
        let mut faults = LinkFaults::new();
        for inside in self.nodes_of(lost).into_iter().filter(|_| cut) {
            for outside in self.world.nodes().into_iter().filter(|node| region(*node) != lost) {
                faults.extend([(inside, outside), (outside, inside)].map(|link| (link, LinkFault::LosesAll)));
            }
        }
        self.world.net.set_link_faults(faults);
    }
}

/// What one gateway's client does in a round.
fn statements(gateway: u32, round: u32) -> Vec<String> {
    let mut all = Vec::new();
    for (level, n) in LEVELS.into_iter().zip(0..) {
        all.extend([
            format!("BEGIN ISOLATION LEVEL {level}"),
            format!("SELECT sum(n) FROM busy WHERE gateway = {gateway}"),
            format!("UPDATE busy SET n = n + 1 WHERE gateway = {gateway} AND id = 0"),
            format!("INSERT INTO busy VALUES ({gateway}, {}, 0)", 1 + 3 * round + n),
            "COMMIT".into(),
        ]);
    }
    let table = round / ROUNDS_BETWEEN_IDLE_TABLES % IDLE_TABLES;
    if table % 3 == gateway / 3 {
        all.push(format!("SELECT count(*) FROM idle_{table}"));
        // The plan of a join needs statistics.
        all.push(format!("SELECT count(*) FROM idle_{table} JOIN busy ON idle_{table}.id = busy.n"));
        all.push(format!("INSERT INTO idle_{table} VALUES ({round})"));
    }
    all
}

/// Logs in anew for each round. Describes what has failed or was slow.
async fn work(frontend: Arc<Frontend>, node: Arc<Node>) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut judge = |round: u32, what: &str, began_ns: u64, error: Option<String>| {
        let took = Duration::from_nanos(node.clock.monotonic_ns() - began_ns);
        if error.is_some() || took > USUAL_MAX {
            let outcome = error.unwrap_or_default();
            complaints.push(format!("node {}, round {round}: {what} took {took:?} {outcome}", node.id));
        }
    };
    for round in 0..ROUNDS {
        sleep(PAUSE).await;
        let began_ns = node.clock.monotonic_ns();
        let client = Client::connect(&frontend).await;
        judge(round, "a login", began_ns, client.as_ref().err().map(ToString::to_string));
        let Ok(mut client) = client else { continue };
        for statement in statements(node.id.0, round) {
            let began_ns = node.clock.monotonic_ns();
            let result = client.run(&statement, &[]).await;
            judge(round, &statement, began_ns, result.err().map(|e| e.to_string()));
        }
    }
    complaints
}

/// Three nodes in each region. Region 1 works on its own tables while another region is lost, and returns.
pub fn another_region_is_lost(seed: u64, lost: usize, loss: Loss) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 3)?;
    let mut schema =
        vec!["CREATE TABLE busy (gateway int, id int, n int, PRIMARY KEY (gateway, id))".to_owned()];
    schema.extend((0..IDLE_TABLES).map(|n| format!("CREATE TABLE idle_{n} (id int PRIMARY KEY)")));
    for table in (0..IDLE_TABLES).map(|n| format!("idle_{n}")).chain(["busy".into()]) {
        schema.push(format!("ALTER TABLE {table} CONFIGURE ZONE USING constraints = '[+region=1]'"));
    }
    // Two of the region's gateways have no replica of this one.
    schema.push("ALTER TABLE idle_1 CONFIGURE ZONE USING num_replicas = 1".into());
    schema.push("INSERT INTO busy VALUES (2, 0, 0), (5, 0, 0), (8, 0, 0)".into());
    stage.run_sql(CLIENT, &Vec::from_iter(schema.iter().map(String::as_str)))?;
    stage.keep_catalogs_fresh()?;
    stage.part_regions()?;
    stage.wait(IDLE_AFTER)?;

    match loss {
        Loss::Power => stage.nodes_of(lost).into_iter().for_each(|node| stage.kill(node)),
        Loss::Links => stage.cut_region(lost, true),
    }
    let mut clients = Vec::new();
    for node in stage.nodes_of(region(CLIENT)) {
        let frontend = stage.fleet.life(node).ok_or("a node is down")?.gateway()?.database.clone();
        clients.push(stage.spawn(node, |node| work(frontend, node)));
    }
    stage.wait(LOST_FOR)?;
    match loss {
        Loss::Power => stage.nodes_of(lost).into_iter().for_each(|node| stage.restart(node)),
        Loss::Links => stage.cut_region(lost, false),
    }
    stage.until(4 * SET_UP_MAX, "RGN1: the clients end", |_| clients.iter().all(Part::is_done))?;
    let complaints = Vec::from_iter(clients.iter().filter_map(Part::take).flatten());
    match complaints.is_empty() {
        true => Ok(()),
        false => Err(format!("RGN1: {}", complaints.join("\n"))),
    }
}

/// A gateway's first plan that needs statistics waits for no other region.
pub fn first_join(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    let schema = [
        "CREATE TABLE t (id int PRIMARY KEY, n int)",
        "ALTER TABLE t CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
        "INSERT INTO t VALUES (1, 1)",
    ];
    stage.run_sql(CLIENT, &schema)?;
    stage.await_pinned(1, 1)?;
    stage.part_regions()?;
    let began = stage.now();
    stage.run_sql(CLIENT, &["SELECT count(*) FROM t a JOIN t b ON a.id = b.n"])?;
    match stage.now() - began {
        took if took > USUAL_MAX => Err(format!("RGN1: a join of local tables takes {took:?}")),
        _ => Ok(()),
    }
}
