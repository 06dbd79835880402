//! How an undo writes the rows of one table: under all its constraints, and without triggers or referential
//! actions, whose work is among the rows that it reverts.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::{ForeignKeyDescriptor, ReferentialAction, TableDescriptor};
use isochrone_catalog::relation::CatalogView;
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::{Error, Settings};

use crate::bind::Binder;
use crate::node::Exprs;
use crate::physical::build::Planner;
use crate::table::TableWriter;
use crate::writes::check::CheckKind;
use crate::writes::references::Link;

/// See the module.
pub struct RevertPlan {
    /// The table's codecs. It has all foreign keys, also those that are disabled, as NO ACTION.
    pub writer: TableWriter,
    /// Its CHECK constraints.
    pub checks: Vec<(CheckKind, Exprs)>,
    /// By position, the defaults that a restored row takes if it is older than the column and has no value
    /// for it: volatile ones, and those of columns that are NOT NULL.
    pub defaults: Vec<(usize, Exprs)>,
}

impl RevertPlan {
    /// For a table that stores rows.
    pub fn new(
        table: &Arc<TableDescriptor>,
        view: &dyn CatalogView,
        settings: &Settings,
    ) -> Result<Tree<RevertPlan>, Error> {
        Binder::run(view, settings, "", &[], Depth::Shallow, |binder| {
            let mut planner = Planner::new(binder, BTreeSet::new(), &[]);
            let cols = planner.binder.table_cols(table);
            let checks = planner.binder.checks(table, &cols)?;
            let (checks, mut defaults) = (planner.checks(checks, &cols)?, Vec::new());
            for at in table.stored_positions().filter(|at| table.columns[*at].default.is_some()) {
                let default = planner.binder.default_of(table, at)?;
                if table.columns[at].rejects_null() || default.is_volatile() {
                    defaults.push((at, planner.exprs(vec![default], &[])?));
                }
            }
            let plan = RevertPlan { writer: linked_writer(table, view)?, checks, defaults };
            Ok(Tree::new(planner.binder.depth, || plan))
        })
    }
}

fn linked_writer(table: &Arc<TableDescriptor>, view: &dyn CatalogView) -> Result<TableWriter, Error> {
    let catalog = &view.names().ok_or_else(|| Error::internal("an undo needs a catalog"))?.snapshot;
    let link = |child: &Arc<TableDescriptor>, key: &ForeignKeyDescriptor| {
        let [on_delete, on_update] = [ReferentialAction::NoAction; 2];
        Link::new(catalog, child, &ForeignKeyDescriptor { on_delete, on_update, ..key.clone() })
    };
    let mut writer = TableWriter::new(table, view)?;
    for key in table.foreign_keys.iter().filter(|key| !key.not_enforced) {
        writer.parents.push(link(table, key)?);
    }
    // The partitions of a partitioned child have clones of its key (HI3).
    let referring = catalog.referring_to_rows(table).into_iter();
    for (child, key) in referring.filter(|(child, key)| !child.is_partitioned() && !key.not_enforced) {
        writer.children.push(link(child, key)?.for_rows_of(table));
    }
    Ok(writer)
}
