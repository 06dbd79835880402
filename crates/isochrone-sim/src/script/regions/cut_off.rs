//! Region 1 is cut off, and serves reads of the past for a while (CUT1 to CUT3).

use std::time::Duration;

use isochrone_base::{Bytes, NodeId, keyspace};
use isochrone_node::cluster::liveness::LEASE;
use isochrone_node::cluster::message::Kind;
use isochrone_shard::wire::Request;

use super::CLIENT;
use crate::script::calls::{Action, request};
use crate::script::{SET_UP_MAX, Stage};
use crate::workload::sql::{Client, int};

/// A node of region 0.
const OUTSIDE: NodeId = NodeId(1);
const GRACE_PERIOD: Duration = Duration::from_secs(40);
const TURN_ON: &str = "SET CLUSTER SETTING stale_read_grace_period = '40s'";
/// Every answer comes within this, whether it is an error or not.
const PROMPT: Duration = Duration::from_millis(500);
const SUM: &str = "SELECT sum(n) FROM shared AS OF SYSTEM TIME with_max_staleness('10min')";

/// `shared` has a replica in each region, `near` only in region 1, and `far` only in region 2. `parted` has a
/// partition like each of the last two.
fn open(seed: u64, nodes_in_each: u32, settings: &[&str]) -> Result<Stage, String> {
    let mut stage = Stage::open_regions(seed, nodes_in_each)?;
    let pin = |what: &str, region: u32| {
        format!(
            "ALTER {what} CONFIGURE ZONE USING num_replicas = {nodes_in_each}, constraints = '[+region={region}]'"
        )
    };
    stage.run_sql(
        OUTSIDE,
        &[
            "CREATE TABLE shared (id int PRIMARY KEY, n int)",
            "CREATE INDEX by_n ON shared (n)",
            "CREATE TABLE near (id int PRIMARY KEY)",
            "CREATE TABLE far (id int PRIMARY KEY)",
            "CREATE TABLE parted (id int PRIMARY KEY)
                 PARTITION BY LIST (id) (PARTITION near VALUES IN (1), PARTITION far VALUES IN (2))",
            "CREATE FUNCTION total() RETURNS int8 LANGUAGE plpgsql STABLE
                 AS 'BEGIN RETURN (SELECT sum(n) FROM shared); END'",
            &pin("TABLE near", 1),
            &pin("TABLE far", 2),
            &pin("PARTITION near OF TABLE parted", 1),
            &pin("PARTITION far OF TABLE parted", 2),
            "INSERT INTO shared VALUES (1, 60), (2, 40)",
            "INSERT INTO near VALUES (7)",
            "INSERT INTO far VALUES (8)",
            "INSERT INTO parted VALUES (1), (2)",
        ],
    )?;
    stage.run_sql(OUTSIDE, settings)?;
    stage.await_pinned(1, 2)?;
    stage.await_pinned(2, 2)?;
    stage.keep_catalogs_fresh()?;
    stage.part_regions()?;
    stage.wait(LEASE)?;
    Ok(stage)
}

/// Waits until region 1 has been without leases for so long that no statement waits for one.
fn await_loss_of_leases(stage: &mut Stage) -> Result<(), String> {
    let nodes = stage.nodes_of(1);
    stage.until(SET_UP_MAX, "the leases end", |stage| {
        nodes.iter().filter_map(|node| stage.node(*node)).all(|node| !node.cluster.has_contact())
    })?;
    stage.wait(isochrone_gateway::database::LEASE_WAIT_MAX)
}

/// Runs statements in a new session, which has to be warned. Gives the last number of their results, or the error.
fn ask(stage: &mut Stage, node: NodeId, statements: &str) -> String {
    let statements = statements.to_owned();
    let answer = stage.with_frontend(node, |frontend, _| async move {
        frontend.sql_login_role("root").await?;
        let mut client = Client::of(frontend.connect("root", "isochrone").await?);
        if !client.was_warned() {
            return Ok("no warning".to_owned());
        }
        let mut last = "nothing".to_owned();
        for statement in statements.split("; ") {
            if let Some(row) = client.run(statement, &[]).await?.last() {
                last = int(&row[0]).map_or_else(|_| format!("{:?}", row[0]), |n| n.to_string());
            }
        }
        Ok(last)
    });
    answer.unwrap_or_else(|error| error)
}

