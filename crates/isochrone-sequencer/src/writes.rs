//! A gateway's writes: they wait in one queue, and go to the leader in numbered batches (SEQ4).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, bank};
use tokio::sync::{Notify, oneshot};

use crate::calls::{Batch, Call, Reply};
use crate::machine::Failure;
use crate::sequence::Sequence;

/// Requests of one priority that wait at a gateway, and their bytes; one more is refused.
const QUEUED_MAX: (usize, usize) = (16_384, 64 << 20);
/// A batch ends at so many requests.
const BATCH_REQUESTS_MAX: usize = 1_024;
/// Numbers that a node skips when it starts, since batches of its last life may still be on their way.
const NUMBERS_SKIPPED: u64 = 1 << 32;

/// Which requests of a gateway go first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// They get up to half of each batch before all others.
    High,
    /// In the order of their arrival.
    Normal,
}

/// A request that waits for its answer. If it is dropped, the request may not be sent.
pub struct Submitted(oneshot::Receiver<Bytes>);

struct Queued {
    request: Bytes,
    priority: Priority,
    reply: oneshot::Sender<Bytes>,
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<Queued>,
    bytes: usize,
}

impl Queue {
    fn is_full(&self) -> bool {
        self.requests.len() >= QUEUED_MAX.0 || self.bytes >= QUEUED_MAX.1
    }

    /// The next request that somebody still waits for.
    fn pop(&mut self) -> Option<Queued> {
        let mut all =
            std::iter::from_fn(|| self.requests.pop_front().inspect(|one| self.bytes -= one.request.len()));
        all.find(|queued| !queued.reply.is_closed())
    }
}

#[derive(Default)]
pub(crate) struct Writes {
    /// By priority.
    queues: std::sync::Mutex<[Queue; 2]>,
    arrived: Notify,
    /// 0 until the leader has said which numbers the node's earlier lives have used.
    next_number: AtomicU64,
}

impl Writes {
    fn push(&self, queued: Queued) -> Result<(), Failure> {
        let queue = &mut lock(&self.queues)[queued.priority as usize];
        // The oldest requests time out first.
        while let Some(gone) = queue.requests.pop_front_if(|first| first.reply.is_closed()) {
            queue.bytes -= gone.request.len();
        }
        if queue.is_full() {
            return Err(Failure::Overloaded);
        }
        queue.bytes += queued.request.len();
        queue.requests.push_back(queued);
        Ok(())
    }

    /// For requests that were sent, and certainly not evaluated.
    fn put_back(&self, requests: Vec<Queued>) {
        let mut queues = lock(&self.queues);
        for queued in requests.into_iter().rev() {
            let queue = &mut queues[queued.priority as usize];
            queue.bytes += queued.request.len();
            queue.requests.push_front(queued);
        }
    }

    fn take_batch(&self, bytes_max: usize) -> Vec<Queued> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (queue, share) in lock(&self.queues).iter_mut().zip([2, 1]) {
            while batch.len() < BATCH_REQUESTS_MAX / share
                && bytes < bytes_max / share
                && let Some(queued) = queue.pop()
            {
                bytes += queued.request.len();
                batch.push(queued);
            }
        }
        batch
    }
}

impl Sequence {
    /// Has the sequencer evaluate a request, and returns its answer once the effects are applied at the leader.
    pub async fn write(&self, request: Bytes, priority: Priority) -> Result<Bytes, Failure> {
        self.answer_to(self.submit(request, priority)?).await
    }

    /// The first half of [`Sequence::write`], for a caller that sends further requests before the answer comes.
    pub fn submit(&self, request: Bytes, priority: Priority) -> Result<Submitted, Failure> {
        self.check_version()?;
        let (reply, answer) = oneshot::channel();
        self.writes.push(Queued { request, priority, reply })?;
        self.writes.arrived.notify_one();
        Ok(Submitted(answer))
    }

    /// The second half.
    pub async fn answer_to(&self, Submitted(answer): Submitted) -> Result<Bytes, Failure> {
        self.in_time(answer).await?.map_err(|_| Failure::Timeout)
    }

    pub(crate) async fn send_writes(&self) {
        let mut under_way = FuturesUnordered::new();
        loop {
            while under_way.len() < self.mode.batches_max()
                && let batch = self.writes.take_batch(self.mode.entry_bytes())
                && !batch.is_empty()
            {
                under_way.push(self.send_batch(batch));
            }
            tokio::select! {
                biased;
                Some(()) = under_way.next() => {}
                () = self.writes.arrived.notified(), if under_way.len() < self.mode.batches_max() => {}
            }
        }
    }

    /// A batch with the number 0 is never evaluated, so its reply has the highest number of this node.
    async fn learn_first_number(&self) {
        let call = Call::Write(Batch { gateway: self.store.node(), number: 0, requests: Vec::new() });
        if let Some(Reply::Repeated(highest)) = self.attempt(call.encode(), crate::WAIT_MAX).await {
            let first = if bank::has("batch-numbers-start-again") {
                1
            } else {
                highest.wrapping_add(NUMBERS_SKIPPED)
            };
            let _another_batch_may_be_first =
                self.writes.next_number.compare_exchange(0, first, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Repeats a batch until it is answered, or nobody waits for it.
    async fn send_batch(&self, mut waiting: Vec<Queued>) {
        let is_awaited = |waiting: &[Queued]| waiting.iter().any(|queued| !queued.reply.is_closed());
        while self.writes.next_number.load(Ordering::Relaxed) == 0 {
            if !is_awaited(&waiting) {
                return;
            }
            self.learn_first_number().await;
        }
        let numbered = |waiting: &[Queued]| {
            let number = self.writes.next_number.fetch_add(1, Ordering::Relaxed);
            let requests = waiting.iter().map(|queued| queued.request.clone()).collect();
            Call::Write(Batch { gateway: self.store.node(), number, requests }).encode()
        };
        let mut call = numbered(&waiting);
        while is_awaited(&waiting) {
            match self.attempt(call.clone(), crate::WAIT_MAX).await {
                Some(Reply::Done(head, answers)) => {
                    self.note_head(head);
                    let unevaluated = waiting.split_off(answers.len().min(waiting.len()));
                    waiting.into_iter().zip(answers).for_each(|(to, answer)| drop(to.reply.send(answer)));
                    return self.writes.put_back(unevaluated);
                }
                Some(Reply::Repeated(highest)) => {
                    self.writes.next_number.fetch_max(highest.saturating_add(1), Ordering::Relaxed);
                    return;
                }
                None if bank::has("unanswered-batch-renumbered") => call = numbered(&waiting),
                None => {}
            }
        }
    }
}
