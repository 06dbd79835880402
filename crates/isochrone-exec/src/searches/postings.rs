//! Reading an inverted index: the primary keys of the rows that may satisfy the searches of a scan.
//!
//! The entries of one term lie in the order of their primary keys, and [`merge`] combines such lists. The
//! entries of a span of terms are sorted in memory first, unless they are all that the scan reads.
//!
//! The scan's filter can check each row, so a span that does not fit in memory is left out.

mod list;
mod merge;

use isochrone_plan::node::{Operands, Scan, Search};
use isochrone_plan::scalar::eval::{RowRef, eval};
use isochrone_types::search::condition::Condition;
use isochrone_types::search::inverted::{Lookup, Probe, Spans, Strategy, Window};
use isochrone_types::{Datum, Error, Type};

use self::merge::Postings;
use crate::Exec;
use crate::operators::spans::local_range;

/// How a scan with searches finds its rows.
pub(crate) enum Source {
    /// The searches rule out no row, as with `@> '{}'`.
    Table,
    /// These entries lead to each row once.
    Entries(Spans),
    Merged(Box<Postings>),
}

/// Does an entry count? Its key ends with its value.
pub(crate) fn admits(window: Option<&Window>, key: &[u8], primary: &[u8]) -> bool {
    window.is_none_or(|window| window.admits(&key[..key.len().saturating_sub(primary.len())]))
}

/// `None`: it rules out no row.
fn probe(search: &Search, ty: Type, row: RowRef<'_>, x: &Exec<'_>) -> Result<Option<Probe>, Error> {
    let Search { key, mut strategy, form, .. } = *search;
    let mut operands =
        search.operands.iter().map(|e| eval(e, row, &x.cx())).collect::<Result<Vec<_>, _>>()?;
    match (form, operands.first()) {
        (Operands::Elements, Some(Datum::Array(array))) => operands = array.items.clone(),
        (Operands::Converted, Some(moment)) if !moment.is_null() => {
            let Some([low, high]) = local_range(moment, ty, x.eval.settings) else { return Ok(None) };
            (strategy, operands) = match strategy {
                Strategy::Less | Strategy::AtMost => (Strategy::AtMost, vec![high]),
                _ => (Strategy::AtLeast, vec![low]),
            };
        }
        _ => {}
    }
    operands.retain(|operand| !operand.is_null());
    Ok(Some(Probe { key, strategy, operands }))
}

/// Evaluates the searches of a scan. `row` is what their operands see. True: every row that the source
/// finds satisfies [`Scan::text_matches`].
pub(crate) async fn open(scan: &Scan, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<(Source, bool), Error> {
    let layout = scan.table.layout(&scan.table.indexes[scan.index - 1]);
    let mut probes = Vec::new();
    for search in &scan.searches {
        probes.extend(probe(search, layout.keys[search.key].1, row, x)?);
    }
    let query = layout.query(&scan.reader.index_prefix, &probes, x.eval.settings)?;
    // A scan that peeks may read an entry and its row at different moments.
    let is_exact = !scan.text_matches.is_empty() && !scan.peek && layout.decides_text_matches(&probes);
    let required = match &query {
        Condition::AtLeast(needed, parts) if *needed == parts.len() => &parts[..],
        Condition::Always => return Ok((Source::Table, false)),
        whole => std::slice::from_ref(whole),
    };
    let stream = required.iter().find_map(|part| match part {
        Condition::Leaf(Lookup::Term(term)) => Some(Spans::prefix(term, true)),
        Condition::Leaf(Lookup::Spans(spans)) if spans.is_distinct => Some(spans.clone()),
        _ => None,
    });
    let is_one_stream = required.len() == 1 && stream.is_some();
    if !is_one_stream && let Some(postings) = Postings::open(query, is_exact, scan, x).await? {
        let is_exact = postings.is_exact;
        return Ok((Source::Merged(Box::new(postings)), is_exact));
    }
    Ok((stream.map_or(Source::Table, Source::Entries), is_exact && is_one_stream))
}
