//! Runs a fragment for one part, in a reader of the transaction's snapshot and without a session.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::descriptor::SequenceDescriptor;
use isochrone_catalog::relation::{CatalogView, Relation, SessionFunction};
use isochrone_gateway::database::Database;
use isochrone_kv::{Covered, ReadAs};
use isochrone_plan::NodeStats;
use isochrone_plan::batch::Batch;
use isochrone_plan::bind::formula::NoSequences;
use isochrone_sched::Activity;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, EvalContext, Settings, Type};

use super::Assignment;
use super::fragment::Fragment;
use crate::constraints::checks::Deferred;
use crate::operators::ops::Op;
use crate::{Exec, ExecContext, Host, State};

/// The cuts in one answer. The last piece is cut again when its turn comes.
const CUTS_MAX: usize = 128;
/// Where answers are small, a part spans up to so many of the engine's pieces, since each answer must be merged.
const PIECES_MAX: usize = 4;
/// A range is still cut into so many parts for each processor.
const PARTS_PER_PROCESSOR: usize = 8;
/// A part stops reading once its answer has so many bytes.
pub(super) const ANSWER_BYTES: usize = 2 << 20;
/// A part may hold this fraction of a statement's memory.
const SHARE_DIVISOR: usize = 4;

/// What a worker has made of a part.
pub(super) struct Answer {
    /// Partial groups come as one batch.
    pub batches: VecDeque<Batch>,
    /// Where the keys begin that it has not read, and then ascending keys that cut those into parts.
    pub cuts: Vec<Key>,
    pub covered: Vec<Covered>,
    /// By the ids of nodes and scans.
    pub stats: Vec<(usize, NodeStats)>,
    /// Of its node.
    pub processors: usize,
    pub memory: Account,
}

/// The activity of a worker. It is asked to stop when this is dropped, also inside a function call.
pub(super) struct Running(pub Arc<Activity>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.cancel().cancel();
    }
}

/// A fragment names nothing.
struct NoCatalog;

impl CatalogView for NoCatalog {
    fn version(&self) -> u64 {
        0
    }
    fn relation(&self, _: &Name) -> Result<Option<Relation>, Error> {
        Ok(None)
    }
    fn oid(&self, _: &Name) -> Result<u32, Error> {
        Err(Error::internal("a worker has no catalog"))
    }
    fn sequence(&self, _: u32) -> Option<Arc<SequenceDescriptor>> {
        None
    }
    fn has_schema(&self, _: &str) -> bool {
        false
    }
    fn function(&self, _: &str, _: &[Type]) -> Option<Arc<SessionFunction>> {
        None
    }
}

/// The ends of the parts that a range begins with. The first is short, because the others wait for it.
fn cut(db: &Database, fragment: &Fragment, range: &KeyRange) -> Vec<Key> {
    let pieces_max = if fragment.partial_step().is_some() { PIECES_MAX } else { 1 };
    let cuts = db.store().cuts(range, CUTS_MAX * pieces_max);
    let step = (cuts.len() / (PARTS_PER_PROCESSOR * db.processors().count())).clamp(1, pieces_max);
    cuts.into_iter().step_by(step).take(CUTS_MAX).collect()
}

/// To be run by [`isochrone_sched::Processors::run_part`] for the same activity.
pub(super) async fn run(
    db: &Database,
    fragment: &Fragment,
    who: ReadAs,
    mut part: Assignment,
    activity: &Activity,
    memory: Account,
) -> Result<Answer, Error> {
    let mut cuts = if part.needs_cuts { cut(db, fragment, &part.range) } else { Vec::new() };
    cuts.first().into_iter().for_each(|end| part.range.end.clone_from(end));
    let (settings, plan) =
        (Settings { interrupt: activity.cancel().interrupt(), ..fragment.settings.clone() }, &fragment.plan);
    // Only volatile functions would use the last two, and the times of EXPLAIN ANALYZE.
    let Fragment { session, statement_time, .. } = fragment;
    let eval = EvalContext {
        settings: &settings,
        session,
        statement_time: *statement_time,
        clock: &|| 0,
        random: &|| 0,
    };
    let (mut reader, mut deferred) = (db.store().begin_reader(who), Deferred::default());
    let mut context = ExecContext {
        txn: Host::Txn(&mut *reader, &mut deferred, None),
        store: db.store(),
        catalog: &NoCatalog,
        eval: &eval,
        sequences: &NoSequences,
        cancel: activity.cancel().flag(),
        activity,
    };
    let share = memory.share() / SHARE_DIVISOR;
    let mut state = State::new(plan, Vec::new(), memory.limited_to(share));
    (state.is_worker, state.stats) = (true, Some(vec![NodeStats::default(); plan.nodes]));
    let mut x = Exec::new(&mut context, plan, &mut state);
    let mut op = Op::for_part(fragment.root(), &fragment.tables, &part);
    let (mut batches, mut bytes) = (VecDeque::<Batch>::new(), 0);
    while let Some(batch) = op.next(fragment.root(), &mut x).await? {
        let more = batch.memory_bytes();
        x.state.charge(more)?;
        bytes += more;
        match batches.back_mut().filter(|_| fragment.gives_groups()) {
            Some(groups) => groups.append(batch),
            None => batches.push_back(batch),
        }
        if bytes >= ANSWER_BYTES.min(share / 8) {
            op.driver().into_iter().for_each(|scan| scan.stop_soon());
        }
    }
    let rest =
        op.driver().filter(|scan| scan.is_stopped()).and_then(|scan| scan.take_ranges().into_iter().next());
    cuts.splice(..0, rest.map(|rest| rest.start));
    let covered = x.txn.take_covered();
    let State { mut memory, stats, .. } = state;
    memory.set(bytes)?;
    let stats =
        stats.into_iter().flatten().enumerate().filter(|(_, s)| s.rows + s.loops + s.read > 0).collect();
    Ok(Answer { batches, cuts, covered, stats, processors: db.processors().count(), memory })
}
