//! The output plugin `test_decoding`: a line of text for each change. A transaction without changes has no lines.

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::publication::{Identity, flag};
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::type_names::format_type;
use isochrone_log::lsn::time_of;
use isochrone_syntax::quote_ident;
use isochrone_types::text::{to_text, try_to_text};
use isochrone_types::{Datum, Error, Settings, Type};

use crate::plugin::{Options, Plugin};
use crate::{Change, Op, Table};

pub(crate) struct TestDecoding {
    xids: bool,
    /// With `include-timestamp`: how times are written.
    times: Option<Settings>,
}

impl TestDecoding {
    pub fn new(options: &Options, settings: &Settings) -> Result<TestDecoding, Error> {
        let mut plugin = TestDecoding { xids: true, times: None };
        for (name, value) in options {
            match name.as_str() {
                "include-xids" => plugin.xids = flag(name, value)?,
                "include-timestamp" => plugin.times = flag(name, value)?.then(|| settings.clone()),
                "only-local" if flag(name, value)? => {
                    return Err(Error::unsupported("the option only-local"));
                }
                "skip-empty-xacts" | "only-local" | "force-binary" | "include-rewrites"
                | "stream-changes" => _ = flag(name, value)?,
                _ => {
                    return Err(Error::invalid_parameter(format!(
                        "option \"{name}\" = \"{value}\" is unknown"
                    )));
                }
            }
        }
        Ok(plugin)
    }

    fn line(&self, word: &str, xid: u32) -> String {
        if self.xids { format!("{word} {xid}") } else { word.to_owned() }
    }
}

fn columns(table: &Table, row: &[Datum], shown: impl Fn(&usize) -> bool) -> Result<String, Error> {
    let names = table.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
    let column = |at: usize| {
        let column = &table.descriptor.columns[at];
        let text = || try_to_text(&row[at], &column.ty, &table.settings);
        let value = match (&row[at], column.declared()) {
            (Datum::Null, _) => "null".to_owned(),
            (Datum::Bool(value), Type::Bool) => value.to_string(),
            (Datum::Bits(bits), _) if column.domain.is_none() => format!("B'{bits}'"),
            (
                _,
                Type::Int2
                | Type::Int4
                | Type::Int8
                | Type::Oid
                | Type::Float4
                | Type::Float8
                | Type::Numeric(_),
            ) => text()?,
            _ => format!("'{}'", text()?.replace('\'', "''")),
        };
        let ty = format_type(names, &table.settings, column.declared().oid(), None);
        Ok(format!(" {}[{ty}]:{value}", quote_ident(&column.name)))
    };
    table.descriptor.visible_positions().filter(shown).map(column).collect()
}

impl Plugin for TestDecoding {
    fn begin(&self, _: Timestamp, xid: u32) -> Vec<u8> {
        self.line("BEGIN", xid).into()
    }

    fn change(&mut self, change: &Change, out: &mut Vec<Vec<u8>>) -> Result<bool, Error> {
        let (table, descriptor) = (&change.table, &change.table.descriptor);
        let full = descriptor.replication.identity == Identity::Full;
        let key =
            descriptor.identity_index().map(|index| descriptor.key_positions(index)).unwrap_or_default();
        let identity =
            |old: &[Datum]| columns(table, old, |at| (full || key.contains(at)) && !old[*at].is_null());
        let rows = match (&change.old, &change.new) {
            _ if change.op == Op::Truncate => return Ok(true),
            (Some(old), Some(new)) if full || key.iter().any(|at| old[*at] != new[*at]) => {
                format!(" old-key:{} new-tuple:{}", identity(old)?, columns(table, new, |_| true)?)
            }
            (_, Some(new)) => columns(table, new, |_| true)?,
            (Some(old), None) if full || !key.is_empty() => identity(old)?,
            _ => " (no-tuple-data)".to_owned(),
        };
        out.push(format!("table {}: {}:{rows}", table.name(), change.op.name().to_uppercase()).into());
        Ok(true)
    }

    fn truncate(&self, tables: &[Arc<Table>]) -> Vec<u8> {
        format!(
            "table {}: TRUNCATE: (no-flags)",
            Vec::from_iter(tables.iter().map(|table| table.name())).join(", ")
        )
        .into()
    }

    fn commit(&self, ts: Timestamp, xid: u32) -> Vec<u8> {
        let time = |settings| {
            format!(" (at {})", to_text(&Datum::Timestamptz(time_of(ts)), &Type::Timestamptz(None), settings))
        };
        (self.line("COMMIT", xid) + &self.times.as_ref().map(time).unwrap_or_default()).into()
    }
}
