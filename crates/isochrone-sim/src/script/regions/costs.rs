//! What statements cost a client whose tables are in its own region.

use std::time::Duration;

use super::CLIENT;
use crate::script::Stage;

/// The far round trips of each statement, after `schema` has run and the shards are in place.
pub fn of_statements(seed: u64, schema: &[&str], statements: &[&str]) -> Result<Vec<u64>, String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.run_sql(CLIENT, schema)?;
    stage.part_regions()?;
    statements.iter().map(|statement| stage.far_trips(CLIENT, statement, Duration::from_secs(1))).collect()
}
