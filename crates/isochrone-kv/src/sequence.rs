//! Sequences: rows without versions, which numbered log entries change in order.
//!
//! A sequence is named by a key ([`isochrone_base::keyspace`]). Its rows lie behind that key in one
//! shard, and are given here without it. The row with the empty key is the head: the number of the last entry.
//! A shard knows nothing of what the rows mean; `isochrone-sequencer` evaluates requests into entries.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, NodeId};
use tokio::sync::Notify;

use crate::{BoxFuture, Error};

/// One entry of a sequence.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Append {
    /// The sequence.
    pub sequence: Key,
    /// It does nothing unless this is the number after the head. The first entry has 1.
    pub number: u64,
    /// New values, or `None` for deletions. No key is empty.
    pub writes: Vec<(Key, Option<Bytes>)>,
    /// Ranges of rows that are deleted unread, before the writes. No bound is empty.
    pub dropped: Vec<KeyRange>,
    /// Keys that a transaction has written once behind the sequence's key. They vanish without a history.
    pub consumed: Vec<Key>,
}

impl Append {
    /// Its length in a log, about.
    pub fn bytes(&self) -> usize {
        let writes = self.writes.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        writes.chain(self.consumed.iter().map(Vec::len)).map(|bytes| bytes + 8).sum()
    }
}

/// Rows in key order. It ends after an error.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), Error>> + 'a>;

/// The rows of a sequence after one of its entries. Reads may block on the disk.
pub trait Rows: Send + Sync {
    /// The value of a key. It may be a view into a cached block: copy what is kept for long.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;
    /// The rows of a range.
    fn scan(&self, range: &KeyRange) -> Scan<'_>;
}

/// The number of the last entry that these rows hold; 0 before the first.
pub fn head(rows: &dyn Rows) -> Result<u64, Error> {
    head_of(rows.get(&[])?.as_deref())
}

/// The same, of the head's value.
pub fn head_of(value: Option<&[u8]>) -> Result<u64, Error> {
    let number = value.map_or(Ok([0; 8]), <[u8; 8]>::try_from).map(u64::from_be_bytes);
    number.map_err(|_| Error::Internal("the head of a sequence is damaged".into()))
}

/// What answers the calls for a sequence at the node that leads it.
pub trait Handler: Send + Sync {
    /// A call may come more than once, and late. `None`: this node cannot answer it; another one may.
    fn answer(self: Arc<Self>, sequence: &[u8], call: Bytes) -> BoxFuture<'static, Option<Bytes>>;
}

/// Things that one task has yet to look at, each listed once.
pub struct Pending<T> {
    items: Mutex<BTreeSet<T>>,
    added: Notify,
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Pending { items: Mutex::default(), added: Notify::new() }
    }
}

impl<T: Ord> Pending<T> {
    /// Lists one.
    pub fn add(&self, item: T) {
        if lock(&self.items).insert(item) {
            self.added.notify_one();
        }
    }

    /// Waits until there are some, and takes them all.
    pub async fn take(&self) -> BTreeSet<T> {
        loop {
            let items = std::mem::take(&mut *lock(&self.items));
            if !items.is_empty() {
                return items;
            }
            self.added.notified().await;
        }
    }
}

/// What the shards that a node leads tell those who keep its partitions, so that nobody polls an idle one.
#[derive(Default)]
pub struct Wakeups {
    /// The partitions whose inboxes have got committed rows.
    pub inboxes: Pending<Key>,
    /// The keys that the node has begun to serve.
    pub served: Pending<KeyRange>,
}

/// The sequences, as one node reaches them.
pub trait Sequences: Send + Sync {
    /// What the replica on this node has applied. `None`: there is none, or it is leaving its group. Holding
    /// the rows keeps what is overwritten in memory and on disk, so they are for seconds.
    fn rows(&self, sequence: &[u8]) -> Option<Arc<dyn Rows>>;
    /// Notifies its waiters when the rows here have changed or are gone, and when this node begins to serve
    /// the shard.
    fn signal(&self, sequence: &[u8]) -> Arc<Notify>;
    /// See [`Wakeups`].
    fn wakeups(&self) -> Arc<Wakeups>;
    /// The node that leads the sequence's shard, as far as this one knows.
    fn leader(&self, sequence: &[u8]) -> Option<NodeId>;
    /// Logs an entry in a shard that this node leads, and returns when it is applied here. After an error it
    /// may be applied all the same, unless a later entry has its number first.
    fn append(&self, append: Append) -> BoxFuture<'_, Result<(), Error>>;
    /// At the leader: returns when the rows here hold every entry that was committed before the call. It asks
    /// a quorum, and trusts no clock.
    fn confirm<'a>(&'a self, sequence: &'a [u8]) -> BoxFuture<'a, Result<(), Error>>;
    /// Calls the [`Handler`] of the leader, which may be this node. One attempt: after an error the call may
    /// have arrived or not.
    fn call<'a>(
        &'a self,
        sequence: &'a [u8],
        call: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Error>>;
    /// Sets this node's handler for the sequences whose keys begin like this.
    fn set_handler(&self, prefix: &[u8], handler: Weak<dyn Handler>);
    /// The number that all nodes of this cluster have in common.
    fn cluster_id(&self) -> u64;
}
