//! The output plugin `test_decoding`: a line of text for each change. A transaction without changes has no lines.

use isochrone_catalog::publication::{Identity, flag};
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::type_names::format_type;
use isochrone_log::lsn::Lsn;
use isochrone_syntax::quote_ident;
use isochrone_types::text::{to_text, try_to_text};
use isochrone_types::{Datum, Error, Settings, Type};

use crate::event::differ;
use crate::journals::{Action, Transaction};
use crate::plugin::{Options, Plugin};
use crate::{Change, Table};

pub(crate) struct TestDecoding {
    xids: bool,
    only_local: bool,
    /// With `include-timestamp`: how times are written.
    times: Option<Settings>,
}

impl TestDecoding {
    pub fn new(options: &Options, settings: &Settings) -> Result<TestDecoding, Error> {
        let mut plugin = TestDecoding { xids: true, only_local: false, times: None };
        for (name, value) in options {
            match name.as_str() {
                "include-xids" => plugin.xids = flag(name, value)?,
                "include-timestamp" => plugin.times = flag(name, value)?.then(|| settings.clone()),
                "only-local" => plugin.only_local = flag(name, value)?,
                "skip-empty-xacts" | "force-binary" | "include-rewrites" | "stream-changes" => {
                    _ = flag(name, value)?
                }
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

fn labels(table: &Table) -> Result<&(String, Vec<String>), Error> {
    let names = table.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
    let columns = table.descriptor.columns.iter().map(|column| {
        let ty = format_type(names, &table.settings, column.declared().oid(), None);
        format!(" {}[{ty}]:", quote_ident(&column.name))
    });
    Ok(table.labels.get_or_init(|| (table.name(), columns.collect())))
}

fn columns(table: &Table, row: &[Datum], shown: impl Fn(&usize) -> bool) -> Result<String, Error> {
    let (_, labels) = labels(table)?;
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
        Ok([labels[at].as_str(), &value].concat())
    };
    table.descriptor.stored_positions().filter(shown).map(column).collect()
}

fn row_line(change: &Change) -> Result<String, Error> {
    let (table, descriptor) = (&change.table, &change.table.descriptor);
    let full = descriptor.replication.identity == Identity::Full;
    let key = descriptor.identity_index().map(|index| descriptor.key_positions(index)).unwrap_or_default();
    let identity =
        |old: &[Datum]| columns(table, old, |at| (full || key.contains(at)) && !old[*at].is_null());
    let rows = match (&change.old, &change.new) {
        (Some(old), Some(new)) if full || key.iter().any(|at| differ(&old[*at], &new[*at])) => {
            format!(" old-key:{} new-tuple:{}", identity(old)?, columns(table, new, |_| true)?)
        }
        (_, Some(new)) => columns(table, new, |_| true)?,
        (Some(old), None) if full || !key.is_empty() => identity(old)?,
        _ => " (no-tuple-data)".to_owned(),
    };
    Ok(format!("table {}: {}:{rows}", labels(table)?.0, change.op.name().to_ascii_uppercase()))
}

impl Plugin for TestDecoding {
    fn is_only_local(&self) -> bool {
        self.only_local
    }

    fn begin(&self, transaction: &Transaction) -> Vec<Vec<u8>> {
        vec![self.line("BEGIN", transaction.xid()).into()]
    }

    fn action(&mut self, _: Lsn, action: &Action, out: &mut Vec<Vec<u8>>) -> Result<(), Error> {
        out.push(match action {
            Action::Change(change) => row_line(change)?.into(),
            Action::Truncate(tables, options) => {
                let names = Vec::from_iter(tables.iter().map(|table| table.name())).join(", ");
                let options =
                    ["(no-flags)", "cascade", "restart_seqs", "restart_seqs cascade"][usize::from(*options)];
                format!("table {names}: TRUNCATE: {options}").into()
            }
            Action::Message(is_transactional, [prefix, content]) => {
                let kind = format!("message: transactional: {} prefix: ", u8::from(*is_transactional));
                [kind.as_bytes(), prefix, format!(", sz: {} content:", content.len()).as_bytes(), content]
                    .concat()
            }
        });
        Ok(())
    }

    fn commit(&self, transaction: &Transaction) -> Vec<u8> {
        let time = |settings| {
            format!(
                " (at {})",
                to_text(&Datum::Timestamptz(transaction.time()), &Type::Timestamptz(None), settings)
            )
        };
        (self.line("COMMIT", transaction.xid()) + &self.times.as_ref().map(time).unwrap_or_default()).into()
    }
}
