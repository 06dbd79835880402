//! `pg_relation_size` and its kin: the bytes of keys and values, in whole pages.
//!
//! A small relation is read, without locks or conflicts. A larger one counts with the storage engine's estimate
//! for its keys in each shard, wherever there is one. Failure: those of a scan.

use std::sync::Arc;

use isochrone_base::KeyRange;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::READ_ALL_STATS;
use isochrone_catalog::rows::index_range;
use isochrone_catalog::{CatalogSnapshot, Names, builtin};
use isochrone_kv::ScanOptions;
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

use crate::{BATCH_WORK, Exec};

/// PostgreSQL's, by which tools divide.
const PAGE_BYTES: u64 = 8_192;

pub(crate) async fn call(function: &str, args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let Some(names) = x.catalog.names().filter(|_| !args.iter().any(Datum::is_null)) else {
        return Ok(Datum::Null);
    };
    let Some(ranges) = ranges(function, args, names)? else { return Ok(Datum::Null) };
    let mut total = 0;
    for range in ranges {
        total += bytes(range, x).await?.next_multiple_of(PAGE_BYTES);
    }
    Ok(Datum::Int8(total as i64))
}

/// The rows of a table, then its secondary indexes.
fn parts(table: &Arc<TableDescriptor>) -> Vec<KeyRange> {
    if table.topic.is_some() {
        return vec![isochrone_base::keyspace::table_range(table.table_id)];
    }
    let ids = [0].into_iter().chain(table.indexes.iter().map(|i| i.id));
    ids.filter(|_| table.plain_view().is_none()).map(|id| index_range(table.table_id, id)).collect()
}

/// `None`: no relation has that oid.
fn ranges(function: &str, args: &[Datum], names: &Names) -> Result<Option<Vec<KeyRange>>, Error> {
    let (catalog, given) = (&names.snapshot, args[0].as_i64().unwrap_or(0) as u32);
    let is_meant = |name: &str, oid| args[0].as_str() == Some(name) || given == oid;
    let missing = |state, what| {
        let name = args[0].as_str().map_or(given.to_string(), str::to_owned);
        Error::new(state, format!("{what} \"{name}\" does not exist"))
    };
    let all = |catalog: &CatalogSnapshot| catalog.tables().flat_map(parts).collect::<Vec<_>>();
    let table = catalog.table_by_oid(given).map(|e| parts(&e.table)).unwrap_or_default().into_iter();
    Ok(Some(match (function, args.get(1).and_then(Datum::as_str)) {
        ("pg_database_size", _) if is_meant("template0", 4) => Vec::new(),
        ("pg_database_size", _) => {
            match names.databases().into_iter().find(|(name, oid)| is_meant(name, *oid)) {
                Some((_, oid)) => {
                    let database = names.catalog_of(oid);
                    if !database.allows(names.role, oid, Kind::Database, "c")
                        && !catalog.roles.has_privileges_of(names.role, READ_ALL_STATS)
                    {
                        return Err(names.no_privilege(oid, Kind::Database));
                    }
                    all(&database)
                }
                None => return Err(missing(SqlState::INVALID_CATALOG_NAME, "database")),
            }
        }
        ("pg_tablespace_size", _) => {
            match builtin::entries("pg_tablespace").find(|t| is_meant(t.text("spcname"), t.oid("oid"))) {
                Some(t) if t.text("spcname") == "pg_global" => Vec::new(),
                Some(_) => names.db.committed().everywhere().flat_map(all).collect(),
                None => return Err(missing(SqlState::UNDEFINED_OBJECT, "tablespace")),
            }
        }
        _ if names.name_of(given).is_none() => return Ok(None),
        (_, Some("fsm" | "vm" | "init")) => Vec::new(),
        (_, Some(fork)) if fork != "main" => return Err(Error::invalid_parameter("invalid fork name")),
        ("pg_indexes_size", _) => table.skip(1).collect(),
        // A primary key takes no room of its own.
        _ if let Some((table, index)) = catalog.index_by_oid(given) => {
            Vec::from_iter((index.id != 0).then(|| index_range(table.table_id, index.id)))
        }
        ("pg_total_relation_size", _) => table.collect(),
        _ => table.take(1).collect(),
    }))
}

/// A larger part of a shard counts with its stored size, which is compressed and includes old versions.
const SCANNED_BYTES_MAX: u64 = 256 << 10;
const FEW_ROWS: usize = 16;

async fn bytes(range: KeyRange, x: &mut Exec<'_>) -> Result<u64, Error> {
    let mut total = 0;
    // A table of a few rows counts with those, however many old versions it has.
    let Some(rest) = page(&range, FEW_ROWS, &mut total, x).await? else { return Ok(total) };
    if let Some(stored) = x.store.bytes_here(&range).filter(|stored| *stored > SCANNED_BYTES_MAX) {
        return Ok(stored);
    }
    // Most others end within a page, and their shards are not asked.
    let Some(mut range) = page(&rest, BATCH_ROWS, &mut total, x).await? else { return Ok(total) };
    let mut shards = x.store.shards(range.clone()).await.map_err(kv_error)?;
    shards.retain(|shard| shard.bytes > Some(SCANNED_BYTES_MAX));
    shards.sort_by(|a, b| a.range.start.cmp(&b.range.start));
    let mut unread = Vec::new();
    for shard in shards {
        let part = shard.range.intersect(&range);
        if !part.is_empty() {
            total += shard.bytes.unwrap_or(0);
            unread.push(KeyRange { start: std::mem::replace(&mut range.start, part.end), end: part.start });
        }
    }
    unread.push(range);
    unread.retain(|range| !range.is_empty());
    while let Some(range) = unread.pop() {
        unread.extend(page(&range, BATCH_ROWS, &mut total, x).await?);
    }
    Ok(total)
}

/// Adds the bytes of some rows, and gives the rest of the range.
async fn page(
    range: &KeyRange,
    rows_max: usize,
    total: &mut u64,
    x: &mut Exec<'_>,
) -> Result<Option<KeyRange>, Error> {
    x.pause(BATCH_WORK).await?;
    let page = x.txn.peek_scan(range, ScanOptions { reverse: false, rows_max }).await.map_err(kv_error)?;
    *total += page.rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    Ok(page.rest)
}
