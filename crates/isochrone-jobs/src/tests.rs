//! Two gateways over one store in memory, on a paused clock.

use std::time::Duration;

use isochrone_base::memory::Budget;
use isochrone_env::SplitMix64;
use isochrone_env::fake::{MemDisk, TokioClock};
use isochrone_env::os::TokioTimer;
use isochrone_test_store::TestStore;
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::claims::Claim;

const KEY: &[u8] = b"job";
const OTHER: &[u8] = b"other";

/// Ends an attempt with an error when it is dropped.
type Attempt = oneshot::Sender<()>;

/// A job that is never finished, listed behind another that does nothing.
struct Endless {
    ownership: Ownership,
    attempts: mpsc::Sender<Attempt>,
}

impl JobKind for Endless {
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        let ownership = self.ownership.clone();
        let resume = Box::pin(async move {
            let (attempt, end) = oneshot::channel();
            self.attempts.send(attempt).await.unwrap();
            end.await.map_err(|_| Error::internal("the attempt failed"))
        });
        let other =
            Unfinished { ownership: Ownership::Claim(OTHER.into()), resume: Box::pin(async { Ok(()) }) };
        Box::pin(async { Ok(vec![other, Unfinished { ownership, resume }]) })
    }
}

struct Supervisor {
    kind: Arc<Endless>,
    attempts: mpsc::Receiver<Attempt>,
    tasks: JoinSet<()>,
}

impl Supervisor {
    fn start(jobs: &Arc<Jobs>, ownership: Ownership) -> Supervisor {
        let ((sender, attempts), mut tasks) = (mpsc::channel(1), JoinSet::new());
        let kind = Arc::new(Endless { ownership, attempts: sender });
        jobs.register(&kind);
        jobs.supervise(&mut tasks);
        Supervisor { kind, attempts, tasks }
    }

    /// The attempt that starts within the next ten polls, if any.
    async fn next(&mut self) -> Option<Attempt> {
        tokio::select! {
            biased;
            attempt = self.attempts.recv() => attempt,
            () = TokioTimer.sleep(10 * Schedule::STORED.busy) => None,
        }
    }
}

fn gateways() -> ([TestStore; 2], [Arc<Jobs>; 2]) {
    let env = Env {
        disk: Arc::new(MemDisk::new()),
        clock: Arc::new(TokioClock::new(1_700_000_000_000_000)),
        random: Arc::new(SplitMix64::new(7)),
        timer: Arc::new(TokioTimer),
        memory: Budget::new(1 << 20, 1 << 20),
    };
    let mut cluster = TestStore::cluster(2);
    let stores = [(); 2].map(|()| cluster.remove(0));
    (stores.clone(), stores.map(|store| Jobs::new(store.kv(), env.clone())))
}

async fn assign(jobs: &Arc<Jobs>) -> Assignment {
    let mut txn = jobs.store().begin(Default::default());
    let assignment = Assignment::begin(jobs, &mut *txn, KEY.into()).unwrap();
    txn.commit().await.unwrap();
    assignment
}

#[tokio::test(start_paused = true)]
async fn a_job_is_resumed_only_after_its_node_has_lost_its_lease() {
    for ownership in [Ownership::Claim(KEY.into()), Ownership::Assignment(KEY.into())] {
        let (stores, [owner, other]) = gateways();
        let _held = (Claim::take(&owner, KEY, 0, "the job").await.unwrap(), assign(&owner).await);
        let mut supervisor = Supervisor::start(&other, ownership);
        assert!(supervisor.next().await.is_none());
        stores[0].set_reachable(false);
        assert!(supervisor.next().await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_resumed_only_after_its_owner_has_let_go() {
    for ownership in [Ownership::Claim(KEY.into()), Ownership::Assignment(KEY.into())] {
        let (_stores, [jobs, _]) = gateways();
        let held = (Claim::take(&jobs, KEY, 0, "the job").await.unwrap(), assign(&jobs).await);
        let mut supervisor = Supervisor::start(&jobs, ownership);
        assert!(supervisor.next().await.is_none());
        drop(held);
        assert!(supervisor.next().await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_retried_when_it_fails_but_not_while_it_runs() {
    let (_stores, [jobs, _]) = gateways();
    let mut supervisor = Supervisor::start(&jobs, Ownership::Claim(KEY.into()));
    let attempt = supervisor.next().await.unwrap();
    assert!(supervisor.next().await.is_none());
    drop(attempt);
    assert!(supervisor.next().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn supervision_ends_when_the_kind_is_dropped() {
    let (_stores, [jobs, _]) = gateways();
    let mut supervisor = Supervisor::start(&jobs, Ownership::Claim(KEY.into()));
    assert!(supervisor.next().await.is_some());
    let Supervisor { kind, mut tasks, .. } = supervisor;
    drop(kind);
    assert!(tasks.join_next().await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn waking_an_idle_task_shortens_its_wait_to_the_least() {
    let (_stores, [jobs, _]) = gateways();
    let ((sender, mut runs), clock) = (mpsc::channel(1), jobs.env.clock.clone());
    tokio::spawn(jobs.repeat(Schedule::STORED, move || {
        sender.try_send(Duration::from_nanos(clock.monotonic_ns())).ok()?;
        Some(Box::pin(async { Ok(false) }))
    }));
    let (first, second) = (runs.recv().await.unwrap(), runs.recv().await.unwrap());
    assert_eq!(second - first, Schedule::STORED.idle);
    jobs.wake();
    assert_eq!(runs.recv().await.unwrap() - second, Schedule::STORED.least);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_claim_holds_up_no_other_job() {
    let (_stores, [jobs, _]) = gateways();
    state::update(jobs.store(), &state::Space::Claim.key(OTHER), |_| Ok(Some("x".into()))).await.unwrap();
    assert!(claims::holder(&jobs, OTHER).await.is_err());
    assert!(Supervisor::start(&jobs, Ownership::Claim(KEY.into())).next().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn the_release_of_a_claim_wakes_its_local_waiter_at_once() {
    let (_stores, [jobs, _]) = gateways();
    let claim = Claim::take(&jobs, KEY, 1, "the job").await.unwrap();
    let mut released = std::pin::pin!(claims::released(&jobs, KEY));
    assert!(jobs.timer().timeout(Duration::from_millis(500), &mut released).await.is_none());
    drop(claim);
    assert!(jobs.timer().timeout(Duration::ZERO, released).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_was_taken_over_holds_up_no_waiter() {
    let (stores, [first, second]) = gateways();
    let _stale = Claim::take(&first, KEY, 1, "the job").await.unwrap();
    stores[0].set_reachable(false);
    TokioTimer.sleep(Duration::from_secs(60)).await;
    let taken = Claim::take(&second, KEY, 2, "the job").await.unwrap();
    stores[0].set_reachable(true);
    let released = first.timer().timeout(Duration::from_secs(5), claims::released(&first, KEY));
    drop(taken);
    assert!(released.await.is_some());
}
