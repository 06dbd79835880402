//! What a statement gives its client, in any protocol: columns, rows, notices and notifications.

use isochrone_kv::BoxFuture;

use crate::{Datum, Error, Type};

/// A column of a result.
#[derive(Clone, PartialEq, Debug)]
pub struct OutputColumn {
    /// Name.
    pub name: String,
    /// Type with its modifier.
    pub ty: Type,
    /// Oid of the table it comes from, 0 if none.
    pub table_oid: u32,
    /// Number of the column in that table, 0 if none.
    pub attnum: i16,
    /// Type as it is declared, where that is known. It may be `refcursor` or an array of a domain.
    pub declared: Option<Type>,
}

impl OutputColumn {
    /// The type that the protocol reports.
    pub fn described(&self) -> Type {
        self.declared.filter(|ty| ty.is_described_apart()).unwrap_or(self.ty)
    }
}

/// Takes result rows as they are made. `row` only encodes into a buffer; `ready` waits while the buffer is over its
/// bound and the other side is slow, so that a large result needs bounded memory.
pub trait RowSink: Send {
    /// One row, as many datums as the result has columns.
    fn row(&mut self, row: &[Datum]) -> Result<(), Error>;
    /// One row of COPY TO STDOUT, or its header: clients take each call's data for a row.
    fn copy_data(&mut self, data: &[u8]) -> Result<(), Error>;
    /// COPY TO STDOUT begins: number of columns (text format).
    fn copy_out(&mut self, columns: usize) -> Result<(), Error>;
    /// The same in binary format.
    fn copy_out_binary(&mut self, columns: usize) -> Result<(), Error> {
        self.copy_out(columns)
    }
    /// Resolves when more rows may come. Called between batches.
    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>>;
    /// Might [`RowSink::ready`] send rows to the client now?
    fn is_about_to_send(&self) -> bool {
        true
    }
    /// Could rows given to this sink have reached the client already? While not, the session may retry a statement
    /// after calling [`RowSink::reset`].
    fn sent(&self) -> bool;
    /// Forgets the rows of the running statement (before a retry).
    fn reset(&mut self);
}

/// What NOTIFY sends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Notification {
    /// The sender's `pg_backend_pid()`.
    pub pid: i32,
    /// The channel.
    pub channel: String,
    /// The payload.
    pub payload: String,
}

/// A NOTICE or WARNING for the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notice {
    /// `NOTICE`, `WARNING`, `INFO`.
    pub severity: &'static str,
    /// SQLSTATE.
    pub sqlstate: &'static str,
    /// Text.
    pub message: String,
    /// Detail, hint and the other optional fields, as an error holds them.
    pub fields: Option<Error>,
}

impl Notice {
    /// One without optional fields.
    pub fn new(severity: &'static str, sqlstate: &'static str, message: String) -> Notice {
        Notice { severity, sqlstate, message, fields: None }
    }
}

/// What follows START_REPLICATION: the contents of CopyData messages in both directions.
pub trait ReplicationStream: Send {
    /// The next messages for the client. The future may be dropped. An error ends the stream.
    fn next(&mut self) -> BoxFuture<'_, Result<Vec<Vec<u8>>, Error>>;
    /// Resolves when the client has been silent for too long.
    fn timed_out(&self) -> BoxFuture<'static, Error>;
    /// Takes a message of the client.
    fn receive(&mut self, message: &[u8]) -> Result<(), Error>;
    /// Stores the position that the client has flushed, if that is due.
    fn store(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Stores that position and frees the slot.
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<(), Error>>;
}
