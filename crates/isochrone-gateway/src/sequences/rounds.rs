//! How requests for values of an ordered sequence reach its owner.
//!
//! What the gateway cannot serve from memory queues. One task per sequence serves all that has queued in one round: a
//! question to the owner, or a transaction that makes this gateway the owner. The same task renews and hands over,
//! so those never overlap.
//!
//! Invariants
//!   SQ7  A round serves only requests that began before it did. A later one could get a value below one that
//!        another session already has.
//!   SQ8  A gateway in a sequence's home region waits for an owner abroad only while that one's lease runs,
//!        and then gets the sequence with its first request.
//!
//! Failure: requests fail with 57P03 after [`ROUND_WAIT_MAX`] without an owner that answers or lets its lease end.
//! Values whose answer is lost become a gap.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::sync::{Striped, read, write};
use isochrone_base::{Bytes, Event, NodeId, bank};
use isochrone_jobs::state::is_transient;
use isochrone_types::{Error, SqlState};
use tokio::sync::oneshot;

use super::messages::{Answer, Position, Request};
use super::owner::{Acquired, LEASE, owner_key};
use super::{Drawn, NodeSequences};

/// An owner that takes longer to answer counts as silent.
pub(super) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// Its values are still welcome for so long. Over slow links they come sooner than those of a new question.
const LATE_ANSWER_WAIT_MAX: Duration = LEASE;
/// The longest round: several leases and elections.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(20);
/// Between two attempts of a round. It doubles from the first to the second, which is short enough to
/// meet a starved owner while it runs.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(30);
/// A gateway gets the sequence after so many requests with none of another between. A handover costs two commits.
pub const HANDOVER_AFTER: u32 = 16;
/// How long a node that stops waits for its handovers.
const RESIGN_WAIT_MAX: Duration = Duration::from_secs(2);

/// `None` tells another gateway that this one is not the owner.
type Reply = Result<Option<Drawn>, Error>;

struct Waiter {
    count: u32,
    /// It comes from another gateway, and is not passed on.
    remote: bool,
    reply: oneshot::Sender<Reply>,
}

/// The work for one sequence. It holds a request per session and per other gateway, and those that they gave up.
#[derive(Default)]
struct Queue {
    waiters: Vec<Waiter>,
    /// Its task is running.
    running: bool,
    renew: bool,
    /// The sequence is to go to this gateway, or to nobody.
    successor: Option<Option<NodeId>>,
    /// The owner, if it was another gateway in the last round.
    owner: Option<NodeId>,
    /// Who asked last, and how often in a row.
    streak: Option<(NodeId, u32)>,
    /// The quick gateway that has asked last while this one is slow.
    quick_user: Option<NodeId>,
}

enum Work {
    Round(Vec<Waiter>, Option<NodeId>),
    HandOver(Option<NodeId>),
    Renew,
}

/// The queues of a gateway, by counter id.
#[derive(Default)]
pub(super) struct Queues {
    by_counter: Striped<BTreeMap<u32, Queue>>,
    /// The node is stopping, and draws for no other gateway.
    resigned: AtomicBool,
    /// A task has ended since then.
    task_ended: Event,
    /// See [`NodeSequences::set_slow_nodes`].
    slow_nodes: RwLock<Vec<NodeId>>,
    /// There are any, so that requests in a healthy cluster take no lock for them.
    has_slow_nodes: AtomicBool,
}

impl Queues {
    pub fn forget(&self, counter: u32) {
        let mut all = self.by_counter.of(counter);
        if all.get(&counter).is_some_and(|queue| !queue.running) {
            all.remove(&counter);
        }
    }

    /// The next work for a sequence's task. After `None` the task must end.
    fn next(&self, counter: u32) -> Option<Work> {
        let mut all = self.by_counter.of(counter);
        let queue = all.get_mut(&counter)?;
        let renew = std::mem::take(&mut queue.renew);
        queue.waiters.retain(|waiter| !waiter.reply.is_closed());
        let work = match queue.successor.take() {
            Some(to) => Some(Work::HandOver(to)),
            None if queue.waiters.is_empty() => renew.then_some(Work::Renew),
            None => Some(Work::Round(std::mem::take(&mut queue.waiters), queue.owner)),
        };
        queue.running = work.is_some();
        if !queue.running && self.resigned.load(Ordering::Relaxed) {
            self.task_ended.notify();
        }
        work
    }

