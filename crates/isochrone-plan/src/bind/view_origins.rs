//! The columns of tables and views that a view shows unchanged.

use std::sync::Arc;

use isochrone_catalog::bound::Address;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::CatalogView;
use isochrone_syntax::stack::Depth;
use isochrone_types::Error;

use super::formula::fixed_settings;
use super::{Binder, ColInfo};
use crate::expr::ColId;

/// For each column of a view, the one that it shows of a relation which its query names. Zeros if there is
/// none.
pub fn of(catalog: &dyn CatalogView, table: &Arc<TableDescriptor>) -> Result<Vec<Address>, Error> {
    let Some(view) = &table.view else { return Ok(Vec::new()) };
    Binder::run(catalog, &fixed_settings(catalog), "", &[], Depth::Shallow, |binder| {
        binder.views.only_origins = true;
        let query = binder.within(table, view, binder.reader_in(table), |b| b.query_text(&view.query))?;
        Ok(query.out.iter().map(|output| binder.origin_of(output.col)).collect())
    })
}

impl Binder<'_> {
    /// The columns `to` are copies of the columns `from`.
    pub(super) fn pass_origins(&mut self, from: &[ColId], to: &[ColId]) {
        for (from, to) in from.iter().zip(to).filter(|_| self.views.only_origins) {
            let ColInfo { table_oid, attnum, .. } = self.cols[*from as usize];
            let copy = &mut self.cols[*to as usize];
            (copy.table_oid, copy.attnum) = (table_oid, attnum);
        }
    }

    fn origin_of(&self, col: ColId) -> Address {
        let info = &self.cols[col as usize];
        Address { oid: info.table_oid, column: u32::try_from(info.attnum).unwrap_or(0) }
    }
}
