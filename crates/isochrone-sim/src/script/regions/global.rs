//! Global tables (GR8 to GR11): what their readers pay, and that no read is stale under faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_env::SplitMix64;
use isochrone_sql::session::Frontend;
use isochrone_types::{Error, SqlState};

use super::{CLIENT, FAR_ROUND_TRIP};
use crate::Options;
use crate::net::region;
use crate::script::{Part, Stage};
use crate::time::sleep;
use crate::workload::sql::Client;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// A statement that takes less has stayed in its region.
pub const NEAR: Duration = Duration::from_millis(50);
/// After a write or a fault, every replica has its lease again within this time.
const LEASED_WITHIN: Duration = Duration::from_secs(3);
/// The furthest that a clock is off, in microseconds.
const SKEW_MAX_US: u64 = 100_000;

/// Where the voters of the global table are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Voters {
    /// One in each region, of two nodes.
    Spread,
    /// All in region 0, of three nodes. The other regions have a replica without a vote.
    AtHome,
}

/// The global table `items`, and `orders` in region 1 with a foreign key to it.
fn open(seed: u64, voters: Voters, clocks_us: &[i64]) -> Result<Stage, String> {
    let (nodes, constraints) = if voters == Voters::Spread { (6, "[]") } else { (9, "[+region=0]") };
    let mut stage =
        Stage::open_with(Options { nodes, regions: true, ..Options::quiet(seed) }, true, clocks_us)?;
    stage.world.net.set_far_delay(Duration::ZERO);
    stage.set("lease_preferences", "[[+region=0]]")?;
    stage.run_sql(
        CLIENT,
        &[
            "CREATE TABLE items (id int PRIMARY KEY, name text UNIQUE, price bigint)",
            "CREATE TABLE orders (id int PRIMARY KEY, item int REFERENCES items, name text REFERENCES items (name))",
            "CREATE INDEX ON orders (item)",
            &format!("ALTER TABLE items CONFIGURE ZONE USING global_reads = true, voter_constraints = '{constraints}'"),
            "ALTER TABLE orders CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
            "INSERT INTO items SELECT n, 'item ' || n, 0 FROM generate_series(0, 99) n",
        ],
    )?;
    stage.part_regions()?;
    stage.wait(LEASED_WITHIN)?;
    Ok(stage)
}

impl Stage {
    /// The nodes in a column of `isochrone.placement`, for each shard of a table in turn.
    pub(super) fn placed(&mut self, asked: NodeId, table: &str, column: &str) -> Result<Vec<NodeId>, String> {
        let nodes = if column == "leader" { column.into() } else { format!("unnest({column}::int[])") };
        let query = format!("SELECT {nodes} FROM isochrone.placement WHERE \"table\" = '{table}'");
        let rows = self.run_sql(asked, &[&query])?;
        Ok(rows.iter().filter_map(|row| row[0].as_i64()).map(|node| NodeId(node as u32)).collect())
    }

    /// The longest of three runs of some statements, each after a pause. A run before them warms the session up.
    /// `{n}` stands for a number that no other run has.
    pub(super) fn slowest(&mut self, node: NodeId, sql: &str, pause: Duration) -> Result<Duration, String> {
        let (sql, first) = (sql.to_owned(), self.now().as_millis() * 10);
        self.with_frontend(node, |frontend, node| async move {
            let (mut client, mut times_ns) = (Client::connect(&frontend).await?, Vec::new());
            for run in first..first + 4 {
                let began_ns = node.clock.monotonic_ns();
                for statement in sql.replace("{n}", &run.to_string()).split("; ") {
                    client.run(statement, &[]).await?;
                }
                times_ns.push(node.clock.monotonic_ns() - began_ns);
                sleep(pause).await;
            }
            Ok(Duration::from_nanos(times_ns.into_iter().skip(1).max().unwrap_or(0)))
        })
    }

    fn spawn_client<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: NodeId,
        client: impl FnOnce(Arc<Frontend>, Arc<isochrone_node::Node>) -> F,
    ) -> Result<Part<T>, String> {
        let frontend = self.fleet.life(node).ok_or("a node is down")?.gateway()?.database.clone();
        Ok(self.spawn(node, |node| client(frontend, node)))
    }
}

