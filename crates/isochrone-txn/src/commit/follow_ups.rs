//! A busy gateway finishes its commits in batches (R36).
//!
//! After a commit of several pieces, three rounds are left: the decision, the resolutions and the
//! acknowledgement. Nobody waits for them, because the leaseholders have a commit notice (R34). The first
//! commit after a pause takes them at once. Those that follow are collected, and each round of a batch is one
//! call to each node.
//!
//! Failure: a commit for which a round is not confirmed leaves its batch and goes on by itself, with retries.
//! The number of commits here is bounded by `unfinished_max`.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::sync::Striped;
use isochrone_base::{Timestamp, bank};
use isochrone_shard::api::{FollowUp, PieceId};
use tokio::sync::OwnedSemaphorePermit;

use super::{Finish, Locks};
use crate::coordinator::Coordinator;

/// Pause between two batches. A request waits up to three times as long for a piece whose notice was lost.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// A transaction that has committed, and has given its locks back.
pub(super) struct Unfinished {
    /// Its pieces, the anchor first.
    pub ids: Vec<PieceId>,
    pub c: Timestamp,
    pub permit: OwnedSemaphorePermit,
}

#[derive(Default)]
pub(crate) struct FollowUps {
    next_batch: Striped<Vec<Unfinished>>,
    /// A task sends the batches. This is raised under one stripe, and lowered under all.
    is_busy: AtomicBool,
}

/// Finishes a commit in the background. `decided`: its anchor has recorded it.
pub(super) fn finish(coordinator: &Arc<Coordinator>, commit: Unfinished, decided: bool) {
    let FollowUps { next_batch, is_busy } = &coordinator.follow_ups;
    let mut stripe = next_batch.of(commit.ids[0].txn.0);
    if is_busy.load(Relaxed) || is_busy.swap(true, Relaxed) {
        return stripe.push(commit);
    }
    drop(stripe);
    finish_alone(coordinator, commit, decided);
    let _ends_when_idle = coordinator.runtime.spawn(send_batches(coordinator.clone()));
}

fn finish_alone(coordinator: &Arc<Coordinator>, Unfinished { ids, c, permit }: Unfinished, decided: bool) {
    let none = Locks::none(coordinator.client.clone(), ids[0].txn);
    let finish = Finish { permit: Some(permit), ..Finish::new(coordinator.clone(), ids, Vec::new(), none) };
    let _goes_on = coordinator.runtime.spawn(finish.apply_commit(c, decided));
}

async fn send_batches(coordinator: Arc<Coordinator>) {
    loop {
        coordinator.timer.sleep(BATCH_INTERVAL).await;
        let mut stripes = Vec::from_iter(coordinator.follow_ups.next_batch.each());
        let batch = Vec::from_iter(stripes.iter_mut().flat_map(|stripe| stripe.drain(..)));
        if batch.is_empty() {
            return coordinator.follow_ups.is_busy.store(false, Relaxed);
        }
        drop(stripes);
        let _goes_on = coordinator.runtime.spawn(finish_batch(coordinator.clone(), batch));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Decide,
    Resolve,
    Acknowledge,
}

impl Round {
    fn of(self, commit: &Unfinished) -> impl ExactSizeIterator<Item = (PieceId, FollowUp)> {
        let (anchor, others) = commit.ids.split_at(1);
        let (ids, follow_up) = match self {
            Round::Decide if bank::has("resolved-before-decided") => (&[][..], FollowUp::Commit(commit.c)),
            Round::Decide => (anchor, FollowUp::Commit(commit.c)),
            Round::Resolve => (others, FollowUp::Commit(commit.c)),
            Round::Acknowledge => (anchor, FollowUp::Acked),
        };
        ids.iter().map(move |id| (id.clone(), follow_up))
    }
}

/// A commit takes part in a round only if the one before was confirmed for all its pieces (CM3, R21).
async fn finish_batch(coordinator: Arc<Coordinator>, mut batch: Vec<Unfinished>) {
    for round in [Round::Decide, Round::Resolve, Round::Acknowledge] {
        let follow_ups = batch.iter().flat_map(|commit| round.of(commit)).collect();
        let mut done = coordinator.client.follow_up(follow_ups).await.into_iter();
        let is_unconfirmed = |commit: &mut Unfinished| {
            let sent = round.of(commit).len();
            done.by_ref().take(sent).filter(|done| *done).count() < sent
        };
        for commit in batch.extract_if(.., is_unconfirmed) {
            finish_alone(&coordinator, commit, round != Round::Decide);
        }
    }
}
