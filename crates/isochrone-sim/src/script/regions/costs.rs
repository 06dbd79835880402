//! What statements cost a client whose tables are in its own region.

use std::time::Duration;

use super::CLIENT;
use crate::script::Stage;

/// A leader looks for the boundaries of zones more often than this.
const SPLIT_WITHIN: Duration = Duration::from_secs(10);

/// The far round trips of each statement, after `schema` has run and the shards are in place.
pub fn of_statements(seed: u64, schema: &[&str], statements: &[&str]) -> Result<Vec<u64>, String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.run_sql(CLIENT, schema)?;
    // Leaders split their shards by themselves, so the allocator can be at rest before all zones are apart.
    let mut before = 0;
    while let shards = stage.balanced()?.shards.len()
        && shards != std::mem::replace(&mut before, shards)
    {
        stage.wait(SPLIT_WITHIN)?;
    }
    stage.part_regions()?;
    statements.iter().map(|statement| stage.far_trips(CLIENT, statement, Duration::from_secs(1))).collect()
}