/// Those of the statements that wait for another region. `reads` run at every node, and `writes` in region 1.
pub fn far_statements(
    seed: u64,
    voters: Voters,
    round_trip: Duration,
    reads: &[&str],
    writes: &[&str],
) -> Result<Vec<String>, String> {
    let mut stage = open(seed, voters, &[])?;
    stage.world.net.set_far_delay(round_trip / 2);
    stage.wait(LEASED_WITHIN)?;
    let mut far = Vec::new();
    for node in stage.world.nodes() {
        for sql in reads.iter().chain(writes.iter().filter(|_| region(node) == 1)) {
            let took = stage.slowest(node, sql, SECOND / 7)?;
            far.extend((took >= NEAR).then(|| format!("{took:?} at node {node}: {sql}")));
        }
    }
    // By now nobody has read at the first nodes for long.
    stage.wait(15 * SECOND)?;
    for node in stage.world.nodes() {
        let took = stage.with_frontend(node, |frontend, node| async move {
            let mut client = Client::connect(&frontend).await?;
            let began_ns = node.clock.monotonic_ns();
            client.run("SELECT * FROM items WHERE id = 1", &[]).await?;
            Ok(Duration::from_nanos(node.clock.monotonic_ns() - began_ns))
        })?;
        far.extend((took >= NEAR).then(|| format!("{took:?} at node {node}: the first read after a pause")));
    }
    Ok(far)
}

/// The longest read of a global table while its neighbour, which is global too, is written all the time.
pub fn read_beside_a_written_table(seed: u64) -> Result<Duration, String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    for table in ["written", "unwritten"] {
        let zone = format!("ALTER TABLE {table} CONFIGURE ZONE USING global_reads = true");
        stage.run_sql(CLIENT, &[&format!("CREATE TABLE {table} (id int)"), &zone])?;
    }
    stage.wait(LEASED_WITHIN)?;
    stage.part_regions()?;
    stage.spawn_client(NodeId(1), |frontend, _| async move {
        let mut client = Client::connect(&frontend).await?;
        while client.run("INSERT INTO written VALUES (1)", &[]).await.is_ok() {}
        Ok::<_, Error>(())
    })?;
    stage.slowest(CLIENT, "SELECT * FROM unwritten", SECOND)
}

/// A parent is deleted in region 0 while region 1 gives it a child, at every level and with many offsets between
/// the two commits. At most one of them may succeed, and both outcomes must occur.
pub fn parent_is_deleted(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Voters::Spread, &[])?;
    let (leader, mut outcomes) = (stage.placed(CLIENT, "items", "leader")?[0], Vec::new());
    let levels = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];
    for (item, (level, step)) in levels.into_iter().flat_map(|l| (0..5).map(move |s| (l, s))).enumerate() {
        let commit_after = |stage: &Stage, node, statement: String, time: Duration| {
            stage.spawn_client(node, move |frontend, node| async move {
                let commit_ns = node.clock.monotonic_ns() + time.as_nanos() as u64;
                let mut client = Client::connect(&frontend).await?;
                client.run(&format!("BEGIN ISOLATION LEVEL {level}"), &[]).await?;
                client.run(&statement, &[]).await?;
                sleep(Duration::from_nanos(commit_ns.saturating_sub(node.clock.monotonic_ns()))).await;
                client.run("COMMIT", &[]).await
            })
        };
        let insert = format!("INSERT INTO orders VALUES ({item}, {item})");
        let parts = [
            commit_after(
                &stage,
                CLIENT,
                insert,
                2 * SECOND - FAR_ROUND_TRIP / 4 + step * FAR_ROUND_TRIP * 3 / 4,
            )?,
            commit_after(&stage, leader, format!("DELETE FROM items WHERE id = {item}"), 2 * SECOND)?,
        ];
        stage.until(20 * SECOND, "both transactions end", |_| parts.iter().all(Part::is_done))?;
        let outcome = parts.map(|part| part.take().is_some_and(|result| result.is_ok()));
        if outcome == [true, true] {
            return Err(format!("GR11: item {item} was deleted and has a child, at {level}"));
        }
        outcomes.push(outcome);
        stage.wait(LEASED_WITHIN)?;
    }
    let has_both = outcomes.contains(&[true, false]) && outcomes.contains(&[false, true]);
    has_both.then_some(()).ok_or(format!("the race always ends alike: {outcomes:?}"))
}

/// What the clients of a run know of one price, which only rises.
#[derive(Default)]
struct Price {
    /// The highest that a write has acknowledged or a read has returned.
    known: AtomicI64,
    near_reads: AtomicU64,
}

