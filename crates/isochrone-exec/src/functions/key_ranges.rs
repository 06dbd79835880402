//! `isochrone.key_ranges(table, parts)` divides a table into conditions on its key, for parallel readers.
//!
//! `survey` estimates how the rows are spread over the keys. This file chooses the cuts, and `predicate`
//! writes the SQL. Cuts are keys of rows, so the function needs the right to read all keys.
//!
//! Invariant
//!   KR1  The cuts ascend in SQL's order, and the first and last range are open. So every row meets exactly
//!        one predicate, at any timestamp and however poor the estimate is.
//!
//! Failure: those of a scan; 53200 without room for the survey.

mod predicate;
mod survey;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{KeyRange, NodeId};
use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_kv::{NodeInfo, ScanOptions};
use isochrone_plan::bind::formula::fixed_settings;
use isochrone_plan::table::TableReader;
use isochrone_types::function::sets::records;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, Type};

use self::predicate::Value;
use self::survey::Point;
use super::leader::require_all_keys;
use crate::{BATCH_WORK, Exec};

const PARTS_MAX: usize = 1_000;
/// A cut moves by up to this share of a range to where another node's keys begin.
const SHIFT_SHARE_MAX: f64 = 0.25;

/// Gives its rows as an array of records.
pub(crate) async fn call(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let no_session = || Error::unsupported("isochrone.key_ranges in this place");
    let (names, session) = x.catalog.names().zip(x.catalog.session()).ok_or_else(no_session)?;
    let (&Datum::Oid(oid), Some(parts)) = (&args[0], args[1].as_i64()) else { return Ok(Datum::Null) };
    let (names, settings) = (Names { role: session.role(), ..names.clone() }, x.eval.settings);
    let table = names.snapshot.table_by_oid(oid).map(|entry| &entry.table);
    let Some(table) = table.filter(|table| table.plain_view().is_none() && table.topic.is_none()) else {
        let name = settings.catalog.name(Type::Regclass, oid);
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a table")));
    };
    require_all_keys(&names, table)?;
    let Some(parts) = usize::try_from(parts).ok().filter(|parts| (1..=PARTS_MAX).contains(parts)) else {
        return Err(Error::invalid_parameter(format!("the number of ranges must be from 1 to {PARTS_MAX}")));
    };
    let mut leaves = names.snapshot.subtree(oid);
    leaves.retain(|member| !member.is_partitioned());
    let parts = if is_divisible(&names.snapshot, table, &leaves) { parts } else { 1 };
    let mut memory = settings.memory.account();
    let points = survey::points(&leaves, parts, &mut memory, x).await?;

    // Each range with its first point and its lower bound.
    let (mut ranges, fixed) = (vec![(0, Vec::<Value>::new())], fixed_settings(x.catalog));
    for at in cuts(&points, parts) {
        let key = shortest_key(leaves[points[at].leaf], &points[at], &points[at - 1], x).await?;
        let value = |((column, descending), datum): ((&ColumnDescriptor, bool), &Datum)| {
            Value::new(&names.snapshot, column, descending, datum, &fixed)
        };
        let cut = key_columns(table).zip(&key).map(value).collect::<Result<Vec<_>, _>>()?;
        memory.grow(cut.iter().map(Value::memory_bytes).sum())?;
        if ranges.last().is_some_and(|(_, last)| *last < cut) {
            ranges.push((at, cut));
        }
    }

    let (nodes, mut rows) = (x.store.nodes().await.map_err(kv_error)?, Vec::new());
    for (n, (first, from)) in ranges.iter().enumerate() {
        let (end, to) = ranges.get(n + 1).map_or((points.len(), &[][..]), |(at, cut)| (*at, &cut[..]));
        let own = &points[*first..end];
        let node = main_leader(own).unwrap_or(x.store.node());
        rows.push(vec![
            Datum::Int4(n as i32 + 1),
            Datum::text(predicate::between(from, to)),
            Datum::Int8(own.iter().map(|point| point.rows).sum::<f64>() as i64),
            Datum::Int4(node.0 as i32),
            nodes
                .iter()
                .find(|info| info.node == node)
                .and_then(sql_address)
                .map_or(Datum::Null, Datum::text),
        ]);
    }
    records(rows, settings)
}

/// The columns by which rows are stored, each with whether it descends.
fn key_columns(table: &TableDescriptor) -> impl Iterator<Item = (&ColumnDescriptor, bool)> {
    table.primary.columns.iter().filter_map(|(id, descending)| Some((table.column(*id)?, *descending)))
}

