//! Changes as JSON. Rows are what `to_jsonb` makes of them.

use std::fmt::Write;

use isochrone_base::Timestamp;
use isochrone_types::json::object::ObjectShape;
use isochrone_types::{Datum, Error, Type};

use super::{Change, Event, Reader, Table};
use crate::pg_catalog::quote_ident;

/// Text that [`JsonLines::next`] collects at most, but for its last line.
const CHUNK_BYTES: usize = 64 << 10;
/// Between two resolved marks that follow no change.
const HEARTBEAT_US: u64 = 1_000_000;

/// What the changes of a table have in common.
pub(super) struct Forms {
    name: Datum,
    key: ObjectShape,
    row: ObjectShape,
}

impl Table {
    /// With its schema, quoted where SQL needs it.
    pub fn name(&self) -> String {
        format!("{}.{}", quote_ident(&self.descriptor.schema), quote_ident(&self.descriptor.name))
    }

    fn forms(&self) -> Result<&Forms, Error> {
        let (table, settings) = (&self.descriptor, &self.settings);
        let shape = |positions: &[usize]| {
            let fields =
                positions.iter().map(|at| (table.columns[*at].name.as_str(), *at, table.columns[*at].ty));
            ObjectShape::new(fields, settings)
        };
        let forms = self.json.get_or_init(|| {
            Ok(Forms {
                name: to_jsonb(self.name().into(), settings)?,
                key: shape(&table.key_positions(&table.primary))?,
                row: shape(&Vec::from_iter(table.visible_positions()))?,
            })
        });
        forms.as_ref().map_err(Error::clone)
    }
}

fn to_jsonb(value: Datum, settings: &isochrone_types::Settings) -> Result<Datum, Error> {
    static TO_JSONB: std::sync::LazyLock<isochrone_types::ResolvedFunction> =
        std::sync::LazyLock::new(|| {
            isochrone_types::resolve_function("to_jsonb", &[Type::Record]).expect("it is built in")
        });
    isochrone_types::EvalContext::with_settings(settings, |context| TO_JSONB.call(&[value], context))
}

fn text(json: &Datum) -> &str {
    if let Datum::Jsonb(text) = json { text } else { "null" }
}

impl Change {
    /// The primary key or row id, the old row and the new row: jsonb, or NULL.
    pub(super) fn objects(&self) -> Result<[Datum; 3], Error> {
        let (forms, old, new) = (self.table.forms()?, self.old.as_ref(), self.new.as_ref());
        let object = |shape: &ObjectShape, row: Option<&Vec<Datum>>| {
            row.map_or(Ok(Datum::Null), |row| shape.object(row, &self.table.settings))
        };
        Ok([object(&forms.key, new.or(old))?, object(&forms.row, old)?, object(&forms.row, new)?])
    }
}

/// Follows the log as lines of JSON, or as server-sent events whose ids are the resolved marks.
pub struct JsonLines {
    reader: Option<Reader>,
    events: bool,
    /// The last mark that was sent; `MIN` after a change.
    marked: Timestamp,
}

impl JsonLines {
    /// `events`: as server-sent events.
    pub fn new(reader: Reader, events: bool) -> JsonLines {
        JsonLines { reader: Some(reader), events, marked: Timestamp::MIN }
    }

    fn line(&self, out: &mut String, event: &str, json: std::fmt::Arguments) {
        let _infallible = if self.events {
            writeln!(out, "event: {event}\ndata: {{{json}}}\n")
        } else {
            writeln!(out, "{{{json}}}")
        };
    }

    async fn collect(&mut self, out: &mut String) -> Result<(), Error> {
        while let Some(reader) =
            self.reader.as_mut().filter(|r| out.is_empty() || r.has_more() && out.len() < CHUNK_BYTES)
        {
            match reader.follow().await? {
                Event::Change(c) => {
                    let (table, objects) = (&c.table.forms()?.name, c.objects()?);
                    let ([key, old, new], table, op) =
                        (objects.each_ref().map(text), text(table), c.op.name());
                    let place =
                        format_args!(r#""commit_ts": "{}", "txn": "{:016x}", "seq": {}"#, c.ts, c.txn, c.seq);
                    self.line(out, "change", format_args!(r#"{place}, "table": {table}, "op": "{op}", "key": {key}, "old": {old}, "new": {new}"#));
                    self.marked = Timestamp::MIN;
                }
                Event::Resolved(ts) if ts >= self.marked.plus_micros(HEARTBEAT_US) => {
                    self.line(out, &format!("resolved\nid: {ts}"), format_args!(r#""resolved": "{ts}""#));
                    self.marked = ts;
                }
                Event::Resolved(_) => {}
            }
        }
        Ok(())
    }

    /// Some whole lines. An error is the last one.
    pub async fn next(&mut self) -> Option<String> {
        let mut out = String::new();
        if let Err(e) = self.collect(&mut out).await {
            let message = to_jsonb(Datum::text(&e.message), &Default::default()).unwrap_or_default();
            self.line(
                &mut out,
                "error",
                format_args!(r#""error": {}, "sqlstate": "{}""#, text(&message), e.sqlstate.code()),
            );
            self.reader = None;
        }
        (!out.is_empty()).then_some(out)
    }
}
