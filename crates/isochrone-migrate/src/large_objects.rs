//! Compares large objects by checksum, and copies those that differ with their owner, privileges and comment.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use crate::connection::{Connection, number};
use crate::context::Pair;
use crate::globals::grants;
use crate::text::{identifier, literal};

/// One statement reads or writes so much of an object.
const CHUNK_BYTES: usize = 1 << 20;
/// One statement describes so many objects, and one transaction writes so many.
const BATCH: usize = 500;

#[derive(PartialEq)]
struct Object {
    bytes: u64,
    checksum: String,
    owner: String,
    acl: String,
    comment: String,
}

async fn list(connection: &Connection) -> Result<BTreeMap<u64, Object>> {
    let mut objects = BTreeMap::new();
    loop {
        // 262144 opens an object for reading, and 2 seeks from its end.
        let query = format!(
            "WITH batch AS MATERIALIZED (SELECT oid, lomowner, lomacl FROM pg_largeobject_metadata
                WHERE oid > '{}' ORDER BY oid LIMIT {BATCH}),
            opened AS MATERIALIZED (SELECT *, lo_open(oid, 262144) AS descriptor FROM batch),
            sized AS MATERIALIZED (SELECT *, lo_lseek64(descriptor, 0, 2) AS bytes FROM opened)
            SELECT oid, bytes, (SELECT sha256(string_agg(sha256(lo_get(sized.oid, at, {CHUNK_BYTES})), '' ORDER BY at))
                    FROM generate_series(0, bytes, {CHUNK_BYTES}) at),
                pg_get_userbyid(lomowner), lomacl, obj_description(oid, 'pg_largeobject'), lo_close(descriptor)
            FROM sized",
            objects.last_key_value().map_or(0, |(oid, _)| *oid)
        );
        let rows = connection.rows(&query).await?;
        let is_last = rows.len() < BATCH;
        for [oid, bytes, checksum, owner, acl, comment] in rows {
            objects.insert(number(&oid)?, Object { bytes: number(&bytes)?, checksum, owner, acl, comment });
        }
        if is_last {
            return Ok(objects);
        }
    }
}

/// The oids of the objects that one server lacks, or that have other contents there.
pub async fn differences(pair: &Pair) -> Result<Vec<u64>> {
    let (from, to) =
        tokio::try_join!(list(&pair.from), list(&pair.to)).context("cannot compare large objects")?;
    let changed =
        from.iter().filter(|(oid, object)| to.get(oid).is_none_or(|o| o.checksum != object.checksum));
    Ok(changed.map(|(oid, _)| oid).chain(to.keys().filter(|oid| !from.contains_key(oid))).copied().collect())
}

/// Reads one snapshot, so it may run beside writers.
pub async fn carry(pair: &Pair) -> Result<()> {
    pair.from.execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    let (from, to) = tokio::try_join!(list(&pair.from), list(&pair.to))?;
    let outdated = Vec::from_iter(to.iter().filter(|(oid, object)| from.get(oid) != Some(object)));
    for batch in outdated.chunks(BATCH) {
        pair.to
            .execute(&String::from_iter(batch.iter().map(|(oid, _)| format!("SELECT lo_unlink('{oid}');"))))
            .await?;
    }
    let missing = Vec::from_iter(from.iter().filter(|(oid, object)| to.get(oid) != Some(object)));
    for batch in missing.chunks(BATCH) {
        pair.to.execute("BEGIN").await?;
        for (oid, object) in batch {
            copy(pair, **oid, object).await.with_context(|| format!("cannot copy the large object {oid}"))?;
        }
        pair.to.execute("COMMIT").await?;
    }
    pair.from.execute("COMMIT").await
}

async fn copy(pair: &Pair, oid: u64, object: &Object) -> Result<()> {
    let (name, owner) = (format!("LARGE OBJECT {oid}"), identifier(&object.owner));
    let mut sql = format!("SELECT lo_create('{oid}'); ALTER {name} OWNER TO {owner};");
    if !object.acl.is_empty() {
        sql += &grants(&pair.from, &name, &owner, &object.acl).await?;
    }
    if !object.comment.is_empty() {
        sql += &format!("COMMENT ON {name} IS {}", literal(&object.comment));
    }
    pair.to.execute(&sql).await?;
    for at in (0..object.bytes).step_by(CHUNK_BYTES) {
        let chunk = pair.from.value(&format!("SELECT lo_get('{oid}', {at}, {CHUNK_BYTES})")).await?;
        pair.to.execute(&format!("SELECT lo_put('{oid}', {at}, {})", literal(&chunk))).await?;
    }
    Ok(())
}
