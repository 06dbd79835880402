//! The global log as a stream.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use isochrone_base::Timestamp;
use isochrone_base::memory::Budget;
use isochrone_changes::{self as log, RemoteEvent, RemoteReader};
use isochrone_types::{Datum, Settings};

use crate::{Database, Error, Row, RowLayout, SqlState};

/// A server that is silent for so long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What a [`Change`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Op {
    /// It has a new row.
    Insert,
    /// It has an old and a new row, with the same primary key.
    Update,
    /// It has an old row.
    Delete,
    /// All rows go.
    Truncate,
    /// The table's changes are gone, from here to where it is dropped, truncated or rewritten.
    Lost,
}

impl Op {
    /// In lower case.
    pub fn name(self) -> &'static str {
        ["insert", "update", "delete", "truncate", "lost"][self as usize]
    }

    fn from_engine(op: log::Op) -> Op {
        match op {
            log::Op::Insert => Op::Insert,
            log::Op::Update => Op::Update,
            log::Op::Delete => Op::Delete,
            log::Op::Truncate => Op::Truncate,
            log::Op::Lost => Op::Lost,
        }
    }
}

/// What a transaction did to a row or a table.
#[derive(Clone, Debug)]
pub struct Change {
    /// When it was committed.
    pub commit_ts: Timestamp,
    /// Tells the transactions of one timestamp apart.
    pub txn: u64,
    /// The table, with its schema.
    pub table: String,
    /// What was done.
    pub op: Op,
    /// The row before, as its table's REPLICA IDENTITY asks: other columns are NULL.
    pub old: Option<Row>,
    /// The row after.
    pub new: Option<Row>,
}

/// An item of the log.
#[derive(Clone, Debug)]
pub enum LogEvent {
    /// The changes of a transaction come one after the other.
    Change(Change),
    /// All transactions up to here are complete. Its text is where to go on after a restart.
    Resolved(Timestamp),
}

/// See [`Database::changes`] and [`ChangeStream::connect`]. Also a `futures::Stream`. It ends only after an error.
pub struct ChangeStream(BoxStream<'static, Result<LogEvent, Error>>);

fn row(table: &log::Table, values: Vec<Datum>) -> Result<Row, Error> {
    let shown = table.descriptor.columns.iter().zip(values).filter(|(c, _)| !c.hidden);
    RowLayout::new(&table.columns()).row(shown.map(|(_, value)| value), &table.settings)
}

impl Database {
    /// Follows the transactions committed after `from`, in their order: `now`, `-5m`, a time, or the text of a resolved mark.
    /// 72000 if that is older than the history that is kept.
    pub async fn changes(&self, from: &str) -> Result<ChangeStream, Error> {
        let consumer = self.session().await?.consumer()?;
        let reader = consumer.read(consumer.moment(from).await?, &[]).await?;
        let events = stream::try_unfold(reader, |mut reader| async move {
            let event = match reader.follow().await? {
                log::Event::Resolved(ts) => LogEvent::Resolved(ts),
                log::Event::Change(c) => {
                    let [old, new] = [c.old_identity(), c.new]
                        .map(|values| values.map(|values| row(&c.table, values)).transpose());
                    LogEvent::Change(Change {
                        commit_ts: c.ts,
                        txn: c.txn,
                        table: c.table.name(),
                        op: Op::from_engine(c.op),
                        old: old?,
                        new: new?,
                    })
                }
            };
            Ok(Some((event, reader)))
        });
        Ok(ChangeStream(events.boxed()))
    }
}

impl ChangeStream {
    /// As [`Database::changes`], from a server. `connection` is a `postgresql://` URL or `name=value` pairs, with a role that may
    /// replicate. Values of user-defined and `reg` types come as text. The runtime must have I/O enabled.
    ///
    /// After 08006, connect to any node with the last resolved mark, and discard the changes that came after that mark.
    pub async fn connect(connection: &str, from: &str) -> Result<ChangeStream, Error> {
        let wire = isochrone_server::publisher::dial(Budget::unlimited())(connection.to_owned()).await?;
        let events = stream::try_unfold(RemoteReader::open(wire, from).await?, |mut reader| async move {
            let silent = |_| Error::new(SqlState::CONNECTION_FAILURE, "the server has stopped sending");
            loop {
                let event = match tokio::time::timeout(SILENCE_MAX, reader.next()).await.map_err(silent)?? {
                    RemoteEvent::Keepalive => continue,
                    RemoteEvent::Resolved(ts) => LogEvent::Resolved(ts),
                    RemoteEvent::Change(commit_ts, txn, op, rows) => {
                        let (layout, settings) = (RowLayout::new(&reader.columns), Settings::default());
                        let [old, new] =
                            rows.map(|row| row.map(|values| layout.row(values, &settings)).transpose());
                        let (table, op) = (reader.table.clone(), Op::from_engine(op));
                        LogEvent::Change(Change { commit_ts, txn, table, op, old: old?, new: new? })
                    }
                };
                return Ok(Some((event, reader)));
            }
        });
        Ok(ChangeStream(events.boxed()))
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> Option<Result<LogEvent, Error>> {
        self.0.next().await
    }
}

impl Stream for ChangeStream {
    type Item = Result<LogEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}
