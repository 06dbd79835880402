//! A database's queue of notifications: rows that the notifying transaction writes and the listeners'
//! gateways read. They follow the database to its home region (PL12). Before cluster version 4 there is one
//! queue for all (`upgrade`).
//!
//!     00 'q' 'd' database 'h' deadline id      header: the clock when COMMIT began, the database
//!     00 'q' 'd' database 'b' deadline id      body: the sender's pid, then channels and payloads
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

mod upgrade;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace, task, version};
use isochrone_catalog::channels::weight;
use isochrone_env::Timer;
use isochrone_kv::{BatchRead, KvStore, KvTxn, Lock, ScanOptions, Snapshot, TxnOptions};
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
/// Bodies that a read asks for at once.
const BODIES_MAX: usize = 64;
const HEADER: u8 = b'h';
const BODY: u8 = b'b';

/// What the keys of a database's queue begin with.
pub(crate) fn queue_prefix(database: u32) -> Key {
    [&keyspace::NOTIFICATION[..], b"d", &database.to_be_bytes()].concat()
}

fn key(queue: &[u8], kind: u8, rest: &[u8]) -> Key {
    [queue, &[kind], rest].concat()
}

/// The deadline and the id in the keys of a transaction.
type Place = Vec<u8>;

fn first_place(deadline: Timestamp) -> Place {
    deadline.0.to_be_bytes().to_vec()
}

