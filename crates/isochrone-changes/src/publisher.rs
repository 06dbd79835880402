//! The connection to a publisher. The server opens it and logs in; here it carries queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Buf;
use isochrone_base::Bytes;
use isochrone_kv::BoxFuture;
use isochrone_types::{Error, SqlState};

/// A replication connection that is ready for a query.
pub trait Wire: Send {
    /// Sends a message.
    fn send<'a>(&'a mut self, tag: u8, body: &'a [u8]) -> BoxFuture<'a, Result<(), Error>>;
    /// The next message's type and body; an ErrorResponse as its error. May be dropped.
    fn receive(&mut self) -> BoxFuture<'_, Result<(u8, Bytes), Error>>;
}

/// Connects as a connection string says. Its errors do not quote the string.
pub type Dial = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Box<dyn Wire>, Error>> + Send + Sync>;

/// The error 08P01 for a message that cannot be read.
pub fn malformed() -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "the publisher sent an invalid message")
}

/// What is left of a message.
pub struct Fields(pub Bytes);

impl Fields {
    /// An unsigned number of so many bytes.
    pub fn number(&mut self, bytes: usize) -> Result<u64, Error> {
        self.0.try_get_uint(bytes).map_err(|_| malformed())
    }

    /// The next byte.
    pub fn byte(&mut self) -> Result<u8, Error> {
        self.number(1).map(|byte| byte as u8)
    }

    fn text(&mut self, bytes: usize) -> Result<String, Error> {
        let text =
            self.0.get(..bytes).and_then(|text| str::from_utf8(text).ok()).ok_or_else(malformed)?.to_owned();
        self.0.advance(bytes);
        Ok(text)
    }

    /// Text up to a zero byte.
    pub fn name(&mut self) -> Result<String, Error> {
        let name = self.text(self.0.iter().position(|byte| *byte == 0).ok_or_else(malformed)?)?;
        self.byte().map(|_| name)
    }

    /// Text behind its length; NULL is empty.
    pub fn value(&mut self) -> Result<String, Error> {
        let length = self.number(4)? as i32;
        self.text(length.max(0) as usize)
    }
}

/// Quotes a text as a SQL string.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// What the publications send of a table.
#[derive(Default)]
pub struct Published {
    /// The names of the columns that are sent.
    pub columns: BTreeSet<String>,
    /// A row is sent if one of them holds.
    pub filters: BTreeSet<String>,
    /// Whether the table is partitioned at the publisher.
    pub partitioned: bool,
}

/// A replication connection to another server.
pub struct Publisher(pub Box<dyn Wire>);

impl Publisher {
    /// Connects and logs in. Fails with 0A000 without a `dial`.
    pub async fn connect(dial: Option<&Dial>, connection: &str) -> Result<Publisher, Error> {
        let dial = dial.ok_or_else(|| Error::unsupported("a subscription in the embedded library"))?;
        dial(connection.to_owned()).await.map(Publisher)
    }

    /// Runs a command up to its end, or to the start of its COPY. Gives its rows.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        /// Answers are lists of tables and columns.
        const BYTES_MAX: usize = 16 << 20;
        self.0.send(b'Q', &[sql.as_bytes(), b"\0"].concat()).await?;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while bytes < BYTES_MAX {
            match self.0.receive().await? {
                (b'Z' | b'H' | b'W', _) => return Ok(rows),
                (b'D', body) => {
                    bytes += body.len();
                    let mut row = Fields(body);
                    rows.push((0..row.number(2)?).map(|_| row.value()).collect::<Result<_, _>>()?);
                }
                _ => {}
            }
        }
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the publisher's answer is too long"))
    }

    /// The tables of some publications, by schema and name; 42704 if one of the publications is not there.
    pub async fn tables(
        &mut self,
        publications: &[String],
    ) -> Result<BTreeMap<(String, String), Published>, Error> {
        let known = self.query("SELECT pubname FROM pg_publication").await?.concat();
        if let Some(name) = publications.iter().find(|name| !known.contains(name)) {
            return Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("publication \"{name}\" does not exist on the publisher"),
            ));
        }
        // A partition is left out if its rows come under the name of an ancestor.
        // Before PostgreSQL 15 the view has neither filters nor columns. Before 18 it may list generated columns,
        // which are not sent.
        let sql = format!(
            "SELECT schemaname, tablename, relkind, attname, coalesce(to_jsonb(t) ->> 'rowfilter', 'true')
             FROM pg_publication_tables t JOIN pg_namespace n ON nspname = schemaname
             JOIN pg_class c ON relnamespace = n.oid AND relname = tablename JOIN pg_attribute ON attrelid = c.oid
             WHERE pubname IN ({0}) AND NOT (relispartition AND EXISTS (
                    SELECT FROM pg_partition_ancestors(c.oid) a WHERE a.relid <> c.oid AND a.relid::oid IN (
                        SELECT r.oid FROM pg_publication_tables p JOIN pg_namespace s ON s.nspname = p.schemaname
                        JOIN pg_class r ON r.relnamespace = s.oid AND r.relname = p.tablename
                        WHERE p.pubname IN ({0}))))
                 AND attnum > 0 AND NOT attisdropped AND (attgenerated = ''
                    OR current_setting('server_version_num')::int >= 180000 OR version() LIKE '%Isochrone%')
             AND coalesce((to_jsonb(t) -> 'attnames') ? attname::text, true)",
            Vec::from_iter(publications.iter().map(|name| literal(name))).join(", ")
        );
        let mut tables = BTreeMap::<_, Published>::new();
        for row in self.query(&sql).await? {
            let [schema, name, kind, column, filter] =
                <[String; 5]>::try_from(row).map_err(|_| malformed())?;
            let table = tables.entry((schema, name)).or_default();
            table.columns.insert(column);
            table.filters.insert(filter);
            table.partitioned = kind == "p";
        }
        Ok(tables)
    }
}
