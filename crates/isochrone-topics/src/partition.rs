//! One partition, as any node reaches it: writes go to its sequencer, and reads use the nearest rows.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, Timestamp, bank};
use isochrone_env::Env;
use isochrone_kv::KvStore;
use isochrone_sequencer::{Consistency, Mode, Priority, Sequence, Submitted};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinHandle;

use crate::batch::Batch;
use crate::error::{Code, Error, Result};
use crate::log::{
    self, Answer, ChangePosition, Isolation, Item, Log, LogMachine, PRODUCER_KEPT_MS, Page, ProducerSummary,
    Read, Request, Start, millis,
};
use crate::metrics;
use crate::stored::Stored;
use crate::topic::Topic;
use crate::transactions::creation_ms;

/// Reads only the state of a log.
pub(crate) const STATE: Read = Read {
    from: Start::Offset { offset: 0 },
    isolation: Isolation::Uncommitted,
    bytes_max: 0,
    exceeds: false,
};

/// So many producers are remembered as new.
const NEW_PRODUCERS_MAX: usize = 64;

/// See the module. It is open for as long as somebody holds it.
pub struct Partition {
    pub(crate) key: Key,
    pub(crate) store: Arc<dyn KvStore>,
    pub(crate) env: Env,
    pub(crate) sequence: Arc<Sequence>,
    /// Held by the one task of this node that reads the inbox.
    pub(crate) draining: Mutex<()>,
    /// Set when the log has all that a restore has left for it.
    imported: OnceCell<()>,
    /// The last producers whose first batch came through this node, each with when.
    new_producers: std::sync::Mutex<VecDeque<(i64, i64)>>,
    task: JoinHandle<()>,
}

impl Drop for Partition {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Where a produced batch lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The offset of its first record.
    pub offset: i64,
    /// The timestamp that its records got, if the topic gives them one.
    pub append_time: Option<i64>,
    /// The first offset of the log.
    pub start: i64,
}

/// A batch that has its place in the order of this node's writes, and waits for its answer.
pub struct Producing {
    partition: Arc<Partition>,
    submitted: Submitted,
    append_time: Option<i64>,
}

impl Producing {
    /// Returns when the batch is on fsynced storage at a quorum.
    pub async fn appended(self) -> Result<Appended> {
        let (offset, log) = Answer::decode(self.partition.sequence.answer_to(self.submitted).await?)??;
        Ok(Appended { offset, append_time: self.append_time, start: log.start })
    }
}

impl Partition {
    /// The store must have sequences.
    pub(crate) fn open(key: &[u8], store: &Arc<dyn KvStore>, env: &Env) -> Arc<Partition> {
        let (clock, versioned) = (store.clone(), store.clone());
        let has_epochs = Arc::new(move || versioned.has_version(isochrone_base::version::LEADER_EPOCHS));
        let (machine, query) = (
            LogMachine::new(store.node(), Arc::new(move || clock.now()), has_epochs),
            Box::new(log::answer_query),
        );
        let (sequence, run) = Sequence::open(key, Mode::OnDemand, store.clone(), env.clone(), machine, query)
            .expect("topics are opened only on a store with sequences");
        let (key, store, env, task) = (key.to_vec(), store.clone(), env.clone(), tokio::spawn(run));
        Arc::new(Partition {
            key,
            store,
            env,
            sequence,
            draining: Mutex::new(()),
            imported: OnceCell::new(),
            new_producers: Default::default(),
            task,
        })
    }

    pub(crate) async fn write(&self, request: Request) -> Result<Log> {
        Ok(Answer::decode(self.sequence.write(request.encode(), Priority::Normal).await?)??.1)
    }

    fn check_room(&self) -> Result<()> {
        let is_full = self.store.placement().is_some_and(|placement| placement.is_full());
        if is_full { Err(Code::STORAGE_ERROR.into()) } else { Ok(()) }
    }

    /// Records of a pinned topic wait until the partition is in its place.
    async fn await_place(&self) -> Result<()> {
        let Some(placing) = self.store.place(&self.key) else { return Ok(()) };
        Ok(placing.await?)
    }

