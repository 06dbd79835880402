//! Marked rows of region 1, which no other region may write to a disk.
//!
//! Invariant SIM94: no write to a disk leaves the marker of a pinned row outside its region.

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_env::SplitMix64;

use super::{CLIENT, FAR_ROUND_TRIP};
use crate::net::region;
use crate::script::Stage;
use crate::workload::sql::{Client, heard};

/// What `{marker}` stands for in a statement.
const MARKER: &str = "Zq7xKv3wJb";
const WORK: &str = include_str!("residency.sql");
/// The longest that one paragraph of [`WORK`] may take.
const STEP_MAX: Duration = Duration::from_secs(180);
/// After this a dead node's replicas are replaced.
const DEAD_AFTER: &str = "10s";

/// Runs `schema`, waits until the shards are in place, and runs `statements` in one session.
pub fn of_statements(seed: u64, schema: &[&str], statements: &[&str]) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.forbid(MARKER, 1);
    stage.run_sql(CLIENT, schema)?;
    stage.part_regions()?;
    run(&mut stage, &statements.join("\n"), 0, false)?;
    stage.wait(10 * FAR_ROUND_TRIP)
}

/// Every paragraph of [`WORK`] once, without faults. Each must succeed.
pub fn of_all_work(seed: u64) -> Result<(), String> {
    let (mut stage, steps) = with_schema(seed, 1)?;
    for (n, step) in (1..).zip(steps) {
        run(&mut stage, step, n, false)?;
    }
    stage.balanced().map(drop)
}

/// So many random paragraphs of [`WORK`] on twelve nodes, while one node at a time is dead or leaves, in any
/// region. Says how many have succeeded.
pub fn under_faults(seed: u64, count: u64) -> Result<u64, String> {
    let (mut stage, steps) = with_schema(seed, 4)?;
    stage.set("dead_after", DEAD_AFTER)?;
    stage.set("merge_after", "5s")?;
    let random = SplitMix64::split(seed, "residency");
    let others = Vec::from_iter(stage.up().into_iter().filter(|node| node.0 > CLIENT.0));
    let (mut fault, mut succeeded) = (None, 0);
    for n in 1..=count {
        if random.below(3) == 0 {
            // Every second fault is in the pinned rows' own region.
            let is_home = random.below(2) == 0;
            let victims = Vec::from_iter(others.iter().filter(|node| (region(**node) == 1) == is_home));
            let victim = *victims[random.below(victims.len() as u64) as usize];
            fault = match fault {
                None if random.below(2) == 0 => Some(Fault::Dead(victim).begin(&mut stage)?),
                None => Some(Fault::Replaced(victim).begin(&mut stage)?),
                Some(fault) => Fault::end(fault, &mut stage).map(|()| None)?,
            };
        }
        let step = steps[random.below(steps.len() as u64) as usize];
        succeeded += u64::from(run(&mut stage, step, n, true)?);
        stage.wait(Duration::from_millis(random.below(3_000)))?;
    }
    fault.map_or(Ok(()), |fault| fault.end(&mut stage))?;
    stage.balanced().map(|_| succeeded)
}

#[derive(Clone, Copy)]
enum Fault {
    Dead(NodeId),
    /// An operator wants its replicas to go to node 1, which is in region 0.
    Replaced(NodeId),
}

impl Fault {
    fn begin(self, stage: &mut Stage) -> Result<Fault, String> {
        match self {
            Fault::Dead(node) => stage.kill(node),
            Fault::Replaced(old) => {
                stage
                    .insist(CLIENT, move |node| async move { node.cluster.replace(old, NodeId(1)).await })?;
            }
        }
        Ok(self)
    }

    fn end(self, stage: &mut Stage) -> Result<(), String> {
        match self {
            Fault::Dead(node) => {
                stage.restart(node);
                stage.until(STEP_MAX, "the node is back", |stage| stage.up().contains(&node))
            }
            Fault::Replaced(old) => {
                stage.insist(CLIENT, move |node| async move { node.cluster.recommission(old).await })
            }
        }
    }
}

/// A cluster with the schema of [`WORK`], and the other paragraphs.
fn with_schema(seed: u64, nodes_in_each: u32) -> Result<(Stage, Vec<&'static str>), String> {
    let mut stage = Stage::open_regions(seed, nodes_in_each)?;
    stage.forbid(MARKER, 1);
    let mut paragraphs = Vec::from_iter(WORK.split("\n\n"));
    run(&mut stage, paragraphs.remove(0), 0, false)?;
    // A restore looks a second back.
    stage.wait(Duration::from_secs(2))?;
    Ok((stage, paragraphs))
}

/// Runs the lines of a paragraph in one session. False: one has failed as a fault can make it fail.
fn run(stage: &mut Stage, paragraph: &str, n: u64, has_faults: bool) -> Result<bool, String> {
    let values = [("{marker}", MARKER), ("{home}", "1"), ("{far}", "0"), ("{n}", &n.to_string())];
    let text = values.iter().fold(paragraph.to_owned(), |text, (name, value)| text.replace(name, value));
    let frontend = stage.fleet.life(CLIENT).ok_or("a node is down")?.gateway()?.database.clone();
    let client = stage.spawn(CLIENT, |_| async move {
        let mut client = Client::connect(&frontend).await?;
        for statement in text.lines().filter(|line| !line.starts_with("--")) {
            client.run(statement, &[]).await?;
        }
        Ok(())
    });
    stage
        .until(STEP_MAX, "a client ends", |_| client.is_done())
        .map_err(|e| format!("{e}, in: {paragraph}"))?;
    match client.take().expect("it is done") {
        Ok(()) => Ok(true),
        Err(error) if has_faults && heard(&error).is_ok() => Ok(false),
        Err(error) => Err(format!("{}: {error}, in: {paragraph}", error.sqlstate.code())),
    }
}
