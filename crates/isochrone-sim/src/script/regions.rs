//! Three regions, equally far apart, and clients that speak SQL. The scripts in this folder share this stage.
//!
//! The regions are named 0, 1 and 2, and the nodes stand in them in turn. The meta range has a voter in each,
//! and its leader in region 0. So a client in region 1 is far from it, and from its quorum.

pub mod busy_split;
pub mod copies;
pub mod costs;
pub mod cut_off;
pub mod global;
pub mod homes;
pub mod localities;
pub mod logins;
pub mod non_voters;
pub mod outages;
pub mod placing;
pub mod residency;
pub mod schema_changes;
pub mod zones;

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_sql::session::Frontend;
use isochrone_types::{Datum, Error};

use super::Stage;
use crate::Options;
use crate::time::sleep;
use crate::workload::sql::Client;

/// From one region to another, and back.
pub const FAR_ROUND_TRIP: Duration = Duration::from_millis(200);
/// A node of region 1.
pub(crate) const CLIENT: NodeId = NodeId(2);
/// Runs of a measured statement before the one that counts.
const WARM_RUNS: i64 = 3;

impl Stage {
    /// Three regions of so many nodes, with no delay between them yet: setting up is quick.
    pub(crate) fn open_regions(seed: u64, nodes_in_each: u32) -> Result<Stage, String> {
        let options = Options { nodes: 3 * nodes_in_each, regions: true, ..Options::quiet(seed) };
        let mut stage = Stage::open_with(options, true, &[])?;
        stage.world.net.set_far_delay(Duration::ZERO);
        stage.set("lease_preferences", "[[+region=0]]")?;
        Ok(stage)
    }

    /// Waits until all shards are in place, and then moves the regions [`FAR_ROUND_TRIP`] apart.
    pub(crate) fn part_regions(&mut self) -> Result<(), String> {
        self.balanced()?;
        self.world.net.set_far_delay(FAR_ROUND_TRIP / 2);
        self.wait(10 * FAR_ROUND_TRIP)
    }

    /// See [`crate::world::World::forbid`].
    pub(crate) fn forbid(&self, marker: &str, region: usize) {
        self.world.forbid(marker, region);
    }

    /// Runs a client of a node to its end.
    pub(crate) fn with_frontend<T, F>(
        &mut self,
        node: NodeId,
        client: impl FnOnce(Arc<Frontend>, Arc<isochrone_node::Node>) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let frontend = self.fleet.life(node).ok_or("a node is down")?.gateway()?.database.clone();
        self.play(node, "a client ends", |node| client(frontend, node))?
            .map_err(|e| format!("{}: {e}", e.sqlstate.code()))
    }

    /// Runs statements in one new session, and returns the rows of the last.
    pub(crate) fn run_sql(&mut self, node: NodeId, statements: &[&str]) -> Result<Vec<Vec<Datum>>, String> {
        let statements = Vec::from_iter(statements.iter().map(ToString::to_string));
        self.with_frontend(node, |frontend, _| async move {
            let (mut client, mut rows) = (Client::connect(&frontend).await?, Vec::new());
            for statement in statements {
                rows = client.run(&statement, &[]).await?;
            }
            Ok(rows)
        })
    }

    /// The far round trips that a statement waits for at its fourth run in one session, with a pause before
    /// each. `{n}` in it stands for the number of the run.
    pub(crate) fn far_trips(
        &mut self,
        node: NodeId,
        statement: &str,
        pause: Duration,
    ) -> Result<u64, String> {
        let statement = statement.to_owned();
        self.with_frontend(node, |frontend, node| async move {
            let (mut client, mut took_ns) = (Client::connect(&frontend).await?, 0);
            for run in 0..=WARM_RUNS {
                sleep(pause).await;
                let began_ns = node.clock.monotonic_ns();
                client.run(&statement.replace("{n}", &run.to_string()), &[]).await?;
                took_ns = node.clock.monotonic_ns() - began_ns;
            }
            Ok(far_trips_in(Duration::from_nanos(took_ns)))
        })
    }
}

/// The nearest whole number: disks and messages within a region take far less than half of one.
pub(crate) fn far_trips_in(took: Duration) -> u64 {
    took.div_duration_f64(FAR_ROUND_TRIP).round() as u64
}
