//! Replicas without a vote, and the follower reads that they serve for their regions.

use isochrone_base::NodeId;

use super::CLIENT;
use super::global::{NEAR, SECOND};
use crate::net::region;
use crate::script::Stage;

const FOLLOWER_READS: [&str; 4] = [
    "SELECT * FROM t AS OF SYSTEM TIME '-3s' WHERE id = 1",
    "SELECT count(*) FROM t AS OF SYSTEM TIME '-3s'",
    "SELECT * FROM t AS OF SYSTEM TIME with_max_staleness('5s') WHERE id IN (1, 2, 70)",
    "SET read_freshness = 'bounded(''5s'')'; SELECT * FROM t WHERE id = 1",
];
const WRITE: &str = "INSERT INTO t VALUES ({n})";
/// A node of the voters' region.
const HOME: NodeId = NodeId(1);

/// The table `t` has three voters in region 0, and a replica without a vote in each other region.
fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open_regions(seed, 3)?;
    let zone = "ALTER TABLE t CONFIGURE ZONE USING num_replicas = 5, num_voters = 3, \
        voter_constraints = '[+region=0]', constraints = '{\"+region=1\": 1, \"+region=2\": 1}'";
    stage.run_sql(
        CLIENT,
        &["CREATE TABLE t (id int PRIMARY KEY)", zone, "INSERT INTO t SELECT generate_series(0, 99)"],
    )?;
    stage.part_regions()?;
    stage.wait(3 * SECOND)?;
    Ok(stage)
}

impl Stage {
    /// Gives the replica without a vote in region 1.
    fn check_layout(&mut self, shards: usize) -> Result<NodeId, String> {
        let (voters, others) = (self.placed(HOME, "t", "voters")?, self.placed(HOME, "t", "non_voters")?);
        let count = |nodes: &[NodeId], of| nodes.iter().filter(|node| region(**node) == of).count();
        let counts = [voters.len(), count(&voters, 0), others.len(), count(&others, 1), count(&others, 2)];
        let near = others.iter().copied().find(|node| region(*node) == 1);
        near.filter(|_| counts == [3, 3, 2, 1, 1].map(|n| n * shards))
            .ok_or(format!("{shards} shards have the voters {voters:?} and the others {others:?}"))
    }

    fn is_near(&mut self, node: NodeId, sql: &str) -> Result<(), String> {
        let took = self.slowest(node, sql, SECOND / 3)?;
        (took < NEAR).then_some(()).ok_or(format!("{took:?} at node {node}: {sql}"))
    }

    /// Follower reads stay in region 1, at each of its nodes that runs.
    fn follower_reads_are_near(&mut self) -> Result<(), String> {
        let nodes = self.up().into_iter().filter(|node| region(*node) == 1);
        nodes
            .flat_map(|node| FOLLOWER_READS.map(|sql| (node, sql)))
            .try_for_each(|(node, sql)| self.is_near(node, sql))
    }
}

/// They outlast hibernation, a split, a merge and a restart, and go with the zone.
pub fn last_until_the_zone_goes(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    stage.check_layout(1)?;
    stage.is_near(HOME, WRITE)?;
    stage.wait(30 * SECOND)?;
    let non_voter = stage.check_layout(1)?;
    let is_resting = stage.play(non_voter, "the groups are listed", |node| async move {
        let groups = node.groups.status().await.unwrap_or_default();
        groups.values().any(|group| group.members.learners.contains(&node.id) && group.hibernates)
    })?;
    is_resting.then_some(()).ok_or("an idle replica without a vote does not hibernate")?;
    stage.follower_reads_are_near()?;

    stage.run_sql(HOME, &["ALTER TABLE t SPLIT AT VALUES (50)"])?;
    stage.balanced()?;
    stage.check_layout(2)?;
    stage.wait(3 * SECOND)?;
    stage.follower_reads_are_near()?;
    stage.run_sql(HOME, &["ALTER TABLE t UNSPLIT ALL", "SET CLUSTER SETTING merge_after = '1s'"])?;
    stage.merged("t")?;
    stage.balanced()?;

    let non_voter = stage.check_layout(1)?;
    stage.kill(non_voter);
    stage.is_near(HOME, WRITE)?;
    stage.restart(non_voter);
    stage.wait(15 * SECOND)?;
    stage.follower_reads_are_near()?;

    stage.run_sql(HOME, &["ALTER TABLE t CONFIGURE ZONE USING num_replicas = 3, constraints = '[]'"])?;
    stage.balanced()?;
    stage.same_replicas()
}

/// A dead one delays no commit, its region reads at the leader meanwhile, and it is replaced. The others make no
/// majority with the last voter.
pub fn fail_and_are_replaced(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    let dead = stage.check_layout(1)?;
    let neighbour =
        stage.up().into_iter().find(|node| region(*node) == 1 && *node != dead).ok_or("no neighbour")?;
    stage.kill(dead);
    stage.is_near(HOME, WRITE)?;
    if stage.run_sql(neighbour, &[FOLLOWER_READS[0]])?.len() != 1 {
        return Err("a follower read beside a dead replica misses its row".into());
    }
    stage.set("dead_after", "5s")?;
    stage.wait(8 * SECOND)?;
    stage.balanced()?;
    if stage.check_layout(1)? == dead {
        return Err("a dead replica without a vote is not replaced".into());
    }
    stage.set("dead_after", "1h")?;
    stage.wait(3 * SECOND)?;
    stage.follower_reads_are_near()?;

    let leader = stage.placed(HOME, "t", "leader")?[0];
    let frontend = stage.fleet.life(leader).ok_or("the leader is down")?.gateway()?.database.clone();
    let mut client = stage
        .play(leader, "a login", |_| async move { crate::workload::sql::Client::connect(&frontend).await })?
        .map_err(|e| e.to_string())?;
    for voter in stage.placed(HOME, "t", "voters")?.into_iter().filter(|voter| *voter != leader) {
        stage.kill(voter);
    }
    let write = stage.spawn(leader, |_| async move { client.run("INSERT INTO t VALUES (-1)", &[]).await });
    stage.wait(5 * SECOND)?;
    match write.take() {
        Some(Ok(_)) => Err("replicas without a vote have made a majority".into()),
        _ => Ok(()),
    }
}