/// Reads the price until it is stale, and says how.
async fn read_until_stale(
    frontend: Arc<Frontend>,
    node: Arc<isochrone_node::Node>,
    price: Arc<Price>,
) -> String {
    let queries = ["SELECT price FROM items WHERE id = 50", "SELECT max(price) FROM items WHERE id > 40"];
    loop {
        sleep(NEAR).await;
        let Ok(mut client) = Client::connect(&frontend).await else { continue };
        for query in queries.iter().cycle() {
            let (known, began_ns) = (price.known.load(Ordering::Relaxed), node.clock.monotonic_ns());
            let Ok(rows) = client.run(query, &[]).await else { break };
            match rows.first().and_then(|row| row[0].as_i64()) {
                Some(read) if read >= known => price.known.fetch_max(read, Ordering::Relaxed),
                read => return format!("CH6: node {} reads {read:?} after {known} was known", node.id),
            };
            let is_near = node.clock.monotonic_ns() - began_ns < NEAR.as_nanos() as u64;
            price.near_reads.fetch_add(is_near.into(), Ordering::Relaxed);
            sleep(NEAR).await;
        }
    }
}

/// Raises the price, and gives the time that this took with the login and all attempts.
async fn raise(
    frontend: Arc<Frontend>,
    node: Arc<isochrone_node::Node>,
    price: Arc<Price>,
) -> Result<Duration, Error> {
    let (began_ns, mut client) = (node.clock.monotonic_ns(), Client::connect(&frontend).await?);
    let new = price.known.load(Ordering::Relaxed) + 1;
    loop {
        match client.run("UPDATE items SET price = $1 WHERE id = 50", &[new]).await {
            Ok(_) => break,
            Err(e) if e.sqlstate == SqlState::INTERNAL_ERROR => return Err(e),
            Err(_) => sleep(NEAR).await,
        }
    }
    price.known.fetch_max(new, Ordering::Relaxed);
    Ok(Duration::from_nanos(node.clock.monotonic_ns() - began_ns))
}

/// What happens right before a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Nothing.
    None,
    /// The replica of region 1 hears from nobody, and its clients go on reading.
    HolderIsCutOff,
    /// The nodes of region 1 hear only from each other.
    RegionIsCutOff,
    /// The replica of region 1 loses its power.
    HolderDies,
    /// The leader does.
    LeaderDies,
    /// The leader and region 1 are cut off from the others.
    LeaderIsCutOffWithHolder,
    /// Another voter is told to lead.
    Transfer,
    /// The shard is split.
    Split,
    /// Its halves are merged again.
    Merge,
}

/// A global table with a reader at every node.
struct Run {
    stage: Stage,
    price: Arc<Price>,
    readers: Vec<Part<String>>,
}

impl Run {
    fn open(seed: u64, voters: Voters) -> Result<Run, String> {
        let random = SplitMix64::split(seed, "clocks");
        let clocks_us = [(); 9].map(|()| random.below(2 * SKEW_MAX_US) as i64 - SKEW_MAX_US as i64);
        let mut run =
            Run { stage: open(seed, voters, &clocks_us)?, price: Arc::default(), readers: Vec::new() };
        run.stage.world.nodes().into_iter().try_for_each(|node| run.add_reader(node))?;
        Ok(run)
    }

    fn add_reader(&mut self, node: NodeId) -> Result<(), String> {
        let price = self.price.clone();
        self.readers
            .push(self.stage.spawn_client(node, |frontend, node| read_until_stale(frontend, node, price))?);
        Ok(())
    }

    /// Waits until most reads are answered in their regions.
    fn await_leases(&mut self) -> Result<(), String> {
        let wanted = self.stage.up().len() as u64 * (SECOND.div_duration_f64(NEAR) * 0.8) as u64;
        for _ in 0..40 {
            self.price.near_reads.store(0, Ordering::Relaxed);
            self.stage.wait(SECOND)?;
            self.readers.iter().find_map(Part::take).map_or(Ok(()), Err)?;
            if self.price.near_reads.load(Ordering::Relaxed) >= wanted {
                return Ok(());
            }
        }
        Err("GR8: the regions do not get their leases".into())
    }

