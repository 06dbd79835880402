//! Placement finds by itself which keys commit together (ADR 100).
//!
//! Size has split two tables and an index that begin with a tenant. Sessions at all nodes write within one
//! tenant at READ COMMITTED, and none of their statements may fail. The second table may lack a primary key
//! (ADR 102).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use isochrone_base::{NodeId, RangeSet};
use isochrone_env::SplitMix64;
use isochrone_types::Error;

use super::sessions::{self, Timetable};
use super::{Part, Stage};
use crate::time::sleep;
use crate::workload::sql::{Client, int};
use crate::{Options, SETTLE_MAX};

const TENANTS: u64 = 24;
const ACCOUNTS: u64 = 40;
const CLIENTS_PER_NODE: u32 = 2;
const PAUSE: Duration = Duration::from_millis(30);
/// The time over which entries are counted, and the time that placement is given in between.
const COUNTED: Duration = Duration::from_secs(5);
const GIVEN: Duration = Duration::from_secs(70);

const WITH_A_KEY: Timetable = &[
    (0, "CREATE TABLE a (tenant int8, id int8, n int8, PRIMARY KEY (tenant, id))", "0"),
    (0, "CREATE TABLE l (tenant int8, id int8, n int8, PRIMARY KEY (tenant, id))", "0"),
];
const WITHOUT_A_KEY: Timetable = &[WITH_A_KEY[0], (0, "CREATE TABLE l (tenant int8, id int8, n int8)", "0")];
const FILL: Timetable = &[
    (0, "CREATE INDEX ON l (tenant, n)", "0"),
    (0, "INSERT INTO a SELECT g / 40, g % 40, 0 FROM generate_series(0, 959) g", "0"),
    (0, "INSERT INTO l SELECT * FROM a", "0"),
];

/// Each change of an account has its row, which the index and `ctid` find.
const CHECKS: Timetable = &[
    (0, "SELECT tenant, id, n FROM a EXCEPT SELECT tenant, id % 40, sum(n)::int8 FROM l GROUP BY 1, 2", "0"),
    (0, "SELECT * FROM isochrone.index_faults", "0"),
    (0, "SELECT count(*) FROM l UNION SELECT count(*) FROM l WHERE ctid IN (SELECT ctid FROM l)", "1"),
];
/// The ids of lanes begin at 2^46, which is page 2^30 of `ctid`.
const IN_LANES: &str = "SELECT FROM h WHERE ctid >= '(1073741824,0)'";
const NO_LANES: Timetable = &[(0, "SELECT FROM l WHERE ctid >= '(1073741824,0)'", "0")];