    fn is_slow(&self, node: NodeId) -> bool {
        self.has_slow_nodes.load(Ordering::Relaxed) && read(&self.slow_nodes).contains(&node)
    }

    fn set_owner(&self, counter: u32, owner: Option<NodeId>) {
        self.by_counter.of(counter).entry(counter).and_modify(|queue| queue.owner = owner);
    }
}

fn unavailable(why: impl std::fmt::Display) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, format!("no value of the sequence can be drawn now: {why}"))
}

impl NodeSequences {
    /// Draws values in the order of the whole cluster (SQ3). `start` is the base of a sequence that was never set.
    pub(super) async fn draw_ordered(
        self: &Arc<Self>,
        counter: u32,
        start: i128,
        count: u32,
    ) -> Result<Drawn, Error> {
        let drawn = self.draw_for(self.store.node(), counter, start, count).await?;
        drawn.ok_or_else(|| Error::internal("a session's request for a sequence was not passed on"))
    }

    /// A slow gateway lets its leases run out, and then hands each sequence to a quick one that has asked for
    /// it. No sequence is handed to a slow gateway, however busy that is.
    pub(crate) fn set_slow_nodes(&self, nodes: Vec<NodeId>) {
        self.queues.has_slow_nodes.store(!nodes.is_empty(), Ordering::Relaxed);
        *write(&self.queues.slow_nodes) = nodes;
    }

    /// Whether an owner without a lease is asked for the rest of its block. A slow one is not worth the wait,
    /// nor is one abroad, unless it has just been handed the sequence.
    pub(super) fn is_worth_asking(&self, counter: u32, owner: NodeId, is_new: bool) -> bool {
        let is_far = !is_new && self.comes_home(counter, owner, self.store.node());
        (!self.queues.is_slow(owner) || bank::has("slow-idle-owner-is-asked"))
            && (!is_far || bank::has("idle-owner-abroad-is-asked"))
    }

    /// Would the sequence enter its home region, if it went from one gateway to the other (SQ8)?
    fn comes_home(&self, counter: u32, from: NodeId, to: NodeId) -> bool {
        let Some(placement) = self.store.placement() else { return false };
        let Some(policy) = placement.known_policy() else { return false };
        policy.home_of_movable(&owner_key(counter)).is_some_and(|home| {
            let is_at_home = |node| placement.region_of(node).as_deref() == Some(home);
            is_at_home(to) && !is_at_home(from)
        })
    }

    async fn draw_for(self: &Arc<Self>, user: NodeId, counter: u32, start: i128, count: u32) -> Reply {
        let remote = user != self.store.node();
        let served = self.draw_as_owner(counter, count.into());
        let is_slow = self.queues.is_slow(self.store.node()) && !bank::has("delayed-owner-stays");
        let may_succeed = remote && (!self.queues.is_slow(user) || bank::has("slow-user-gets-the-sequence"));
        let comes_home = remote
            && self.comes_home(counter, self.store.node(), user)
            && !bank::has("busy-owner-stays-abroad");
        let mut reply = None;
        self.enqueue(counter, start, |queue| {
            let streak =
                queue.streak.filter(|(last, _)| *last == user).map_or(1, |(_, n)| n.saturating_add(1));
            queue.streak = Some((user, streak));
            if may_succeed && (streak >= HANDOVER_AFTER || comes_home) {
                (queue.successor, queue.streak) = (Some(Some(user)), None);
            }
            let earlier = queue.quick_user.filter(|_| !bank::has("busy-slow-owner-stays"));
            queue.quick_user = may_succeed.then_some(user).or(earlier).filter(|_| is_slow);
            if let Some((_, renew)) = &served {
                queue.renew |= *renew && !is_slow;
                return;
            }
            let successor = queue.quick_user.take();
            queue.successor = successor.map(Some).or(queue.successor);
            if !(remote && successor.is_some()) {
                let (sender, receiver) = oneshot::channel();
                queue.waiters.push(Waiter { count, remote, reply: sender });
                reply = Some(receiver);
            }
        });
        match reply {
            Some(reply) => reply.await.unwrap_or_else(|_| Err(unavailable("the node is going down"))),
            None => Ok(served.map(|(drawn, _)| drawn)),
        }
    }

