//! The locks of transactions that began to lock before the upgrade to cluster version 3 was finished.

use std::collections::BTreeMap;

use isochrone_base::Timestamp;

use super::freeze::Freeze;
use crate::locks::{Mode, Modes, Relation, Request, TableLocks};
use crate::messages::Answer;

/// [`Freeze::apply`] for a gateway at cluster version 2, which names tables by their numbers.
pub(super) fn apply_numbers(
    freeze: &mut Freeze,
    table: &TableLocks,
    now: Timestamp,
    held: &[u32],
    more: &[u32],
) -> Result<Answer, String> {
    let known: BTreeMap<u32, Request> = freeze.locks.iter().map(|r| (r.relation.oid, *r)).collect();
    if !held.iter().all(|n| known.get(n).is_some_and(|r| table.is_granted(freeze.owner, r))) {
        return Ok(Answer::Lost);
    }
    for &oid in more {
        let request = known.get(&oid).copied().unwrap_or_else(|| Request {
            relation: Relation { database: 0, oid },
            mode: Mode::AccessExclusive,
            pid: 0,
            since: now,
            holds: Modes::default(),
            yields: false,
        });
        if !known.contains_key(&oid) {
            freeze.add(request)?;
        }
        if freeze.ask(table, &request, true) != Answer::Frozen {
            return Ok(Answer::Waiting);
        }
    }
    Ok(Answer::Frozen)
}