/// Writes one session's notifications in a transaction that is about to commit, and gives its deadline (NF3).
pub async fn enqueue(
    store: &dyn KvStore,
    txn: &mut dyn KvTxn,
    database: u32,
    pid: i32,
    all: &[Arc<Notification>],
) -> Result<Timestamp, Error> {
    let queue = match upgrade::writes_shared_queue(store, txn).await? {
        true => upgrade::shared_queue(),
        false => queue_prefix(database),
    };
    let now = store.now().max(txn.read_ts());
    let (mut header, mut body) = (Vec::new(), Vec::new());
    put_ts(&mut header, now);
    put_u64(&mut header, database.into());
    put_u64(&mut body, pid as u64);
    all.iter().flat_map(|n| [&n.channel, &n.payload]).for_each(|text| put_bytes(&mut body, text.as_bytes()));
    let deadline = now.plus_micros(COMMIT_US + (txn.buffered_bytes() + body.len()) as u64);
    let mut place = first_place(deadline);
    put_txn(&mut place, txn.id());
    for (kind, value) in [(HEADER, header), (BODY, body)] {
        txn.put(key(&queue, kind, &place), Some(value.into())).map_err(kv_error)?;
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

/// A gateway's listeners in one database. Its task reads the queue for as long as there is one.
struct Subscription {
    database: u32,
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

    /// Asks for a read at or above `at`.
    fn wake(&self, at: Timestamp) {
        if *self.position.borrow() < at {
            self.wanted.send_replace(at);
        }
    }

    /// Delivers what has committed above `from` and up to `at`. `seen` has the places above `from` that are
    /// delivered.
    async fn read(
        &self,
        notifier: &Notifier,
        from: Option<Timestamp>,
        at: Timestamp,
        seen: &mut BTreeSet<Place>,
    ) -> Result<(), Error> {
        let mut txn =
            notifier.store.begin(TxnOptions { snapshot: Snapshot::At(at), ..TxnOptions::default() });
        let (start, mut queues, mut new) =
            (from.unwrap_or(at), vec![queue_prefix(self.database)], Vec::new());
        if notifier.reads_shared_queue(&mut *txn, start).await? {
            queues.push(upgrade::shared_queue());
        }
        for queue in &queues {
            let headers = KeyRange::prefix(&key(queue, HEADER, &[]));
            let mut rest = Some(KeyRange { start: key(queue, HEADER, &first_place(start)), ..headers });
            while let Some(range) = rest {
                let options = ScanOptions { reverse: false, rows_max: 4_096 };
                let page = txn.scan(&range, options).await.map_err(kv_error)?;
                for (header, value) in page.rows {
                    let (place, mut r) = (&header[queue.len() + 1..], Reader::new(value));
                    let (began, database) = (r.ts().map_err(damaged)?, r.u32().map_err(damaged)?);
                    if database == self.database && !seen.contains(place) {
                        new.push((began, place.to_vec(), key(queue, BODY, place)));
                    }
                }
                rest = page.rest;
            }
        }
        // NF2.
        new.sort();
        for batch in new.chunks(BODIES_MAX) {
            // The queue may be in another region.
            if from.is_some() && batch.len() > 1 {
                let bodies = Vec::from_iter(batch.iter().map(|(.., body)| body.clone()));
                txn.announce(BatchRead::keys(bodies, Lock::None)).await;
            }
            for (_, place, body) in batch {
                // The first read only learns what is older than all listeners.
                if from.is_some() {
                    let body = txn.get(body, Lock::None).await.map_err(kv_error)?;
                    self.deliver(&decode(body.unwrap_or_default()).map_err(damaged)?).await;
                }
                seen.insert(place.clone());
            }
        }
        *seen = seen.split_off(&first_place(at));
        Ok(())
    }

    async fn deliver(&self, all: &[Arc<Notification>]) {
        for inbox in self.inboxes() {
            tokio::task::coop::consume_budget().await;
            let mut inbox = lock(&inbox);
            all.iter().for_each(|n| inbox.push(n));
        }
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

/// The newest commit of each database for which some work is left. It is there while a task does that work.
type Work = Mutex<BTreeMap<u32, Timestamp>>;

/// A gateway's end of the queues.
pub struct Notifier {
    store: Arc<dyn KvStore>,
    timer: Arc<dyn Timer>,
    /// By database.
    subscriptions: Mutex<BTreeMap<u32, Weak<Subscription>>>,
    /// Other gateways have to be told.
    untold: Work,
    /// Rows have to be removed.
    unswept: Work,
    /// A timestamp at which the shared queue was found closed (NF5).
    fence_seen: Mutex<Option<Timestamp>>,
}

/// Notes work up to `at`; true if no task is doing it yet.
fn raise(work: &Work, database: u32, at: Timestamp) -> bool {
    let mut work = lock(work);
    let before = work.get(&database).copied();
    work.insert(database, before.map_or(at, |before| before.max(at)));
    before.is_none()
}

/// The work up to `done` is done: what is left. With `None` the task must end.
fn remaining(work: &Work, database: u32, done: Timestamp) -> Option<Timestamp> {
    let mut work = lock(work);
    let left = work.get(&database).copied().filter(|at| *at > done);
    if left.is_none() {
        work.remove(&database);
    }
    left
}

impl Notifier {
    /// Starts no task until somebody listens or notifies.
    pub fn new(store: Arc<dyn KvStore>, timer: Arc<dyn Timer>) -> Arc<Notifier> {
        Arc::new(Notifier {
            store,
            timer,
            subscriptions: Mutex::default(),
            fence_seen: Mutex::default(),
            untold: Mutex::default(),
            unswept: Mutex::default(),
        })
    }

    /// A listener without channels. [`Notifier::catch_up`] must succeed before it is given any.
    pub fn listener(self: &Arc<Notifier>, pid: i32, database: u32, memory: Account) -> Listener {
        let mut all = lock(&self.subscriptions);
        all.retain(|_, subscription| subscription.strong_count() > 0);
        let current = all.entry(database).or_default();
        let subscription = current.upgrade().unwrap_or_else(|| {
            let (wanted, woken) = watch::channel(Timestamp::MIN);
            let new = Arc::new(Subscription {
                database,
                inboxes: Mutex::default(),
                wanted,
                position: watch::Sender::new(Timestamp::MIN),
            });
            *current = Arc::downgrade(&new);
            drop(task::spawn(self.clone().follow(current.clone(), woken)));
            new
        });
        let inbox =
            Inbox { channels: BTreeSet::new(), queue: Ok(VecDeque::new()), memory, filled: Arc::default() };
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
            self.close_shared_queue().await;
            let at = self.store.now().max(wanted).max(from.unwrap_or(Timestamp::MIN));
            let read = subscription.read(&self, from, at, &mut seen).await;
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
    pub fn wake(&self, database: u32, at: Timestamp) -> Option<watch::Receiver<Timestamp>> {
        let subscription = lock(&self.subscriptions).get(&database)?.upgrade()?;
        subscription.wake(at);
        Some(subscription.position.subscribe())
    }

    /// The same for another gateway, which may not name the database.
    pub(crate) fn wake_all(&self, database: Option<u32>, at: Timestamp) {
        match database {
            Some(database) => _ = self.wake(database, at),
            None => self.subscriptions().iter().for_each(|subscription| subscription.wake(at)),
        }
    }

    fn subscriptions(&self) -> Vec<Arc<Subscription>> {
        lock(&self.subscriptions).values().filter_map(Weak::upgrade).collect()
    }

    /// The part of [`INBOX_BYTES_MAX`] that waits for the slowest listener here.
    pub fn usage(&self) -> f64 {
        let inboxes = self.subscriptions().into_iter().flat_map(|subscription| subscription.inboxes());
        let bytes = inboxes.map(|inbox| lock(&inbox).memory.held()).max().unwrap_or(0);
        bytes as f64 / INBOX_BYTES_MAX as f64
    }

    /// Returns when a database's listeners here have all commits up to `at`; 57P03 after [`READ_WAIT_MAX`].
    pub async fn catch_up(&self, database: u32, at: Timestamp) -> Result<(), Error> {
        let Some(mut position) = self.wake(database, at) else { return Ok(()) };
        tokio::select! {
            biased;
            _ = position.wait_for(|position| *position >= at) => Ok(()),
            () = self.timer.sleep(READ_WAIT_MAX) => Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the notification queue cannot be read")),
        }
    }

    /// This gateway has committed notifications: the others are woken, and the rows are removed in time.
    pub fn committed(self: &Arc<Notifier>, database: u32, at: Timestamp) {
        if raise(&self.untold, database, at) {
            drop(task::spawn(self.clone().tell(database)));
        }
        if raise(&self.unswept, database, at.plus_micros(2 * COMMIT_US)) {
            drop(task::spawn(Notifier::sweep(Arc::downgrade(self), self.timer.clone(), database)));
        }
    }

    async fn tell(self: Arc<Notifier>, database: u32) {
        let mut told = Timestamp::MIN;
        while let Some(at) = remaining(&self.untold, database, told) {
            let database = self.store.has_version(version::REGIONS).then_some(database);
            if let Err(error) = gateways::tell(&self.store, &Message::Notified { at, database }).await {
                tracing::debug!(%error, "not every gateway was told of notifications");
            }
            told = at;
        }
    }

    /// Removes the old rows of all gateways. What it leaves goes with the database's next sweep anywhere.
    async fn sweep(notifier: Weak<Notifier>, timer: Arc<dyn Timer>, database: u32) {
        loop {
            timer.sleep(RETENTION).await;
            let Some(notifier) = notifier.upgrade() else { return };
            let before = notifier.store.now().minus_micros(RETENTION.as_micros() as u64);
            for queue in [queue_prefix(database), upgrade::shared_queue()] {
                for kind in [HEADER, BODY] {
                    let old = KeyRange::new(key(&queue, kind, &[]), key(&queue, kind, &first_place(before)));
                    if let Err(error) = notifier.store.clear_range(old).await {
                        tracing::debug!(%error, "old notifications were not removed");
                    }
                }
            }
            if remaining(&notifier.unswept, database, before).is_none() {
                return;
            }
        }
    }
}