    /// Changes a queue, and starts its task if there is work.
    fn enqueue(self: &Arc<Self>, counter: u32, start: i128, change: impl FnOnce(&mut Queue)) {
        let starts = {
            let mut all = self.queues.by_counter.of(counter);
            let queue = all.entry(counter).or_default();
            change(queue);
            let has_work = queue.renew || queue.successor.is_some() || !queue.waiters.is_empty();
            has_work && !std::mem::replace(&mut queue.running, true)
        };
        if starts {
            drop(tokio::spawn(self.clone().work_off(counter, start)));
        }
    }

    async fn work_off(self: Arc<Self>, counter: u32, start: i128) {
        while let Some(work) = self.queues.next(counter) {
            let done = match work {
                Work::Round(waiters, owner) => {
                    self.round(counter, start, waiters, owner).await;
                    Ok(())
                }
                Work::HandOver(to) => self.in_time(self.hand_over(counter, to)).await,
                Work::Renew => {
                    // Requests go on asking for it while a renewal is under way.
                    let now = self.store.now();
                    match self
                        .with(counter, |states| states.get(&counter).is_some_and(|s| s.needs_renewal(now)))
                    {
                        true => self.in_time(self.acquire(counter, start, 0, None)).await.map(drop),
                        false => Ok(()),
                    }
                }
            };
            if let Err(error) = done {
                tracing::debug!(%error, counter, "the lease of a sequence was not renewed or handed over");
            }
        }
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.timer.sleep(ROUND_WAIT_MAX) => Err(unavailable("its owner cannot be reached")),
        }
    }

    /// SQ7: `waiters` only shrinks from here on.
    async fn round(&self, counter: u32, start: i128, mut waiters: Vec<Waiter>, owner: Option<NodeId>) {
        // Who asks this gateway may know better that it is the owner.
        let owner = owner.filter(|node| {
            waiters.iter().all(|waiter| !waiter.remote) && self.is_worth_asking(counter, *node, false)
        });
        let mut drawn = self.in_time(self.find_values(counter, start, &mut waiters, owner)).await;
        for waiter in waiters {
            let part = match &mut drawn {
                Ok(drawn) => Ok(drawn.as_mut().map(|drawn| drawn.split_first(waiter.count.into()))),
                Err(error) => Err(error.clone()),
            };
            // The values of a session that has gone become a gap.
            let _ = waiter.reply.send(part);
        }
    }

    /// Draws for all waiters at once. `None`: none is left.
    async fn find_values(
        &self,
        counter: u32,
        start: i128,
        waiters: &mut Vec<Waiter>,
        mut owner: Option<NodeId>,
    ) -> Reply {
        let (mut silent, mut pause, mut questions) = (None, PAUSE_MIN, FuturesUnordered::new());
        loop {
            waiters.retain(|waiter| !waiter.reply.is_closed());
            if waiters.is_empty() {
                return Ok(None);
            }
            let count: u64 = waiters.iter().map(|waiter| u64::from(waiter.count)).sum();
            if let Some((drawn, _)) = self.draw_as_owner(counter, count) {
                return Ok(Some(drawn));
            }
            if let Some(node) = owner.take() {
                questions.push(self.ask_to_draw(node, counter, start, count));
                match self.timer.timeout(ANSWER_WAIT_MAX, questions.next()).await.flatten() {
                    None | Some(Ok(None)) => silent = Some(node),
                    Some(reply) => return reply,
                }
            }
            if bank::has("late-values-are-dropped") {
                questions.clear();
            }
            let acquired = tokio::select! {
                biased;
                Some(Ok(Some(drawn))) = questions.next() => return Ok(Some(drawn)),
                acquired = self.acquire(counter, start, count, silent) => acquired,
            };
            match acquired {
                Ok(Acquired::Here(drawn)) => {
                    self.queues.set_owner(counter, None);
                    return Ok(Some(drawn));
                }
                Ok(Acquired::Elsewhere(node)) => {
                    owner = Some(node);
                    self.queues.set_owner(counter, owner);
                    for waiter in waiters.extract_if(.., |waiter| waiter.remote) {
                        let _ = waiter.reply.send(Ok(None));
                    }
                    if silent != owner {
                        continue;
                    }
                }
                Err(error) if is_transient(&error) || error.is_retryable() => {}
                Err(error) => return Err(error),
            }
            self.timer.sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// `None`: that gateway is not the owner, or does not answer.
    async fn ask_to_draw(&self, node: NodeId, counter: u32, start: i128, count: u64) -> Reply {
        let too_many =
            |_| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many values of a sequence at once");
        let (base, epoch) =
            self.with(counter, |states| states.get(&counter).map_or((start, 0), |s| (s.base, s.epoch)));
        let request = Request::Draw { counter, epoch, base, count: count.try_into().map_err(too_many)? };
        Ok(match self.ask(node, &request, LATE_ANSWER_WAIT_MAX).await {
            Some(Answer::Drawn { epoch, base, first }) => {
                first.checked_add(count).map(|end| Drawn { epoch, base, indexes: first..end })
            }
            _ => None,
        })
    }

    pub(super) async fn ask(&self, node: NodeId, request: &Request, wait_max: Duration) -> Option<Answer> {
        let answer = self.store.ask_gateway(node, request.encode(), wait_max).await;
        let answer =
            answer.inspect_err(|error| tracing::debug!(%error, %node, "a sequence's owner is silent"));
        Answer::decode(answer.ok()?).ok()
    }

    /// Answers another gateway's message, for which [`is_request`](super::is_request) holds.
    pub async fn answer(self: &Arc<Self>, from: NodeId, message: Bytes) -> Result<Bytes, String> {
        let answer = match Request::decode(message).map_err(|e| e.to_string())? {
            Request::Positions(counters) => Answer::Positions(self.positions_as_owner(&counters)),
            Request::Draw { .. } if self.queues.resigned.load(Ordering::Relaxed) => Answer::NotOwner,
            Request::Draw { counter, epoch, base, count } => {
                // Epoch 0 is also what a gateway says that has never read the sequence.
                if epoch > 0 {
                    self.know(counter, base, epoch);
                }
                let drawn = tokio::select! {
                    biased;
                    drawn = self.draw_for(from, counter, base, count) => drawn.map_err(|e| e.to_string())?,
                    () = self.timer.sleep(LATE_ANSWER_WAIT_MAX) => return Err("the sequence is not ready".into()),
                };
                drawn.map_or(Answer::NotOwner, |d| Answer::Drawn {
                    epoch: d.epoch,
                    base: d.base,
                    first: d.indexes.start,
                })
            }
        };
        Ok(answer.encode())
    }

    /// The positions of those sequences that this gateway has drawn from as their owner.
    pub(super) fn positions_as_owner(&self, counters: &[u32]) -> Vec<Position> {
        let position = |&counter: &u32| {
            self.with(counter, |states| {
                let state = states.get(&counter).filter(|state| state.lease.is_some())?;
                Some(Position { counter, epoch: state.epoch, next: state.free.start })
            })
        };
        counters.iter().filter_map(position).collect()
    }

    /// Gives up every sequence when the node stops, so that others go on without a wait or a gap.
    pub async fn resign(self: &Arc<Self>) {
        self.queues.resigned.store(true, Ordering::Relaxed);
        let mut owned = Vec::new();
        for states in self.states.each() {
            owned.extend(
                states.iter().filter(|(_, s)| s.lease.is_some()).map(|(counter, s)| (*counter, s.base)),
            );
        }
        for (counter, base) in owned {
            self.enqueue(counter, base, |queue| queue.successor = Some(None));
        }
        let is_idle = || self.queues.by_counter.each().all(|some| some.values().all(|queue| !queue.running));
        self.timer.timeout(RESIGN_WAIT_MAX, self.queues.task_ended.until(is_idle)).await;
    }
}
