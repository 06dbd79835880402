//! Changes to a table with its partitions or children ([`isochrone_plan::hierarchy`]).
//!
//! The statement's expressions, policies, statement triggers and transition tables see rows with the root's
//! columns. Constraints and row triggers are those of the member that stores the row. The statement's writes
//! are hidden from its scans (XC1), so it never meets a row again that it has moved.
//!
//! * `writer` inserts, updates, moves and deletes single rows
//! * `insert` runs INSERT and COPY; `change` runs UPDATE, DELETE and MERGE

mod change;
mod insert;
mod writer;

use isochrone_kv::{BoxFuture, Isolation};
use isochrone_plan::PlanKind;
use isochrone_plan::hierarchy::Members;
use isochrone_plan::table::TableWriter;
use isochrone_types::Error;

pub(crate) use self::insert::copy_rows;
pub(crate) use self::writer::{Found, Writer, locate};
use crate::Exec;
use crate::constraints::cascade;
use crate::writes::changes::Changes;
use crate::writes::dml::Returned;

/// As [`crate::writes::dml::run`].
pub(crate) fn run<'a>(
    kind: &'a PlanKind,
    root: &'a TableWriter,
    members: &'a Members,
    x: &'a mut Exec<'_>,
) -> BoxFuture<'a, Result<(u64, Returned), Error>> {
    Box::pin(async move {
        x.state.changes.get_or_insert_with(|| Changes::new(x.txn.mark(), &[]));
        x.state.scan_locks = x.txn.isolation() == Isolation::Serializable;
        let writer = &mut Writer::new(members);
        let result = match kind {
            PlanKind::Insert(p) => Box::pin(insert::run(p, writer, x)).await?,
            PlanKind::Merge(p) => Box::pin(change::merge(p, writer, x)).await?,
            _ => Box::pin(change::run(kind, writer, x)).await?,
        };
        cascade::finish(root, x).await.map(|()| result)
    })
}