/// Are all rows stored in the order of the table's key? Children by INHERITS may even have NULL in it.
fn is_divisible(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    leaves: &[&Arc<TableDescriptor>],
) -> bool {
    let key = |table: &TableDescriptor| {
        Vec::from_iter(key_columns(table).map(|(column, descending)| (column.name.clone(), descending)))
    };
    (table.is_partitioned() || !catalog.has_children(table.oid))
        && !table.primary.is_opaque()
        && leaves.iter().all(|leaf| !leaf.primary.is_opaque() && key(leaf) == key(table))
}

/// The points at which the second and later ranges begin.
fn cuts(points: &[Point], parts: usize) -> Vec<usize> {
    let (mut total, mut all) = (0.0, Vec::new());
    for (at, point) in points.iter().enumerate() {
        if at > 0 {
            all.push((at, total));
        }
        total += point.rows;
    }
    let borders =
        Vec::from_iter(all.iter().copied().filter(|(at, _)| points[*at].node != points[at - 1].node));
    let size = total / parts as f64;
    let cut = |part: usize| {
        let ideal = size * part as f64;
        let border =
            nearest(&borders, ideal).filter(|(_, rows)| (rows - ideal).abs() <= size * SHIFT_SHARE_MAX);
        border.or(nearest(&all, ideal)).map(|(at, _)| at)
    };
    let mut cuts = Vec::from_iter((1..parts).filter_map(cut));
    cuts.dedup();
    cuts
}

/// Of points with the rows before each: the one that has nearest to so many.
fn nearest(points: &[(usize, f64)], rows: f64) -> Option<(usize, f64)> {
    let after = points.partition_point(|(_, before)| *before < rows);
    let two = points.iter().skip(after.saturating_sub(1)).take(2).copied();
    two.min_by(|a, b| (a.1 - rows).abs().total_cmp(&(b.1 - rows).abs()))
}

/// As many leading columns of a point's key as tell it from the point before. None if its row is gone.
async fn shortest_key(
    leaf: &Arc<TableDescriptor>,
    point: &Point,
    before: &Point,
    x: &mut Exec<'_>,
) -> Result<Vec<Datum>, Error> {
    x.pause(BATCH_WORK).await?;
    // The row is read, because the key of a collated text does not hold that text.
    let (range, one) = (KeyRange::prefix(&point.key), ScanOptions { reverse: false, rows_max: 1 });
    let page = x.txn.peek_scan(&range, one).await.map_err(kv_error)?;
    let Some((key, value)) = page.rows.first() else { return Ok(Vec::new()) };
    let positions = Vec::from_iter(leaf.primary.columns.iter().filter_map(|(id, _)| leaf.position(*id)));
    let mut values = TableReader::new(leaf, 0, false, &positions)?.decode(key, value)?;
    let mut encoded = Vec::new();
    for (n, at) in positions.iter().enumerate() {
        leaf.primary.encode_key(n, &values[n], &leaf.columns[*at].ty, &mut encoded)?;
        if !before.key[INDEX_PREFIX_BYTES..].starts_with(&encoded) {
            values.truncate(n + 1);
            break;
        }
    }
    Ok(values)
}

/// The node that leads the most rows.
fn main_leader(points: &[Point]) -> Option<NodeId> {
    let mut rows = BTreeMap::<NodeId, f64>::new();
    for point in points {
        if let Some(node) = point.node {
            *rows.entry(node).or_default() += point.rows;
        }
    }
    rows.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).map(|(node, _)| node)
}

/// A node that listens on all interfaces is named by the host at which the other nodes reach it.
fn sql_address(node: &NodeInfo) -> Option<String> {
    match (node.sql_address.parse::<SocketAddr>(), node.address.rsplit_once(':')) {
        (Ok(own), Some((host, _))) if own.ip().is_unspecified() => Some(format!("{host}:{}", own.port())),
        _ => Some(node.sql_address.clone()).filter(|address| !address.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_moves_to_a_near_change_of_leader_but_not_to_a_far_one() {
        let cut = |border: usize| {
            let node = |at: usize| Some(NodeId(if at < border { 1 } else { 2 }));
            let point = |at| Point { key: Vec::new(), leaf: 0, node: node(at), rows: 1.0 };
            cuts(&Vec::from_iter((0..100).map(point)), 4)
        };
        assert_eq!(cut(55), [25, 55, 75]);
        assert_eq!(cut(60), [25, 50, 75]);
    }
}
