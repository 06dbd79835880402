//! `READ_CHANGES 'moment'`: the events of a reader over a replication connection, without a slot. Both ends are here; the messages are
//! in `docs/formats/log.md`. A message that cannot be read is an error, and ends the stream.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_jobs::state;
use isochrone_types::output::OutputColumn;
use isochrone_types::{Datum, Error, Settings, SqlState, Type, text};

use crate::publisher::{Publisher, Wire, literal, malformed};
use crate::{Event, Op, Table};

/// The tag, the two LSNs and the time of an XLogData message.
const HEADER_BYTES: usize = 25;

impl Table {
    /// Its visible columns, but for virtual ones.
    pub fn columns(&self) -> Vec<OutputColumn> {
        let (columns, table_oid) =
            (self.descriptor.columns.iter().filter(|c| !c.hidden && !c.is_virtual()), self.descriptor.oid);
        columns
            .map(|c| OutputColumn {
                name: c.name.clone(),
                ty: c.ty,
                table_oid,
                attnum: c.id as i16,
                declared: None,
            })
            .collect()
    }
}

/// The message for an event. `described`: the table of the change before.
pub(crate) fn encode(event: &Event, described: &mut Option<Arc<Table>>) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    let change = match event {
        Event::Change(change) => change,
        Event::Resolved(ts) => {
            put_u64(&mut out, ts.0);
            return Ok(out);
        }
    };
    let table = &change.table;
    let is_new = !described.replace(table.clone()).is_some_and(|before| Arc::ptr_eq(&before, table));
    [change.ts.0, change.txn, change.op as u64, is_new.into()].into_iter().for_each(|n| put_u64(&mut out, n));
    if is_new {
        let columns = table.columns();
        put_bytes(&mut out, table.name().as_bytes());
        put_u64(&mut out, columns.len() as u64);
        for c in columns {
            // The other end has no catalog.
            let ty = if c.ty.is_user_defined() || c.ty.element().unwrap_or(c.ty).is_reg() {
                Type::Text
            } else {
                c.ty
            };
            put_bytes(&mut out, c.name.as_bytes());
            [ty.oid(), ty.typmod() as u32, c.table_oid, c.attnum as u32]
                .into_iter()
                .for_each(|n| put_u64(&mut out, n.into()));
        }
    }
    for row in [&change.old_identity(), &change.new] {
        out.push(row.is_some().into());
        let values = row.iter().flatten().zip(&table.descriptor.columns);
        for (value, column) in values.filter(|(_, c)| !c.hidden && !c.is_virtual()) {
            out.push((!value.is_null()).into());
            if !value.is_null() {
                put_bytes(&mut out, text::try_to_text(value, &column.ty, &table.settings)?.as_bytes());
            }
        }
    }
    Ok(out)
}

/// What a [`RemoteReader`] hears.
pub enum RemoteEvent {
    /// Commit timestamp, transaction, operation, and the old and the new row of the reader's `table`.
    Change(Timestamp, u64, Op, [Option<Vec<Datum>>; 2]),
    /// See [`Event::Resolved`].
    Resolved(Timestamp),
    /// The server is there. It says so every second.
    Keepalive,
}

/// The client's end.
pub struct RemoteReader {
    /// The table of the last change, with its schema.
    pub table: String,
    /// Its columns.
    pub columns: Arc<[OutputColumn]>,
    server: Publisher,
    settings: Settings,
    history: bool,
    /// The last resolved mark, or where the stream began.
    resolved: Option<Timestamp>,
    /// The number and the hash of the changes since then: of this connection, and of those that were handed out.
    heard: (u64, DefaultHasher),
    given: (u64, u64),
}

impl RemoteReader {
    /// Asks for what was committed after a moment. `history`: see [`crate::Reader::with_history`].
    pub async fn open(wire: Box<dyn Wire>, after: &str, history: bool) -> Result<RemoteReader, Error> {
        let mut server = Publisher(wire);
        server
            .query(&format!("READ_CHANGES {}{}", literal(after), if history { " HISTORY" } else { "" }))
            .await?;
        let (table, columns, settings, resolved, heard, given) = Default::default();
        let mut reader = RemoteReader { table, columns, server, settings, history, resolved, heard, given };
        // A stream begins with a keepalive, which tells where.
        while reader.resolved.is_none() {
            matches!(reader.receive().await?, RemoteEvent::Keepalive).then_some(()).ok_or_else(malformed)?;
        }
        Ok(reader)
    }