/// Fails with this invariant unless the answer begins as wanted, and comes promptly.
fn expect(stage: &mut Stage, id: &str, node: NodeId, statements: &str, wanted: &str) -> Result<(), String> {
    let began = stage.now();
    let (got, took) = (ask(stage, node, statements), stage.now() - began);
    match got.starts_with(wanted) && took <= PROMPT {
        true => Ok(()),
        false => {
            Err(format!("{id}: at node {node}, {statements} gives {got} after {took:?}, instead of {wanted}"))
        }
    }
}

/// What each node of the region serves and refuses, until the grace period ends and after contact is back.
pub fn serves_the_past(seed: u64, nodes_in_each: u32) -> Result<(), String> {
    const PAST: &str = "AS OF SYSTEM TIME with_max_staleness('10min')";
    let mut stage = open(seed, nodes_in_each, &[TURN_ON])?;
    stage.cut_region(1, true);
    await_loss_of_leases(&mut stage)?;
    let lost_at = stage.now();
    for node in stage.nodes_of(1) {
        for (statements, wanted) in [
            (SUM.to_owned(), "100"),
            (format!("SELECT id FROM shared {PAST} WHERE n = 40"), "2"),
            (format!("SELECT id FROM near {PAST}"), "7"),
            (format!("SELECT id FROM parted {PAST} WHERE id = 1"), "1"),
            (format!("BEGIN {PAST}; SELECT * FROM shared, near; SELECT total(); COMMIT"), "100"),
            ("SET read_freshness = 'any'; SELECT sum(n) FROM shared".into(), "100"),
            (format!("SELECT id FROM far {PAST}"), "57P03"),
            (format!("SELECT count(*) FROM parted {PAST}"), "57P03"),
            ("SELECT id FROM near AS OF SYSTEM TIME with_max_staleness('1s')".into(), "57P03"),
            ("SELECT id FROM near AS OF SYSTEM TIME '-1s'".into(), "57P03"),
            ("SELECT id FROM near".into(), "57P03"),
            ("INSERT INTO near VALUES (9)".into(), "57P03"),
            ("SELECT * FROM near FOR UPDATE".into(), "57P03"),
            ("CREATE TABLE fresh (id int)".into(), "57P03"),
            ("SET CLUSTER SETTING stale_read_grace_period = '1h'".into(), "57P03"),
        ] {
            expect(&mut stage, "CUT2", node, &statements, wanted)?;
        }
        let before_the_cut = stage.now() - lost_at + LEASE + Duration::from_secs(5);
        let exact =
            format!("SELECT sum(n) FROM shared AS OF SYSTEM TIME '-{}ms'", before_the_cut.as_millis());
        expect(&mut stage, "CUT2", node, &exact, "100")?;
    }
    stage.wait((lost_at + GRACE_PERIOD).saturating_sub(stage.now() + LEASE))?;
    expect(&mut stage, "CUT1", CLIENT, SUM, "100")?;
    stage.wait(LEASE)?;
    expect(&mut stage, "CUT1", CLIENT, SUM, "57P03")?;
    stage.cut_region(1, false);
    stage.until(SET_UP_MAX, "a lease begins", |s| s.node(CLIENT).is_some_and(|n| n.cluster.has_contact()))?;
    stage.wait(LEASE)?;
    stage.run_sql(CLIENT, &["INSERT INTO near VALUES (9)"]).map(drop)
}

/// The same with one node in each region.
pub fn one_node_serves_the_past(seed: u64) -> Result<(), String> {
    serves_the_past(seed, 1)
}