/// A boundary at the first lane gives the lanes to the shard of the tables that are created later.
const LANES: Timetable = &[
    (0, "CREATE TABLE h (n int8 UNIQUE)", "0"),
    (0, "CREATE TABLE a (id int8 PRIMARY KEY)", "0"),
    (0, "WITH w AS (INSERT INTO a VALUES (1)) INSERT INTO h VALUES (1)", "0"),
    (0, "ALTER TABLE h SPLIT AT VALUES (70368744177664)", "0"),
    (10, "INSERT INTO h VALUES (2)", "0"),
    (0, IN_LANES, "0"),
    (0, "BEGIN", "0"),
    (0, "INSERT INTO a VALUES (2)", "0"),
    (0, "INSERT INTO h VALUES (3)", "0"),
    (0, "INSERT INTO h SELECT generate_series(1, 50) ON CONFLICT DO NOTHING RETURNING n", "47"),
    (0, "MERGE INTO h USING (VALUES (51)) v (n) ON h.n = v.n WHEN NOT MATCHED THEN INSERT VALUES (v.n)", "0"),
    (0, "COMMIT", "0"),
    (0, IN_LANES, "49"),
    (0, "UPDATE h SET n = -n WHERE ctid = '(1073741824,3)' AND n = 3 RETURNING n", "1"),
    (0, "SELECT * FROM isochrone.index_faults", "0"),
    (0, "ALTER TABLE h ALTER n TYPE int4", "0"),
    (0, IN_LANES, "49"),
    // The restored rows must not be overwritten by those of the restarted sequence.
    (40, "TRUNCATE h RESTART IDENTITY", "0"),
    (0, "RESTORE TABLE h AS OF SYSTEM TIME '-3s'", "0"),
    (0, "CREATE TABLE b (id int8 PRIMARY KEY)", "0"),
    (0, "ALTER TABLE h SPLIT AT VALUES (70368744177664)", "0"),
    (10, "BEGIN", "0"),
    (0, "INSERT INTO b VALUES (1)", "0"),
    (0, "INSERT INTO h SELECT generate_series(101, 200)", "0"),
    (0, "COMMIT", "0"),
    (0, IN_LANES, "149"),
    (0, "SELECT setval('h__rowid_seq', 70368744177663)", "1"),
    (0, "INSERT INTO h VALUES (0)", "2200H"),
    (0, "DROP TABLE h", "0"),
    // A partition has its own lanes.
    (0, "CREATE TABLE p (n int8) PARTITION BY LIST (n)", "0"),
    (0, "CREATE TABLE h PARTITION OF p DEFAULT", "0"),
    (0, "CREATE TABLE c (id int8 PRIMARY KEY)", "0"),
    (0, "ALTER TABLE h SPLIT AT VALUES (70368744177664)", "0"),
    (10, "BEGIN", "0"),
    (0, "INSERT INTO c VALUES (1)", "0"),
    (0, "INSERT INTO p VALUES (1), (2)", "0"),
    (0, "COMMIT", "0"),
    (0, IN_LANES, "2"),
];

/// What regrouping has done.
#[derive(Debug)]
pub struct Regrouped {
    /// Log entries of users' shards for each commit, before and afterwards.
    pub entries: [f64; 2],
    /// The nodes that lead a grouped shard.
    pub leaders: usize,
    /// No shard's keys changed while the entries were counted afterwards.
    pub is_at_rest: bool,
}