    /// Goes on over a new connection, just after the last event.
    pub async fn resume(&mut self, wire: Box<dyn Wire>) -> Result<(), Error> {
        let after = self.resolved.ok_or_else(malformed)?.to_string();
        *self = RemoteReader { given: self.given, ..RemoteReader::open(wire, &after, self.history).await? };
        Ok(())
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> Result<RemoteEvent, Error> {
        let event = self.receive().await?;
        let heard = (self.heard.0, self.heard.1.finish());
        match event {
            RemoteEvent::Change(..) if heard.0 > self.given.0 => self.given = heard,
            RemoteEvent::Resolved(ts) if heard.0 == self.given.0 => {
                (self.resolved, self.heard, self.given) = (Some(ts), Default::default(), (0, 0));
            }
            // These were handed out before the connection was lost.
            RemoteEvent::Change(..) if heard.0 < self.given.0 || heard == self.given => {
                return Ok(RemoteEvent::Keepalive);
            }
            RemoteEvent::Resolved(_) if heard.0 == 0 => return Ok(RemoteEvent::Keepalive),
            RemoteEvent::Keepalive => {}
            _ => {
                let message = "the next node sent the interrupted transaction differently: read again from the last mark";
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
        }
        Ok(event)
    }

    async fn receive(&mut self) -> Result<RemoteEvent, Error> {
        let r = &mut match self.server.0.receive().await? {
            (b'd', body) if body.starts_with(b"w") => Reader::new(body),
            (b'd', ref body) if let Some(sent) = body.strip_prefix(b"k").and_then(<[u8]>::first_chunk) => {
                self.resolved.get_or_insert(Timestamp(u64::from_be_bytes(*sent)).prev());
                return Ok(RemoteEvent::Keepalive);
            }
            (b'd' | b'N' | b'S', _) => return Ok(RemoteEvent::Keepalive),
            _ => return Err(malformed()),
        };
        r.take(HEADER_BYTES)?;
        let ts = Timestamp(r.u64()?);
        if r.remaining() == 0 {
            return Ok(RemoteEvent::Resolved(ts));
        }
        let (txn, op) = (
            r.u64()?,
            [Op::Insert, Op::Update, Op::Delete, Op::Truncate, Op::Lost].get(usize::from(r.u8()?)),
        );
        if r.u8()? == 1 {
            self.table = state::text(r)?;
            let columns = (0..r.count(5)?).map(|_| {
                let (name, ty) = (state::text(r)?, Type::from_oid_typmod(r.u32()?, r.u32()? as i32));
                Ok(OutputColumn {
                    declared: None,
                    name,
                    ty: ty.unwrap_or(Type::Text),
                    table_oid: r.u32()?,
                    attnum: r.u32()? as i16,
                })
            });
            self.columns = columns.collect::<Result<_, Error>>()?;
        }
        let rows = r.take(r.remaining())?;
        self.heard.0 += 1;
        [self.table.as_bytes(), &rows].into_iter().for_each(|bytes| self.heard.1.write(bytes));
        let r = &mut Reader::new(rows);
        Ok(RemoteEvent::Change(ts, txn, *op.ok_or_else(malformed)?, [self.row(r)?, self.row(r)?]))
    }

    fn row(&self, r: &mut Reader) -> Result<Option<Vec<Datum>>, Error> {
        if r.u8()? == 0 {
            return Ok(None);
        }
        let value = |c: &OutputColumn| match r.u8()? {
            0 => Ok(Datum::Null),
            _ => text::parse_text(&c.ty, &state::text(r)?, &self.settings),
        };
        self.columns.iter().map(value).collect::<Result<_, _>>().map(Some)
    }
}
