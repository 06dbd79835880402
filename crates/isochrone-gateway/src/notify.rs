//! The cluster's queue of notifications: rows that the notifying transaction writes and the listeners' gateways read.
//!
//!     00 'q' 'h' deadline id      header: the clock when COMMIT began, the database
//!     00 'q' 'b' deadline id      body: the sender's pid, then channels and payloads
//!
//! Invariants
//!   NF1  A listener gets each notification that commits after its LISTEN has committed exactly once, and none of a
//!        transaction that does not commit, whichever node dies. Where that cannot be kept, its session is ended.
//!   NF2  Those of one transaction come together and in order. They come after those of every transaction that had
//!        committed, by the sender's clock, when its COMMIT began: all that it has read, waited for, or followed at its node.
//!   NF3  A transaction commits at or below the deadline in its keys. So whatever a read at time T has not seen has a
//!        key above T, and the next read begins there.
//!   NF4  A gateway reads only while it has listeners, and sends and sweeps only after it has notified.
//!
//! The writes are blind and their keys unique, so senders neither wait for each other nor conflict. The message that wakes
//! other gateways only saves time: they also read every [`POLL`].
//!
//! Failure: a commit that misses its deadline is 40001. A listener is ended when it holds [`INBOX_BYTES_MAX`] (54000), when
//! memory is short (53200), or when its gateway could not read for half of [`RETENTION`] (57P03).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace, task};
use isochrone_catalog::channels::weight;
use isochrone_env::Timer;
use isochrone_kv::{KvStore, KvTxn, Lock, ScanOptions, Snapshot, TxnOptions};
use isochrone_types::output::Notification;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};
use tokio::sync::{Notify, watch};

use crate::gateways;
use crate::messages::Message;

/// Time for a commit, in microseconds; it gets one more for each byte that it writes. Every read scans so much of the queue.
const COMMIT_US: u64 = 4_000_000;
/// Between two reads that nobody has asked for.
const POLL: Duration = Duration::from_millis(500);
/// How long rows stay after their deadline.
const RETENTION: Duration = Duration::from_secs(120);
/// Longest wait of a COMMIT for its gateway's read.
const READ_WAIT_MAX: Duration = Duration::from_secs(10);
/// Notifications that wait for one listener.
const INBOX_BYTES_MAX: usize = 64 << 20;
const HEADER: [u8; 3] = [keyspace::SYSTEM, keyspace::NOTIFICATION[1], b'h'];
const BODY: [u8; 3] = [keyspace::SYSTEM, keyspace::NOTIFICATION[1], b'b'];

fn key(prefix: [u8; 3], deadline: Timestamp) -> Key {
    [&prefix[..], &deadline.0.to_be_bytes()].concat()
}

/// Writes one session's notifications in a transaction that is about to commit, and gives its deadline (NF3).
pub fn enqueue(
    txn: &mut dyn KvTxn,
    now: Timestamp,
    database: u32,
    pid: i32,
    all: &[Arc<Notification>],
) -> Result<Timestamp, Error> {
    let now = now.max(txn.read_ts());
    let (mut header, mut body) = (Vec::new(), Vec::new());
    put_ts(&mut header, now);
    put_u64(&mut header, database.into());
    put_u64(&mut body, pid as u64);
    all.iter().flat_map(|n| [&n.channel, &n.payload]).for_each(|text| put_bytes(&mut body, text.as_bytes()));
    let deadline = now.plus_micros(COMMIT_US + (txn.buffered_bytes() + body.len()) as u64);
    for (prefix, value) in [(HEADER, header), (BODY, body)] {
        let mut key = key(prefix, deadline);
        put_txn(&mut key, txn.id());
        txn.put(key, Some(value.into())).map_err(kv_error)?;
    }
    Ok(deadline)
}

