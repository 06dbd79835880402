//! Storage that is pinned to region 1 through schema changes, moves and failures (ZR1 to ZR3, ZR4).
//!
//! In statements, `{marker}` stands for a text that no other region may write to a disk, and `{pin}` for the
//! clause that pins a zone. `{last}` is the text that the statement before has returned, and `\c NAME` goes
//! on in another database.

use std::time::Duration;

use isochrone_base::{KeyRange, NodeId, keyspace};
use isochrone_gateway::residency;
use isochrone_gateway::zones::unused::Unused;
use isochrone_kv::{KvStore, ScanOptions, TxnOptions};
use isochrone_placement::Target;
use isochrone_types::Datum;

use super::{CLIENT, FAR_ROUND_TRIP, far_trips_in};
use crate::script::Stage;
use crate::time::sleep;
use crate::workload::sql::Client;

const MARKER: &str = "Hq4vTz8kWn";
const PIN: &str = "CONFIGURE ZONE USING constraints = '[+region=1]'";
/// Long enough for the controller to split and move what it takes to be out of place.
const AFTERMATH: Duration = Duration::from_secs(15);
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, name text)";
const PARTITIONED: [&str; 2] = [
    "CREATE TABLE t (part int, id int, name text, PRIMARY KEY (part, id)) \
     PARTITION BY LIST (part) (PARTITION home VALUES IN (1), PARTITION rest VALUES IN (DEFAULT))",
    "ALTER PARTITION home OF TABLE t {pin}",
];

/// What a client has seen.
#[derive(Default, Debug)]
pub struct Seen {
    /// The rows of its last statement.
    pub rows: Vec<Vec<Datum>>,
    /// The warnings of all.
    pub warnings: Vec<String>,
    /// The far round trips of each.
    pub far_trips: Vec<u64>,
}

impl Stage {
    fn open_guarded(seed: u64, nodes_in_each: u32) -> Result<Stage, String> {
        let stage = Stage::open_regions(seed, nodes_in_each)?;
        stage.forbid(MARKER, 1);
        Ok(stage)
    }

    fn run_guarded(&mut self, statements: &[&str]) -> Result<Seen, String> {
        let statements =
            Vec::from_iter(statements.iter().map(|s| s.replace("{marker}", MARKER).replace("{pin}", PIN)));
        self.with_frontend(CLIENT, |frontend, node| async move {
            let (mut client, mut seen) = (Client::connect(&frontend).await?, Seen::default());
            for statement in statements {
                if let Some(database) = statement.strip_prefix("\\c ") {
                    client = Client::connect_to(&frontend, database).await?;
                    continue;
                }
                let last = seen.rows.first().and_then(|row| row.first()?.as_str()).unwrap_or_default();
                let statement = statement.replace("{last}", last);
                let began_ns = node.clock.monotonic_ns();
                seen.rows = client.run(&statement, &[]).await?;
                seen.far_trips.push(far_trips_in(Duration::from_nanos(node.clock.monotonic_ns() - began_ns)));
                seen.warnings.extend(client.warnings());
            }
            Ok(seen)
        })
    }

    fn expect_counted(&mut self, query: &str, count: i64) -> Result<(), String> {
        let rows = self.run_guarded(&[query])?.rows;
        if rows == [[Datum::Int8(count)]] { Ok(()) } else { Err(format!("{query} gives {rows:?}")) }
    }
}

/// Runs `schema` with one node in each region, moves the regions apart, and runs `statements`.
pub fn of_statements(seed: u64, schema: &[&str], statements: &[&str]) -> Result<Seen, String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    stage.run_guarded(schema)?;
    stage.part_regions()?;
    let seen = stage.run_guarded(statements)?;
    stage.wait(AFTERMATH)?;
    let misplaced = stage.run_guarded(&["TABLE isochrone.misplaced"])?.rows;
    if misplaced.is_empty() { Ok(seen) } else { Err(format!("misplaced: {misplaced:?}")) }
}

