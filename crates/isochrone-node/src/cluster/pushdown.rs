//! Runs the programs that queries push down over the rows of this node's shards (ADR 26).
//!
//! Those of its own sessions run in their turns. Those of other nodes run beside the runtime that carries leases and commits,
//! `RUNNING_MAX` at once; further ones wait, as many as the network lets calls in.

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Bytes, KeyRange};
use isochrone_shard::LocalShards;
use isochrone_shard::api::{Computed, Error, ReadAs};
use isochrone_types::pushdown::Program;

use super::Cluster;

/// See the module.
pub(super) const RUNNING_MAX: usize = 4;

/// Runs an encoded program over the first rows of a range, on the caller's thread.
pub fn compute(
    local: &LocalShards,
    who: ReadAs,
    range: &KeyRange,
    program: Bytes,
) -> Result<Computed, Error> {
    let program = Program::decode(program);
    let who = ReadAs { columns: program.as_ref().map_or(who.columns, Program::stored_columns), ..who };
    let computed = local.compute_with(who, range, |rows| {
        let rows = Vec::from_iter(
            rows.iter().map(|(key, value)| (key.get(INDEX_PREFIX_BYTES..).unwrap_or_default(), value)),
        );
        program?.run(&rows).map(Bytes::from)
    })?;
    metrics::counter!("isochrone_pushdown_rows_total").increment(computed.rows.into());
    Ok(computed)
}

impl Cluster {
    pub(super) async fn compute_for_peer(
        &self,
        who: ReadAs,
        range: KeyRange,
        program: Bytes,
    ) -> Result<Computed, Error> {
        let (permit, local) = (self.programs.clone().acquire_owned().await, self.local.clone());
        let run = move || {
            let _running = permit;
            compute(&local, who, &range, program)
        };
        crate::blocking(run).await.map_err(Error::Invalid)?
    }
}