fn decode(body: Bytes) -> Result<Vec<Arc<Notification>>, DecodeError> {
    let text = |r: &mut Reader| String::from_utf8(r.key()?).map_err(|_| DecodeError::Invalid("text"));
    let mut r = Reader::new(body);
    let (pid, mut all) = (r.u32()? as i32, Vec::new());
    while r.remaining() > 0 {
        all.push(Arc::new(Notification { pid, channel: text(&mut r)?, payload: text(&mut r)? }));
    }
    Ok(all)
}

fn damaged(e: DecodeError) -> Error {
    Error::corrupted(format!("a row of the notification queue: {e}"))
}

struct Inbox {
    database: u32,
    channels: BTreeSet<String>,
    /// An error: some were lost (NF1).
    queue: Result<VecDeque<Arc<Notification>>, Error>,
    memory: Account,
    filled: Arc<Notify>,
}

impl Inbox {
    fn push(&mut self, n: &Arc<Notification>) {
        let (Ok(queue), true) = (&mut self.queue, self.channels.contains(&n.channel)) else { return };
        queue.push_back(n.clone());
        self.filled.notify_one();
        if let Err(e) = self.memory.grow(weight(n)) {
            self.fail(e.into());
        } else if self.memory.held() > INBOX_BYTES_MAX {
            self.fail(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "too many notifications wait for this session",
            ));
        }
    }

    fn fail(&mut self, e: Error) {
        self.queue = Err(e.with_hint("Notifications were lost. Connect and LISTEN again."));
        self.memory.shrink(usize::MAX);
        self.filled.notify_one();
    }
}

/// The listeners of a gateway. Its task reads the queue for as long as there is one.
struct Subscription {
    inboxes: Mutex<BTreeMap<i32, Arc<Mutex<Inbox>>>>,
    /// A read at or above this is wanted.
    wanted: watch::Sender<Timestamp>,
    /// All commits up to this are delivered.
    position: watch::Sender<Timestamp>,
}

impl Subscription {
    fn inboxes(&self) -> Vec<Arc<Mutex<Inbox>>> {
        lock(&self.inboxes).values().cloned().collect()
    }

    /// Delivers what has committed above `from` and up to `at`. `seen` has the headers above `from` that are delivered.
    async fn read(
        &self,
        store: &dyn KvStore,
        from: Option<Timestamp>,
        at: Timestamp,
        seen: &mut BTreeSet<Key>,
    ) -> Result<(), Error> {
        let mut txn = store.begin(TxnOptions { snapshot: Snapshot::At(at), ..TxnOptions::default() });
        let mut rest = Some(KeyRange { start: key(HEADER, from.unwrap_or(at)), ..KeyRange::prefix(&HEADER) });
        let mut new = Vec::new();
        while let Some(range) = rest {
            let page =
                txn.scan(&range, ScanOptions { reverse: false, rows_max: 4_096 }).await.map_err(kv_error)?;
            for (key, value) in page.rows.into_iter().filter(|(key, _)| !seen.contains(&key[..])) {
                let mut r = Reader::new(value);
                new.push((r.ts().map_err(damaged)?, key.to_vec(), r.u32().map_err(damaged)?));
            }
            rest = page.rest;
        }
        // NF2.
        new.sort();
        for (_, header, database) in new {
            // The first read only learns what is older than all listeners.
            if from.is_some() {
                let body = txn
                    .get(&[&BODY, &header[HEADER.len()..]].concat(), Lock::None)
                    .await
                    .map_err(kv_error)?;
                let all = decode(body.unwrap_or_default()).map_err(damaged)?;
                for inbox in self.inboxes() {
                    tokio::task::coop::consume_budget().await;
                    let mut inbox = lock(&inbox);
                    if inbox.database == database {
                        all.iter().for_each(|n| inbox.push(n));
                    }
                }
            }
            seen.insert(header);
        }
        *seen = seen.split_off(&key(HEADER, at));
        Ok(())
    }
}

