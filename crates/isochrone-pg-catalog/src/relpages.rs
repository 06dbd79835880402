//! `pg_class.relpages`: the pages of `ctid` over which a table's rows are spread (ADR 128).
//!
//! Parallel readers divide these pages, and leave their last range open. So a wrong number only makes their
//! parts uneven.

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_types::scalars::packed::tid::Numbering;
use isochrone_types::scalars::packed::tid::pages::{KEYS_PER_PAGE, page_of};

use crate::Source;

/// Sparser keys are not followed, because a reader would ask for a great many empty ranges.
const ROWS_PER_PAGE_MIN: f64 = 4.0;

/// For a table that has about so many rows.
pub(crate) fn of(s: &Source, table: &TableDescriptor, rows: f64) -> i32 {
    if s.context.eval.settings.tids.numbering() == Numbering::Version3 {
        return 0;
    }
    let filled = (rows / KEYS_PER_PAGE as f64).ceil() as u64;
    let used = last_page(s, table, (rows / ROWS_PER_PAGE_MIN) as u64).map_or(0, |page| page + 1);
    filled.max(used).try_into().unwrap_or(i32::MAX)
}

/// The highest page up to a limit that has a sampled key. It tells of a key, so the role must be allowed to
/// read those.
fn last_page(s: &Source, table: &TableDescriptor, limit: u64) -> Option<u64> {
    let (catalog, role) = (&s.names.snapshot, s.names.role);
    let first = table.column(table.primary.columns.first()?.0).filter(|column| column.ty.is_integer())?;
    if catalog.policies_apply(role, table) || !catalog.allows_columns(role, table.oid, "r", &[first.id]) {
        return None;
    }
    let pages = catalog.leaves(table.oid).into_iter().filter_map(|leaf| {
        let (statistics, _) = s.names.db.statistics().get(leaf)?;
        let column = statistics.column(&leaf.columns[leaf.position_of(&first.name)?])?;
        let keys = column.histogram.iter().chain(column.common.iter().map(|(key, _)| key));
        keys.filter_map(|key| key.as_i64().map(page_of)).filter(|page| *page <= limit).max()
    });
    pages.max()
}
