//! Plans for values of parameters that a statement's shared plan does not suit.
//!
//! Each is made for the first values that needed it, and serves all that meet its assumptions (PAR1). They hang on
//! the shared plan, and go with it when the catalog or the statistics change.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::sync::{read, write};
use isochrone_types::fit::misfit;
use isochrone_types::planner::PlanCacheMode;
use isochrone_types::{Datum, Error};

use crate::session::{Planned, Session};

/// Plans that one statement keeps beside its shared one. Past it the oldest goes.
const VARIANTS_MAX: usize = 12;
/// What a plan takes for each of its nodes beside its expressions, about.
const NODE_BYTES: usize = 1 << 10;
/// No plan is kept while more than one part in so many of the node's memory is in use.
const MEMORY_PART: usize = 2;

/// The newest first, each with its memory.
pub(crate) type Variants = std::sync::RwLock<VecDeque<(Arc<Planned>, Account)>>;

/// The plan to run with these values. `plan` makes one for them, unless the catalog has changed.
pub(crate) fn variant(
    session: &mut Session,
    shared: Arc<Planned>,
    params: &[Datum],
    plan: impl FnOnce(&mut Session) -> Result<Option<Arc<Planned>>, Error>,
) -> Result<Arc<Planned>, Error> {
    let (settings, state) = (session.settings.eval(), &*session.ctx.shared);
    let mode = settings.planner.cache_mode;
    if !shared.depends_on_values()
        || mode == PlanCacheMode::Generic
        || params.len() != shared.params().len()
        || params.iter().zip(shared.params()).any(|(value, ty)| misfit(value, ty).is_some())
        || mode == PlanCacheMode::Auto && shared.suits(params, settings, state)
    {
        return Ok(shared);
    }
    let known = Vec::from_iter(read(&shared.variants).iter().map(|(plan, _)| plan.clone()));
    if let Some(found) =
        known.into_iter().find(|plan| mode == PlanCacheMode::Auto && plan.suits(params, settings, state))
    {
        return Ok(found);
    }
    // Only the tables of the shared plan are locked.
    let Some(new) = plan(session)?.filter(|new| new.locks == shared.locks) else { return Ok(shared) };
    let budget = &session.ctx.db.env().memory;
    let mut memory = budget.account();
    if mode == PlanCacheMode::Auto
        && budget.used() < budget.limit() / MEMORY_PART
        && memory.grow(new.extra_bytes + new.nodes * NODE_BYTES).is_ok()
    {
        let mut variants = write(&shared.variants);
        variants.truncate(VARIANTS_MAX - 1);
        variants.push_front((new.clone(), memory));
    }
    Ok(new)
}
