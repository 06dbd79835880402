//! The threads that drive a node's stores: a Raft loop steps each, workers run their jobs, and one log writer
//! writes and syncs for all.
//!
//! Where no peer waits for a store and it has nothing else to do, it syncs a small batch itself. That saves two thread switches a
//! commit; proposals that come meanwhile wait in the inbox, and share the next sync.

mod workers;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use isochrone_base::{NodeId, ShardId};
use isochrone_env::Clock;

use self::workers::{DELAY_MAX, Dispatcher, Workers};
use crate::log::LogBatch;
use crate::outbox::Outbox;
use crate::{Event, Handle, Inbox, OutgoingSnapshot, Output, RaftMessage, Store};

/// Takes log batches in order, makes them durable, and then calls back, in order, on whatever thread. After a failure
/// every further batch must fail too.
pub trait LogSink: Send + Sync {
    /// May block while too much is waiting. `idle`: all earlier batches are done, and the caller has nothing to do before this one
    /// is; so it may be written on the caller's thread.
    fn submit(&self, batch: LogBatch, idle: bool, done: Box<dyn FnOnce(Result<(), String>) + Send>);
}

/// The store syncs at most so many entries itself, and so many bytes of them. With more, applying one batch while the next is
/// synced saves more than the thread switches cost.
const OWN_SYNC_MAX: (usize, usize) = (32, 32 << 10);

fn is_small(batch: &LogBatch) -> bool {
    let bytes = || batch.entries.iter().map(|(_, entry)| entry.payload.len()).sum::<usize>();
    batch.entries.len() <= OWN_SYNC_MAX.0 && bytes() <= OWN_SYNC_MAX.1
}

/// Takes what is for peers; drops messages when a peer's outbox is full (Raft repeats itself).
pub trait Transport: Send + Sync {
    /// Everything that one step says to one peer. Never blocks.
    fn send(&self, to: NodeId, messages: Vec<(ShardId, RaftMessage)>);

    /// Begins to send a snapshot, in the background. Its end is reported by [`Handle::snapshot_sent`], whatever it is.
    fn send_snapshot(&self, snapshot: OutgoingSnapshot);
}

/// For a node without peers.
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&self, to: NodeId, messages: Vec<(ShardId, RaftMessage)>) {
        let count = messages.len();
        tracing::warn!(%to, count, "messages for a peer on a node without peers were dropped");
    }

    fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
        tracing::warn!(to = %snapshot.to, shard = %snapshot.shard, "a node without peers sends no snapshots");
    }
}

/// Running loops and workers. Dropping it stops them and waits for them.
pub struct Running {
    handle: Handle,
    workers: Arc<Workers>,
    loop_threads: Vec<JoinHandle<()>>,
    worker_threads: Vec<JoinHandle<()>>,
}

impl Running {
    /// What the layers above hold.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Stops the threads and waits for them; the log sink is dropped with them.
    pub fn stop(self) {}
}

impl Drop for Running {
    fn drop(&mut self) {
        // A panic was reported by the thread itself.
        self.handle.stop();
        self.loop_threads.drain(..).for_each(|thread| drop(thread.join()));
        self.workers.close();
        self.worker_threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// For each loop, its inbox and the channel that wakes it.
pub struct Wiring(Vec<(Arc<Inbox>, Receiver<()>)>);

impl Wiring {
    /// For so many loops, at least one. Made before the stores, so that the machine can hold the handle.
    pub fn new(loops: usize) -> (Wiring, Handle) {
        let one = |_| {
            let (sender, wake) = sync_channel(1);
            // A full channel means that the loop will look anyway.
            (Inbox::new(Box::new(move || _ = sender.try_send(()))), wake)
        };
        let wiring = Wiring((0..loops.max(1)).map(one).collect());
        let handle = wiring.handle();
        (wiring, handle)
    }

    fn handle(&self) -> Handle {
        Handle::of_loops(self.0.iter().map(|(inbox, _)| inbox.clone()).collect())
    }
}

/// What the threads of a node use together.
pub struct Parts {
    /// The node's log.
    pub sink: Box<dyn LogSink>,
    /// The way to peers.
    pub transport: Box<dyn Transport>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Called when the node cannot go on: a state machine refused an entry, or a thread panicked.
    pub fatal: Box<dyn Fn(String) + Send + Sync>,
}

/// [`Parts`], and the way to all loops.
struct Context {
    parts: Parts,
    handle: Handle,
    busy_time: metrics::Counter,
}

impl Context {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.parts.clock.monotonic_ns())
    }

    /// Counts the time since a moment as work, and returns the present one.
    fn worked_since(&self, began: Duration) -> Duration {
        let now = self.now();
        self.busy_time.increment(now.as_micros().saturating_sub(began.as_micros()) as u64);
        now
    }

    /// Ends all loops.
    fn fail(&self, reason: &str) {
        self.handle.stop_for(reason);
        (self.parts.fatal)(reason.to_string());
    }
}

/// What a thread does last, however it ends: nobody is left waiting, and a panic does not pass for health.
struct LastWords<'a> {
    context: &'a Context,
    inbox: Option<&'a Inbox>,
}