/// Nothing is served while the setting is off, nor after a restart.
pub fn fails_closed(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, 1, &[])?;
    stage.cut_region(1, true);
    await_loss_of_leases(&mut stage)?;
    let got = ask(&mut stage, CLIENT, SUM);
    if !got.starts_with("57P03") {
        return Err(format!("CUT1: without the setting, a stale read gives {got}"));
    }
    drop(stage);

    let mut stage = open(seed, 1, &[TURN_ON])?;
    stage.cut_region(1, true);
    await_loss_of_leases(&mut stage)?;
    expect(&mut stage, "CUT1", CLIENT, SUM, "100")?;
    stage.kill(CLIENT);
    stage.wait(PROMPT)?;
    stage.restart(CLIENT);
    stage.wait(LEASE)?;
    let state = stage.node(CLIENT).and_then(|node| node.cluster.describe_cut_off());
    match (state, ask(&mut stage, CLIENT, SUM)) {
        (None, got) if got != "100" => Ok(()),
        (state, got) => Err(format!("CUT1: after a restart, a stale read gives {got}: {state:?}")),
    }
}

/// Whether a call asks a shard about the system keys or the catalog, or extends a lease, or is between gateways.
fn is_about_leases(payload: &Bytes) -> bool {
    let is_system = |request: Request| request.key() < keyspace::first_user_key().as_slice();
    request(payload).is_some_and(is_system)
        || payload.starts_with(&[Kind::Gateway as u8])
        || payload.starts_with(&[Kind::Call as u8, 1, 25])
}

/// The gateway of region 1 loses its lease, while its replicas go on. These statements then run elsewhere.
fn replicas_go_on(seed: u64, statements: &[&str]) -> Result<Stage, String> {
    let mut stage = open(seed, 1, &[TURN_ON])?;
    stage.intercept_payloads(|from, to, payload| {
        match [from, to].contains(&CLIENT) && is_about_leases(payload) {
            true => Action::Lose,
            false => Action::Pass,
        }
    });
    await_loss_of_leases(&mut stage)?;
    stage.run_sql(OUTSIDE, statements)?;
    stage.wait(LEASE)?;
    Ok(stage)
}

/// A column is renamed and then written. Those rows must not be read under the old schema.
pub fn schema_changes_elsewhere(seed: u64) -> Result<(), String> {
    let changes = ["ALTER TABLE shared RENAME COLUMN n TO other", "UPDATE shared SET other = 0"];
    expect(&mut replicas_go_on(seed, &changes)?, "CUT2", CLIENT, SUM, "100")
}

/// An index is dropped, and its entries are cleared in region 1 too.
pub fn index_is_dropped_elsewhere(seed: u64) -> Result<(), String> {
    let read = "SELECT count(*) FROM shared AS OF SYSTEM TIME with_max_staleness('10min') WHERE n = 40";
    expect(&mut replicas_go_on(seed, &["DROP INDEX by_n"])?, "CUT3", CLIENT, read, "57P03")
}

/// The other replicas are heard, and may answer reads, but do not say whether they were cleared.
pub fn replicas_do_not_vouch(seed: u64) -> Result<(), String> {
    const ASKS_A_REPLICA: [u8; 3] = [Kind::Call as u8, 1, 50];
    let mut stage = replicas_go_on(seed, &[])?;
    stage.intercept_payloads(|from, to, payload| {
        match [from, to].contains(&CLIENT)
            && (is_about_leases(payload) || payload.starts_with(&ASKS_A_REPLICA))
        {
            true => Action::Lose,
            false => Action::Pass,
        }
    });
    match ask(&mut stage, CLIENT, SUM) {
        refusal if refusal.contains("are silent") => Ok(()),
        got => Err(format!("CUT3: a stale read gives {got}")),
    }
}

/// The region is cut off after it has acknowledged a change of the catalog, and before it has read that.
pub fn change_is_told_but_not_read(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, 1, &[TURN_ON])?;
    stage.run_sql(OUTSIDE, &["REVOKE CONNECT ON DATABASE isochrone FROM PUBLIC"])?;
    stage.cut_region(1, true);
    await_loss_of_leases(&mut stage)?;
    match ask(&mut stage, CLIENT, SUM) {
        refusal if refusal.starts_with("57P03") => Ok(()),
        got => Err(format!("CUT1: under outdated privileges, a stale read gives {got}")),
    }
}