    /// Is a batch's producer so new, or so new here, that the partition cannot have forgotten it? Then its second
    /// batch is refused if its first has failed (TP1).
    fn is_recent(&self, topic: &Topic, batch: &Batch, now_ms: i64) -> bool {
        let Some(producer) = batch.producer() else { return false };
        // Half of the time, because the leader's clock decides when a producer is forgotten.
        let known_since = now_ms - PRODUCER_KEPT_MS / 2;
        if creation_ms(producer.id) > known_since.max(topic.created_ms) {
            return true;
        }
        let mut new = lock(&self.new_producers);
        if batch.sequences().0 == 0 {
            new.truncate(NEW_PRODUCERS_MAX - 1);
            new.push_front((producer.id, now_ms));
        }
        new.iter().any(|(id, since_ms)| *id == producer.id && *since_ms > known_since)
    }

    /// Checks a producer's batch and sends it. Batches are appended in the order in which these calls return.
    pub async fn produce(self: &Arc<Self>, topic: &Topic, batch: Batch) -> Result<Producing> {
        self.produce_after(async { Ok(()) }, topic, batch).await
    }

    /// The same, if a step before it succeeds. If that fails, the producer's next batch cannot overtake this one.
    pub async fn produce_after(
        self: &Arc<Self>,
        step: impl Future<Output = Result<()>>,
        topic: &Topic,
        batch: Batch,
    ) -> Result<Producing> {
        topic.check_writable()?;
        let now_ms = millis(self.store.now());
        let is_recent = self.is_recent(topic, &batch, now_ms);
        step.await?;
        self.check_room()?;
        self.await_place().await?;
        self.imported.get_or_try_init(|| self.import()).await?;
        let (config, mut memory) = (topic.config.clone(), self.env.memory.account());
        let is_compressed = batch.is_compressed();
        let check = move || batch.checked(&config, now_ms, &mut memory);
        let batch = match is_compressed {
            true => isochrone_env::blocking(check).await.map_err(isochrone_kv::Error::Internal)??,
            false => check()?,
        };
        metrics::count_written("producer", &batch);
        let submitted =
            self.sequence.submit(Request::Produce { is_recent, batch }.encode(), Priority::Normal)?;
        Ok(Producing {
            partition: self.clone(),
            submitted,
            append_time: topic.config.uses_append_time.then_some(now_ms),
        })
    }

    /// Appends the changes of a table between two positions, each batch with its commit (TP3). It is refused
    /// with [`Code::PRODUCER_FENCED`] unless the partition is at the first.
    pub async fn append_changes(
        &self,
        from: ChangePosition,
        to: ChangePosition,
        batches: Vec<(Timestamp, Batch)>,
    ) -> Result<()> {
        self.check_room()?;
        self.await_place().await?;
        self.imported.get_or_try_init(|| self.import()).await?;
        batches.iter().for_each(|(_, batch)| metrics::count_written("changes", batch));
        let items =
            batches.into_iter().map(|(committed, batch)| Item::Records { committed, batch }).collect();
        self.write(Request::Changes { from, to, items }).await.map(drop)
    }

    /// Raises the start offset, to the end with `None`, and returns it.
    pub async fn delete_records(&self, before: Option<i64>) -> Result<i64> {
        let mut log = self.latest().await?;
        let to = before.unwrap_or(log.end);
        while log.start < to {
            log = self.write(Request::Trim { to }).await?;
        }
        Ok(log.start)
    }

    pub(crate) async fn read_with(&self, read: Read, consistency: Consistency) -> Result<Page> {
        if let Some(rows) = self.sequence.rows(consistency).await? {
            return Ok(log::read(&*rows, read)?);
        }
        let answer: Bytes = self.sequence.query(read.encode(), consistency).await?.1;
        std::result::Result::<Page, String>::decode(answer)?
            .map_err(|why| Error::Store(isochrone_kv::Error::Unavailable(why)))
    }

    /// Reads this node's replica, which has all that this node has answered, or the leader's.
    pub async fn read(&self, read: Read) -> Result<Page> {
        self.read_with(read, Consistency::Local).await
    }