async fn write(
    mut client: Client,
    random: SplitMix64,
    commits: Arc<AtomicI64>,
    ends: Arc<AtomicBool>,
) -> Result<(), Error> {
    while !ends.load(Relaxed) {
        let [tenant, account, id] = [TENANTS, ACCOUNTS, 1 << 56].map(|bound| random.below(bound) as i64);
        client.run("BEGIN ISOLATION LEVEL READ COMMITTED", &[]).await?;
        client.run("UPDATE a SET n = n + 1 WHERE tenant = $1 AND id = $2", &[tenant, account]).await?;
        client.run("INSERT INTO l VALUES ($1, $2, 1)", &[tenant, id * ACCOUNTS as i64 + account]).await?;
        client.run("COMMIT", &[]).await?;
        commits.fetch_add(1, Relaxed);
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The keys of users' shards, and the sum of their applied indexes.
fn layout(stage: &mut Stage) -> Result<(Vec<RangeSet>, u64), String> {
    let shards = stage.survey()?.shards.split_off(1);
    Ok((
        shards.iter().map(|shard| shard.at.ranges.clone()).collect(),
        shards.iter().map(|shard| shard.applied).sum(),
    ))
}

/// Entries for each commit, and whether the layout has stayed.
fn count(stage: &mut Stage, commits: &AtomicI64) -> Result<(f64, bool), String> {
    let (before, first) = (layout(stage)?, commits.load(Relaxed));
    stage.wait(COUNTED)?;
    let after = layout(stage)?;
    Ok((
        after.1.saturating_sub(before.1) as f64 / (commits.load(Relaxed) - first) as f64,
        before.0 == after.0,
    ))
}

/// See the module.
pub fn tenants(seed: u64, nodes: u32) -> Result<Regrouped, String> {
    regroup(&mut set_up(seed, nodes, WITH_A_KEY)?, seed, nodes)
}

/// The same with a history table that has no primary key.
pub fn tenants_with_a_history(seed: u64, nodes: u32) -> Result<Regrouped, String> {
    regroup(&mut set_up(seed, nodes, WITHOUT_A_KEY)?, seed, nodes)
}

/// A single node appends to the end of such a table, also from shards that it must keep apart.
pub fn history_of_a_single_node(seed: u64) -> Result<(), String> {
    let mut stage = set_up(seed, 1, WITHOUT_A_KEY)?;
    sessions::run(&mut stage, "SIM70", &[&[(0, "ALTER TABLE a SPLIT AT VALUES (8), (16)", "0")]])?;
    regroup(&mut stage, seed, 1)?;
    sessions::run(&mut stage, "PL7", &[NO_LANES])
}

/// Each kind of insert uses a lane, and its rows outlast a rewrite and a restore.
pub fn rows_in_lanes(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_with(Options { nodes: 3, ..Options::quiet(seed) }, false, &[])?;
    sessions::run(&mut stage, "PL10", &[LANES])
}

fn set_up(seed: u64, nodes: u32, tables: Timetable) -> Result<Stage, String> {
    let mut stage = Stage::open_with(Options { nodes, ..Options::quiet(seed) }, false, &[])?;
    sessions::run(&mut stage, "SIM70", &[tables])?;
    sessions::run(&mut stage, "SIM70", &[FILL])?;
    stage.set("range_max_bytes", "24kB")?;
    stage.wait(2 * COUNTED)?;
    stage.set("range_max_bytes", "1MB")?;
    stage.balanced()?;
    Ok(stage)
}

fn regroup(stage: &mut Stage, seed: u64, nodes: u32) -> Result<Regrouped, String> {
    let (commits, end) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicBool::new(false)));
    let mut clients = Vec::new();
    for number in 0..nodes * CLIENTS_PER_NODE {
        let node = NodeId(1 + number % nodes);
        let gateway = stage.fleet.life(node).ok_or("a node is down")?.gateway()?;
        let (random, commits, end) =
            (SplitMix64::split(seed, &format!("client {number}")), commits.clone(), end.clone());
        clients.push(stage.spawn(node, |_| async move {
            write(Client::connect(&gateway.database).await?, random, commits, end).await
        }));
    }
    let (before, _) = count(stage, &commits)?;
    stage.set("regroup_load", "10")?;
    stage.wait(GIVEN)?;
    let (after, is_at_rest) = count(stage, &commits)?;
    let grouped = stage.survey()?.shards.into_iter().filter(|shard| shard.is_grouped);
    let leaders = BTreeSet::from_iter(grouped.map(|shard| shard.at.leader)).len();

    end.store(true, Relaxed);
    stage.until(SETTLE_MAX, "the clients end", |_| clients.iter().all(Part::is_done))?;
    clients
        .iter()
        .try_for_each(|client| client.take().expect("it is done"))
        .map_err(|e| format!("SIM70: {e}"))?;
    let gateway = stage.fleet.life(NodeId(1)).ok_or("a node is down")?.gateway()?;
    let sums = stage.play(NodeId(1), "the sums are read", |_| async move {
        Client::connect(&gateway.database)
            .await?
            .run("SELECT sum(n)::int8 FROM a UNION SELECT sum(n)::int8 FROM l", &[])
            .await
    })?;
    match sums.as_deref() {
        Ok([sum]) if int(&sum[0]).ok() == Some(commits.load(Relaxed)) => stage.same_replicas()?,
        _ => return Err(format!("T2: {commits:?} commits were acknowledged, and the sums are {sums:?}")),
    }
    sessions::run(stage, "T2", &[CHECKS])?;
    Ok(Regrouped { entries: [before, after], leaders, is_at_rest })
}