/// A session's place among the listeners.
pub struct Listener {
    subscription: Arc<Subscription>,
    inbox: Arc<Mutex<Inbox>>,
    pid: i32,
}

impl Listener {
    /// From now on it gets those of these channels only.
    pub fn set_channels(&self, channels: BTreeSet<String>) {
        lock(&self.inbox).channels = channels;
    }

    /// The oldest that waits. An error: some were lost, and the session must end.
    pub fn take(&self) -> Result<Option<Arc<Notification>>, Error> {
        let mut inbox = lock(&self.inbox);
        while let Some(n) = inbox.queue.as_mut().map_err(|e| e.clone())?.pop_front() {
            inbox.memory.shrink(weight(&n));
            if inbox.channels.contains(&n.channel) {
                return Ok(Some(n));
            }
        }
        inbox.queue = Ok(VecDeque::new());
        Ok(None)
    }

    /// Resolves when [`Listener::take`] may have something.
    pub fn filled(&self) -> impl Future<Output = ()> + Send + use<> {
        let inbox = lock(&self.inbox);
        let (empty, filled) = (inbox.queue.as_ref().is_ok_and(VecDeque::is_empty), inbox.filled.clone());
        async move {
            if empty {
                filled.notified().await;
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        lock(&self.subscription.inboxes).remove(&self.pid);
    }
}

/// A gateway's end of the queue.
pub struct Notifier {
    store: Arc<dyn KvStore>,
    timer: Arc<dyn Timer>,
    subscription: Mutex<Weak<Subscription>>,
    /// The newest commit to tell other gateways of; set while a task tells.
    untold: Mutex<Option<Timestamp>>,
    /// The newest commit whose rows are still there; set while a task sweeps.
    unswept: Mutex<Option<Timestamp>>,
}

/// Notes work up to `at`; true if no task is doing it yet.
fn raise(work: &Mutex<Option<Timestamp>>, at: Timestamp) -> bool {
    let mut work = lock(work);
    let idle = work.is_none();
    *work = (*work).max(Some(at));
    idle
}

/// The work up to `done` is done: what is left. With `None` the task must end.
fn remaining(work: &Mutex<Option<Timestamp>>, done: Timestamp) -> Option<Timestamp> {
    let mut work = lock(work);
    *work = work.filter(|at| *at > done);
    *work
}

impl Notifier {
    /// Starts no task until somebody listens or notifies.
    pub fn new(store: Arc<dyn KvStore>, timer: Arc<dyn Timer>) -> Arc<Notifier> {
        Arc::new(Notifier {
            store,
            timer,
            subscription: Mutex::default(),
            untold: Mutex::default(),
            unswept: Mutex::default(),
        })
    }

    /// A listener without channels. [`Notifier::catch_up`] must succeed before it is given any.
    pub fn listener(self: &Arc<Notifier>, pid: i32, database: u32, memory: Account) -> Listener {
        let mut current = lock(&self.subscription);
        let subscription = current.upgrade().unwrap_or_else(|| {
            let (wanted, woken) = watch::channel(Timestamp::MIN);
            let new = Arc::new(Subscription {
                inboxes: Mutex::default(),
                wanted,
                position: watch::Sender::new(Timestamp::MIN),
            });
            *current = Arc::downgrade(&new);
            drop(task::spawn(self.clone().follow(current.clone(), woken)));
            new
        });
        let inbox = Inbox {
            database,
            channels: BTreeSet::new(),
            queue: Ok(VecDeque::new()),
            memory,
            filled: Arc::default(),
        };
        let inbox = Arc::new(Mutex::new(inbox));
        lock(&subscription.inboxes).insert(pid, inbox.clone());
        Listener { subscription, inbox, pid }
    }

    async fn follow(
        self: Arc<Notifier>,
        subscription: Weak<Subscription>,
        mut woken: watch::Receiver<Timestamp>,
    ) {
        let (mut from, mut seen, mut wanted) = (None, BTreeSet::new(), Timestamp::MIN);
        while let Some(subscription) = subscription.upgrade() {
            let at = self.store.now().max(wanted).max(from.unwrap_or(Timestamp::MIN));
            let read = subscription.read(&*self.store, from, at, &mut seen).await;
            if from.is_some_and(|from| from < self.store.now().minus_micros(RETENTION.as_micros() as u64 / 2))
            {
                let e = Error::new(
                    SqlState::CANNOT_CONNECT_NOW,
                    "this node could not read notifications for too long",
                );
                subscription.inboxes().iter().for_each(|inbox| lock(inbox).fail(e.clone()));
                from = None;
            } else if let Err(error) = read {
                tracing::debug!(%error, "notifications were not read");
            } else {
                from = Some(at);
                subscription.position.send_replace(at);
            }
            drop(subscription);
            wanted = tokio::select! {
                biased;
                _ = woken.changed() => *woken.borrow(),
                () = self.timer.sleep(POLL) => Timestamp::MIN,
            };
        }
    }

    /// Notifications were committed at this timestamp. Gives how far they are delivered, if anybody listens here.
    pub fn wake(&self, at: Timestamp) -> Option<watch::Receiver<Timestamp>> {
        let subscription = lock(&self.subscription).upgrade()?;
        if *subscription.position.borrow() < at {
            subscription.wanted.send_replace(at);
        }
        Some(subscription.position.subscribe())
    }

    /// The part of [`INBOX_BYTES_MAX`] that waits for the slowest listener here.
    pub fn usage(&self) -> f64 {
        let inboxes = lock(&self.subscription).upgrade().map(|all| all.inboxes()).unwrap_or_default();
        let bytes = inboxes.iter().map(|inbox| lock(inbox).memory.held()).max().unwrap_or(0);
        bytes as f64 / INBOX_BYTES_MAX as f64
    }

    /// Returns when the listeners here have all commits up to `at`; 57P03 after [`READ_WAIT_MAX`].
    pub async fn catch_up(&self, at: Timestamp) -> Result<(), Error> {
        let Some(mut position) = self.wake(at) else { return Ok(()) };
        tokio::select! {
            biased;
            _ = position.wait_for(|position| *position >= at) => Ok(()),
            () = self.timer.sleep(READ_WAIT_MAX) => Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the notification queue cannot be read")),
        }
    }

    /// This gateway has committed notifications: the others are woken, and the rows are removed in time.
    pub fn committed(self: &Arc<Notifier>, at: Timestamp) {
        if raise(&self.untold, at) {
            drop(task::spawn(self.clone().tell()));
        }
        if raise(&self.unswept, at.plus_micros(2 * COMMIT_US)) {
            drop(task::spawn(Notifier::sweep(Arc::downgrade(self), self.timer.clone())));
        }
    }

    async fn tell(self: Arc<Notifier>) {
        let mut told = Timestamp::MIN;
        while let Some(at) = remaining(&self.untold, told) {
            if let Err(error) = gateways::tell(&self.store, &Message::Notified { at }).await {
                tracing::debug!(%error, "not every gateway was told of notifications");
            }
            told = at;
        }
    }

    /// Removes the old rows of all gateways. What it leaves goes with the next sweep anywhere.
    async fn sweep(notifier: Weak<Notifier>, timer: Arc<dyn Timer>) {
        loop {
            timer.sleep(RETENTION).await;
            let Some(notifier) = notifier.upgrade() else { return };
            let before = notifier.store.now().minus_micros(RETENTION.as_micros() as u64);
            for prefix in [HEADER, BODY] {
                if let Err(error) = notifier
                    .store
                    .clear_range(KeyRange { start: prefix.to_vec(), end: key(prefix, before) })
                    .await
                {
                    tracing::debug!(%error, "old notifications were not removed");
                }
            }
            if remaining(&notifier.unswept, before).is_none() {
                return;
            }
        }
    }
}