impl Drop for LastWords<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.context.fail("a Raft loop or an apply worker panicked");
        }
        if let Some(inbox) = self.inbox {
            inbox.end("the node is shutting down");
        }
    }
}

/// Starts a loop for each store, in the order of the wiring, and so many workers, at least one. When one
/// thread fails, all loops end. Whatever waits in an inbox then hears that nobody will answer.
pub fn run(stores: Vec<Store>, wiring: Wiring, workers: usize, parts: Parts) -> std::io::Result<Running> {
    assert_eq!(stores.len(), wiring.0.len(), "each loop has a store");
    let (handle, busy_time) = (wiring.handle(), metrics::counter!(crate::metrics::STEP_TIME));
    let context = Arc::new(Context { parts, handle: handle.clone(), busy_time });
    let mut running =
        Running { handle, workers: Arc::default(), loop_threads: Vec::new(), worker_threads: Vec::new() };
    for number in 0..workers.max(1) {
        let (context, workers) = (context.clone(), running.workers.clone());
        let thread = std::thread::Builder::new().name(format!("apply-{number}")).spawn(move || {
            let _last_words = LastWords { context: &context, inbox: None };
            while let Some(job) = workers.next() {
                let (inbox, began) = (context.handle.inbox_of(job.shard()), context.now());
                job.run().report(inbox);
                context.worked_since(began);
            }
        });
        running.worker_threads.push(thread?);
    }
    for (number, (store, (inbox, wake))) in stores.into_iter().zip(wiring.0).enumerate() {
        let (context, dispatcher) = (context.clone(), Dispatcher::new(running.workers.clone()));
        let thread = std::thread::Builder::new().name(format!("raft-{number}")).spawn(move || {
            let _last_words = LastWords { context: &context, inbox: Some(&inbox) };
            RaftLoop { store, inbox: &inbox, context: &context, outbox: Outbox::default(), dispatcher }
                .run(&wake);
        });
        running.loop_threads.push(thread?);
    }
    Ok(running)
}

struct RaftLoop<'a> {
    store: Store,
    inbox: &'a Arc<Inbox>,
    context: &'a Context,
    outbox: Outbox,
    dispatcher: Dispatcher,
}

impl RaftLoop<'_> {
    fn run(mut self, wake: &Receiver<()>) {
        let (mut events, tick) = (Vec::new(), self.store.tick());
        let mut next_tick = self.context.now() + tick;
        loop {
            let (ticking, now) = (self.store.needs_ticks(), self.context.now());
            if ticking && next_tick <= now {
                events.push(Event::Tick);
                next_tick = now + tick;
            } else if !self.store.has_work() {
                let jobs = self.dispatcher.due().or(self.store.awaits_jobs().then(|| now + DELAY_MAX)); // TH3
                let dues = [self.outbox.next_due(), jobs, ticking.then_some(next_tick)];
                let woken = match dues.into_iter().flatten().min() {
                    Some(due) => wake.recv_timeout(due.saturating_sub(now)),
                    None => wake.recv().map_err(|_| RecvTimeoutError::Disconnected),
                };
                if woken == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
            }
            self.inbox.drain(&mut events);
            let mut out = Output::default();
            // The clock is read behind the inbox: what was taken from it happened before.
            let began = self.context.now();
            if let Err(error) = self.store.step(began.as_nanos() as u64, &mut events, &mut out) {
                return self.context.fail(&error.to_string());
            }
            let stop = out.stop;
            self.carry_out(out, self.context.worked_since(began));
            if stop {
                return;
            }
        }
    }

    fn carry_out(&mut self, out: Output, now: Duration) {
        let Context { parts: Parts { sink, transport, .. }, handle, .. } = self.context;
        // Messages first: followers write while this node does (what waits for its disk is not among them).
        for (to, messages) in out.messages {
            self.outbox.add(now, to, messages);
        }
        let sends_all = out.stop || out.jobs.iter().any(|job| job.is_leaders && job.is_awaited);
        for (to, messages) in self.outbox.take_due(if sends_all { Duration::MAX } else { now }) {
            transport.send(to, messages);
        }
        self.inbox.await_jobs(self.store.is_impatient());
        self.dispatcher.add(now, out.jobs);
        out.births.into_iter().for_each(|birth| handle.bear(birth));
        if let Some((number, batch)) = out.log {
            let (inbox, handle, machine) = (self.inbox.clone(), handle.clone(), self.store.machine());
            let idle = self.store.waits_only_for(number) && !out.stop && is_small(&batch);
            let done = move |result: Result<(), String>| match result {
                Ok(()) => inbox.push(Event::Durable(Ok(number))),
                Err(reason) => {
                    // First, so that whoever has heard of the failure is refused before proposing again.
                    machine.stopped(&reason);
                    handle.log_failed(&reason);
                }
            };
            sink.submit(batch, idle, Box::new(done));
        }
        out.snapshots.into_iter().for_each(|snapshot| transport.send_snapshot(snapshot));
        out.installs.into_iter().for_each(|install| install.start(self.inbox));
        out.removals.into_iter().for_each(|removal| removal.start(self.inbox));
    }
}