    /// Gives the time of the write. Afterwards the fault is healed.
    fn write_after(&mut self, fault: Fault) -> Result<Duration, String> {
        self.await_leases()?;
        let (nodes, stage) = (self.stage.world.nodes(), &mut self.stage);
        let (voters, others) =
            (stage.placed(CLIENT, "items", "voters")?, stage.placed(CLIENT, "items", "non_voters")?);
        let leader = *stage.placed(CLIENT, "items", "leader")?.last().ok_or("the table has no leader")?;
        let holder = voters.iter().chain(&others).copied().find(|node| region(*node) == 1);
        let holder = holder.ok_or("region 1 has no replica")?;
        let writer =
            nodes.iter().copied().find(|node| region(*node) == 2 && *node != leader).ok_or("no writer")?;
        let part = |stage: &Stage, is_inside: &dyn Fn(NodeId) -> bool| {
            for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to))) {
                stage.world.net.block(from, to, is_inside(from) != is_inside(to));
            }
        };
        let victim = if fault == Fault::LeaderDies { leader } else { holder };
        match fault {
            Fault::None => {}
            Fault::HolderIsCutOff => part(stage, &|node| node == holder),
            Fault::RegionIsCutOff => part(stage, &|node| region(node) == 1),
            Fault::LeaderIsCutOffWithHolder => {
                part(stage, &|node| node == leader || (node == holder && !voters.contains(&holder)))
            }
            Fault::HolderDies | Fault::LeaderDies => stage.kill(victim),
            Fault::Transfer => {
                let shard = stage.run_sql(
                    writer,
                    &["SELECT max(shard) FROM isochrone.placement WHERE \"table\" = 'items'"],
                )?;
                let to = voters.iter().find(|node| **node != leader).ok_or("no other voter")?;
                let shard = isochrone_base::ShardId(shard[0][0].as_i64().ok_or("no shard")? as u64);
                let to = *to;
                stage.spawn(writer, |node| async move {
                    isochrone_kv::KvStore::transfer_leader(&*node.store, shard, to).await
                });
            }
            Fault::Split => _ = stage.run_sql(writer, &["ALTER TABLE items SPLIT AT VALUES (45)"])?,
            Fault::Merge => {
                stage.run_sql(
                    writer,
                    &["ALTER TABLE items UNSPLIT ALL", "SET CLUSTER SETTING merge_after = '1s'"],
                )?;
                stage.merged("items")?;
            }
        }
        let price = self.price.clone();
        let write = stage.spawn_client(writer, |frontend, node| raise(frontend, node, price))?;
        stage.until(40 * SECOND, "SIM90: a write ends", |_| write.is_done())?;
        stage.wait(SECOND)?;
        part(stage, &|_| true);
        if matches!(fault, Fault::HolderDies | Fault::LeaderDies) {
            stage.restart(victim);
            stage.until(40 * SECOND, "a node is back", |s| {
                s.fleet.life(victim).is_some_and(|l| l.gateway().is_ok())
            })?;
            self.add_reader(victim)?;
        }
        self.readers.iter().find_map(Part::take).map_or(Ok(()), Err)?;
        write.take().expect("it is done").map_err(|e| e.to_string())
    }
}

impl Stage {
    /// Waits until a table has one shard.
    pub(super) fn merged(&mut self, table: &str) -> Result<(), String> {
        for _ in 0..60 {
            if self.placed(CLIENT, table, "leader")?.len() == 1 {
                return Ok(());
            }
            self.wait(SECOND)?;
        }
        Err(format!("the shards of {table} are not merged"))
    }
}

/// Writes a global table after each fault, while all nodes read it. Gives the time of each write.
pub fn writes_after(seed: u64, voters: Voters, faults: &[Fault]) -> Result<Vec<Duration>, String> {
    let mut run = Run::open(seed, voters)?;
    let times =
        faults.iter().map(|fault| run.write_after(*fault).map_err(|e| format!("{e}, after {fault:?}")));
    let times = times.collect::<Result<_, _>>()?;
    run.await_leases().map(|()| times)
}

/// The seed draws the clocks' offsets, the layout and the faults.
pub fn random_faults(seed: u64) -> Result<(), String> {
    use Fault::*;
    let all = [
        None,
        HolderIsCutOff,
        RegionIsCutOff,
        HolderDies,
        LeaderDies,
        LeaderIsCutOffWithHolder,
        Transfer,
        Split,
        Merge,
    ];
    let random = SplitMix64::split(seed, "faults");
    let faults = [(); 5].map(|()| all[random.below(all.len() as u64) as usize]);
    let voters = if seed.is_multiple_of(2) { Voters::Spread } else { Voters::AtHome };
    writes_after(seed, voters, &faults).map(drop)
}
