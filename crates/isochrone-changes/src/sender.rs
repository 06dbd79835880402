//! START_REPLICATION and READ_CHANGES: what goes to and fro in the CopyData messages of a replication connection.
//!
//! A task decodes one batch ahead, so that a long read does not hold up keepalives. What the client has flushed is stored once a
//! second and at the end: after a crash, a client that does not say where to begin may get that second again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_base::memory::Account;
use isochrone_gateway::database::Database;
use isochrone_jobs::claims::Claim;
use isochrone_jobs::state;
use isochrone_kv::BoxFuture;
use isochrone_log::journal::Checkpoint;
use isochrone_log::lsn::Lsn;
use isochrone_log::slots::Slot;
use isochrone_sched::{Activity, StreamProgress};
use isochrone_types::output::ReplicationStream;
use isochrone_types::{Error, SqlState};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::decoding::{Decoding, Message};
use crate::pace::Pace;
use crate::plugin::Options;
use crate::{Consumer, Event, Reader, Table, remote};

const BATCH_BYTES: usize = 64 << 10;
/// Between two keepalives, and two writes of the slot.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// Checkpoints that wait for the client's confirmation. Past it every second one is dropped.
const CHECKPOINTS_MAX: usize = 4_096;

/// Messages, and where the stream stands behind them.
struct Batch {
    messages: Vec<Message>,
    position: Lsn,
    checkpoint: Checkpoint,
    is_live: bool,
    _memory: Account,
}

/// See the module.
pub struct Sender {
    db: Arc<Database>,
    slot: Option<(Slot, Arc<Claim>)>,
    task: JoinSet<()>,
    batches: mpsc::Receiver<Result<Batch, Error>>,
    sent: Timestamp,
    flushed: Timestamp,
    /// The first is the last one that the client has passed.
    checkpoints: VecDeque<Checkpoint>,
    /// The session that shows `progress`.
    activity: Option<Arc<Activity>>,
    progress: StreamProgress,
    /// `wal_sender_timeout`.
    timeout: Option<Duration>,
    /// By the monotonic clock: when the client was heard, and when a keepalive and a write of the slot are due.
    heard: Duration,
    keepalive_due: Duration,
    store_due: Duration,
}

enum Source {
    Slot(Box<Decoding>, Pace),
    /// With the position behind its last mark, and the table that was described last.
    Reader(Box<Reader>, Timestamp, Option<Arc<Table>>),
}

async fn batch(source: &mut Source, db: &Arc<Database>) -> Result<Batch, Error> {
    let (mut messages, mut memory) = (Vec::new(), db.env().memory.account());
    loop {
        let before = messages.len();
        let (has_more, position, checkpoint, is_live) = match source {
            Source::Slot(decoding, pace) => {
                let read = decoding.next(pace.upto).await;
                let Some(record) = pace.after(db, read).await? else { continue };
                decoding.decode(record, &mut messages)?;
                (decoding.has_more(), decoding.position, decoding.checkpoint, pace.is_live)
            }
            Source::Reader(reader, position, described) => {
                let event = reader.follow().await?;
                if let Event::Resolved(ts) = event {
                    *position = ts.next();
                }
                messages.push(Message {
                    lsn: *position,
                    is_preface: false,
                    xid: 0,
                    data: remote::encode(&event, described)?,
                });
                (reader.has_more(), *position, Checkpoint::default(), true)
            }
        };
        memory.grow(messages[before..].iter().map(|m| m.data.len() + size_of::<Message>()).sum())?;
        if memory.held() >= BATCH_BYTES || !has_more {
            return Ok(Batch { messages, position, checkpoint, is_live, _memory: memory });
        }
    }
}

fn now(db: &Database) -> Duration {
    Duration::from_nanos(db.env().clock.monotonic_ns())
}

impl Sender {
    /// Acquires a slot and begins to stream its changes.
    pub async fn start(
        consumer: &Consumer,
        slot: &str,
        from: Timestamp,
        options: &Options,
        timeout: Option<Duration>,
    ) -> Result<Sender, Error> {
        let decoding = Decoding::open(consumer, slot, from, options).await?;
        let slot = Some((decoding.slot.clone(), decoding.claim.clone()));
        let mut sender =
            Sender::new(consumer, decoding.position, Source::Slot(decoding.into(), Pace::default()));
        (sender.slot, sender.timeout, sender.activity) =
            (slot, timeout, sender.db.sessions().get(consumer.shared.pid));
        sender.show();
        Ok(sender)
    }

    /// READ_CHANGES. Its client need not answer.
    pub async fn without_slot(consumer: &Consumer, after: &str, history: bool) -> Result<Sender, Error> {
        let after = consumer.moment(after).await?;
        let reader = consumer.read(after, &[]).await?;
        let reader = if history { reader.with_history().await? } else { reader };
        Ok(Sender::new(consumer, after.next(), Source::Reader(reader.into(), after.next(), None)))
    }

    fn new(consumer: &Consumer, sent: Timestamp, mut source: Source) -> Sender {
        let (db, (queue, batches)) = (consumer.db.clone(), mpsc::channel(1));
        let mut sender = Sender {
            slot: None,
            task: JoinSet::new(),
            batches,
            sent,
            flushed: Timestamp::MIN,
            checkpoints: [Checkpoint::default()].into(),
            activity: None,
            progress: StreamProgress::default(),
            timeout: None,
            heard: now(&db),
            keepalive_due: Duration::ZERO,
            store_due: Duration::ZERO,
            db,
        };
        let consumer = consumer.clone();
        sender.task.spawn(async move {
            while let Ok(place) = queue.reserve().await {
                let batch = batch(&mut source, &consumer.db).await;
                place.send(consumer.check_access().await.and(batch));
            }
        });
        sender
    }

