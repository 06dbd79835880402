//! One sequence on one node: what its gateway and its sequencer share, and the calls that arrive for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isochrone_base::{Bytes, Key, NodeId, version};
use isochrone_env::Env;
use isochrone_kv::sequence::{Handler, Rows, Sequences, head};
use isochrone_kv::{BoxFuture, KvStore};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use crate::calls::{Call, Reply};
use crate::machine::{Failure, Machine, Query};
use crate::reads::Reads;
use crate::sequencer::{Arrival, Sequencer};
use crate::writes::Writes;

/// Pause after a call or an entry has failed.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// How often a call looks whether its node still leads. One that is cut off would not say so.
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(250);
/// Batches that wait for the sequencer; the gateway of one more asks again.
const ARRIVALS_MAX: usize = 256;
/// Queries of other nodes that run at a time.
const QUERIES_MAX: usize = 4;

/// How a sequence is run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// It has a shard of its own, and every node keeps it open. A new leader's sequencer starts at once.
    Resident,
    /// It is one of many, and its opener passes on the calls for it. Its sequencer starts with the first request.
    /// The requests of one gateway are evaluated in their order.
    OnDemand,
}

impl Mode {
    /// An entry, and a batch, ends with the request that passes so many bytes.
    pub(crate) fn entry_bytes(self) -> usize {
        if self == Mode::Resident { 1 << 20 } else { 4 << 20 }
    }

    /// Batches of a gateway under way. A second one waits for the next entry, but may overtake the first.
    pub(crate) fn batches_max(self) -> usize {
        if self == Mode::Resident { 2 } else { 1 }
    }

    /// Batches of a gateway whose answers are kept: all that may have overtaken one that is repeated.
    pub(crate) fn answer_slots(self) -> u8 {
        if self == Mode::Resident { 64 } else { 1 }
    }
}

/// See the crate.
pub struct Sequence {
    pub(crate) mode: Mode,
    pub(crate) key: Key,
    pub(crate) store: Arc<dyn KvStore>,
    pub(crate) env: Env,
    pub(crate) signal: Arc<Notify>,
    /// The highest head that an answer to this node has rested on.
    pub(crate) seen: AtomicU64,
    pub(crate) reads: Reads,
    pub(crate) writes: Writes,
    arrivals: mpsc::Sender<Arrival>,
    query: Query,
    queries: Semaphore,
}

impl Sequence {
    /// Opens the sequence of this key. It works while the future runs, which never ends by itself.
    /// `None`: the store has no sequences.
    pub fn open<M: Machine + 'static>(
        key: &[u8],
        mode: Mode,
        store: Arc<dyn KvStore>,
        env: Env,
        machine: M,
        query: Query,
    ) -> Option<(Arc<Sequence>, BoxFuture<'static, ()>)> {
        let (arrivals, arrived) = mpsc::channel(ARRIVALS_MAX);
        let this = Arc::new(Sequence {
            mode,
            key: key.to_vec(),
            signal: store.sequences()?.signal(key),
            writes: Writes::default(),
            store,
            env,
            seen: AtomicU64::new(0),
            reads: Reads::default(),
            arrivals,
            query,
            queries: Semaphore::new(QUERIES_MAX),
        });
        if mode == Mode::Resident {
            this.sequences().set_handler(key, Arc::<Sequence>::downgrade(&this));
        }
        let sequencer = Sequencer::new(this.clone(), machine, arrived);
        let (reader, writer) = (this.clone(), this.clone());
        let run = async move {
            let mut tasks = JoinSet::new();
            tasks.spawn(sequencer.run());
            tasks.spawn(async move { reader.confirm_reads().await });
            tasks.spawn(async move { writer.send_writes().await });
            tasks.join_all().await;
        };
        Some((this, Box::pin(run)))
    }

    pub(crate) fn sequences(&self) -> &dyn Sequences {
        self.store.sequences().expect("it was opened on them")
    }

    /// The node that leads its shard, as far as this one knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.sequences().leader(&self.key)
    }

    /// What the replica here has applied, however old that is.
    pub fn rows_here(&self) -> Option<Arc<dyn Rows>> {
        self.sequences().rows(&self.key)
    }

    pub(crate) fn rows_at_leader(&self) -> Option<Arc<dyn Rows>> {
        (self.leader() == Some(self.store.node())).then(|| self.rows_here()).flatten()
    }

    pub(crate) fn now(&self) -> Duration {
        Duration::from_nanos(self.env.clock.monotonic_ns())
    }

    pub(crate) fn note_head(&self, head: u64) {
        self.seen.fetch_max(head, Ordering::AcqRel);
    }

    pub(crate) fn check_version(&self) -> Result<(), Failure> {
        self.store.has_version(version::SEQUENCES).then_some(()).ok_or(Failure::NotUpgraded)
    }

    pub(crate) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.env.timer.sleep(crate::WAIT_MAX) => Err(Failure::Timeout),
        }
    }

    /// Calls the leader once. Without a reply it pauses, so that the caller may repeat at once.
    pub(crate) async fn attempt(&self, call: Bytes, wait_max: Duration) -> Option<Reply> {
        let leader = self.leader();
        let is_deposed = async {
            loop {
                self.env.timer.sleep(LEADER_CHECK_EVERY).await;
                if self.leader().is_some_and(|now| Some(now) != leader) {
                    return;
                }
            }
        };
        let answer = tokio::select! {
            biased;
            answer = self.sequences().call(&self.key, call, wait_max) => answer.map_err(|e| e.to_string()),
            () = is_deposed => Err("another node leads now".into()),
        };
        match answer.and_then(|bytes| Reply::decode(bytes).map_err(|e| e.to_string())) {
            Ok(reply) => return Some(reply),
            Err(error) => tracing::debug!(error, "a sequencer has not answered"),
        }
        self.env.timer.sleep(RETRY_PAUSE).await;
        None
    }

    async fn reply(self: Arc<Self>, call: Call) -> Option<Reply> {
        match call {
            Call::Write(batch) => {
                let (reply, replied) = oneshot::channel();
                self.arrivals.try_send((batch, reply)).ok()?;
                replied.await.ok()
            }
            Call::Confirm => {
                self.sequences().confirm(&self.key).await.ok()?;
                Some(Reply::Done(head(&*self.rows_here()?).ok()?, Vec::new()))
            }
            Call::Query(number, query) => {
                self.rows_from(number).await;
                let (_permit, this) = (self.queries.acquire().await.ok()?, self.clone());
                let answer = move || {
                    let rows = this.rows_here()?;
                    Some(Reply::Done(head(&*rows).ok()?, vec![(this.query)(&*rows, query)]))
                };
                isochrone_env::blocking(answer).await.ok()?
            }
        }
    }
}

impl Handler for Sequence {
    fn answer(self: Arc<Self>, _: &[u8], call: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        Box::pin(async move { Some(self.reply(Call::decode(call).ok()?).await?.encode()) })
    }
}
