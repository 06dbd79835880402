//! INSERT, UPDATE, DELETE and MERGE in WITH. All of them see the tables as they were before the statement
//! (`exec::writes::changes`).

use super::{Binder, Bound, CteDef};
use crate::rel::{OutCol, Rel};

impl Binder<'_> {
    /// Adds a change to the statement. Gives its number as a WITH query, if it has RETURNING.
    pub(super) fn add_change(&mut self, change: Bound) -> Option<usize> {
        let returning = change.returning();
        let out: Vec<OutCol> = returning
            .into_iter()
            .flat_map(|returning| &returning.items)
            .map(|(name, e)| OutCol { name: name.clone(), col: self.col_for(name, e), ty: e.ty })
            .collect();
        let (id, returns) = (self.ctes.len(), returning.is_some());
        // Its rows are put in when it has run.
        self.ctes.push(CteDef {
            rel: Rel::Values { cols: out.iter().map(|o| o.col).collect(), rows: Vec::new() },
            out,
            materialized: Some(true),
            readers: 0,
            is_inlined: false,
        });
        self.changes.push((id, change));
        returns.then_some(id)
    }
}
