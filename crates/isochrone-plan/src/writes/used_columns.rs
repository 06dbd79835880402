//! The columns that an UPDATE or DELETE uses of its rows. Large other ones are neither read nor written (ADR 104).

use std::collections::BTreeSet;

use isochrone_types::row::column_set;

use crate::bind::BoundReturning;
use crate::expr::{ColId, Expr, Kind};
use crate::node::{Node, NodeOp};
use crate::rel::Rel;
use crate::table::TableWriter;

/// The positions of those columns of the target that the statement's expressions name.
pub(super) fn named<'a>(
    target: &[ColId],
    rel: &Rel,
    exprs: impl Iterator<Item = &'a Expr>,
    returning: &'a Option<BoundReturning>,
) -> BTreeSet<usize> {
    let mut named = BTreeSet::new();
    let mut note = |expr: &Expr| named.extend(if let Kind::Col(col) = expr.kind { Some(col) } else { None });
    rel.visit(&mut note);
    exprs.chain(returning.iter().flat_map(|r| r.exprs())).for_each(|expr| expr.visit(&mut note));
    let versions = returning.iter().flat_map(|r| r.versions.chunks(target.len() + 1));
    let rows = Vec::from_iter(versions.chain([target]));
    (0..target.len()).filter(|at| rows.iter().any(|row| named.contains(&row[*at]))).collect()
}

/// Sets [`crate::node::Scan::used`]: these positions, and those that the table's constraints and these indexes need.
pub(super) fn note(input: &mut Node, mut used: BTreeSet<usize>, writer: &TableWriter, indexes: &[usize]) {
    // Other operators may compare or spill whole rows.
    let NodeOp::Scan(scan) = &mut input.op else { return };
    let needs_whole_rows =
        writer.members.is_some() || writer.bound.is_some() || !writer.exclusions.is_empty();
    if scan.table.oid != writer.table.oid || needs_whole_rows {
        return;
    }
    let indexes = (1..).zip(&writer.indexes).filter(|(n, codec)| indexes.contains(n) || codec.index().unique);
    used.extend(indexes.flat_map(|(_, codec)| codec.reads()));
    used.extend(writer.table.unique_positions());
    let checked = writer.virtuals.iter().filter(|(at, _)| writer.not_null.contains(at));
    used.extend(writer.generated.iter().chain(checked).flat_map(|(_, formula)| formula.reads()));
    used.extend(writer.parents.iter().flat_map(|link| &link.child_at));
    scan.used = Some(column_set(used.into_iter().map(|at| writer.table.columns[at].id)));
}
