//! The threads that drive the store: one steps it, and the log writer writes and syncs.
//!
//! Where no peer waits for the store and it has nothing else to do, it syncs a small batch itself. That saves two thread switches a
//! commit; proposals that come meanwhile wait in the inbox, and share the next sync.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use isochrone_env::Clock;

use crate::log::LogBatch;
use crate::outbox::Outbox;
use isochrone_base::{NodeId, ShardId};

use crate::{Event, Handle, Inbox, OutgoingSnapshot, Output, RaftMessage, Store};

/// Takes log batches in order, makes them durable, and then calls back, in order, on whatever thread. After a failure
/// every further batch must fail too.
pub trait LogSink: Send {
    /// May block while too much is waiting. `idle`: all earlier batches are done, and the caller has nothing to do before this one
    /// is; so it may be written on the caller's thread.
    fn submit(&mut self, batch: LogBatch, idle: bool, done: Box<dyn FnOnce(Result<(), String>) + Send>);
}

/// The store syncs at most so many entries itself, and so many bytes of them. With more, applying one batch while the next is
/// synced saves more than the thread switches cost.
const OWN_SYNC_MAX: (usize, usize) = (32, 32 << 10);

fn is_small(batch: &LogBatch) -> bool {
    let bytes = || batch.entries.iter().map(|(_, entry)| entry.payload.len()).sum::<usize>();
    batch.entries.len() <= OWN_SYNC_MAX.0 && bytes() <= OWN_SYNC_MAX.1
}

/// Takes what is for peers; drops messages when a peer's outbox is full (Raft repeats itself).
pub trait Transport: Send {
    /// Everything that one step says to one peer. Never blocks.
    fn send(&mut self, to: NodeId, messages: Vec<(ShardId, RaftMessage)>);

    /// Begins to send a snapshot, in the background. Its end is reported by [`Handle::snapshot_sent`], whatever it is.
    fn send_snapshot(&mut self, snapshot: OutgoingSnapshot);
}

/// For a node without peers.
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&mut self, to: NodeId, messages: Vec<(ShardId, RaftMessage)>) {
        let count = messages.len();
        tracing::warn!(%to, count, "messages for a peer on a node without peers were dropped");
    }

    fn send_snapshot(&mut self, snapshot: OutgoingSnapshot) {
        tracing::warn!(to = %snapshot.to, shard = %snapshot.shard, "a node without peers sends no snapshots");
    }
}

/// A running store. Dropping it stops the loop and waits for it.
pub struct Running {
    handle: Handle,
    thread: Option<JoinHandle<()>>,
}

impl Running {
    /// What the layers above hold.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Stops the loop and waits for it; the log sink is dropped with it.
    pub fn stop(mut self) {
        self.join();
    }

    fn join(&mut self) {
        self.handle.stop();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the store loop panicked");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.join();
    }
}

/// An inbox, and the channel that wakes its loop.
pub struct Wiring {
    inbox: Arc<Inbox>,
    wake: std::sync::mpsc::Receiver<()>,
}

impl Wiring {
    /// Made before the store, so that the state machine can hold the handle.
    pub fn new() -> (Wiring, Handle) {
        let (sender, wake): (SyncSender<()>, _) = sync_channel(1);
        let sender = Mutex::new(sender);
        let inbox = Inbox::new(Box::new(move || {
            // A full channel means that the loop will look anyway.
            match sender.lock().expect("nothing panics while waking").try_send(()) {
                Ok(()) | Err(TrySendError::Full(())) | Err(TrySendError::Disconnected(())) => {}
            }
        }));
        let handle = Handle::new(inbox.clone());
        (Wiring { inbox, wake }, handle)
    }
}

/// What the thread does last, however it ends: nobody is left waiting, and a panic does not pass for health.
struct LastWords {
    inbox: Arc<Inbox>,
    fatal: Box<dyn Fn(String) + Send>,
}

impl Drop for LastWords {
    fn drop(&mut self) {
        let panicked = std::thread::panicking();
        self.inbox.end(if panicked { PANICKED } else { "the node is shutting down" });
        if panicked {
            (self.fatal)(PANICKED.to_string());
        }
    }
}

const PANICKED: &str = "the store loop panicked";

/// Starts the loop. `fatal` is called when the node cannot go on: a state machine refused an entry, or the loop
/// panicked. Whatever waits in the inbox when the loop ends hears that nobody will answer.
pub fn run(
    mut store: Store,
    wiring: Wiring,
    mut sink: Box<dyn LogSink>,
    mut transport: Box<dyn Transport>,
    clock: Arc<dyn Clock>,
    fatal: Box<dyn Fn(String) + Send>,
) -> std::io::Result<Running> {
    let Wiring { inbox, wake } = wiring;
    let handle = Handle::new(inbox.clone());
    let thread = std::thread::Builder::new().name("store".into()).spawn(move || {
        let last_words = LastWords { inbox: inbox.clone(), fatal };
        let (mut events, mut outbox) = (Vec::new(), Outbox::default());
        let (tick, step_time) = (store.tick(), metrics::counter!(crate::metrics::STEP_TIME));
        let mut stepped_ns = 0;
        let mut next_tick = Duration::from_nanos(clock.monotonic_ns()) + tick;
        loop {
            let ticking = store.needs_ticks();
            let now = Duration::from_nanos(clock.monotonic_ns());
            if ticking && next_tick <= now {
                events.push(Event::Tick);
                next_tick = now + tick;
            } else if !store.has_work() {
                let woken = match outbox.next_due().into_iter().chain(ticking.then_some(next_tick)).min() {
                    Some(due) => wake.recv_timeout(due.saturating_sub(now)),
                    None => wake.recv().map_err(|_| RecvTimeoutError::Disconnected),
                };
                if woken == Err(RecvTimeoutError::Disconnected) {
                    break;
                }
            }
            inbox.drain(&mut events);
            let mut out = Output::default();
            // The clock is read behind the inbox: what was taken from it happened before.
            let began_ns = clock.monotonic_ns();
            if let Err(error) = store.step(began_ns, &mut events, &mut out) {
                inbox.close(&error.to_string());
                (last_words.fatal)(error.to_string());
                break;
            }
            let ended_ns = clock.monotonic_ns();
            stepped_ns += ended_ns.saturating_sub(began_ns);
            step_time.absolute(stepped_ns / 1_000);
            // Messages first: followers write while this node does (what waits for its disk is not among them).
            let now = Duration::from_nanos(ended_ns);
            for (to, messages) in out.messages {
                outbox.add(now, to, messages);
            }
            for (to, messages) in outbox.take_due(if out.stop { Duration::MAX } else { now }) {
                transport.send(to, messages);
            }
            if let Some((number, batch)) = out.log {
                let inbox = inbox.clone();
                let idle = store.waits_only_for(number) && !out.stop && is_small(&batch);
                sink.submit(
                    batch,
                    idle,
                    Box::new(move |result| {
                        if let Err(reason) = &result {
                            inbox.close(reason);
                        }
                        inbox.push(Event::Durable(result.map(|()| number)));
                    }),
                );
            }
            for snapshot in out.snapshots {
                transport.send_snapshot(snapshot);
            }
            for install in out.installs {
                install.start(&inbox);
            }
            for removal in out.removals {
                removal.start(&inbox);
            }
            if out.stop {
                break;
            }
        }
    })?;
    Ok(Running { handle, thread: Some(thread) })
}
