//! Changes as the events of Debezium's connector for PostgreSQL, in JSON and with its default settings.
//!
//!     insert, update, row of a snapshot    c, u, r
//!     delete                               d, tombstone
//!     update of the primary key            d, tombstone, c       the headers name the other key
//!     truncate                             t                     for every partition
//!
//! Events depend on no clock and no session. `harness/compat/kafka/debezium.py` compares them with
//! Debezium's. They differ where Debezium loses data:
//!
//! * A NULL stays one, though its column has a default. The schema names no default for such a column.
//! * Generated columns and types that Debezium does not know are not left out.
//! * The key is the row's primary key, whatever the replica identity is.

pub(crate) mod oversized;
mod schema;
mod types;

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_catalog::descriptor::ColumnDescriptor;
use isochrone_types::{Datum, Error, Settings, SqlState};

use self::oversized::{LARGE_BYTES, OMITTED, Row, shorten};
use self::types::{Kind, Writer, quoted};
use crate::{Change, Op, Table};

/// So many shapes are kept. The partitions of a table have one each.
const SHAPES_MAX: usize = 64;

/// A record of a change topic.
pub(crate) struct Event {
    /// `None` if the table has no primary key, and for TRUNCATE.
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Their values are JSON without a schema.
    pub headers: Vec<(String, Vec<u8>)>,
    /// What picks the partition: the key without its schema, or else the row id. `None`: all partitions.
    pub route: Option<Vec<u8>>,
}

/// Makes the events of one topic.
pub(crate) struct Envelopes {
    /// The topic's name.
    topic: String,
    /// The name of its database.
    database: String,
    /// Do keys and values carry their schemas?
    with_schema: bool,
    /// Of the latest tables, the newest first.
    shapes: VecDeque<Shape>,
}

/// What the events of a table have in common.
struct Shape {
    /// The table. It is held so that its address stays its own.
    table: Arc<Table>,
    /// Writes its values.
    writer: Writer,
    /// Its visible columns.
    fields: Vec<Field>,
    /// The columns of its primary key, or else the row id.
    key: Vec<Field>,
    /// Has it a primary key?
    has_key: bool,
    /// The schemas of keys and of values, if they are sent.
    schemas: [Option<String>; 2],
    /// The members of `source` that never change.
    source: String,
}

/// A column as a member of an object.
struct Field {
    /// Its position in a row.
    at: usize,
    /// Its name, as JSON.
    name: String,
    /// How its values are written.
    kind: Kind,
    /// May it be NULL?
    is_optional: bool,
    /// Its default as JSON, if the schema names one.
    default: Option<String>,
}

impl Envelopes {
    /// `with_schema`: each key and value is an object of `schema` and `payload`.
    pub fn new(topic: &str, database: &str, with_schema: bool) -> Envelopes {
        Envelopes {
            topic: topic.to_owned(),
            database: database.to_owned(),
            with_schema,
            shapes: VecDeque::new(),
        }
    }

