//! Marked rows of region 1, which no other region may write to a disk.
//!
//! Invariant SIM94: no write to a disk leaves the marker of a pinned row outside its region.

use super::{CLIENT, FAR_ROUND_TRIP};
use crate::script::Stage;

/// What `{marker}` stands for in a statement.
const MARKER: &str = "Zq7xKv3wJb";

/// Runs `schema`, waits until the shards are in place, and runs `statements` in one session.
pub fn of_statements(seed: u64, schema: &[&str], statements: &[&str]) -> Result<(), String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.forbid(MARKER, 1);
    stage.run_sql(CLIENT, schema)?;
    stage.part_regions()?;
    let statements = Vec::from_iter(statements.iter().map(|text| text.replace("{marker}", MARKER)));
    stage.run_sql(CLIENT, &Vec::from_iter(statements.iter().map(String::as_str)))?;
    stage.wait(10 * FAR_ROUND_TRIP)
}
