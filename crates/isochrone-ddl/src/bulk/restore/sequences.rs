//! Keeps the sequences of restored tables from giving a value twice.
//!
//! A sequence keeps its definition and only moves forward. It passes the values of the restored rows, and all
//! that it had given out when it was set, altered or replaced after the earlier moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::bank;
use isochrone_catalog::bound::sql_of;
use isochrone_catalog::descriptor::{ColumnDescriptor, SequenceDescriptor};
use isochrone_catalog::{Names, former_key};
use isochrone_gateway::database::Database;
use isochrone_kv::row_ids;
use isochrone_plan::definition::{Site, bound};
use isochrone_types::{Datum, Error};

use super::{Earlier, Table, warn};
use crate::{DdlContext, sequence};

/// A present sequence that restored columns draw from.
struct Supplier {
    sequence: Arc<SequenceDescriptor>,
    /// The oids of the sequences that those columns drew from at the earlier moment.
    predecessors: BTreeSet<u32>,
    /// The furthest value within its bounds that a restored row has.
    in_rows: Option<i64>,
}

/// The sequences of the tables of one statement.
#[derive(Default)]
pub(super) struct Sequences {
    /// By oid.
    suppliers: BTreeMap<u32, Supplier>,
    /// Of the table being filled: the positions of columns that hold a sequence's values, its oid, and whether
    /// the column is the row id.
    columns: Vec<(usize, u32, bool)>,
}

/// The sequences that a column draws from, also when rows come through a parent. True: it holds their values
/// as they are.
fn sequences_of(names: &Names, table: &Table, column: &ColumnDescriptor) -> BTreeMap<u32, bool> {
    let (catalog, mut found) = (&names.snapshot, BTreeMap::new());
    for level in std::iter::once(table).chain(catalog.partition_ancestors(table).filter(|_| !column.hidden)) {
        let Some(column) = level.position_of(&column.name).map(|at| &level.columns[at]) else { continue };
        let owned = catalog.sequences().filter(|s| s.owned_by == Some((level.oid, column.id)));
        found.extend(owned.map(|sequence| (sequence.oid, true)));
        // Earlier releases let a default lose its sequence.
        if let Some(default) = names.default_of(column)
            && let Ok(text) = bound(names, Site::Row(level, column.ty), default)
        {
            let sql = sql_of(default).to_ascii_lowercase();
            let is_plain = sql.starts_with("nextval(") && sql.find(')') == Some(sql.len() - 1);
            let used = text.uses(level.oid).into_iter().filter_map(|used| catalog.sequence_by_oid(used.oid));
            found.extend(used.map(|sequence| (sequence.oid, is_plain || column.hidden)));
        }
    }
    found
}

impl Sequences {
    /// Comes before the rows of a table, whose columns have kept their positions.
    pub fn begin_table(&mut self, (old, then): (&Table, &Names), (new, now): (&Table, &Names)) {
        self.columns.clear();
        for (at, (was, is)) in old.columns.iter().zip(&new.columns).enumerate() {
            for (oid, is_plain) in sequences_of(now, new, is) {
                let Some(sequence) = now.snapshot.sequence_by_oid(oid).cloned() else { continue };
                let first = Supplier { sequence, predecessors: BTreeSet::new(), in_rows: None };
                let mut earlier = sequences_of(then, old, was);
                if earlier.contains_key(&oid) {
                    earlier.retain(|other, _| *other == oid);
                }
                self.suppliers.entry(oid).or_insert(first).predecessors.extend(earlier.into_keys());
                self.columns.extend(is_plain.then_some((
                    at,
                    oid,
                    is.hidden && !bank::has("restore-counts-lanes"),
                )));
            }
        }
    }

    pub fn note_row(&mut self, row: &[Datum]) {
        for (at, oid, is_row_id) in &self.columns {
            if let Some(Supplier { sequence, in_rows, .. }) = self.suppliers.get_mut(oid) {
                // A row with the very last value is a marker, and must not exhaust the sequence.
                let (bounds, end) =
                    (sequence.min..=sequence.max, sequence.furthest([sequence.min, sequence.max]));
                let value = row[*at].as_i64().map(|id| if *is_row_id { row_ids::number_of(id) } else { id });
                let value = value.or_else(|| former_key::number_of(&row[*at]));
                let value = value.filter(|value| bounds.contains(value) && Some(*value) != end);
                *in_rows = sequence.furthest(value.into_iter().chain(*in_rows));
            }
        }
    }

    /// Forgets all sequences but those of the table with this oid.
    pub fn keep_owned_by(&mut self, table: u32) {
        self.suppliers.retain(|_, supplier| supplier.sequence.owned_by.is_some_and(|by| by.0 == table));
    }

    /// Moves the sequences that need it. One with CYCLE is meant to repeat its values.
    pub async fn advance(self, ctx: &mut DdlContext<'_>, earlier: &Earlier) -> Result<(), Error> {
        for (oid, Supplier { sequence, mut predecessors, in_rows }) in self.suppliers {
            let (mut has_changed, mut given) = (predecessors.insert(oid), Vec::from_iter(in_rows));
            for old in predecessors {
                ctx.check_hold()?;
                let old = earlier.names.snapshot.sequence_by_oid(old).unwrap_or(&sequence);
                let (both, interval) = ([&**old, &*sequence], [earlier.ts, earlier.now]);
                let ended = ctx.db.sequences().ended_epochs(ctx.database.oid, both, interval).await?;
                has_changed |= ended.exist;
                given.extend(ended.furthest);
            }
            let Some(given) = sequence.furthest(given).filter(|_| !sequence.cycle) else { continue };
            if has_changed || last_to_skip(&sequence, position(ctx.db, &sequence).await?, given).is_some() {
                move_past(ctx, &sequence, given).await?;
            }
        }
        Ok(())
    }
}

/// The value to go on after, if a sequence at this position has yet to pass `given`. It stays in step.
fn last_to_skip(sequence: &SequenceDescriptor, (at, called): (i64, bool), given: i64) -> Option<i64> {
    let step = i128::from(sequence.increment);
    let next = i128::from(at) + if called { step } else { 0 };
    let distance = i128::from(given) - next;
    let last = (next + distance / step * step).clamp(sequence.min.into(), sequence.max.into());
    (distance * step.signum() >= 0).then_some(last as i64)
}

async fn position(db: &Database, sequence: &SequenceDescriptor) -> Result<(i64, bool), Error> {
    Ok(db.sequences().positions(&[sequence]).await?.pop().unwrap_or((sequence.start, false)))
}

async fn move_past(ctx: &mut DdlContext<'_>, sequence: &SequenceDescriptor, given: i64) -> Result<(), Error> {
    ctx.lock(sequence.oid).await?;
    let position = position(ctx.db, sequence).await?;
    let (last, is_row_id) = (last_to_skip(sequence, position, given), ctx.catalog().is_row_id(sequence.oid));
    if let Some(last) = last.filter(|_| !is_row_id) {
        let name = &sequence.name;
        warn(ctx, format!("sequence \"{name}\" goes on after {last}, so that it gives no value twice"));
    }
    // Other gateways may still have blocks that lie before the position.
    if last.is_some() || sequence.cache > 1 || is_row_id {
        sequence::restart(ctx, sequence.clone(), last.map_or(position, |last| (last, true))).await?;
    }
    Ok(())
}