    /// The events of a change, in order. 55000 for [`Op::Lost`].
    pub fn events(&mut self, change: &Change, lsn: u64, is_snapshot: bool) -> Result<Vec<Event>, Error> {
        let shape = self.shape(&change.table)?;
        let tail = shape.tail(change, lsn, is_snapshot);
        // Without a body it is a tombstone.
        let event = |key: Option<&str>, body: Option<(char, [Row<'_>; 2])>, header: Option<(&str, &str)>| {
            let mut headers =
                Vec::from_iter(header.map(|(name, key)| (name.to_owned(), key.as_bytes().to_vec())));
            let value = body.map(|(op, mut rows)| {
                headers.extend(shorten(&mut rows).map(|columns| (OMITTED.to_owned(), columns.into_bytes())));
                let [before, after] = rows.map(|row| row.json);
                let payload = format!(r#"{{"before":{before},"after":{after},"op":"{op}",{tail}}}"#);
                wrapped(shape.schemas[1].as_deref(), payload)
            });
            let route = key.map(|key| key.as_bytes().to_vec());
            let key =
                key.filter(|_| shape.has_key).map(|key| wrapped(shape.schemas[0].as_deref(), key.to_owned()));
            Event { key, value, headers, route }
        };
        let key_of = |row: &[Datum]| shape.object(&shape.key, row, |_| true).map(|key| key.json);
        let after = |row: &[Datum]| shape.object(&shape.fields, row, |_| true);

        Ok(match (change.op, change.old.as_deref(), change.new.as_deref()) {
            (Op::Insert, _, Some(new)) => {
                let op = if is_snapshot { 'r' } else { 'c' };
                vec![event(Some(&key_of(new)?), Some((op, [Row::null(), after(new)?])), None)]
            }
            (Op::Update, Some(old), Some(new)) => {
                let (old_key, new_key) = (key_of(old)?, key_of(new)?);
                if old_key == new_key {
                    let before = if shape.shows_old(old, new) { shape.before(old)? } else { Row::null() };
                    vec![event(Some(&new_key), Some(('u', [before, after(new)?])), None)]
                } else {
                    let to = shape.has_key.then_some(("__debezium.newkey", new_key.as_str()));
                    let from = shape.has_key.then_some(("__debezium.oldkey", old_key.as_str()));
                    vec![
                        event(Some(&old_key), Some(('d', [shape.before(old)?, Row::null()])), to),
                        event(Some(&old_key), None, to),
                        event(Some(&new_key), Some(('c', [Row::null(), after(new)?])), from),
                    ]
                }
            }
            (Op::Delete, Some(old), _) => {
                let key = key_of(old)?;
                vec![
                    event(Some(&key), Some(('d', [shape.before(old)?, Row::null()])), None),
                    event(Some(&key), None, None),
                ]
            }
            (Op::Truncate, ..) => {
                vec![event(None, Some(('t', [Row::null(), Row::null()])), None)]
            }
            (Op::Lost, ..) => {
                let message = format!("changes of table {} are gone", change.table.name());
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            _ => return Err(Error::internal("a change lacks its row")),
        })
    }

    /// The shape of a table, which is made unless it is kept.
    fn shape(&mut self, table: &Arc<Table>) -> Result<&Shape, Error> {
        if let Some(at) = self.shapes.iter().position(|shape| Arc::ptr_eq(&shape.table, table)) {
            return Ok(&self.shapes[at]);
        }
        let shape = Shape::new(table, self)?;
        self.shapes.retain(|kept| kept.table.descriptor.oid != table.descriptor.oid);
        self.shapes.truncate(SHAPES_MAX - 1);
        self.shapes.push_front(shape);
        Ok(&self.shapes[0])
    }
}

impl Shape {
    /// Of a table in this topic.
    fn new(table: &Arc<Table>, envelopes: &Envelopes) -> Result<Shape, Error> {
        let (descriptor, topic) = (&table.descriptor, envelopes.topic.as_str());
        let Settings { catalog, memory, .. } = table.settings.clone();
        let settings = Settings { catalog, memory, ..Settings::default() };
        let writer = Writer { settings, nests_arrays: !envelopes.with_schema };

        let field = |at: usize| Field::new(at, &descriptor.columns[at], &writer);
        let fields = descriptor.stored_positions().map(field).collect::<Result<Vec<_>, _>>()?;
        // A deferrable primary key is one of the other indexes.
        let deferrable = descriptor.indexes.iter().find(|index| index.primary);
        let positions = descriptor.key_positions(deferrable.unwrap_or(&descriptor.primary));
        let key = positions.into_iter().map(field).collect::<Result<Vec<_>, _>>()?;
        let has_key = deferrable.is_some() || !descriptor.has_row_id();

        let schemas = [
            envelopes.with_schema.then(|| schema::key(topic, &key)),
            envelopes.with_schema.then(|| schema::envelope(topic, &fields)),
        ];
        // Debezium names its topics "server.schema.table".
        let suffix = format!(".{}.{}", descriptor.schema, descriptor.name);
        let source = format!(
            r#""version":"{}","connector":"postgresql","name":{},"db":{},"schema":{},"table":{}"#,
            env!("CARGO_PKG_VERSION"),
            quoted(topic.strip_suffix(suffix.as_str()).unwrap_or(topic)),
            quoted(&envelopes.database),
            quoted(&descriptor.schema),
            quoted(&descriptor.name),
        );
        Ok(Shape { table: table.clone(), writer, fields, key, has_key, schemas, source })
    }

    /// The members of an envelope that say where and when the change was made.
    fn tail(&self, change: &Change, lsn: u64, is_snapshot: bool) -> String {
        let micros = change.ts.micros();
        let times = format!(r#""ts_ms":{},"ts_us":{micros},"ts_ns":{}"#, micros / 1000, micros * 1000);
        // The schema has only signed numbers.
        let (source, txn, lsn) = (&self.source, change.txn.cast_signed(), lsn.cast_signed());
        let place =
            format!(r#""snapshot":"{is_snapshot}","sequence":"[null,\"{lsn}\"]","txId":{txn},"lsn":{lsn}"#);
        let unused = r#""xmin":null,"origin":null,"origin_lsn":null"#;
        format!(r#""source":{{{source},{times},{place},{unused}}},"transaction":null,{times}"#)
    }

    /// Has an update a `before`? Only if its replica identity is the whole row, or has changed.
    fn shows_old(&self, old: &[Datum], new: &[Datum]) -> bool {
        let has_changed = |at: &usize| crate::event::differ(&old[*at], &new[*at]);
        self.table.descriptor.identity_index().is_none()
            || self.table.identity.iter().flatten().any(has_changed)
    }

    /// An old row as far as the replica identity shows it, with its key.
    fn before(&self, old: &[Datum]) -> Result<Row<'_>, Error> {
        let Some(identity) = &self.table.identity else { return Ok(Row::null()) };
        self.object(&self.fields, old, |at| identity.contains(&at) || self.key.iter().any(|key| key.at == at))
    }

    /// Fields of a row as an object. One that is not shown is null, or if it cannot be, its default or zero.
    fn object<'a>(
        &self,
        fields: &'a [Field],
        row: &[Datum],
        is_shown: impl Fn(usize) -> bool,
    ) -> Result<Row<'a>, Error> {
        let (mut out, mut large) = (String::from("{"), Vec::new());
        for (n, field) in fields.iter().enumerate() {
            out.extend([if n == 0 { "" } else { "," }, field.name.as_str(), ":"]);
            let start = out.len();
            if is_shown(field.at) {
                self.writer.write(&field.kind, &row[field.at], &mut out)?;
            } else if field.is_optional {
                out.push_str("null");
            } else {
                out.push_str(field.default.as_deref().unwrap_or(field.kind.zero()));
            }
            large.extend((out.len() - start >= LARGE_BYTES).then_some((start..out.len(), field)));
        }
        out.push('}');
        Ok(Row { json: out, large })
    }
}

impl Field {
    /// Of the column at this position.
    fn new(at: usize, column: &ColumnDescriptor, writer: &Writer) -> Result<Field, Error> {
        let kind = Kind::of(column.ty, &writer.settings)?;
        let default = schema::default(column, &kind, writer);
        Ok(Field { at, name: quoted(&column.name), kind, is_optional: !column.not_null, default })
    }
}

/// A key or a value, with its schema if it has one.
fn wrapped(schema: Option<&str>, payload: String) -> Vec<u8> {
    match schema {
        Some(schema) => format!(r#"{{"schema":{schema},"payload":{payload}}}"#).into_bytes(),
        None => payload.into_bytes(),
    }
}