/// ZR1: the first row of a new table in a pinned database.
pub fn first_row(seed: u64) -> Result<(), String> {
    of_statements(seed, &["ALTER DATABASE isochrone {pin}"], &[TABLE, "INSERT INTO t VALUES (1, '{marker}')"])
        .map(drop)
}

/// ZR1 and ZR3: a rewrite, whose keys the catalog has only after it has written them.
pub fn rewrite(seed: u64) -> Result<(), String> {
    let schema = [TABLE, "ALTER TABLE t {pin}", "INSERT INTO t VALUES (1, '{marker}')"];
    of_statements(seed, &schema, &["ALTER TABLE t ALTER id TYPE bigint"]).map(drop)
}

/// ZR3: the old rows of a pinned partition stay, although no catalog has the partition's keys any more.
pub fn truncated_partition(seed: u64) -> Result<(), String> {
    let schema = [PARTITIONED[0], PARTITIONED[1], "INSERT INTO t VALUES (1, 1, '{marker}')"];
    of_statements(seed, &schema, &["TRUNCATE t"]).map(drop)
}

/// ZR3: they also stay when the cluster's last zone is discarded.
pub fn last_pin_is_discarded(seed: u64) -> Result<(), String> {
    let schema = [TABLE, "ALTER TABLE t {pin}", "INSERT INTO t VALUES (1, '{marker}')"];
    of_statements(seed, &schema, &["TRUNCATE t", "ALTER TABLE t CONFIGURE ZONE DISCARD"]).map(drop)
}

/// A partition keeps the pin of its parent when it is copied or detached.
pub fn detached_partition(seed: u64) -> Result<(), String> {
    let schema = [
        "CREATE TABLE t (id int PRIMARY KEY, name text) PARTITION BY LIST (id)",
        "CREATE TABLE part PARTITION OF t FOR VALUES IN (1)",
        "ALTER TABLE t {pin}",
        "INSERT INTO t VALUES (1, '{marker}')",
    ];
    let statements = [
        "RESTORE TABLE part AS copy AS OF SYSTEM TIME '-1s'",
        "ALTER TABLE t DETACH PARTITION part",
        "SELECT count(*) FROM part NATURAL JOIN copy",
    ];
    let rows = of_statements(seed, &schema, &statements)?.rows;
    if rows == [[Datum::Int8(1)]] { Ok(()) } else { Err(format!("the tables have {rows:?} in common")) }
}

/// ID2: the newest table is pinned to region 2, which is then lost. Region 1 goes on making tables.
pub fn new_table_beside_a_lost_region(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    stage.run_guarded(&[
        "ALTER DATABASE isochrone {pin}",
        TABLE,
        "CREATE DATABASE far",
        "ALTER DATABASE far CONFIGURE ZONE USING constraints = '[+region=2]'",
        "\\c far",
        TABLE,
        "INSERT INTO t VALUES (1)",
    ])?;
    stage.await_pinned(2, 1)?;
    stage.wait(AFTERMATH)?;
    stage.kill(NodeId(3));
    stage.wait(AFTERMATH)?;
    let work = ["TRUNCATE t", "INSERT INTO t VALUES (1, '{marker}')", "CREATE TABLE copy AS TABLE t"];
    stage.run_guarded(&work).map_err(|why| format!("ID2: {why}"))?;
    stage.restart(NodeId(3));
    stage.wait(AFTERMATH)?;
    stage.expect_counted("SELECT count(*) FROM copy", 1)
}

/// Of three pinned tables, one is dropped and one is purged. Gives the number of zones before and after each
/// of two sweeps for unused ones.
pub fn unused_zones(seed: u64) -> Result<Vec<usize>, String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    for name in ["kept", "dropped", "purged"] {
        stage.run_guarded(&[&format!("CREATE TABLE {name} ()"), &format!("ALTER TABLE {name} {PIN}")])?;
    }
    stage.run_guarded(&["DROP TABLE dropped, purged", "PURGE DROPPED TABLE purged"])?;
    stage.with_frontend(CLIENT, |frontend, _| async move {
        let (db, unused) = (frontend.database(), Unused::default());
        let count =
            || db.policy().settings.zones().iter().filter(|zone| matches!(zone, Target::Table(_))).count();
        let mut counts = vec![count()];
        for _ in 0..2 {
            unused.sweep(db, AFTERMATH).await?;
            counts.push(count());
            sleep(AFTERMATH).await;
        }
        Ok(counts)
    })
}

