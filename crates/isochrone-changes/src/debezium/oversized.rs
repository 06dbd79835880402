//! Makes an event fit into a record. Its largest values give way to Debezium's placeholder for a value that
//! is unavailable, and a header names them. The number of events stays the same, and so do their positions.

use std::cmp::Reverse;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::Field;
use super::types::{Kind, quoted};

/// The most that the two rows of an event take together.
pub(crate) const ROWS_BYTES_MAX: usize = 32 << 20;
/// A shorter value always stays. Two rows of the widest table fit, if they have only such values.
pub(super) const LARGE_BYTES: usize = 4 << 10;
/// The header's name. Its value is `{"before": [column, ..], "after": [column, ..]}`.
pub(crate) const OMITTED: &str = "__isochrone.omitted";
const UNAVAILABLE: &str = "__debezium_unavailable_value";

/// A row as an object of JSON.
pub(super) struct Row<'a> {
    /// The object, or null.
    pub json: String,
    /// Where its large values lie, in their order.
    pub large: Vec<(Range<usize>, &'a Field)>,
}

impl Row<'_> {
    /// No row.
    pub fn null() -> Self {
        Row { json: "null".to_owned(), large: Vec::new() }
    }
}

/// It has the column's type, so that the event still matches its schema.
fn placeholder(kind: &Kind) -> String {
    match kind {
        Kind::Text(_) | Kind::Enum(_) => quoted(UNAVAILABLE),
        Kind::Bytes | Kind::Bits(_) => quoted(&BASE64.encode(UNAVAILABLE)),
        Kind::Hstore => quoted(&format!(r#"{{"{UNAVAILABLE}":"{UNAVAILABLE}"}}"#)),
        Kind::Array(element) if matches!(**element, Kind::Text(_) | Kind::Bytes) => {
            format!("[{}]", placeholder(element))
        }
        _ => kind.zero().to_owned(),
    }
}

/// Shortens the rows before and after a change if they are too large, and then gives the header's value.
/// The old row gives way first, since a copy of the table needs only the new one.
pub(super) fn shorten(rows: &mut [Row<'_>; 2]) -> Option<String> {
    let [old, new] = rows;
    if old.json.len() + new.json.len() <= ROWS_BYTES_MAX {
        return None;
    }
    let spared: usize =
        old.large.iter().map(|(range, field)| range.len() - placeholder(&field.kind).len()).sum();
    let after = shorten_to(new, ROWS_BYTES_MAX.saturating_sub(old.json.len() - spared));
    let before = shorten_to(old, ROWS_BYTES_MAX.saturating_sub(new.json.len()));
    Some(format!(r#"{{"before":[{before}],"after":[{after}]}}"#))
}

/// Returns the names of the columns that it has replaced.
fn shorten_to(row: &mut Row<'_>, bytes_max: usize) -> String {
    let (mut omitted, mut bytes) = (std::mem::take(&mut row.large), row.json.len());
    omitted.sort_by_key(|(range, _)| Reverse(range.len()));
    omitted.retain(|(range, field)| {
        let is_too_large = bytes > bytes_max;
        bytes -= range.len() - placeholder(&field.kind).len();
        is_too_large
    });
    omitted.sort_by_key(|(range, _)| range.start);
    let (mut json, mut copied) = (String::new(), 0);
    for (range, field) in &omitted {
        json.extend([&row.json[copied..range.start], placeholder(&field.kind).as_str()]);
        copied = range.end;
    }
    row.json = json + &row.json[copied..];
    Vec::from_iter(omitted.iter().map(|(_, field)| field.name.as_str())).join(",")
}
