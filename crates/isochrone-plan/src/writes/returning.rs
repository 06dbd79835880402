//! The plan of RETURNING.

use isochrone_types::Error;
use isochrone_types::output::OutputColumn;

use crate::bind::BoundReturning;
use crate::expr::{ColId, Expr, Kind};
use crate::node::Exprs;
use crate::physical::build::Planner;

/// RETURNING.
#[derive(Debug)]
pub struct Returning {
    /// Over the row that the statement's plan names, and then over the versions.
    pub exprs: Exprs,
    /// The table's number of columns, if the versions follow: the old row, TRUE, the new row and TRUE. One that
    /// does not exist is all NULL.
    pub version_width: Option<usize>,
}

impl Planner<'_, '_> {
    pub(crate) fn returning(
        &mut self,
        returning: Option<BoundReturning>,
        cols: &[ColId],
    ) -> Result<Option<Returning>, Error> {
        let Some(BoundReturning { items, versions }) = returning else { return Ok(None) };
        let exprs = self.exprs(items.into_iter().map(|(_, e)| e).collect(), &[cols, &versions].concat())?;
        Ok(Some(Returning { exprs, version_width: (versions.len() / 2).checked_sub(1) }))
    }

    pub(crate) fn returned_columns(&self, returning: &BoundReturning) -> Vec<OutputColumn> {
        let column = |(name, e): &(String, Expr)| {
            let info = if let Kind::Col(c) = e.kind { self.binder.cols.get(c as usize) } else { None };
            OutputColumn {
                name: name.clone(),
                ty: e.ty,
                table_oid: info.map_or(0, |i| i.table_oid),
                attnum: info.map_or(0, |i| i.attnum),
                declared: self.binder.below_domains(self.binder.declared(e)),
            }
        };
        returning.items.iter().map(column).collect()
    }
}