/// ZR3: the journals of a table stay, although its locality has gone with it.
pub fn dropped_beside_a_slot(seed: u64) -> Result<(), String> {
    let schema = [
        r#"ALTER DATABASE isochrone PRIMARY REGION "0""#,
        r#"ALTER DATABASE isochrone ADD REGION "1""#,
        r#"CREATE TABLE t (id int PRIMARY KEY, name text) LOCALITY REGIONAL IN "1""#,
        "CREATE TABLE u (name text PRIMARY KEY) LOCALITY REGIONAL BY ROW",
        "SELECT pg_create_logical_replication_slot('reader', 'pgoutput')",
        "INSERT INTO t VALUES (1, '{marker}')",
        "INSERT INTO u VALUES ('{marker}')",
    ];
    of_statements(seed, &schema, &["DROP TABLE t, u"]).map(drop)
}

/// A copy of a pinned database is pinned too.
pub fn copied_database(seed: u64) -> Result<(), String> {
    let schema = [
        "CREATE DATABASE original",
        "ALTER DATABASE original {pin}",
        "\\c original",
        TABLE,
        "INSERT INTO t VALUES (1, '{marker}')",
        "SELECT lo_from_bytea(0, '{marker}')",
    ];
    let statements =
        ["CREATE DATABASE copy TEMPLATE original", "\\c copy", "INSERT INTO t VALUES (2, '{marker}')"];
    of_statements(seed, &schema, &statements).map(drop)
}

/// Rows that are pinned later stay writable and are listed until they have moved, to fewer replicas.
pub fn existing_rows(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    stage.set("moves_per_node", "0")?;
    let statements =
        [TABLE, "INSERT INTO t VALUES (1, 'old')", "ALTER TABLE t {pin}", "INSERT INTO t VALUES (2, 'old')"];
    let warnings = stage.run_guarded(&statements)?.warnings;
    if !warnings.iter().any(|warning| warning.contains("old copies remain")) {
        return Err(format!("the warnings are {warnings:?}"));
    }
    stage.wait(AFTERMATH)?;
    let listed = "SELECT count(*) FROM isochrone.misplaced WHERE (database, \"table\", constraints, nodes) = \
                  ('isochrone', 't', '[+region=1]', '{1,3}')";
    stage.expect_counted(listed, 1)?;
    stage.set("moves_per_node", "2")?;
    stage.part_regions()?;
    stage.run_guarded(&["INSERT INTO t VALUES (3, '{marker}')"])?;
    stage.expect_counted("SELECT count(*) FROM isochrone.misplaced", 0)?;
    stage.expect_counted("SELECT count(*) FROM t", 3)
}

/// ZR4: a dead replica is not replaced abroad, and its node cannot be decommissioned for one there.
pub fn dead_replica(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_guarded(seed, 3)?;
    stage.set("dead_after", "5s")?;
    stage.run_guarded(&[TABLE, "ALTER TABLE t {pin}", "INSERT INTO t VALUES (1, '{marker}')"])?;
    stage.kill(NodeId(5));
    stage.wait(2 * AFTERMATH)?;
    stage.run_guarded(&[
        "INSERT INTO t VALUES (2, '{marker}')",
        "TRUNCATE t",
        "INSERT INTO t VALUES (3, '{marker}')",
    ])?;
    let refusal = stage.play(CLIENT, "a node is decommissioned", |node| async move {
        node.cluster.decommission(NodeId(8)).await.err().map(|error| error.to_string())
    })?;
    if !refusal.as_ref().is_some_and(|why| why.contains("is pinned to [+region=1]")) {
        return Err(format!("decommissioning answers {refusal:?}"));
    }
    stage.restart(NodeId(5));
    stage.wait(2 * AFTERMATH)?;
    let whole = "SELECT count(*) FROM isochrone.placement WHERE \"table\" = 't' AND voters = '{2,5,8}'";
    stage.expect_counted(whole, 1)
}

