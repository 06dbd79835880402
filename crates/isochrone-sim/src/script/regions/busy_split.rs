//! A pinned shard is split while commits across regions are always prepared in it (L7).

use std::time::Duration;

use isochrone_types::Error;

use super::{CLIENT, FAR_ROUND_TRIP};
use crate::script::Stage;
use crate::time::sleep;
use crate::workload::sql::Client;

const WRITERS: u32 = 12;
/// Each writer commits so often, which takes longer than a split may.
const COMMITS: u32 = 25;
const SPLIT_TIME_MAX: Duration = Duration::from_secs(4);

/// The split must be prompt, and no commit may fail.
pub fn beside_far_commits(seed: u64) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    let schema = [
        "CREATE TABLE far (id int PRIMARY KEY)",
        "CREATE TABLE near (id int PRIMARY KEY)",
        "ALTER TABLE near CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=1]'",
        "INSERT INTO near VALUES (0)",
    ];
    stage.run_sql(CLIENT, &schema)?;
    stage.part_regions()?;
    let frontend = stage.fleet.life(CLIENT).ok_or("a node is down")?.gateway()?.database.clone();
    let writers = Vec::from_iter((0..WRITERS).map(|writer| {
        let frontend = frontend.clone();
        stage.spawn(CLIENT, move |_| async move {
            let mut client = Client::connect(&frontend).await?;
            sleep(2 * FAR_ROUND_TRIP * writer / WRITERS).await;
            for id in (1..=COMMITS).map(|n| n * WRITERS + writer) {
                let both =
                    format!("WITH one AS (INSERT INTO near VALUES ({id})) INSERT INTO far VALUES ({id})");
                client.run(&both, &[]).await?;
            }
            Ok::<_, Error>(())
        })
    }));
    stage.wait(10 * FAR_ROUND_TRIP)?;
    // A single split may find a gap between the commits by chance.
    for key in 1..=3 {
        let began = stage.now();
        let outcome = stage.run_sql(CLIENT, &[&format!("ALTER TABLE near SPLIT AT VALUES ({key})")]);
        let took = stage.now() - began;
        if outcome.is_err() || took > SPLIT_TIME_MAX {
            return Err(format!("L7: the split ends after {took:?} with {outcome:?}"));
        }
    }
    stage.until(20 * SPLIT_TIME_MAX, "the writers end", |_| writers.iter().all(|writer| writer.is_done()))?;
    writers.iter().filter_map(|writer| writer.take()).try_for_each(|done| done.map_err(|e| e.to_string()))
}