    /// The next messages for the client; within a second there is one. May be dropped. An error ends the stream.
    pub async fn next(&mut self) -> Result<Vec<Vec<u8>>, Error> {
        let (now, time) = (now(&self.db), self.db.now().to_be_bytes());
        if now >= self.keepalive_due {
            self.keepalive_due = now + KEEPALIVE;
            let reply = self.timeout.is_some_and(|timeout| now > self.heard + timeout / 2);
            return Ok(vec![[&b"k"[..], &self.sent.0.to_be_bytes(), &time, &[reply.into()]].concat()]);
        }
        let batch = tokio::select! {
            biased;
            batch = self.batches.recv() => batch,
            () = self.db.timer().sleep(self.keepalive_due - now) => return Ok(Vec::new()),
        };
        let batch = batch.ok_or_else(|| Error::internal("decoding has ended"))??;
        if (self.sent..batch.position).contains(&self.db.log().newest_commit()) {
            // It has caught up, and the client may wait to hear that.
            self.keepalive_due = now;
        }
        (self.sent, self.progress.is_live) = (batch.position, batch.is_live);
        self.keep(batch.checkpoint);
        self.show();
        let wrap = |m: Message| {
            let lsn = if m.is_preface { 0 } else { m.lsn.0 }.to_be_bytes();
            [&b"w"[..], &lsn, &lsn, &time, &m.data].concat()
        };
        Ok(batch.messages.into_iter().map(wrap).collect())
    }

    fn keep(&mut self, checkpoint: Checkpoint) {
        self.checkpoints.pop_back_if(|last| last.end == checkpoint.end);
        if self.checkpoints.len() == CHECKPOINTS_MAX {
            self.checkpoints = self.checkpoints.iter().copied().step_by(2).collect();
        }
        self.checkpoints.push_back(checkpoint);
    }

    fn show(&self) {
        let progress = StreamProgress { sent: self.sent.0, ..self.progress };
        self.activity.iter().for_each(|activity| activity.set_stream(Some(progress)));
    }

    /// Resolves when the client has been silent for too long, unless it is heard before.
    pub fn timed_out(&self) -> impl Future<Output = Error> + use<> {
        let sleep = self
            .timeout
            .map(|timeout| self.db.timer().sleep((self.heard + timeout).saturating_sub(now(&self.db))));
        async move {
            sleep.unwrap_or_else(|| Box::pin(std::future::pending())).await;
            Error::new(
                SqlState::CONNECTION_FAILURE,
                "terminating walsender process due to replication timeout",
            )
        }
    }

    /// A message of the client; 08P01 for what is none.
    pub fn receive(&mut self, message: &[u8]) -> Result<(), Error> {
        self.heard = now(&self.db);
        match message.split_first().map(|(tag, rest)| (tag, rest.as_chunks::<8>())) {
            Some((b'r', ([written, flushed, applied, time], [reply]))) => {
                let [written, flushed, applied] = [*written, *flushed, *applied].map(u64::from_be_bytes);
                let reply_time = Some(i64::from_be_bytes(*time));
                self.progress = StreamProgress { written, flushed, applied, reply_time, ..self.progress };
                self.show();
                // GL6: it cannot have what was not sent.
                self.flushed = self.flushed.max(Timestamp(flushed).min(self.sent));
                if *reply != 0 {
                    self.keepalive_due = Duration::ZERO;
                }
                Ok(())
            }
            // The feedback of a hot standby means nothing to a logical slot.
            Some((b'h', _)) => Ok(()),
            _ => Err(Error::new(SqlState::PROTOCOL_VIOLATION, "invalid standby message")),
        }
    }

    /// Stores what the client has flushed, if that is due.
    pub async fn store(&mut self) -> Result<(), Error> {
        let Some((slot, claim)) = &self.slot else { return Ok(()) };
        let unless_transient = |e| if state::is_transient(&e) { Ok(()) } else { Err(e) };
        claim.renew().await.or_else(unless_transient)?;
        if self.flushed <= slot.confirmed || now(&self.db) < self.store_due {
            return Ok(());
        }
        let stored = self.confirm().await;
        self.store_due = now(&self.db) + KEEPALIVE;
        stored.or_else(unless_transient)
    }

    /// Stores what the client has flushed, and frees the slot.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.task.shutdown().await;
        self.confirm().await
    }

    async fn confirm(&mut self) -> Result<(), Error> {
        let Some((slot, _)) = &mut self.slot else { return Ok(()) };
        while self.checkpoints.get(1).is_some_and(|next| next.end <= self.flushed) {
            self.checkpoints.pop_front();
        }
        slot.confirm(&**self.db.store(), self.flushed, self.checkpoints[0]).await
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.activity.iter().for_each(|activity| activity.set_stream(None));
    }
}

impl ReplicationStream for Sender {
    fn next(&mut self) -> BoxFuture<'_, Result<Vec<Vec<u8>>, Error>> {
        Box::pin(Sender::next(self))
    }
    fn timed_out(&self) -> BoxFuture<'static, Error> {
        Box::pin(Sender::timed_out(self))
    }
    fn receive(&mut self, message: &[u8]) -> Result<(), Error> {
        Sender::receive(self, message)
    }
    fn store(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(Sender::store(self))
    }
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(Sender::finish(*self))
    }
}