/// ZR2: a leader refuses the order of a controller that planned before the table was pinned.
pub fn late_order(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    stage.run_guarded(&[TABLE, "ALTER TABLE t {pin}", "INSERT INTO t VALUES (1, '{marker}')"])?;
    let survey = stage.balanced()?;
    let pinned = survey.shards.iter().find(|shard| survey.policy.zone(shard.at.ranges.start()).is_strict());
    let at = pinned.ok_or("no shard is pinned")?.at.clone();
    let outcome = stage.play(NodeId(1), "an order is given", |node| async move {
        let voters = vec![NodeId(1), CLIENT, NodeId(3)];
        node.cluster.relocate(at.shard, voters.clone()).await?;
        node.cluster.change_members(&at, voters.into()).await
    })?;
    stage.wait(AFTERMATH)?;
    match outcome {
        Err(error) if error.to_string().contains("do not admit node 1") => Ok(()),
        other => Err(format!("ZR2: the order to add nodes of other regions gives {other:?}")),
    }
}

/// A write to new storage fails clearly while its region is down, and stores nothing elsewhere.
pub fn region_is_down(seed: u64) -> Result<String, String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    stage.run_guarded(&["ALTER DATABASE isochrone {pin}"])?;
    stage.kill(CLIENT);
    stage.wait(AFTERMATH)?;
    let outcome = stage.run_sql(NodeId(1), &[TABLE, &format!("INSERT INTO t VALUES (1, '{MARKER}')")]);
    stage.wait(10 * FAR_ROUND_TRIP)?;
    outcome.err().ok_or_else(|| "the row was written".to_owned())
}

/// ZR5: a write to new storage fails while two of its region's three nodes are down.
pub fn minority_is_left(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_guarded(seed, 3)?;
    stage.run_guarded(&[TABLE, "ALTER TABLE t {pin}", "CREATE TABLE unpinned (id int PRIMARY KEY)"])?;
    stage.balanced()?;
    [5, 8].into_iter().for_each(|node| stage.kill(NodeId(node)));
    stage.wait(AFTERMATH)?;
    match stage.run_guarded(&["BEGIN", "TRUNCATE t", "INSERT INTO t VALUES (1, '{marker}')", "COMMIT"]) {
        Err(refusal) if refusal.contains("most nodes that meet the constraints") => Ok(()),
        other => Err(format!("ZR5: with one node of three, a write gives {other:?}")),
    }
}

/// ZR3: a load stays in its zone while its transaction is open. Gives the number of records of detached keys
/// after its rollback, and a minute later.
pub fn aborted_load(seed: u64) -> Result<[usize; 2], String> {
    let mut stage = Stage::open_guarded(seed, 1)?;
    let fill = "INSERT INTO t SELECT 1, n, '{marker}' || repeat('x', 100000) FROM generate_series(1, 50) n";
    stage.run_guarded(&[PARTITIONED[0], PARTITIONED[1], fill])?;
    stage.run_guarded(&["BEGIN", "ALTER TABLE t ALTER id TYPE bigint", "SELECT pg_sleep(15)", "ROLLBACK"])?;
    let mut counts = [0; 2];
    for (count, pause) in counts.iter_mut().zip([AFTERMATH, 4 * AFTERMATH]) {
        stage.wait(pause)?;
        stage.with_frontend(CLIENT, |frontend, _| residency::poll(frontend.database().clone()))?;
        *count = stage.insist(CLIENT, |node| async move {
            let records = KeyRange::prefix(&[keyspace::SYSTEM, b'P', b'z']);
            let mut txn = node.store.begin(TxnOptions::default());
            Ok(txn.scan(&records, ScanOptions { reverse: false, rows_max: 100 }).await?.rows.len())
        })?;
    }
    Ok(counts)
}
