//! Changes as JSON. Rows are what `to_jsonb` makes of them. The first follower that comes to a plain window writes its text for all.

use std::fmt::Write;

use isochrone_base::{Bytes, Timestamp};
use isochrone_kv::BoxFuture;
use isochrone_log::windows::{SharedWindow, Styles, Text};
use isochrone_syntax::quote_ident;
use isochrone_types::containers::json::object::ObjectShape;
use isochrone_types::{Datum, Error, Settings, Type};

use crate::reader::Step;
use crate::{Change, Event, Reader, Table};

/// Text that a follower collects for itself at most, but for its last line.
const CHUNK_BYTES: usize = 64 << 10;
/// Text is shared of windows up to this size, and up to so many times their size. Past either, each follower writes its own.
const SHARED_WINDOW_BYTES_MAX: usize = 2 << 20;
const SHARED_TEXT_TIMES_MAX: usize = 8;
/// Between two resolved marks that follow no change.
const HEARTBEAT_US: u64 = 1_000_000;

/// What the changes of a table have in common.
pub(crate) struct Forms {
    name: Datum,
    key: ObjectShape,
    old: Option<ObjectShape>,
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
                old: self.identity.as_deref().map(shape).transpose()?,
                row: shape(&Vec::from_iter(table.stored_positions()))?,
            })
        });
        forms.as_ref().map_err(Error::clone)
    }
}

fn to_jsonb(value: Datum, settings: &Settings) -> Result<Datum, Error> {
    static TO_JSONB: std::sync::LazyLock<isochrone_types::ResolvedFunction> =
        std::sync::LazyLock::new(|| {
            isochrone_types::resolve_function("to_jsonb", &[Type::Record]).expect("it is built in")
        });
    isochrone_types::EvalContext::with_settings(settings, |context| TO_JSONB.call(&[value], context))
}

pub(crate) fn text(json: &Datum) -> &str {
    if let Datum::Jsonb(text) = json { text } else { "null" }
}

impl Change {
    /// The primary key or row id, the replica identity of the old row, and the new row: jsonb, or NULL.
    pub(crate) fn objects(&self) -> Result<[Datum; 3], Error> {
        let (forms, old, new) = (self.table.forms()?, self.old.as_ref(), self.new.as_ref());
        let object = |shape: &ObjectShape, row: Option<&Vec<Datum>>| {
            row.map_or(Ok(Datum::Null), |row| shape.object(row, &self.table.settings))
        };
        let identity = forms.old.as_ref().map_or(Ok(Datum::Null), |shape| object(shape, old))?;
        Ok([object(&forms.key, new.or(old))?, identity, object(&forms.row, new)?])
    }
}

pub(crate) fn styles(s: &Settings) -> Styles {
    let zone = s.time_zone.name().to_owned();
    (zone, s.date_style, s.date_order, s.interval_style, s.bytea_output, s.extra_float_digits)
}

/// Text that is not handed out yet.
struct Lines {
    out: String,
    events: bool,
    /// The last mark that was written; `MIN` after a change.
    marked: Timestamp,
}

impl Lines {
    fn line(&mut self, event: std::fmt::Arguments, json: std::fmt::Arguments) {
        let _infallible = if self.events {
            writeln!(self.out, "event: {event}\ndata: {{{json}}}\n")
        } else {
            writeln!(self.out, "{{{json}}}")
        };
    }

    fn write(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Change(c) => {
                let (table, objects) = (&c.table.forms()?.name, c.objects()?);
                let ([key, old, new], table, op) = (objects.each_ref().map(text), text(table), c.op.name());
                let place =
                    format_args!(r#""commit_ts": "{}", "txn": "{:016x}", "seq": {}"#, c.ts, c.txn, c.seq);
                self.line(
                    format_args!("change"),
                    format_args!(
                        r#"{place}, "table": {table}, "op": "{op}", "key": {key}, "old": {old}, "new": {new}"#
                    ),
                );
                self.marked = Timestamp::MIN;
            }
            Event::Resolved(ts) if ts >= self.marked.plus_micros(HEARTBEAT_US) => {
                self.line(format_args!("resolved\nid: {ts}"), format_args!(r#""resolved": "{ts}""#));
                self.marked = ts;
            }
            Event::Resolved(_) => {}
        }
        Ok(())
    }

    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.out).into()
    }

    /// The text of the window at which the reader stands, which then stands behind it. `None`: the reader goes on by itself, after
    /// what was written here.
    async fn share(&mut self, reader: &mut Reader, window: &SharedWindow) -> Result<Option<Bytes>, Error> {
        if window.bytes() > SHARED_WINDOW_BYTES_MAX || !self.out.is_empty() {
            return Ok(None);
        }
        let shared = window.json[usize::from(self.events)].get_or_try_init(|| async {
            let mut memory = reader.settings().memory.account();
            while reader.has_changes() {
                self.write(reader.follow().await?)?;
                let bytes = self.out.capacity();
                if self.out.len() > window.bytes() * SHARED_TEXT_TIMES_MAX || memory.set(bytes).is_err() {
                    return Ok::<_, Error>(None);
                }
            }
            Ok(Some(Text { bytes: self.take(), styles: styles(reader.settings()), _memory: memory }))
        });
        let text = shared.await?.as_ref().filter(|text| text.styles == styles(reader.settings()));
        Ok(text.map(|text| {
            self.marked = reader.skip_changes();
            text.bytes.clone()
        }))
    }

    async fn collect(&mut self, reader: &mut Reader) -> Result<Bytes, Error> {
        while self.out.is_empty() || reader.has_more() && self.out.len() < CHUNK_BYTES {
            match reader.follow_in_steps().await? {
                Step::Event(event) => self.write(event)?,
                Step::Window(window) => {
                    if let Some(text) = self.share(reader, &window).await? {
                        return Ok(text);
                    }
                }
            }
        }
        Ok(self.take())
    }
}

/// Follows the log as lines of JSON, or as server-sent events whose ids are the resolved marks.
pub struct JsonLines {
    reader: Option<Reader>,
    lines: Lines,
}

impl JsonLines {
    /// `events`: as server-sent events.
    pub fn new(reader: Reader, events: bool) -> JsonLines {
        JsonLines {
            reader: Some(reader),
            lines: Lines { out: String::new(), events, marked: Timestamp::MIN },
        }
    }

    /// Some whole lines, in UTF-8. An error is the last one.
    pub fn next_lines(&mut self) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let e = match self.lines.collect(self.reader.as_mut()?).await {
                Ok(text) => return Some(text),
                Err(e) => e,
            };
            self.reader = None;
            let message = to_jsonb(Datum::text(&e.message), &Default::default()).unwrap_or_default();
            let json = format_args!(r#""error": {}, "sqlstate": "{}""#, text(&message), e.sqlstate.code());
            self.lines.line(format_args!("error"), json);
            Some(self.lines.take())
        })
    }
}