    /// Reads a log that is known to reach `end`. A replica that is far behind would end the page early.
    pub(crate) async fn read_reaching(&self, read: Read, end: i64) -> Result<Page> {
        match self.read(read).await? {
            page if read.isolation.end(&page.log) >= end || bank::has("late-replica-ends-the-log") => {
                Ok(page)
            }
            _ => self.read_with(read, Consistency::Linearizable).await,
        }
    }

    /// The state that [`Partition::read`] would give.
    pub async fn log(&self) -> Result<Log> {
        Ok(self.read(STATE).await?.log)
    }

    /// The state with all that was acknowledged, and all that was published up to a timestamp.
    pub async fn log_at(&self, ts: Timestamp) -> Result<Log> {
        self.drain(ts).await?;
        Ok(self.read_with(STATE, Consistency::Linearizable).await?.log)
    }

    /// The same for the present.
    pub async fn latest(&self) -> Result<Log> {
        self.log_at(self.store.now()).await
    }

    /// As [`Partition::read`] from an offset. That the offset is outside the log is said only when that is certain,
    /// because clients then jump.
    pub async fn fetch(&self, offset: i64, read: Read) -> Result<Page> {
        let read = Read { from: Start::Offset { offset }, ..read };
        let has_it = |page: &Page| (page.log.start..=page.log.end).contains(&offset);
        let page = self.read(read).await?;
        if has_it(&page) {
            return Ok(page);
        }
        self.latest().await?;
        Some(self.read_with(read, Consistency::Linearizable).await?)
            .filter(has_it)
            .ok_or_else(|| Code::OFFSET_OUT_OF_RANGE.into())
    }

    /// Waits until a read may give more than this page.
    pub fn changed_since(self: &Arc<Self>, page: &Page) -> impl Future<Output = ()> + Send + use<> {
        let (this, head) = (self.clone(), page.head);
        async move {
            if this.sequence.rows_here().is_some() {
                return this.sequence.entry_after(head).await;
            }
            let _failed_or_changed = this.read_with(STATE, Consistency::After(head)).await;
        }
    }

    /// The first so many producers that it remembers. `None`: this node has no current replica.
    pub async fn producers(&self, count_max: usize) -> Result<Option<Vec<ProducerSummary>>> {
        let rows = self.sequence.rows(Consistency::Linearizable).await?;
        Ok(rows.map(|rows| log::producers(&*rows, count_max)).transpose()?)
    }

    /// The offset and the timestamp of the first record whose timestamp is at least this one.
    pub async fn offset_at(&self, ms: i64, isolation: Isolation) -> Result<Option<(i64, i64)>> {
        self.latest().await?;
        let mut read = Read { from: Start::Time { ms }, ..Read::page(0, isolation) };
        loop {
            let (page, mut memory) =
                (self.read_with(read, Consistency::Linearizable).await?, self.env.memory.account());
            for entry in page
                .entries
                .iter()
                .filter(|entry| entry.batch.max_timestamp() >= ms && entry.batch.marks_commit().is_none())
            {
                for placed in entry.batch.records(&mut memory)? {
                    let placed = placed?;
                    if placed.timestamp >= ms && placed.offset >= page.log.start {
                        return Ok(Some((placed.offset, placed.timestamp)));
                    }
                }
            }
            let Some(offset) = page.next_offset() else { return Ok(None) };
            read.from = Start::Offset { offset };
            tokio::task::yield_now().await;
        }
    }

    /// The same for the record with the highest timestamp.
    pub async fn offset_of_newest(&self, isolation: Isolation) -> Result<Option<(i64, i64)>> {
        let log = self.latest().await?;
        if let Some(found) = self.offset_at(log.highest_timestamp, isolation).await? {
            return Ok(Some(found));
        }
        // That record is gone, or is a marker.
        let (mut next, mut highest) = (Some(log.start), 0);
        while let Some(offset) = next {
            let page = self.read_reaching(Read::page(offset, isolation), isolation.end(&log)).await?;
            let with_records = page.entries.iter().filter(|entry| entry.batch.marks_commit().is_none());
            highest = with_records.map(|entry| entry.batch.max_timestamp()).fold(highest, i64::max);
            next = page.next_offset();
            tokio::task::yield_now().await;
        }
        self.offset_at(highest, isolation).await
    }
}
